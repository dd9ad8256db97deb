//! The thread that waits for Windows on behalf of one module, and watches its mounted disks.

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
use tokio::sync::{mpsc::UnboundedSender, oneshot};

use super::attachment::{DiskAttachment, DismountKind};

const WATCH_PERIOD: Duration = Duration::from_secs(1);
/// A backup program or a check of the file system may lock a volume for a moment.
const MISSES_MAX: u32 = if cfg!(test) { 2 } else { 10 };

#[derive(Debug, Clone, Copy)]
pub(super) enum MountJob {
    Look,
    /// Make the directories junctions.
    Take,
    Attach,
    Extend,
    Detach(DismountKind),
}

type MountOrder = (MountJob, oneshot::Sender<Result<()>>);

/// When it is dropped, its thread ends after the jobs that were given.
pub(super) struct MountWorker(Sender<MountOrder>);

impl MountWorker {
    pub(super) fn start(
        disks: Arc<DiskAttachment>,
        event: UnboundedSender<VolumeEvent>,
    ) -> io::Result<Self> {
        let (sender, commands) = channel();
        let thread = MountThread { disks, event, misses: None };
        std::thread::Builder::new()
            .name("havre-mount".into())
            .spawn(move || thread.run(&commands))?;
        Ok(Self(sender))
    }

    /// The job is done in its turn, whether or not anybody waits for it.
    pub(super) fn give(&self, job: MountJob) -> impl Future<Output = Result<()>> + use<> {
        let (answer, result) = oneshot::channel();
        // If the thread has ended, the answer's end is dropped here, which the caller sees.
        let _ = self.0.send((job, answer));
        async { result.await.context("the data path has ended: restart the daemon")? }
    }
}

struct MountThread {
    disks: Arc<DiskAttachment>,
    event: UnboundedSender<VolumeEvent>,
    /// How often in a row a disk was not found; `None`: none should be mounted.
    misses: Option<u32>,
}

impl MountThread {
    fn run(mut self, commands: &Receiver<MountOrder>) {
        loop {
            match commands.recv_timeout(self.misses.map_or(Duration::MAX, |_| WATCH_PERIOD)) {
                Ok((job, answer)) => drop(answer.send(self.work(job))),
                Err(RecvTimeoutError::Timeout) => self.watch(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn work(&mut self, job: MountJob) -> Result<()> {
        let warn = |text| drop(self.event.send(VolumeEvent::Warning(text)));
        match job {
            MountJob::Look => self.disks.look(),
            MountJob::Take => {
                let host = &*self.disks.host;
                let mut new = self.disks.places.iter().filter(|place| !place.is_ready(host));
                new.try_for_each(|place| place.claim().and_then(|_claim| place.take(host, &warn)))
            }
            MountJob::Attach => self.disks.attach().inspect(|()| self.misses = Some(0)),
            MountJob::Extend => self.disks.extend().inspect_err(|error| {
                warn(format!("a file system may not fill its disk: {error:#}; see diskmgmt.msc"));
            }),
            MountJob::Detach(kind) => {
                self.misses = None;
                self.disks.detach(kind)
            }
        }
    }

    /// A primary whose disk was set offline or logged out serves nothing, and must give way.
    fn watch(&mut self) {
        let gone = self.disks.places.iter().find(|place| !place.data().exists());
        self.misses = self.misses.map(|misses| if gone.is_some() { misses + 1 } else { 0 });
        if let (Some(place), Some(MISSES_MAX)) = (gone, self.misses) {
            let dir = place.dir.display();
            let error = format!("Windows has lost the disk of {dir}: is its drive full?");
            let _ = self.event.send(VolumeEvent::Failed { error });
        }
    }
}
