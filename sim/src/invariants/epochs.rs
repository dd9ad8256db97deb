//! Checks that two nodes never obtain a lease with the same epoch, and never begin the same
//! generation. Also checks that the witness's epoch never decreases.

use std::collections::BTreeMap;

use havre_core::{event::EventKind, generation::Generation, ids::Epoch};

use crate::{expect::Property, fact::Fact, net::HostId, oracle::InvariantContext};

use super::Invariant;

#[derive(Default)]
pub(super) struct EpochsUnique {
    holders: BTreeMap<Epoch, HostId>,
    generations: BTreeMap<Generation, HostId>,
    witness: Epoch,
}

impl Invariant for EpochsUnique {
    fn property(&self) -> Property {
        Property::EpochsUnique
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        match fact {
            Fact::Event(host, event) => match &event.kind {
                EventKind::LeaseObtained { epoch: Some(epoch) } => {
                    let holder = *self.holders.entry(*epoch).or_insert(*host);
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
            Fact::WitnessRecorded(record) => {
                if record.epoch < self.witness {
                    cx.violated(
                        Property::EpochsUnique,
                        format!("the witness goes from {} back to {}", self.witness, record.epoch),
                    );
                }
                self.witness = self.witness.max(record.epoch);
            }
            _ => {}
        }
    }
}
