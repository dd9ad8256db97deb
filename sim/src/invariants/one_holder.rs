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

use crate::{expect::Property, fact::Fact, net::HostId, oracle::InvariantContext, time::SimTime};

use super::Invariant;

/// The time that a resumed machine may take to give up a role that it lost during the pause.
pub(super) const THAW_US: u64 = 1_500_000;

/// Checks either the application or the virtual IP, depending on `property`.
pub(super) struct OneHolder {
    property: Property,
    held: [bool; 2],
    thawing_until: [SimTime; 2],
    reported: bool,
}

impl OneHolder {
    pub(super) const fn application() -> Self {
        Self::of(Property::OnePrimary)
    }

    pub(super) const fn address() -> Self {
        Self::of(Property::OneAddress)
    }

    const fn of(property: Property) -> Self {
        Self { property, held: [false; 2], thawing_until: [SimTime::ZERO; 2], reported: false }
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
            Fact::Resumed(host) if host.index() < 2 => {
                self.thawing_until[host.index()] = cx.now.plus_micros(THAW_US);
            }
            _ => {
                if let Some((host, held)) = self.takes(fact)
                    && host.index() < 2
                {
                    self.held[host.index()] = held;
                }
            }
        }
        if self.held != [true, true] || self.reported {
            return;
        }
        let counts =
            |host: HostId| cx.world.is_live(host) && cx.now >= self.thawing_until[host.index()];
        if counts(HostId::A) && counts(HostId::B) {
            self.reported = true;
            let what = if self.property == Property::OnePrimary {
                "the application runs on a and on b at the same time"
            } else {
                "the virtual IP is set on a and on b at the same time"
            };
            cx.violated(self.property, what.into());
        }
    }
}
