//! The thread that performs one module's blocking disk operations, and watches its mounted disks.

use std::{
    io,
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use havre_core::effect::VolumeEvent;
use havre_runtime::events::report::PastDanger;
use tokio::sync::{mpsc::UnboundedSender, oneshot};

use super::{
    attachment::{DiskAttachment, DismountKind},
    host::SessionDisk,
};

/// A disk counts as lost if it is missing in this many successive checks. One miss is not enough,
/// because a backup program or a file system check may lock a volume for a moment.
const MISSES_MAX: u32 = 10;

#[derive(Debug, Clone, Copy)]
pub(super) enum MountJob {
    Look,
    /// Replace the directories with junctions.
    Take,
    Attach,
    Extend,
    Detach(DismountKind),
}

/// Raises an alarm about the module.
pub(super) type DangerSink = Box<dyn Fn(PastDanger) + Send>;

type MountRequest = (MountJob, oneshot::Sender<Result<()>>);

/// The handle of the worker thread. When the handle is dropped, the thread finishes the queued jobs
/// and exits.
pub(super) struct MountWorker(Sender<MountRequest>);

impl MountWorker {
    pub(super) fn start(
        disks: Arc<DiskAttachment>,
        events: UnboundedSender<VolumeEvent>,
        alarm: DangerSink,
    ) -> io::Result<Self> {
        let (sender, commands) = channel();
        let thread = MountThread {
            disks,
            events,
            alarm,
            misses: None,
            attached: Vec::new(),
            flush_failure: None,
        };
        std::thread::Builder::new()
            .name("havre-mount".into())
            .spawn(move || thread.run(&commands))?;
        Ok(Self(sender))
    }

    /// Queues a job. The job runs even if the returned future is dropped.
    pub(super) fn give(&self, job: MountJob) -> impl Future<Output = Result<()>> + use<> {
        let (answer, result) = oneshot::channel();
        // If the thread has exited, `answer` is dropped here, and the returned future then fails.
        let _ = self.0.send((job, answer));
        async { result.await.context("the data path has stopped: restart the daemon")? }
    }
}

struct MountThread {
    disks: Arc<DiskAttachment>,
    events: UnboundedSender<VolumeEvent>,
    alarm: DangerSink,
    /// The number of successive checks that did not find a disk. `None` while no disk should be
    /// mounted.
    misses: Option<u32>,
    attached: Vec<SessionDisk>,
    /// The last reported reason why the setting for flushes could not be checked.
    flush_failure: Option<String>,
}

impl MountThread {
    fn run(mut self, commands: &Receiver<MountRequest>) {
        let period = self.disks.host.watch_period();
        loop {
            match commands.recv_timeout(self.misses.map_or(Duration::MAX, |_| period)) {
                Ok((job, answer)) => drop(answer.send(self.work(job))),
                Err(RecvTimeoutError::Timeout) => self.watch(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn work(&mut self, job: MountJob) -> Result<()> {
        let warn = |text| drop(self.events.send(VolumeEvent::Warning(text)));
        match job {
            MountJob::Look => self.disks.inspect(),
            MountJob::Take => {
                let host = &*self.disks.host;
                let mut new = self.disks.places.iter().filter(|place| !place.is_ready(host));
                new.try_for_each(|place| place.claim().and_then(|_claim| place.take(host, &warn)))
            }
            MountJob::Attach => {
                (self.attached, self.misses) = (self.disks.attach()?, Some(0));
                self.keep_flushes();
                Ok(())
            }
            MountJob::Extend => self.disks.extend().inspect_err(|error| {
                warn(format!(
                    "cannot extend a file system to the full size of its disk: \
                    {error:#}; see diskmgmt.msc"
                ));
            }),
            MountJob::Detach(kind) => {
                self.misses = None;
                self.disks.detach(kind)
            }
        }
    }

    /// Turns flushes on again if somebody has turned them off. Without them, Windows confirms
    /// commits that the secondary may not have.
    fn keep_flushes(&mut self) {
        for disk in &self.attached {
            let text = match self.disks.host.restore_flushes(disk) {
                Ok(false) => continue,
                Ok(true) => {
                    (self.alarm)(PastDanger::FlushesWereOff);
                    "write-cache buffer flushing was turned off for a replicated disk, so a \
                    failover could have lost commits; Havre has turned it on again"
                        .to_owned()
                }
                Err(error) => {
                    let text = format!(
                        "cannot check that Windows flushes a replicated disk: {error:#}; see the \
                        disk's policies in Device Manager"
                    );
                    if self.flush_failure.replace(text.clone()).as_ref() == Some(&text) {
                        continue;
                    }
                    text
                }
            };
            let _ = self.events.send(VolumeEvent::Warning(text));
        }
    }

    /// Reports a failure if a disk stays missing. If a disk was set offline or its session was
    /// logged out, the primary cannot serve and must hand over to the other node.
    fn watch(&mut self) {
        self.keep_flushes();
        let gone = self.disks.places.iter().find(|place| !place.data().exists());
        self.misses = self.misses.map(|misses| if gone.is_some() { misses + 1 } else { 0 });
        if let (Some(place), Some(MISSES_MAX)) = (gone, self.misses) {
            let dir = place.dir.display();
            let error = format!("Windows has lost the disk of {dir}: is its drive full?");
            let _ = self.events.send(VolumeEvent::Failed { error });
        }
    }
}
