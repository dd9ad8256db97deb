//! Checks that a farm has recovered some time after the last fault. Each bucket of clients must be
//! served by exactly one node, and each node must report the share that it really serves.

use havre_core::members::buckets;

use crate::{expect::Property, fact::Fact, oracle::InvariantContext};

use super::Invariant;

pub(super) struct SharesWhole;

impl Invariant for SharesWhole {
    fn property(&self) -> Property {
        Property::SharesWhole
    }

    fn observe(&mut self, _fact: &Fact, _cx: &mut InvariantContext<'_>) {}

    fn finish(&mut self, settled: bool, cx: &mut InvariantContext<'_>) {
        if !settled {
            return;
        }
        let nodes = cx.setup.nodes();
        let takers = |bucket| nodes.iter().filter(|n| cx.world.taken(**n).contains(bucket)).count();
        let wrong = buckets().filter(|bucket| takers(*bucket) != 1).count();
        if wrong > 0 {
            let text = format!("{wrong} buckets are served by no node or by several nodes");
            return cx.violated(Property::SharesWhole, text);
        }
        for host in nodes {
            let Some(farm) = cx.world.module(host).and_then(|module| module.farm) else { continue };
            let reported = farm.groups.first().map_or(0, |group| u32::from(group.share));
            let served = cx.world.taken(host).len();
            if reported != served {
                let text = format!("{host} reports {reported} buckets but serves {served}");
                cx.violated(Property::SharesWhole, text);
            }
        }
    }
}
