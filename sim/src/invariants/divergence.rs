//! Checks that a split brain is reported. If both nodes acknowledged writes independently, at least
//! one node must report the split brain after the nodes have reconnected.

use havre_core::event::EventKind;

use crate::{expect::Property, fact::Fact, net::PerHost, oracle::InvariantContext};

use super::Invariant;

#[derive(Default)]
pub(super) struct NoSilentDivergence {
    runs: PerHost<bool>,
    /// For each node, whether it has acknowledged writes while both nodes were running the
    /// application.
    acked_apart: PerHost<bool>,
    diverged: bool,
    /// The tag of the first write that was submitted while both nodes ran the application. Earlier
    /// writes may have been in flight already, so they do not count.
    first_tag: u64,
    reported: bool,
}

fn are_several(hosts: &[bool]) -> bool {
    hosts.iter().filter(|it| **it).count() > 1
}

impl Invariant for NoSilentDivergence {
    fn property(&self) -> Property {
        Property::NoSilentDivergence
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        match fact {
            Fact::AppRuns(host) => {
                self.runs[host.index()] = true;
                self.acked_apart = PerHost::default();
                self.first_tag = cx.ledger.next_tag();
            }
            Fact::AppStopped(host, _) | Fact::PoweredOff(host, _) => {
                self.runs[host.index()] = false;
            }
            Fact::Acked(host, writes)
                if are_several(&self.runs)
                    && writes.iter().all(|(_, tag)| *tag >= self.first_tag) =>
            {
                self.acked_apart[host.index()] = true;
                self.diverged |= are_several(&self.acked_apart);
            }
            Fact::Event(_, event) if matches!(event.kind, EventKind::SplitBrain { .. }) => {
                self.reported = true;
            }
            _ => {}
        }
    }

    fn finish(&mut self, settled: bool, cx: &mut InvariantContext<'_>) {
        let joined = cx.world.pair().into_iter().all(|host| {
            cx.world.module(host).is_some_and(|module| module.peers.iter().all(|peer| peer.alive))
        });
        if settled && joined && self.diverged && !self.reported {
            cx.violated(
                Property::NoSilentDivergence,
                "both nodes acknowledged writes separately, but neither reported a split brain"
                    .into(),
            );
        }
    }
}
