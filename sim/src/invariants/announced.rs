//! Checks that the holder of the virtual IP address announces the address again when a network
//! comes back.
//!
//! A node announces the address when it sets it, but that is not enough. During a network cut, the
//! switches and hosts on the other side may have learnt a different location for the address.

use havre_core::event::EventKind;

use crate::{
    expect::Property,
    fact::Fact,
    net::{HostId, PerHost},
    oracle::InvariantContext,
    time::SimTime,
};

use super::Invariant;

/// The time within which the node must announce the address, in microseconds.
const WITHIN_US: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Announced {
    held: PerHost<bool>,
    due: PerHost<Option<SimTime>>,
}

impl Announced {
    fn judge(&mut self, cx: &mut InvariantContext<'_>) {
        for host in cx.setup.mirror_nodes() {
            let Some(due) = self.due[host.index()].take_if(|due| cx.now > *due) else { continue };
            if cx.world.is_prompt(host) {
                let text = format!("{host} did not announce its address by {due}");
                cx.violated(Property::Announced, text);
            } else {
                self.due[host.index()] = Some(cx.now.plus_micros(WITHIN_US));
            }
        }
    }

    fn holds(&mut self, host: HostId, held: bool) {
        self.held[host.index()] = held;
        self.due[host.index()] = None;
    }
}

impl Invariant for Announced {
    fn property(&self) -> Property {
        Property::Announced
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        if let Fact::Resumed(host) = fact
            && let Some(Some(due)) = self.due.get_mut(host.index())
        {
            // Restart the deadline, because the node could not act while it was paused.
            *due = cx.now.plus_micros(WITHIN_US);
        }
        self.judge(cx);
        match fact {
            Fact::AddressSet(host) => self.holds(*host, true),
            Fact::AddressRemoved(host)
            | Fact::AddressExpires(host)
            | Fact::PoweredOff(host, _)
            | Fact::Crashed(host) => self.holds(*host, false),
            Fact::Announced(host) => self.due[host.index()] = None,
            Fact::Event(host, event)
                if matches!(event.kind, EventKind::LinkChanged { up: true, .. })
                    && self.held[host.index()] =>
            {
                self.due[host.index()].get_or_insert(cx.now.plus_micros(WITHIN_US));
            }
            _ => {}
        }
    }
}
