//! The thread that runs one module's data path, and its handle. The control loop uses the handle to
//! send requests to the thread.
//!
//! The thread's loop handles every descriptor that is ready. When it runs out of work, the loop
//! spins briefly, and then sleeps in `poll`.

use std::{
    fs::File,
    io,
    os::fd::AsFd as _,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, TryRecvError, channel},
    },
    time::Duration,
};

use havre_core::{
    effect::{Outcome, StorageProbe, VolumeEvent, VolumeRequest},
    replication::record::FileTime,
    status::StorageTarget,
    time::Instant,
};
use havre_replication::{
    driver::{DataPathDriver, DataPathRole, DataPathRoles},
    files::dirty_set::DirtySet,
};
use havre_runtime::{
    node::server::on_a_thread, system::storage::DiskProbe, volume::idle::IdlePolling,
};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::{mpsc, oneshot};

use super::{
    label::CopyLabels, mounting, probe::ProbedDirectories, settings::VolumeSettings,
    source::SourceDataPath, system_mounts::HiddenMount, target::TargetDataPath,
};
use crate::{daemon::clock, process::waker::Waker};

mod roles;

/// The longest sleep, so that a lost wake-up causes a delay rather than a hang.
const SLEEP_MAX: Duration = Duration::from_secs(10);
/// The longest sleep while a deadline is pending. The limit is needed because the timeout of `poll`
/// stops running while the machine is suspended.
const LOOK_PERIOD: Duration = Duration::from_secs(1);
/// If the thread has not fenced the data path within this time, the mounts are aborted.
const FENCE_LIMIT: Duration = Duration::from_millis(500);

/// The outcome of a request, and the mounts that must be shown before the application starts.
type VolumeReply = (Outcome, Vec<HiddenMount>);

enum VolumeControl {
    Request(VolumeRequest, oneshot::Sender<VolumeReply>),
    End,
    /// Simulates a crash of the daemon: nothing is unmounted, and no request gets a reply.
    #[cfg(test)]
    Die,
}

