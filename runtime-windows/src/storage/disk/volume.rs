//! A module's data path on Windows. It wraps the block volume, and adds the steps that Windows
//! needs before and after each of the daemon's requests.
//!
//! | request | before the block volume handles it | afterwards |
//! |---|---|---|
//! | `Prepare` | check the initiator and the directories | |
//! | `Serve` | end any old iSCSI session | create junctions, attach, extend |
//! | `Follow` | detach, create junctions | |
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
    worker::{DangerSink, MountJob, MountWorker},
};
use crate::storage::image::resident::ResidentMemory;

/// The timeout for one job of the mount worker. When a target is gone, the initiator keeps requests
/// pending for a minute, so the timeout is much longer than that.
const JOB_LIMIT: Duration = Duration::from_secs(300);
/// The time limit for a flush that keeps making progress, as a multiple of
/// `DiskHost::grace_period`.
const FLUSH_PERIODS_MAX: u32 = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MountState {
    Detached,
    /// A previous daemon served the disks, and its application may still have files open.
    Inherited,
    /// The disks are attached, completely or in part.
    Attached,
    /// There may be an iSCSI session whose target no longer responds.
    Stale,
}

pub struct WindowsVolume {
    block: BlockVolume,
    /// `None` if the module replicates whole disks, which the application attaches itself.
    mounts: Option<MountedDirectories>,
    resident: RefCell<Option<ResidentMemory>>,
    events: UnboundedSender<VolumeEvent>,
    /// The tasks that forward events. They stop when this volume is dropped, so that its events
    /// cannot be mistaken for the events of a later volume.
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
        report: impl Fn(VolumeEvent) + Clone + 'static,
        alarm: DangerSink,
    ) -> Result<Self> {
        let (target, places) = (DiskAccess::target_of(&settings), DiskPlace::all(&settings.rfs));
        let disks = Arc::new(DiskAttachment::new(host, target, &settings.notes, places));
        let (block, block_events) = BlockVolume::start(settings)?;
        let (events, mount_events) = unbounded_channel();
        let mut relays = JoinSet::new();
        for (mut source, report) in [(block_events, report.clone()), (mount_events, report)] {
            relays.spawn_local(async move {
                while let Some(event) = source.recv().await {
                    report(event);
                }
            });
        }
        let state =
            if block.mounts_outlived() { MountState::Inherited } else { MountState::Detached };
        let mounts = if disks.places.is_empty() {
            None
        } else {
            let worker = MountWorker::start(Arc::clone(&disks), events.clone(), alarm)?;
            Some(MountedDirectories { disks, worker, state: Cell::new(state) })
        };
        Ok(Self { block, mounts, resident: RefCell::new(None), events, _relays: relays })
    }

    fn stay_resident(&self) {
        let kept = self.resident.take().map_or_else(ResidentMemory::reserve, Ok);
        let kept = kept.inspect_err(|error| {
            let risk = "disks may hang when memory is short: add memory";
            let text = format!("Windows does not keep the daemon in memory: {error}; {risk}");
            let _ = self.events.send(VolumeEvent::Warning(text));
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
                // A module that is starting never reuses the mounts of a previous daemon.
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
            | VolumeRequest::Dismiss
            | VolumeRequest::Suspend
            | VolumeRequest::Relink
            | VolumeRequest::Precopy(_)
            | VolumeRequest::Settle
            | VolumeRequest::AcknowledgeReceipt
            | VolumeRequest::Probe(_) => {}
        }
        Ok(block.command(request).await)
    }

    async fn serve(&self, block: &BlockVolume, request: VolumeRequest) -> Result<Outcome> {
        self.disks.fenced.store(false, Ordering::SeqCst);
        if let MountState::Detached | MountState::Stale = self.state.get() {
            // Detach first. NTFS may still have old contents of these disks in its cache, and the
            // other node may have written to the disks since.
            self.run(MountJob::Detach(DismountKind::Forced)).await?;
            self.disks.may_serve()?;
        }
        // Start serving before the directories are replaced with junctions. If there is no disk,
        // serving fails and the directories' files stay where they are.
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
            // If anything stays attached, the `Close` request that follows reports the error.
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

    /// Flushes and detaches the disks. Fences the volume if the flush makes no progress.
    ///
    /// A flush waits for the secondary. If the secondary is lost, a `Standalone` request would
    /// normally end that wait. But no other request is handled until the current one has finished,
    /// so only a fence can end the wait.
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
        ended.context("Windows' disk drivers do not respond: see the System event log")?
    }
}
