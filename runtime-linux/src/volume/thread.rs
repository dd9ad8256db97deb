//! The thread of one module's data path: role, loop, and the way in for the control loop.
//!
//! ```text
//!            Serve                    Follow
//!   source <------- idle ---------------------> target
//!      |             ^                             |
//!      |---- Close --|-------- Close --------------|
//!      ^------------------- Serve -----------------|   (everything received is durable first)
//! ```
//! The loop takes what is ready from every descriptor, spins for a moment when it was busy, then
//! sleeps in `poll`.

use std::{
    io,
    os::fd::AsFd as _,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, TryRecvError, channel},
    },
    time::Duration,
};

use havre_core::{
    effect::{Outcome, StorageProbe, VolumeNews, VolumeRequest},
    ids::{ModuleId, OpId},
    replication::{source::SourceOrder, target::TargetOrder},
    status::StorageTarget,
    time::Instant,
};
use havre_replication::files::dirty_set::DirtySet;
use havre_runtime::{server::on_a_thread, storage::DiskProbe, volume::idle::IdlePolling};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::{mpsc, oneshot};

use super::{
    label::CopyLabels, mounting, probe::ProbedDirectories, settings::VolumeSettings,
    source::SourceDataPath, target::TargetDataPath,
};
use crate::{clock, waker::Waker};

mod roles;

/// Longest sleep, so that a lost wake-up is a delay and no standstill.
const SLEEP_MAX: Duration = Duration::from_secs(10);
/// Longest sleep with something due: `poll` does not count the time for which the machine sleeps.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

enum VolumeControl {
    Request(VolumeRequest, oneshot::Sender<Outcome>),
    End,
    /// The daemon dies: nothing is unmounted, nobody is answered.
    #[cfg(test)]
    Die,
}

/// The way to a module's data path. When it is dropped, the data path ends.
#[derive(Debug)]
pub struct VolumeHandle {
    module: ModuleId,
    directories: Arc<ProbedDirectories>,
    mounts_outlived: bool,
    control: Sender<VolumeControl>,
    waker: Arc<Waker>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl VolumeHandle {
    /// Whether a holder had kept every mount of an earlier daemon when this data path started:
    /// applications wait there, and the next source takes the mounts over.
    pub const fn mounts_outlived(&self) -> bool {
        self.mounts_outlived
    }

    /// Carries out one order. Orders are carried out in the sequence of the calls, except that
    /// [`VolumeRequest::Fence`] and [`VolumeRequest::Probe`] overtake the others.
    pub async fn request(&self, request: VolumeRequest) -> Outcome {
        if let VolumeRequest::Probe(StorageProbe { target: StorageTarget::DataDisk, max_age }) =
            request
        {
            let (directories, module) = (Arc::clone(&self.directories), self.module);
            return on_a_thread(move || directories.probe(DiskProbe { module, max_age })).await;
        }
        let (sender, receiver) = oneshot::channel();
        let ended = || Outcome::Failed("the data path has ended: restart the module".into());
        if self.control.send(VolumeControl::Request(request, sender)).is_err() {
            return ended();
        }
        self.waker.wake();
        receiver.await.unwrap_or_else(|_| ended())
    }
}

#[cfg(test)]
impl VolumeHandle {
    /// Ends as a killed daemon does.
    pub(super) fn die(mut self) {
        self.control.send(VolumeControl::Die).expect("the thread runs");
        self.waker.wake();
        let thread = self.thread.take().expect("the thread has been started");
        thread.join().expect("the thread ends");
    }
}

impl Drop for VolumeHandle {
    fn drop(&mut self) {
        // The thread may have ended already.
        let _ = self.control.send(VolumeControl::End);
        self.waker.wake();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Starts the data path of a module: idle. News come through the second value.
///
/// Fails if the thread or its descriptors cannot be made; directories are looked at only by
/// [`VolumeRequest::Prepare`].
pub fn start(
    settings: VolumeSettings,
) -> io::Result<(VolumeHandle, mpsc::UnboundedReceiver<VolumeNews>)> {
    let mounts_outlived = mounting::all_are_held(&settings);
    let waker = Arc::new(Waker::new()?);
    let (control, orders) = channel();
    let (news, receiver) = mpsc::unbounded_channel();
    let name = format!("havre-{}", settings.module);
    let (module, directories) = (settings.module, Arc::new(ProbedDirectories::of(&settings)));
    if mounts_outlived {
        directories.held(&settings);
    }
    let (own, probed) = (Arc::clone(&waker), Arc::clone(&directories));
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        let (role, labels) =
            (Some(DataPathRole::Idle { table: None }), CopyLabels::of(&settings, &own));
        VolumeThread {
            settings,
            waker: own,
            orders,
            news,
            role,
            labels,
            probed,
            asked: None,
            next_op: 0,
        }
        .run();
    })?;
    let thread = Some(thread);
    Ok((VolumeHandle { module, directories, mounts_outlived, control, waker, thread }, receiver))
}

#[expect(clippy::large_enum_variant, reason = "there is one role in a thread")]
enum DataPathRole {
    Idle { table: Option<DirtySet> },
    Source(Box<SourceDataPath>),
    Target(Box<TargetDataPath>),
}

/// What the loop does after it has looked at its orders.
enum LoopDecision {
    GoOn,
    /// The daemon goes away: requests under way fail, marks stay, directories are freed.
    End,
    #[cfg(test)]
    Die,
}

/// An order that has been given to a role.
struct PendingVolumeRequest {
    op: OpId,
    request: VolumeRequest,
    answer: oneshot::Sender<Outcome>,
}

struct VolumeThread {
    settings: VolumeSettings,
    waker: Arc<Waker>,
    orders: Receiver<VolumeControl>,
    news: mpsc::UnboundedSender<VolumeNews>,
    /// `None` only while a role changes.
    role: Option<DataPathRole>,
    labels: CopyLabels,
    probed: Arc<ProbedDirectories>,
    asked: Option<PendingVolumeRequest>,
    next_op: u64,
}

impl VolumeThread {
    fn run(mut self) {
        let mut later = std::collections::VecDeque::new();
        let mut idle = IdlePolling::default();
        loop {
            match self.take_orders(&mut later) {
                LoopDecision::GoOn => {}
                LoopDecision::End => return self.leave(),
                #[cfg(test)]
                LoopDecision::Die => return,
            }
            let mut active = match self.role.as_mut().expect("a role is set between turns") {
                DataPathRole::Idle { .. } => false,
                DataPathRole::Source(source) => source.turn(),
                DataPathRole::Target(target) => target.turn(),
            };
            active |= self.take_results();
            let now = clock::now();
            if active {
                self.labels.touched();
            }
            self.labels.turn();
            if active {
                idle.active(now);
            } else if idle.rests(now) {
                if let Some(DataPathRole::Source(source)) = &mut self.role
                    && source.rest()
                {
                    continue;
                }
                let mounts_changed = self.sleep(!later.is_empty() && self.asked.is_none());
                if let Some(DataPathRole::Source(source)) = &mut self.role {
                    source.woken();
                    if mounts_changed {
                        source.look_at_mounts();
                    }
                }
            } else {
                // Spinning must not keep other threads from the processor.
                std::thread::yield_now();
            }
        }
    }