/// A handle to a module's data path. Dropping the handle stops the data path.
#[derive(Debug)]
pub struct VolumeHandle {
    settings: Arc<VolumeSettings>,
    directories: Arc<ProbedDirectories>,
    mounts_outlived: bool,
    control: Sender<VolumeControl>,
    waker: Arc<Waker>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl VolumeHandle {
    /// Returns whether all mounts of an earlier daemon were still in the descriptor store when this
    /// data path started. If so, applications are blocked on those mounts. The mounts are resumed
    /// when the data path becomes the source.
    pub const fn mounts_outlived(&self) -> bool {
        self.mounts_outlived
    }

    /// Executes one request. Requests run in the order of the calls, except that
    /// [`VolumeRequest::Fence`] and [`VolumeRequest::Probe`] overtake the others.
    pub async fn request(&self, request: VolumeRequest) -> Outcome {
        if let VolumeRequest::Probe(StorageProbe { target: StorageTarget::DataDisk, max_age }) =
            request
        {
            let (directories, module) = (Arc::clone(&self.directories), self.settings.module);
            return DiskProbe { module, max_age }.run(move |probe| directories.probe(probe)).await;
        }
        let (sender, mut receiver) = oneshot::channel();
        let is_fence = request == VolumeRequest::Fence;
        // If the thread has ended, the sender is dropped, which the receiver reports.
        let _ = self.control.send(VolumeControl::Request(request, sender));
        self.waker.wake();
        if is_fence {
            if let Ok(Ok((outcome, _))) = tokio::time::timeout(FENCE_LIMIT, &mut receiver).await {
                return outcome;
            }
            // A process that waits for the mount cannot be killed. After the abort it can, and no
            // request can succeed any more.
            let settings = Arc::clone(&self.settings);
            on_a_thread(move || mounting::abort_all(&settings)).await;
        }
        let reply = if receiver.is_terminated() { None } else { receiver.await.ok() };
        let Some((outcome, hidden)) = reply else {
            return Outcome::Failed("the data path has stopped: restart the module".into());
        };
        if outcome == Outcome::Done && !hidden.is_empty() {
            on_a_thread(|| hidden.into_iter().for_each(HiddenMount::show)).await;
        }
        outcome
    }
}

#[cfg(test)]
impl VolumeHandle {
    /// Stops the data path as if the daemon had been killed.
    pub(super) fn die(mut self) {
        self.control.send(VolumeControl::Die).expect("the thread runs");
        self.waker.wake();
        let thread = self.thread.take().expect("the thread has been started");
        thread.join().expect("the thread ends");
    }
}

impl Drop for VolumeHandle {
    fn drop(&mut self) {
        // The thread may have exited already.
        let _ = self.control.send(VolumeControl::End);
        self.waker.wake();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Starts a module's data path in the idle role. Returns its handle and the receiver for its
/// events.
///
/// Fails if the thread or its descriptors cannot be created. The directories are not checked until
/// [`VolumeRequest::Prepare`].
pub fn start(
    settings: VolumeSettings,
) -> io::Result<(VolumeHandle, mpsc::UnboundedReceiver<VolumeEvent>)> {
    let mounts_outlived = mounting::all_are_held(&settings);
    let waker = Arc::new(Waker::new()?);
    let (control, commands) = channel();
    let (events, receiver) = mpsc::unbounded_channel();
    let name = format!("havre-{}", settings.module);
    let (shared, directories) =
        (Arc::new(settings.clone()), Arc::new(ProbedDirectories::of(&settings)));
    if mounts_outlived {
        directories.held(&settings);
    }
    let (own, probed) = (Arc::clone(&waker), Arc::clone(&directories));
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        let (roles, labels) = (DataPathRoles::default(), CopyLabels::of(&settings, &own));
        let (table, mounts) = (None, File::open("/proc/self/mountinfo").ok());
        VolumeThread {
            settings,
            waker: own,
            commands,
            events,
            roles,
            table,
            labels,
            probed,
            mounts,
            hidden: Vec::new(),
            watched_until: None,
        }
        .run();
    })?;
    let thread = Some(thread);
    Ok((
        VolumeHandle { settings: shared, directories, mounts_outlived, control, waker, thread },
        receiver,
    ))
}

/// What the loop does after it has handled its commands.
enum LoopDecision {
    GoOn,
    /// The daemon is exiting. Pending requests fail, dirty regions are kept, and the directories
    /// are unmounted.
    End,
    #[cfg(test)]
    Die,
}

struct VolumeThread {
    settings: VolumeSettings,
    waker: Arc<Waker>,
    commands: Receiver<VolumeControl>,
    events: mpsc::UnboundedSender<VolumeEvent>,
    roles: DataPathRoles<SourceDataPath, TargetDataPath, oneshot::Sender<VolumeReply>>,
    /// The dirty set, if it has been read and the data path is idle. While the data path is a
    /// source or target, that role owns the dirty set.
    table: Option<DirtySet>,
    labels: CopyLabels,
    /// The kernel's mount table, which is polled for changes.
    mounts: Option<File>,
    probed: Arc<ProbedDirectories>,
    /// The mounts that the new source has hidden, until its request is answered.
    hidden: Vec<HiddenMount>,
    /// When the last role ended, unless out-of-band writers may have been active then.
    watched_until: Option<FileTime>,
}

impl DataPathDriver for VolumeThread {
    type Source = SourceDataPath;
    type Target = TargetDataPath;
    type Asker = oneshot::Sender<VolumeReply>;

    fn roles(&mut self) -> &mut DataPathRoles<SourceDataPath, TargetDataPath, Self::Asker> {
        &mut self.roles
    }

    fn change_role(&mut self, request: &VolumeRequest) -> Option<Outcome> {
        let changed = match *request {
            VolumeRequest::Prepare => return Some(self.prepared()),
            VolumeRequest::Serve { generation, held } => self.become_source(generation, held),
            VolumeRequest::Follow { generation, quarantine_as, full, .. } => {
                self.become_target(generation, quarantine_as, full)
            }
            _ if matches!(self.roles.role, DataPathRole::Idle) => {
                self.end_left_mounts();
                self.remove_left_covers();
                self.probed.release();
                Ok(())
            }
            _ => {
                self.leave();
                Ok(())
            }
        };
        Some(changed.map_or_else(|error| Outcome::Failed(error.to_string()), |()| Outcome::Done))
    }

