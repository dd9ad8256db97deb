//! The role of a block volume, and how the control loop's orders change it.
//!
//! ```text
//!   source <-- Serve -- idle -- Follow --> target -- Serve --> source
//! ```
//! `Close` leads back to idle. A target first makes durable what it has received.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, bail};
use havre_core::{
    effect::{Outcome, VolumeNews, VolumeRequest},
    generation::Generation,
    ids::OpId,
    replication::{source::SourceOrder, target::TargetOrder},
    time::Instant,
};
use tokio::sync::mpsc::UnboundedSender;

use super::{
    BlockSettings, DiskAccess, disks::ModuleDisks, port::IscsiPort, quarantine,
    source::BlockSource, target::BlockTarget, waker::LoopWaker, work::is_full,
};
use crate::volume::room;

/// Longest sleep: `poll` does not count the time for which the machine sleeps.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// One order is under way at a time, and a fence beside it.
const ORDER: OpId = OpId(1);
const FENCE: OpId = OpId(0);

#[derive(Debug, Default)]
pub(super) struct RoleReports {
    pub(super) news: Vec<VolumeNews>,
    pub(super) finished: Vec<(OpId, Outcome)>,
}

enum BlockRole {
    Idle,
    Source(Box<BlockSource>),
    Target(Box<BlockTarget>),
}

pub(super) struct BlockRoles {
    settings: BlockSettings,
    waker: Arc<LoopWaker>,
    news: UnboundedSender<VolumeNews>,
    role: BlockRole,
    port: IscsiPort,
}

impl BlockRoles {
    pub(super) fn new(
        settings: BlockSettings,
        waker: Arc<LoopWaker>,
        news: UnboundedSender<VolumeNews>,
    ) -> Self {
        Self { port: IscsiPort::new(&settings), settings, waker, news, role: BlockRole::Idle }
    }

    pub(super) fn now(&self) -> Instant {
        (self.settings.system.clock)()
    }

    pub(super) fn probed(&self) -> Outcome {
        match &self.role {
            BlockRole::Source(source) => source.machine.probed(self.now()),
            BlockRole::Idle | BlockRole::Target(_) => Outcome::Done,
        }
    }

    /// `None`: its end comes from [`finished`](Self::finished).
    pub(super) fn give(&mut self, request: &VolumeRequest) -> Option<Outcome> {
        use BlockRole::{Source, Target};
        use VolumeRequest::{Admit, Close, Fence, Serve, Settle, Solo};
        let now = self.now();
        match (request, &mut self.role) {
            (Fence, Source(source)) => {
                source.order(now, FENCE, SourceOrder::Fence);
                return Some(Outcome::Done);
            }
            (&Serve { generation, held }, Source(source)) if !source.is_fenced => {
                source.order(now, ORDER, SourceOrder::Serve { generation, held });
            }
            (Admit { full, .. }, Source(source)) => {
                source.order(now, ORDER, SourceOrder::Admit { full: *full });
            }
            (Solo { generation }, Source(source)) => {
                source.order(now, ORDER, SourceOrder::Solo(*generation));
            }
            (Close { clean }, Source(source)) => {
                source.order(now, ORDER, SourceOrder::Close { clean: *clean });
            }
            (Serve { .. }, Target(target)) => target.order(now, ORDER, TargetOrder::Serve),
            (Settle, Target(target)) => target.order(now, ORDER, TargetOrder::Settle),
            (Close { .. }, Target(target)) => target.order(now, ORDER, TargetOrder::Close),
            _ => return Some(self.change(request)),
        }
        None
    }

    /// Passes news on, and tells how `request` ended if it has.
    pub(super) fn finished(&mut self, request: Option<&VolumeRequest>) -> Option<Outcome> {
        let reports = match &mut self.role {
            BlockRole::Idle => return None,
            BlockRole::Source(source) => &mut source.reports,
            BlockRole::Target(target) => &mut target.reports,
        };
        // Nobody listens only while the daemon ends.
        reports.news.drain(..).for_each(|news| drop(self.news.send(news)));
        let (_, outcome) = reports.finished.drain(..).find(|(op, _)| *op == ORDER)?;
        Some(match (request?, &self.role) {
            (close @ VolumeRequest::Close { .. }, _) => match self.change(close) {
                Outcome::Done => outcome,
                failed => failed,
            },
            (serve @ VolumeRequest::Serve { .. }, BlockRole::Target(_))
                if outcome == Outcome::Done =>
            {
                self.change(serve)
            }
            _ => outcome,
        })
    }

