//! Checks that at most one node at a time runs the application, and that at most one node at a time
//! holds the virtual IP address.
//!
//! The check uses the simulation's true time, and makes two exceptions:
//!
//! - A machine that resumes after a pause keeps the application and the address until its daemon
//!   reacts to the elapsed time. The check allows [`THAW_US`] for that. During this time the data
//!   path must not complete any write, which [`super::acked_survive`] checks.
//! - An address does not count after its daemon has died, because the kernel removes an address
//!   that is no longer renewed.

use crate::{
    expect::Property,
    fact::Fact,
    net::{HostId, PerHost},
    oracle::InvariantContext,
    time::SimTime,
};

use super::Invariant;

/// The time that a resumed machine may take to give up a role that it lost during the pause.
pub(super) const THAW_US: u64 = 1_500_000;

/// Checks either the application or the virtual IP, depending on `property`.
pub(super) struct OneHolder {
    property: Property,
    held: PerHost<bool>,
    thawing_until: PerHost<SimTime>,
    reported: bool,
}

impl OneHolder {
    pub(super) fn application() -> Self {
        Self::of(Property::OnePrimary)
    }

    pub(super) fn address() -> Self {
        Self::of(Property::OneAddress)
    }

    fn of(property: Property) -> Self {
        Self {
            property,
            held: PerHost::default(),
            thawing_until: PerHost::default(),
            reported: false,
        }
    }

    fn takes(&self, fact: &Fact) -> Option<(HostId, bool)> {
        match (self.property, fact) {
            (Property::OnePrimary, Fact::AppRuns(host))
            | (Property::OneAddress, Fact::AddressSet(host)) => Some((*host, true)),
            (Property::OnePrimary, Fact::AppStopped(host, _))
            | (Property::OneAddress, Fact::AddressRemoved(host) | Fact::AddressExpires(host)) => {
                Some((*host, false))
            }
            (_, Fact::PoweredOff(host, _)) => Some((*host, false)),
            _ => None,
        }
    }
}

impl Invariant for OneHolder {
    fn property(&self) -> Property {
        self.property
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        match fact {
            Fact::Resumed(host) => {
                self.thawing_until[host.index()] = cx.now.plus_micros(THAW_US);
            }
            _ => {
                if let Some((host, held)) = self.takes(fact) {
                    self.held[host.index()] = held;
                }
            }
        }
        if self.reported {
            return;
        }
        let counts = |host: &HostId| {
            self.held[host.index()]
                && cx.world.is_live(*host)
                && cx.now >= self.thawing_until[host.index()]
        };
        let mut holders = cx.setup.mirror_nodes().filter(counts);
        if let (Some(one), Some(other)) = (holders.next(), holders.next()) {
            self.reported = true;
            let what = if self.property == Property::OnePrimary {
                "the application runs"
            } else {
                "the virtual IP is set"
            };
            cx.violated(self.property, format!("{what} on {one} and on {other} at the same time"));
        }
    }
}
