//! A module's data path: the block volume, and Windows' part before and after its orders.
//!
//! | order | before the block volume gets it | after |
//! |---|---|---|
//! | `Prepare` | look at initiator and directories | |
//! | `Serve` | end a session of earlier times | junctions, attach, extend |
//! | `Follow` | detach, junctions | |
//! | `Close` | detach | |
//! | `Fence` | | detach by force, without waiting |

use std::{
    cell::{Cell, RefCell},
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use havre_core::effect::{Outcome, VolumeEvent, VolumeRequest};
use havre_runtime::{
    iscsi,
    volume::{
        block::{BlockSettings, BlockVolume, DiskAccess},
        path::DataPath,
    },
};
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    task::JoinSet,
    time::timeout,
};

use super::{
    attachment::{DiskAttachment, DismountKind},
    host::DiskHost,
    place::DiskPlace,
    worker::{MountJob, MountWorker},
};
use crate::storage::image::resident::ResidentMemory;

/// Well above the minute for which the initiator holds requests to a target that is gone.
const JOB_LIMIT: Duration = Duration::from_secs(300);
/// Periods of patience that a flush gets while disks are being written.
const FLUSH_PERIODS_MAX: u32 = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MountState {
    Detached,
    /// An earlier daemon served: its application may still have files open.
    Inherited,
    /// Wholly or in part.
    Attached,
    /// There may be a session that nobody answers any more.
    Stale,
}

pub(crate) struct WindowsVolume {
    block: BlockVolume,
    /// `None` for whole disks, which their user attaches.
    mounts: Option<MountedDirectories>,
    resident: RefCell<Option<ResidentMemory>>,
    event: UnboundedSender<VolumeEvent>,
    /// They end with the volume, whose news must not be taken for that of a successor.
    _relays: JoinSet<()>,
}

struct MountedDirectories {
    disks: Arc<DiskAttachment>,
    worker: MountWorker,
    state: Cell<MountState>,
}

impl WindowsVolume {
    pub(super) fn start(
        settings: BlockSettings,
        host: Arc<dyn DiskHost>,
        tell: impl Fn(VolumeEvent) + Clone + 'static,
    ) -> Result<Self> {
        let (target, places) = (DiskAccess::target_of(&settings), DiskPlace::all(&settings.rfs));
        let disks = Arc::new(DiskAttachment::new(host, target, &settings.notes, places));
        let (block, its_event) = BlockVolume::start(settings)?;
        let (event, our_event) = unbounded_channel();
        let mut relays = JoinSet::new();
        for (mut source, tell) in [(its_event, tell.clone()), (our_event, tell)] {
            relays.spawn_local(async move {
                while let Some(event) = source.recv().await {
                    tell(event);
                }
            });
        }
        let state =
            if block.mounts_outlived() { MountState::Inherited } else { MountState::Detached };
        let mounts = if disks.places.is_empty() {
            None
        } else {
            let worker = MountWorker::start(Arc::clone(&disks), event.clone())?;
            Some(MountedDirectories { disks, worker, state: Cell::new(state) })
        };
        Ok(Self { block, mounts, resident: RefCell::new(None), event, _relays: relays })
    }

    fn stay_resident(&self) {
        let kept = self.resident.take().map_or_else(ResidentMemory::reserve, Ok);
        let kept = kept.inspect_err(|error| {
            let risk = "disks may stand still when memory is short: add some";
            let text = format!("Windows does not keep the daemon in memory: {error}; {risk}");
            let _ = self.event.send(VolumeEvent::Warning(text));
        });
        self.resident.replace(kept.ok());
    }
}

impl DataPath for WindowsVolume {
    async fn command(&self, request: VolumeRequest) -> Outcome {
        if let VolumeRequest::Serve { .. } | VolumeRequest::Follow { .. } = request {
            self.stay_resident();
        }
        let closes = matches!(request, VolumeRequest::Close { .. });
        let outcome = match &self.mounts {
            Some(mounts) => mounts.command(&self.block, request).await,
            None => Ok(self.block.command(request).await),
        };
        if closes {
            self.resident.take();
        }
        outcome.unwrap_or_else(|error| Outcome::Failed(format!("{error:#}")))
    }

