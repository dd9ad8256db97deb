//! Checks that two nodes never obtain a lease with the same epoch, and never begin the same
//! generation. Also checks that the witness's epoch never decreases.

use std::collections::BTreeMap;

use havre_core::{event::EventKind, generation::Generation, ids::Epoch};

use crate::{expect::Property, fact::Fact, net::HostId, oracle::InvariantContext};

use super::Invariant;

#[derive(Default)]
pub(super) struct EpochsUnique {
    /// Each witness counts its own epochs.
    holders: BTreeMap<(Option<HostId>, Epoch), HostId>,
    generations: BTreeMap<Generation, HostId>,
    witnesses: BTreeMap<HostId, Epoch>,
}

impl Invariant for EpochsUnique {
    fn property(&self) -> Property {
        Property::EpochsUnique
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        match fact {
            Fact::Event(host, event) => match &event.kind {
                EventKind::LeaseObtained { epoch: Some(epoch) } => {
                    let holder =
                        *self.holders.entry((cx.world.witness_of(*host), *epoch)).or_insert(*host);
                    if holder != *host {
                        cx.violated(
                            Property::EpochsUnique,
                            format!("{host} holds {epoch}, which {holder} had before"),
                        );
                    }
                }
                EventKind::GenerationBegun(generation) => {
                    let owner = *self.generations.entry(*generation).or_insert(*host);
                    if owner != *host {
                        cx.violated(
                            Property::EpochsUnique,
                            format!("{host} begins {generation}, which {owner} began before"),
                        );
                    }
                }
                _ => {}
            },
            Fact::WitnessRecorded(host, record) => {
                let highest = self.witnesses.entry(*host).or_default();
                if record.epoch < *highest {
                    cx.violated(
                        Property::EpochsUnique,
                        format!("the witness goes from {highest} back to {}", record.epoch),
                    );
                }
                *highest = record.epoch.max(*highest);
            }
            _ => {}
        }
    }
}
