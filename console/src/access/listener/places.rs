//! Limits the number of connections, and the request rate of each connection.
//!
//! A new connection is never refused. Instead, the listener finds the address that has the most
//! connections, and closes its oldest connection. Unauthenticated clients displace only each other,
//! never signed-in users.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use havre_runtime::network::transport::visitors::network;

use crate::access::held;

const UNAUTHENTICATED: Limits = Limits { in_all: 160, per_address: 112, pause_ms: 250 };
/// The limits for authenticated connections. An open page uses two connections.
const KNOWN: Limits = Limits { in_all: 320, per_address: 256, pause_ms: 50 };
/// The burst allowance: how far a connection may run ahead of its rate limit before it must wait.
const BURST: Duration = Duration::from_secs(5);

struct Limits {
    in_all: usize,
    per_address: usize,
    /// The average interval between two requests of a connection.
    pause_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectionStanding {
    Unauthenticated,
    /// Unauthenticated, but a password is being checked, which takes a while.
    SigningIn,
    /// The connection has presented a session or a correct password.
    Known,
}

struct ConnectionUsage {
    standing: ConnectionStanding,
    /// Each request moves this instant `pause_ms` further into the future. A request waits while
    /// the instant is more than [`BURST`] ahead.
    caught_up_at: Instant,
}

/// A connection's slot in the listener. It is attached to every request as an extension.
#[derive(Clone)]
pub(crate) struct ConnectionPlace {
    pub(crate) address: IpAddr,
    usage: Arc<Mutex<ConnectionUsage>>,
}

impl ConnectionPlace {
    pub(super) fn new(address: IpAddr) -> Self {
        let usage = ConnectionUsage {
            standing: ConnectionStanding::Unauthenticated,
            caught_up_at: Instant::now(),
        };
        Self { address: address.to_canonical(), usage: Arc::new(Mutex::new(usage)) }
    }

    pub(crate) fn raise(&self, standing: ConnectionStanding) {
        let mut usage = held(&self.usage);
        usage.standing = usage.standing.max(standing);
    }

    pub(super) fn answered(&self) {
        let mut usage = held(&self.usage);
        if usage.standing == ConnectionStanding::SigningIn {
            usage.standing = ConnectionStanding::Unauthenticated;
        }
    }

    pub(super) async fn await_turn(&self) {
        let limits = if self.is_known() { KNOWN } else { UNAUTHENTICATED };
        let owed = {
            let (mut usage, now) = (held(&self.usage), Instant::now());
            usage.caught_up_at =
                usage.caught_up_at.max(now) + Duration::from_millis(limits.pause_ms);
            usage.caught_up_at - now
        };
        if let Some(wait) = owed.checked_sub(BURST) {
            tokio::time::sleep(wait).await;
        }
    }

    pub(crate) fn standing(&self) -> ConnectionStanding {
        held(&self.usage).standing
    }

    fn is_known(&self) -> bool {
        self.standing() == ConnectionStanding::Known
    }
}

/// Returns the index of a connection that must be closed because a limit is exceeded. `present`
/// must be in order of arrival.
pub(super) fn connection_to_close<'a>(
    present: impl Iterator<Item = &'a ConnectionPlace>,
) -> Option<usize> {
    let (known, unauthenticated): (Vec<_>, Vec<_>) =
        present.enumerate().partition(|(_, place)| place.is_known());
    beyond(&unauthenticated, &UNAUTHENTICATED).or_else(|| beyond(&known, &KNOWN))
}

fn beyond(places: &[(usize, &ConnectionPlace)], limits: &Limits) -> Option<usize> {
    let mut counts = BTreeMap::<IpAddr, usize>::new();
    for (_, place) in places {
        *counts.entry(network(place.address)).or_default() += 1;
    }
    let ranked = places
        .iter()
        .map(|(index, place)| (Reverse(counts[&network(place.address)]), place.standing(), *index));
    let (Reverse(most), _, index) = ranked.min()?;
    (most > limits.per_address || places.len() > limits.in_all).then_some(index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(host: u8, count: usize) -> Vec<ConnectionPlace> {
        (0..count).map(|_| ConnectionPlace::new([192, 0, 2, host].into())).collect()
    }

    #[test]
    fn a_flood_displaces_neither_other_addresses_nor_signed_in_users() {
        let present = [places(1, 1), places(2, UNAUTHENTICATED.per_address + 2)].concat();
        present[1].raise(ConnectionStanding::Known);
        present[2].raise(ConnectionStanding::SigningIn);
        assert_eq!(connection_to_close(present.iter()), Some(3));
        assert_eq!(connection_to_close(present[..present.len() - 1].iter()), None);
        present[2].answered();
        assert_eq!(connection_to_close(present.iter()), Some(2), "the password was wrong");
    }

    #[test]
    fn at_the_total_limit_the_address_with_most_connections_loses_one() {
        let half = UNAUTHENTICATED.in_all / 2;
        let present = [places(1, 1), places(2, half - 1), places(3, half + 1)].concat();
        assert_eq!(connection_to_close(present.iter()), Some(half));
    }
}