    fn mounts_outlived(&self) -> bool {
        self.block.mounts_outlived()
    }
}

impl MountedDirectories {
    async fn command(&self, block: &BlockVolume, request: VolumeRequest) -> Result<Outcome> {
        match request {
            VolumeRequest::Serve { .. } => return self.serve(block, request).await,
            VolumeRequest::Fence => return Ok(self.fence(block).await),
            VolumeRequest::Close { .. } => {
                let detached = self.detach(block).await;
                let outcome = block.command(request).await;
                return detached.map(|()| outcome);
            }
            VolumeRequest::Prepare => {
                // A module that starts does not resume.
                if self.state.get() == MountState::Inherited {
                    self.state.set(MountState::Stale);
                }
                self.run(MountJob::Look).await?;
            }
            VolumeRequest::Follow { .. } => {
                self.detach(block).await?;
                self.run(MountJob::Take).await?;
            }
            VolumeRequest::Admit { .. }
            | VolumeRequest::Standalone { .. }
            | VolumeRequest::Settle
            | VolumeRequest::Probe(_) => {}
        }
        Ok(block.command(request).await)
    }

    async fn serve(&self, block: &BlockVolume, request: VolumeRequest) -> Result<Outcome> {
        self.disks.fenced.store(false, Ordering::SeqCst);
        if let MountState::Detached | MountState::Stale = self.state.get() {
            // What NTFS remembers of these disks is older than what the other node wrote.
            self.run(MountJob::Detach(DismountKind::Forced)).await?;
            self.disks.may_serve()?;
        }
        // Before the directories are touched: without a disk, their files stay where they are.
        let outcome = block.command(request).await;
        if outcome == Outcome::Done {
            self.disks.may_serve()?;
            self.state.set(MountState::Attached);
            self.run(MountJob::Take).await?;
            self.run(MountJob::Attach).await?;
            self.disks.may_serve()?;
            drop(self.worker.give(MountJob::Extend));
        }
        Ok(outcome)
    }

    async fn fence(&self, block: &BlockVolume) -> Outcome {
        self.disks.fenced.store(true, Ordering::SeqCst);
        let outcome = block.command(VolumeRequest::Fence).await;
        if self.state.get() != MountState::Detached {
            self.state.set(MountState::Stale);
            // The `Close` that follows reports what is left.
            drop(self.worker.give(MountJob::Detach(DismountKind::Forced)));
        }
        outcome
    }

    async fn detach(&self, block: &BlockVolume) -> Result<()> {
        match self.state.replace(MountState::Stale) {
            MountState::Detached => {}
            MountState::Attached => self.detach_orderly(block).await?,
            MountState::Inherited | MountState::Stale => {
                self.run(MountJob::Detach(DismountKind::Forced)).await?;
            }
        }
        self.state.set(MountState::Detached);
        Ok(())
    }

    /// A flush waits for the secondary. If that is lost now, no `Standalone` can come before this order
    /// has ended, so only a fence ends the wait.
    async fn detach_orderly(&self, block: &BlockVolume) -> Result<()> {
        let mut detached = pin!(self.worker.give(MountJob::Detach(DismountKind::Orderly)));
        for _ in 0..FLUSH_PERIODS_MAX {
            let writes = iscsi::counted().writes;
            match timeout(self.disks.host.grace_period(), &mut detached).await {
                Ok(result) => return result,
                Err(_) if iscsi::counted().writes == writes => break,
                Err(_) => {}
            }
        }
        block.command(VolumeRequest::Fence).await;
        match timeout(JOB_LIMIT, detached).await {
            Ok(result) => result,
            Err(_) => bail!("Windows does not dismount the disks: restart the machine"),
        }
    }

    async fn run(&self, job: MountJob) -> Result<()> {
        let ended = timeout(JOB_LIMIT, self.worker.give(job)).await.ok();
        ended.context("Windows' disk drivers do not answer: see the System event log")?
    }
}
