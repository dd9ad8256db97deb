//! How many connections there may be, and how often each may ask.
//!
//! A new connection is never refused: the oldest of the address that has most is closed instead.
//! Strangers take places only from each other, never from people who are signed in.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use havre_runtime::network::transport::visitors::network;

use crate::access::held;

const OUTSIDERS: Limits = Limits { in_all: 160, per_address: 112, pause_ms: 250 };
/// An open page has two connections.
const KNOWN: Limits = Limits { in_all: 320, per_address: 256, pause_ms: 50 };
/// Pauses that a connection may owe before it must wait.
const BURST: Duration = Duration::from_secs(5);

struct Limits {
    in_all: usize,
    per_address: usize,
    /// Between two requests of a connection, in the long run.
    pause_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConnectionStanding {
    OutOfBandWriter,
    /// A stranger whose password is being checked, which takes a while.
    SigningIn,
    /// It has carried a session or a right password.
    Known,
}

struct Conduct {
    standing: ConnectionStanding,
    /// When the pauses of all its requests so far will have passed.
    rested: Instant,
}

/// An extension of every request.
#[derive(Clone)]
pub(crate) struct ConnectionPlace {
    pub(crate) address: IpAddr,
    conduct: Arc<Mutex<Conduct>>,
}

impl ConnectionPlace {
    pub(super) fn new(address: IpAddr) -> Self {
        let conduct =
            Conduct { standing: ConnectionStanding::OutOfBandWriter, rested: Instant::now() };
        Self { address: address.to_canonical(), conduct: Arc::new(Mutex::new(conduct)) }
    }

    pub(crate) fn raise(&self, standing: ConnectionStanding) {
        let mut conduct = held(&self.conduct);
        conduct.standing = conduct.standing.max(standing);
    }

    pub(super) fn answered(&self) {
        let mut conduct = held(&self.conduct);
        if conduct.standing == ConnectionStanding::SigningIn {
            conduct.standing = ConnectionStanding::OutOfBandWriter;
        }
    }

    pub(super) async fn await_turn(&self) {
        let limits = if self.is_known() { KNOWN } else { OUTSIDERS };
        let owed = {
            let (mut conduct, now) = (held(&self.conduct), Instant::now());
            conduct.rested = conduct.rested.max(now) + Duration::from_millis(limits.pause_ms);
            conduct.rested - now
        };
        if let Some(wait) = owed.checked_sub(BURST) {
            tokio::time::sleep(wait).await;
        }
    }

    fn standing(&self) -> ConnectionStanding {
        held(&self.conduct).standing
    }

    fn is_known(&self) -> bool {
        self.standing() == ConnectionStanding::Known
    }
}

/// Index of a connection that is one too many; `present` is in the order of arrival.
pub(super) fn must_go<'a>(present: impl Iterator<Item = &'a ConnectionPlace>) -> Option<usize> {
    let (known, outsiders): (Vec<_>, Vec<_>) =
        present.enumerate().partition(|(_, place)| place.is_known());
    beyond(&outsiders, &OUTSIDERS).or_else(|| beyond(&known, &KNOWN))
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
    fn a_flood_displaces_neither_other_addresses_nor_people_at_its_own() {
        let present = [places(1, 1), places(2, OUTSIDERS.per_address + 2)].concat();
        present[1].raise(ConnectionStanding::Known);
        present[2].raise(ConnectionStanding::SigningIn);
        assert_eq!(must_go(present.iter()), Some(3));
        assert_eq!(must_go(present[..present.len() - 1].iter()), None);
        present[2].answered();
        assert_eq!(must_go(present.iter()), Some(2), "the password was wrong");
    }

    #[test]
    fn in_a_crowd_the_address_with_most_connections_gives_way() {
        let half = OUTSIDERS.in_all / 2;
        let present = [places(1, 1), places(2, half - 1), places(3, half + 1)].concat();
        assert_eq!(must_go(present.iter()), Some(half));
    }
}