    /// Carries out an order for which no machine has anything left to do.
    fn change(&mut self, request: &VolumeRequest) -> Outcome {
        self.try_change(request).unwrap_or_else(|error| Outcome::Failed(self.in_words(&error)))
    }

    /// Adds the cause if a file could not be made because there are no inodes left.
    fn in_words(&self, error: &anyhow::Error) -> String {
        let mut causes = error.chain().filter_map(|cause| cause.downcast_ref());
        let mut places = self.settings.images.iter().chain([&self.settings.notes]);
        match causes.any(is_full).then(|| places.find(|place| room::is_out_of_inodes(place))) {
            Some(Some(full)) => format!("{error:#}; {}", room::remedy(full)),
            _ => format!("{error:#}"),
        }
    }

    fn try_change(&mut self, request: &VolumeRequest) -> Result<Outcome> {
        match request {
            VolumeRequest::Prepare if matches!(self.role, BlockRole::Idle) => {
                // A module that starts does not resume.
                self.leave()?;
                self.tell_kept();
                self.port.open()?;
                let foreign = ModuleDisks::look(&self.settings)?;
                return Ok(foreign.map_or(Outcome::Done, Outcome::Foreign));
            }
            VolumeRequest::Serve { generation, held } => self.become_source(*generation, *held)?,
            VolumeRequest::Follow { generation, keep_aside, full, .. } => {
                self.leave()?;
                // Without the port this node could not take over, so it must not look ready to.
                self.port.open()?;
                let target =
                    BlockTarget::start(&self.settings, *generation, *keep_aside, &self.waker);
                self.tell_kept();
                let target = target?;
                if *full {
                    target.compare_all()?;
                }
                self.role = BlockRole::Target(Box::new(target));
            }
            VolumeRequest::Close { .. } => self.leave()?,
            VolumeRequest::Admit { .. } | VolumeRequest::Solo { .. } => {
                bail!("this node is not the primary")
            }
            VolumeRequest::Prepare
            | VolumeRequest::Fence
            | VolumeRequest::Settle
            | VolumeRequest::Probe(_) => {}
        }
        Ok(Outcome::Done)
    }

    fn become_source(&mut self, generation: Generation, held: bool) -> Result<()> {
        if !matches!(self.role, BlockRole::Idle) {
            self.leave()?;
        }
        let mut source =
            BlockSource::start(&self.settings, generation, &mut self.port, &self.waker)?;
        source.machine.hold_barriers(held);
        self.role = BlockRole::Source(Box::new(source));
        Ok(())
    }

    fn leave(&mut self) -> Result<()> {
        self.role = BlockRole::Idle;
        self.port.withdraw();
        DiskAccess::withdraw(&self.settings.notes)
    }

    fn tell_kept(&self) {
        let _ = self.news.send(VolumeNews::KeptAside(quarantine::unacknowledged(&self.settings)));
    }

    /// Does what can be done now; says whether it did anything.
    pub(super) fn turn(&mut self, now: Instant) -> bool {
        match &mut self.role {
            BlockRole::Idle => false,
            BlockRole::Source(source) => source.turn(now),
            BlockRole::Target(target) => target.turn(now),
        }
    }

    pub(super) fn sleep(&mut self, now: Instant) {
        let limit = |deadline: Instant| deadline.since(now).min(SLEEP_MAX);
        if !matches!(self.role, BlockRole::Source(_)) {
            self.port.refuse_connections(now);
        }
        match &mut self.role {
            BlockRole::Idle => self.waker.sleep(std::iter::empty(), SLEEP_MAX),
            BlockRole::Source(source) => {
                let limit = limit(source.deadline());
                self.waker.sleep(source.before_sleep(), limit);
            }
            BlockRole::Target(target) => {
                self.waker.sleep(target.awaited(), limit(target.deadline()))
            }
        }
    }
}
