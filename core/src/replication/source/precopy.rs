//! The *pre-copy*, which fills a mirror's next secondary while the present one stays in sync.
//!
//! ```text
//!   Copying --(a short pass)--> Ready --(that node is admitted)--> Adopted --(in sync)--> none
//!    ^   |                         |
//!    +---+ next pass               | the move still waits for another mirror
//!    +-----------------------------+
//! ```
//! The first pass copies everything, and each further pass copies what has changed. Meanwhile no
//! dirty region is cleared before a pass has copied it. The dirty regions therefore cover the
//! differences to both other copies, and the next secondary needs no full resync.
//!
//! Nothing is stored. A source that has lost this state compares everything.
//!
//! Source: docs/adr/0033-pre-copy.md

use std::time::Duration;

use super::{ReplicationSource, SourceConfig, SourceHealth};
use crate::{
    effect::PrecopyProgress, ids::NodeId, replication::intent::DirtyRegionId, time::Instant,
};

/// Both ends forget a pre-copy that has been neither continued nor used for this long.
pub const PRECOPY_LEASE: Duration = Duration::from_mins(5);
/// So little changes during a pass of this length that the final resync is short.
const SHORT_PASS: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub(super) struct Precopy {
    node: NodeId,
    stage: PrecopyStage,
    until: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PrecopyStage {
    /// `before` is the duration of the previous pass.
    Copying {
        pass: u32,
        since: Instant,
        before: Duration,
    },
    /// If the pre-copy is continued after `until`, further passes keep the final resync short.
    Ready {
        pass: u32,
        until: Instant,
    },
    Adopted,
}

/// The state of the latest pass of a pre-copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PassReport {
    Running {
        bytes: u64,
    },
    /// The data of the pass are durable on the next secondary.
    Durable,
    Failed(String),
}

/// What the data path must do for a pre-copy.
#[derive(Debug, Clone)]
pub enum PrecopyStep {
    /// Copy these regions, through a source of its own with this configuration.
    Pass {
        number: u32,
        config: SourceConfig,
        regions: Vec<DirtyRegionId>,
    },
    Report(PrecopyProgress),
    Fail(String),
}

impl Precopy {
    pub(super) fn is_adopted(&self) -> bool {
        self.stage == PrecopyStage::Adopted
    }
}

impl ReplicationSource {
    /// Begins or continues the pre-copy to `node`. `report` matters only while a pass is running.
    pub fn continue_precopy(
        &mut self,
        now: Instant,
        node: NodeId,
        report: PassReport,
    ) -> PrecopyStep {
        if self.health != SourceHealth::Sound || self.closing.is_some() {
            return PrecopyStep::Fail("the primary is stopping".to_owned());
        }
        let Some(precopy) = &mut self.precopy else {
            self.intent.await_precopy(true);
            return self.begin_precopy_pass(now, node, 1, Duration::MAX);
        };
        if precopy.node != node {
            return PrecopyStep::Fail("the module is being copied to another node".to_owned());
        }
        precopy.until = now + PRECOPY_LEASE;
        let (pass, since, before) = match precopy.stage {
            PrecopyStage::Copying { pass, since, before } => (pass, since, before),
            PrecopyStage::Ready { pass, until } if now >= until => {
                return self.begin_precopy_pass(now, node, pass + 1, Duration::MAX);
            }
            _ => return PrecopyStep::Report(PrecopyProgress::Ready),
        };
        match report {
            PassReport::Running { bytes } => {
                PrecopyStep::Report(PrecopyProgress::Copying { pass, bytes })
            }
            // The target may have handed its own dirty regions to that pass, so begin afresh.
            PassReport::Failed(reason) => {
                self.end_precopy();
                PrecopyStep::Fail(reason)
            }
            PassReport::Durable => {
                self.intent.end_precopy_pass();
                // If the passes stop shrinking, only the throttling of a resync can end the copy.
                let took = now.since(since);
                if took > SHORT_PASS && took < before / 10 * 9 {
                    return self.begin_precopy_pass(now, node, pass + 1, took);
                }
                precopy.stage = PrecopyStage::Ready { pass, until: now + SHORT_PASS };
                PrecopyStep::Report(PrecopyProgress::Ready)
            }
        }
    }

    fn begin_precopy_pass(
        &mut self,
        now: Instant,
        node: NodeId,
        pass: u32,
        before: Duration,
    ) -> PrecopyStep {
        let stage = PrecopyStage::Copying { pass, since: now, before };
        self.precopy = Some(Precopy { node, stage, until: now + PRECOPY_LEASE });
        let mut regions = self.intent.begin_precopy_pass();
        regions.extend((pass == 1).then_some(DirtyRegionId::EVERYTHING));
        // The source of a pass has no write-intent log, so it must not clear anything.
        let config = SourceConfig { syncs_prove: false, ..self.config };
        PrecopyStep::Pass { number: pass, config, regions }
    }

    pub fn end_precopy(&mut self) {
        if self.precopy.take().is_some() {
            self.intent.await_precopy(false);
        }
    }

    pub(super) fn end_precopy_if_abandoned(&mut self, now: Instant) {
        if self.precopy.as_ref().is_some_and(|it| now >= it.until && !it.is_adopted()) {
            self.end_precopy();
        }
    }

    /// Call this before `peer` is admitted. Returns whether the dirty regions cover all differences
    /// to its copy because of a pre-copy.
    pub fn adopt_precopy(&mut self, peer: NodeId) -> bool {
        let Some(precopy) = &mut self.precopy else { return false };
        match (precopy.stage, precopy.node == peer) {
            (PrecopyStage::Ready { .. } | PrecopyStage::Adopted, true) => {
                precopy.stage = PrecopyStage::Adopted;
                self.intent.await_precopy(false);
                self.admission = None;
                return true;
            }
            (PrecopyStage::Copying { .. }, true) | (PrecopyStage::Adopted, false) => {
                self.end_precopy()
            }
            // The present secondary is reconnecting.
            (_, false) => {}
        }
        false
    }
}
