//! Checks that copies which are reported as in sync really are in sync.
//!
//! A copy that finishes its resync must contain every acknowledged write. Writes of a later
//! generation (a period in the history of the data) are exempt. At the end of a run, two nodes that
//! are in sync must have identical data.

use std::collections::VecDeque;

use havre_core::{
    config::module::BarrierAcknowledgement,
    effect::VolumeEvent,
    event::EventKind,
    generation::Generation,
    status::{Phase, State},
};

use crate::{expect::Property, fact::Fact, net::HostId, oracle::InvariantContext, plan::Policy};

use super::Invariant;

/// The number of recent generations that are remembered.
const BEGUN_MAX: usize = 8;

/// A generation, and the newest acknowledged write of each block at the time when the generation
/// began.
struct BegunGeneration {
    generation: Generation,
    acked: Vec<u64>,
}

#[derive(Default)]
pub(super) struct CopiesEqual {
    spoiled: bool,
    begun: VecDeque<BegunGeneration>,
}

impl CopiesEqual {
    fn begins(&mut self, generation: Generation, cx: &InvariantContext<'_>) {
        if generation.is_forced() {
            // By forcing a primary, the administrator has discarded the earlier acknowledged
            // writes.
            self.begun.clear();
        }
        if self.begun.len() == BEGUN_MAX {
            self.begun.pop_front();
        }
        let acked = (0..cx.ledger.block_count()).map(|block| cx.ledger.acked(block)).collect();
        self.begun.push_back(BegunGeneration { generation, acked });
    }

    /// Returns the first wrong block in the copy on `host`. That copy finished its resync during
    /// `generation`.
    fn wrong(
        &self,
        host: HostId,
        generation: Generation,
        cx: &InvariantContext<'_>,
    ) -> Option<crate::ledger::WrongContent> {
        // A write acknowledged in a later generation need not be in this copy.
        let left = self.begun.iter().find(|begun| begun.generation.number > generation.number);
        (0..cx.ledger.block_count()).find_map(|block| {
            let acked = left.map_or_else(
                || cx.ledger.acked(block),
                |left| left.acked.get(block as usize).copied().unwrap_or_default(),
            );
            cx.ledger.judge_from(acked, block, &cx.world.content(host, block))
        })
    }
}

impl Invariant for CopiesEqual {
    fn property(&self) -> Property {
        Property::CopiesEqual
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        if let Fact::Event(_, event) = fact
            && let EventKind::GenerationBegun(generation) = event.kind
        {
            self.begins(generation, cx);
        }
        let Fact::VolumeTold(host, VolumeEvent::CaughtUp { generation, .. }) = fact else { return };
        if cx.setup.contract == BarrierAcknowledgement::Received || cx.setup.policy != Policy::Lease
        {
            // Skip the check, because the copy may rightly lack an acknowledged write. Under the
            // contract `Received`, the node may not have applied the write yet. Without a lease, a
            // second primary may have acknowledged it.
            return;
        }
        if let Some(wrong) = self.wrong(*host, *generation, cx) {
            self.spoiled = true;
            let text = format!("{host} reports that its resync has finished, but {wrong}");
            cx.violated_by(wrong.subject(), Property::CopiesEqual, text);
        }
    }

    fn finish(&mut self, settled: bool, cx: &mut InvariantContext<'_>) {
        if !settled || self.spoiled {
            return;
        }
        let state = |host| cx.world.module(host).map(|module| (module.state, module.phase));
        let pair @ [one, other] = cx.world.pair();
        let states = pair.map(state);
        let in_sync = states.contains(&Some((State::Prim, Phase::Ready)))
            && states.contains(&Some((State::Second, Phase::Ready)));
        // Skip the check if a slow disk may still be writing data that the secondary has received.
        if !in_sync || pair.into_iter().any(|host| cx.world.disk_lags(host)) {
            return;
        }
        for block in 0..cx.ledger.block_count() {
            let (a, b) = (cx.world.content(one, block), cx.world.content(other, block));
            if a != b {
                cx.violated(
                    Property::CopiesEqual,
                    format!(
                        "in sync, but block {block} is {:?} on {one} and {:?} on {other}",
                        a.0, b.0
                    ),
                );
                return;
            }
        }
    }
}