    fn take_orders(
        &mut self,
        later: &mut std::collections::VecDeque<(VolumeRequest, oneshot::Sender<Outcome>)>,
    ) -> LoopDecision {
        loop {
            match self.orders.try_recv() {
                Ok(VolumeControl::Request(VolumeRequest::Fence, answer)) => {
                    self.fence();
                    let _ = answer.send(Outcome::Done);
                }
                Ok(VolumeControl::Request(VolumeRequest::Probe(_), answer)) => {
                    let _ = answer.send(match &self.role {
                        Some(DataPathRole::Source(source)) => source.machine.probed(clock::now()),
                        _ => Outcome::Done,
                    });
                }
                Ok(VolumeControl::Request(request, answer)) => later.push_back((request, answer)),
                Ok(VolumeControl::End) | Err(TryRecvError::Disconnected) => {
                    return LoopDecision::End;
                }
                #[cfg(test)]
                Ok(VolumeControl::Die) => return LoopDecision::Die,
                Err(TryRecvError::Empty) => break,
            }
        }
        while self.asked.is_none()
            && let Some((request, answer)) = later.pop_front()
        {
            self.ask(request, answer);
        }
        LoopDecision::GoOn
    }

    fn fence(&mut self) {
        if let Some(DataPathRole::Source(source)) = &mut self.role {
            self.next_op += 1;
            source.order(OpId(self.next_op), SourceOrder::Fence);
        }
    }

    fn ask(&mut self, request: VolumeRequest, answer: oneshot::Sender<Outcome>) {
        self.next_op += 1;
        let op = OpId(self.next_op);
        let outcome = self.give(op, &request);
        match outcome {
            // The asking side may have gone away: nobody wants to know then.
            Some(outcome) => drop(answer.send(outcome)),
            None => self.asked = Some(PendingVolumeRequest { op, request, answer }),
        }
    }