    fn answer(&mut self, asker: Self::Asker, outcome: Outcome) {
        // The requester may have stopped waiting.
        let _ = asker.send((outcome, std::mem::take(&mut self.hidden)));
    }

    fn report(&mut self, event: VolumeEvent) {
        // Sending fails only while the daemon is exiting.
        let _ = self.events.send(event);
    }
}

impl VolumeThread {
    fn run(mut self) {
        let mut idle = IdlePolling::default();
        loop {
            match self.take_commands() {
                LoopDecision::GoOn => {}
                LoopDecision::End => return self.leave(),
                #[cfg(test)]
                LoopDecision::Die => return,
            }
            let mut active = match &mut self.roles.role {
                DataPathRole::Idle => false,
                DataPathRole::Source(source) => source.turn(),
                DataPathRole::Target(target) => target.turn(),
            };
            active |= self.advance();
            let now = clock::now();
            if active {
                self.labels.touched();
            }
            self.labels.turn();
            if active {
                idle.active(now);
            } else if idle.rests(now) {
                if let DataPathRole::Source(source) = &mut self.roles.role
                    && source.rest()
                {
                    continue;
                }
                let mounts_changed = self.sleep();
                if let DataPathRole::Source(source) = &mut self.roles.role {
                    source.woken();
                }
                match &mut self.roles.role {
                    DataPathRole::Source(source) if mounts_changed => source.check_mounts(),
                    DataPathRole::Target(target) if mounts_changed => target.check_mounts(),
                    _ => {}
                }
            } else {
                // Spinning must not starve other threads of CPU time.
                std::thread::yield_now();
            }
        }
    }

    fn take_commands(&mut self) -> LoopDecision {
        loop {
            match self.commands.try_recv() {
                Ok(VolumeControl::Request(request, asker)) => {
                    if request == VolumeRequest::Fence
                        && matches!(self.roles.role, DataPathRole::Idle)
                    {
                        // Nothing serves the mounts of an earlier daemon, so their users are stuck.
                        self.end_left_mounts_in_place();
                    }
                    self.command(request, asker);
                }
                Ok(VolumeControl::End) | Err(TryRecvError::Disconnected) => {
                    return LoopDecision::End;
                }
                #[cfg(test)]
                Ok(VolumeControl::Die) => return LoopDecision::Die,
                Err(TryRecvError::Empty) => return LoopDecision::GoOn,
            }
        }
    }

    /// Sleeps until there is work to do. Returns whether the kernel's mount table has changed.
    fn sleep(&self) -> bool {
        let (reading, peers, deadline) = match &self.roles.role {
            DataPathRole::Source(source) => {
                (source.descriptors(), source.peer_poll(), source.deadline())
            }
            DataPathRole::Target(target) => {
                (target.descriptors(), target.peer_poll(), target.deadline())
            }
            _ => (Vec::new(), Vec::new(), Instant::FAR_FUTURE),
        };
        let mut fds = vec![PollFd::from_borrowed_fd(self.waker.as_fd(), PollFlags::IN)];
        fds.extend(reading.into_iter().map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)));
        fds.extend(peers);
        let mounts =
            self.mounts.as_ref().filter(|_| !matches!(self.roles.role, DataPathRole::Idle));
        let others = fds.len();
        fds.extend(mounts.map(|fd| PollFd::new(fd, PollFlags::PRI)));
        let span = match deadline {
            Instant::FAR_FUTURE => SLEEP_MAX,
            due => due.since(clock::now()).min(LOOK_PERIOD),
        };
        let span = self.labels.due_in().map_or(span, |due| due.min(span));
        let limit = Timespec {
            tv_sec: i64::try_from(span.as_secs()).unwrap_or(1),
            tv_nsec: span.subsec_nanos().into(),
        };
        // An interruption is harmless, because the loop checks everything anyway.
        let _ = poll(&mut fds, Some(&limit));
        self.waker.reset();
        fds.get(others).is_some_and(|mounts| !mounts.revents().is_empty())
    }
}
