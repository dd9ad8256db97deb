//! The thread that runs a block volume, and the handle through which the control loop sends it
//! commands.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{Receiver, Sender, TryRecvError, channel},
    },
    thread::JoinHandle,
};

use anyhow::{Context as _, Result, bail};
use havre_core::{
    effect::{Outcome, StorageProbe, VolumeEvent, VolumeRequest},
    generation::{Generation, Origin},
    ids::{ModuleId, NodeId},
    status::StorageTarget,
};
use havre_replication::{driver::DataPathDriver as _, overwritten::FREE_BYTES_MIN};
use tokio::sync::{mpsc, oneshot};

use super::{BlockSettings, DiskAccess, role::BlockRoles, waker::LoopWaker};
use crate::{
    system::storage::{DiskProbe, PROBE_FILE, worst_of},
    volume::{idle::IdlePolling, path::DataPath},
};

type BlockCommand = (VolumeRequest, oneshot::Sender<Outcome>);

/// The handle to a module's block volume. Dropping it stops the volume.
#[derive(Debug)]
pub struct BlockVolume {
    module: ModuleId,
    images: Arc<[PathBuf]>,
    free_bytes: fn(&Path) -> Option<u64>,
    was_serving: bool,
    waker: Arc<LoopWaker>,
    /// The command channel and the thread. It is `None` only while the handle is being dropped.
    thread: Option<(Sender<BlockCommand>, JoinHandle<()>)>,
}

impl BlockVolume {
    /// Starts the volume in the idle role. The images are not opened until a command needs them.
    pub fn start(
        settings: BlockSettings,
    ) -> io::Result<(Self, mpsc::UnboundedReceiver<VolumeEvent>)> {
        let was_serving = matches!(DiskAccess::read(&settings.notes), Ok(Some(_)));
        let waker = Arc::new(LoopWaker::new()?);
        let ((control, commands), (events, receiver)) = (channel(), mpsc::unbounded_channel());
        let thread = std::thread::Builder::new().name(format!("havre-{}", settings.module));
        let (module, images) = (settings.module, settings.images.as_slice().into());
        let free_bytes = settings.system.free_bytes;
        let roles = BlockRoles::new(settings, Arc::clone(&waker), events);
        let thread = Some((control, thread.spawn(move || run(roles, &commands))?));
        Ok((Self { module, images, free_bytes, was_serving, waker, thread }, receiver))
    }

    /// Serves the disks without a daemon or a peer. Written regions are marked as dirty, as on any
    /// standalone primary.
    pub fn serve_alone(settings: BlockSettings) -> Result<(Self, DiskAccess)> {
        let notes = settings.notes.clone();
        let (volume, _) = Self::start(settings)?;
        let generation =
            Generation { number: 1, creator: NodeId(0), nonce: 0, origin: Origin::Forced };
        volume.send_command_and_wait(VolumeRequest::Serve { generation, held: false })?;
        Ok((volume, DiskAccess::read(&notes)?.context("the disk's secret was removed")?))
    }

    /// Sends a command and blocks until it has completed. It is meant for threads outside the async
    /// runtime.
    pub fn send_command_and_wait(&self, request: VolumeRequest) -> Result<()> {
        match self.send(request).blocking_recv().unwrap_or_else(ended) {
            Outcome::Failed(text) | Outcome::Foreign(text) => bail!(text),
            _ => Ok(()),
        }
    }

    fn send(&self, request: VolumeRequest) -> oneshot::Receiver<Outcome> {
        let (answer, outcome) = oneshot::channel();
        if let Some((control, _)) = &self.thread {
            // If the thread has exited, the reply sender is dropped here, and the caller gets an
            // error.
            let _ = control.send((request, answer));
        }
        self.waker.wake();
        outcome
    }
}

fn ended(_: oneshot::error::RecvError) -> Outcome {
    Outcome::Failed("the data path has stopped: restart the daemon".into())
}

impl DataPath for BlockVolume {
    async fn command(&self, request: VolumeRequest) -> Outcome {
        let VolumeRequest::Probe(StorageProbe { target: StorageTarget::DataDisk, max_age }) =
            request
        else {
            return self.send(request).await.unwrap_or_else(ended);
        };
        let (images, probe) =
            (Arc::clone(&self.images), DiskProbe { module: self.module, max_age });
        let free_bytes = self.free_bytes;
        probe
            .run(move |probe| {
                // Skip missing images, because their folder may be the mount point of a disk that
                // is not mounted yet.
                let used = images.iter().filter(|image| image.try_exists().unwrap_or(true));
                worst_of(used.map(|image| {
                    let outcome = probe.at(&image.with_extension(PROBE_FILE));
                    let free = image.parent().and_then(free_bytes);
                    if free.is_some_and(|free| free < FREE_BYTES_MIN) {
                        super::overwritten::delete_archives(image);
                    }
                    (image.as_path(), outcome, free)
                }))
            })
            .await
    }

    /// Returns whether an earlier daemon was serving the disks. Nothing has to stay open across a
    /// restart, because initiators log in again and repeat their requests.
    fn mounts_outlived(&self) -> bool {
        self.was_serving
    }
}

impl Drop for BlockVolume {
    fn drop(&mut self) {
        if let Some((control, thread)) = self.thread.take() {
            drop(control);
            self.waker.wake();
            let _ = thread.join();
        }
    }
}

fn run(mut roles: BlockRoles, commands: &Receiver<BlockCommand>) {
    let mut idle = IdlePolling::default();
    loop {
        let now = roles.now();
        match commands.try_recv() {
            Ok((request, asker)) => roles.command(request, asker),
            Err(TryRecvError::Disconnected) => return,
            Err(TryRecvError::Empty) if roles.turn(now) => idle.active(now),
            Err(TryRecvError::Empty) if idle.rests(now) => roles.sleep(now),
            Err(TryRecvError::Empty) => std::thread::yield_now(),
        }
    }
}
