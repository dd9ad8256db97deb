//! Checks that a node has every acknowledged write when it starts the application.
//!
//! The check reads the node's copy at each start. [`crate::ledger`] handles the one documented case
//! in which acknowledged writes may be lost.

use crate::{expect::Property, fact::Fact, oracle::InvariantContext};

use super::Invariant;

pub(super) struct AckedSurvive;

impl Invariant for AckedSurvive {
    fn property(&self) -> Property {
        Property::AckedSurvive
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        let Fact::AppRuns(host) = fact else { return };
        for block in 0..cx.ledger.block_count() {
            if let Some(wrong) = cx.ledger.judge(block, &cx.world.content(*host, block)) {
                cx.violated_by(
                    wrong.subject(),
                    Property::AckedSurvive,
                    format!("the application starts on {host}: {wrong}"),
                );
                return;
            }
        }
    }
}