    /// Gives an order to the role; `None`: its end will be reported.
    fn give(&mut self, op: OpId, request: &VolumeRequest) -> Option<Outcome> {
        let role = self.role.as_mut().expect("a role is set between turns");
        match (request, role) {
            (VolumeRequest::Prepare, DataPathRole::Idle { .. }) => Some(self.prepared()),
            (VolumeRequest::Prepare | VolumeRequest::Fence | VolumeRequest::Probe(_), _) => {
                Some(Outcome::Done)
            }
            (VolumeRequest::Serve { generation, held }, DataPathRole::Idle { .. }) => {
                Some(outcome(self.become_source(*generation, *held)))
            }
            (VolumeRequest::Serve { generation, held }, DataPathRole::Source(source)) => {
                source.order(op, SourceOrder::Serve { generation: *generation, held: *held });
                None
            }
            (VolumeRequest::Serve { .. }, DataPathRole::Target(target)) => {
                target.order(op, TargetOrder::Serve);
                None
            }
            (VolumeRequest::Admit { full, .. }, DataPathRole::Source(source)) => {
                source.order(op, SourceOrder::Admit { full: *full });
                None
            }
            (VolumeRequest::Solo { generation }, DataPathRole::Source(source)) => {
                source.order(op, SourceOrder::Solo(*generation));
                None
            }
            (VolumeRequest::Follow { generation, keep_aside, full, .. }, _) => {
                Some(outcome(self.become_target(*generation, *keep_aside, *full)))
            }
            (VolumeRequest::Settle, DataPathRole::Target(target)) => {
                target.order(op, TargetOrder::Settle);
                None
            }
            // Nothing was received that is not durable.
            (VolumeRequest::Settle, _) => Some(Outcome::Done),
            (VolumeRequest::Close { clean }, DataPathRole::Source(source)) => {
                source.order(op, SourceOrder::Close { clean: *clean });
                None
            }
            (VolumeRequest::Close { .. }, DataPathRole::Target(target)) => {
                target.order(op, TargetOrder::Close);
                None
            }
            (VolumeRequest::Close { .. }, DataPathRole::Idle { .. }) => {
                self.end_left_mounts();
                self.probed.release();
                Some(Outcome::Done)
            }
            (VolumeRequest::Admit { .. } | VolumeRequest::Solo { .. }, _) => {
                Some(Outcome::Failed("this node is not the primary".into()))
            }
        }
    }

    fn take_results(&mut self) -> bool {
        let (news, finished) = match self.role.as_mut().expect("a role is set between turns") {
            DataPathRole::Idle { .. } => return false,
            DataPathRole::Source(source) => (&mut source.news, &mut source.finished),
            DataPathRole::Target(target) => (&mut target.news, &mut target.finished),
        };
        let mut active = false;
        for one in news.drain(..) {
            active = true;
            // Nobody listens only while the daemon ends.
            let _ = self.news.send(one);
        }
        let finished = std::mem::take(finished);
        for (op, outcome) in finished {
            active = true;
            if self.asked.as_ref().is_some_and(|asked| asked.op == op)
                && let Some(asked) = self.asked.take()
            {
                let outcome = self.conclude(&asked.request, outcome);
                let _ = asked.answer.send(outcome);
            }
        }
        active
    }

    /// Changes the role after an order that needed the old one to finish.
    fn conclude(&mut self, request: &VolumeRequest, done: Outcome) -> Outcome {
        match (request, &self.role) {
            (VolumeRequest::Close { .. }, _) => {
                self.leave();
                done
            }
            (VolumeRequest::Serve { generation, held }, Some(DataPathRole::Target(_))) => {
                if done != Outcome::Done {
                    return done;
                }
                outcome(self.become_source(*generation, *held))
            }
            _ => done,
        }
    }

    /// Sleeps until something is to do; says whether the kernel's list of mounts has changed.
    fn sleep(&self, more: bool) -> bool {
        let (reading, peers, deadline) = match &self.role {
            Some(DataPathRole::Source(source)) => {
                (source.descriptors(), source.peer_poll(), source.deadline())
            }
            Some(DataPathRole::Target(target)) => {
                (target.descriptors(), target.peer_poll(), target.deadline())
            }
            _ => (Vec::new(), Vec::new(), Instant::FAR_FUTURE),
        };
        let mut fds = vec![PollFd::from_borrowed_fd(self.waker.as_fd(), PollFlags::IN)];
        fds.extend(reading.into_iter().map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)));
        fds.extend(peers);
        let mounts = match &self.role {
            Some(DataPathRole::Source(source)) => source.mounts(),
            _ => None,
        };
        let others = fds.len();
        fds.extend(mounts.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::PRI)));
        let span = match deadline {
            _ if more => Duration::ZERO,
            Instant::FAR_FUTURE => SLEEP_MAX,
            due => due.since(clock::now()).min(LOOK_PERIOD),
        };
        let span = self.labels.due_in().map_or(span, |due| due.min(span));
        let limit = Timespec {
            tv_sec: i64::try_from(span.as_secs()).unwrap_or(1),
            tv_nsec: span.subsec_nanos().into(),
        };
        // Interrupted or not: the loop looks at everything.
        let _ = poll(&mut fds, Some(&limit));
        self.waker.reset();
        fds.get(others).is_some_and(|mounts| !mounts.revents().is_empty())
    }
}

fn outcome(result: Result<(), String>) -> Outcome {
    match result {
        Ok(()) => Outcome::Done,
        Err(error) => Outcome::Failed(error),
    }
}
