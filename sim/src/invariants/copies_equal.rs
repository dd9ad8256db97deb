//! A copy that calls itself caught up with a generation holds every write that was acknowledged
//! until its source left that generation, and two nodes in sync hold the same bytes.

use std::collections::VecDeque;

use havre_core::{
    config::module::BarrierAcknowledgement,
    effect::VolumeEvent,
    event::EventKind,
    generation::{Generation, Origin},
    status::{Phase, State},
};

use crate::{expect::Property, fact::Fact, net::HostId, oracle::InvariantContext, plan::Policy};

use super::Invariant;

/// How many generations are remembered.
const BEGUN_MAX: usize = 8;

/// The newest acknowledged write of each block when a generation began.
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
        if generation.origin == Origin::Forced {
            // The administrator gave up what was acknowledged before.
            self.begun.clear();
        }
        if self.begun.len() == BEGUN_MAX {
            self.begun.pop_front();
        }
        let acked = (0..cx.ledger.block_count()).map(|block| cx.ledger.acked(block)).collect();
        self.begun.push_back(BegunGeneration { generation, acked });
    }

    /// What is wrong with a copy that was caught up with `generation`.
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
            // What is acknowledged may have been received and not applied yet, or may have been
            // acknowledged by the other of two primaries.
            return;
        }
        if let Some(wrong) = self.wrong(*host, *generation, cx) {
            self.spoiled = true;
            let text = format!("{host} calls itself caught up: {wrong}");
            cx.violated_by(wrong.subject(), Property::CopiesEqual, text);
        }
    }

    fn finish(&mut self, settled: bool, cx: &mut InvariantContext<'_>) {
        if !settled || self.spoiled {
            return;
        }
        let state = |host| cx.world.module(host).map(|module| (module.state, module.phase));
        let states = [state(HostId::A), state(HostId::B)];
        let in_sync = states.contains(&Some((State::Prim, Phase::Ready)))
            && states.contains(&Some((State::Second, Phase::Ready)));
        // What a secondary has received may still wait for its disk.
        if !in_sync || HostId::DATA.into_iter().any(|host| cx.world.disk_lags(host)) {
            return;
        }
        for block in 0..cx.ledger.block_count() {
            let (a, b) = (cx.world.content(HostId::A, block), cx.world.content(HostId::B, block));
            if a != b {
                cx.violated(
                    Property::CopiesEqual,
                    format!("in sync, but block {block} is {:?} on a and {:?} on b", a.0, b.0),
                );
                return;
            }
        }
    }
}
