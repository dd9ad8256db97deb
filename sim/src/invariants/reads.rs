//! Checks that a client reads the last acknowledged value of a block, or a later value.
//!
//! A read is exempt if its machine has just resumed from a pause. Such a machine may serve a read
//! from its caches before any Havre code runs again. Only external fencing could prevent that.

use crate::{expect::Property, fact::Fact, net::PerHost, oracle::InvariantContext, time::SimTime};

use super::{Invariant, one_holder::THAW_US};

#[derive(Default)]
pub(super) struct ReadsCorrect {
    thawing_until: PerHost<SimTime>,
}

impl Invariant for ReadsCorrect {
    fn property(&self) -> Property {
        Property::ReadsCorrect
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        if let Fact::Resumed(host) = fact {
            self.thawing_until[host.index()] = cx.now.plus_micros(THAW_US);
        }
        let Fact::Read(host, block, content, floor) = fact else { return };
        if cx.now < self.thawing_until[host.index()] {
            return;
        }
        if let Some(wrong) = cx.ledger.judge_from(*floor, *block, content) {
            cx.violated_by(
                wrong.subject(),
                Property::ReadsCorrect,
                format!("a client reads on {host}: {wrong}"),
            );
        }
    }
}
