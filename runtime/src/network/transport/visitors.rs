//! Connections that have not completed their TLS handshake, here called visitors: how many there
//! may be, and which one is closed when a further one comes.
//!
//! Anybody may connect and then say nothing. Such connections take places only from each other,
//! never from a member of the cluster that connects from its configured address. A new connection
//! is never refused: the oldest one is closed instead, silent ones first.

use std::{
    fmt::Display,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use havre_core::time::Instant;

/// Most visitors from all addresses at which no member is expected.
const OUTSIDERS_MAX: usize = 64;
/// Most visitors from one address, or from one /64 network of IPv6.
const SAME_ORIGIN_MAX: usize = 32;
/// Least time between two reports.
const REPORT_PERIOD: Duration = Duration::from_secs(60);

/// A connection whose TLS handshake is not complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnverifiedConnection {
    pub from: IpAddr,
    /// Whether the other side has begun its handshake.
    pub introduces_itself: bool,
}

/// Index of the visitor that must be closed so that one from `from` may come in; `None` if there is
/// room. `present` is in the order of arrival; at the addresses `expected`, members are configured.
pub fn must_go(
    present: &[UnverifiedConnection],
    from: IpAddr,
    expected: &[IpAddr],
) -> Option<usize> {
    let is_expected = |from: IpAddr| expected.contains(&from.to_canonical());
    let origin = |from: IpAddr| if is_expected(from) { from.to_canonical() } else { network(from) };
    let alike = |visitor: &UnverifiedConnection| origin(visitor.from) == origin(from);
    let strange = |visitor: &UnverifiedConnection| !is_expected(visitor.from);
    if present.iter().filter(|visitor| alike(visitor)).count() >= SAME_ORIGIN_MAX {
        return first_to_go(present, alike);
    }
    let crowded = present.iter().filter(|visitor| strange(visitor)).count() >= OUTSIDERS_MAX;
    if crowded && !is_expected(from) { first_to_go(present, strange) } else { None }
}

fn first_to_go(
    present: &[UnverifiedConnection],
    may_go: impl Fn(&UnverifiedConnection) -> bool,
) -> Option<usize> {
    let all = || present.iter().enumerate().filter(|(_, visitor)| may_go(visitor));
    let silent = all().find(|(_, visitor)| !visitor.introduces_itself);
    silent.or_else(|| all().next()).map(|(index, _)| index)
}

/// What counts as one origin: for IPv6 a whole /64 network, since its owner has every address in
/// it.
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let network = u128::from(address) >> 64 << 64;
            // Link-local and loopback addresses have no network of their own.
            let own = address.is_loopback() || address.is_unicast_link_local();
            if own { address.into() } else { Ipv6Addr::from(network).into() }
        }
        address => address,
    }
}

/// Failed connections: counted, and reported at once and then once per minute.
#[derive(Debug, Default)]
pub struct FailedConnections {
    count: u64,
    latest: String,
    not_before: Instant,
}

impl FailedConnections {
    pub fn count(&mut self, from: IpAddr, why: impl Display) {
        self.count += 1;
        self.latest = format!("{}: {why}", from.to_canonical());
    }

    /// When there is something to tell next.
    pub fn deadline(&self) -> Option<Instant> {
        (self.count > 0).then_some(self.not_before)
    }

    /// How many there were and what the last one was, if that is due.
    pub fn report(&mut self, now: Instant) -> Option<String> {
        self.deadline().filter(|at| now >= *at)?;
        self.not_before = now + REPORT_PERIOD;
        let count = std::mem::take(&mut self.count);
        let latest = std::mem::take(&mut self.latest);
        Some(match count {
            1 => latest,
            _ => format!("{count} connections, the last one of {latest}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    fn visitors(from: &str, count: usize, spoke: bool) -> Vec<UnverifiedConnection> {
        vec![UnverifiedConnection { from: ip(from), introduces_itself: spoke }; count]
    }

    #[test]
    fn one_address_takes_places_only_from_itself() {
        let mut present = visitors("10.0.0.9", 1, false);
        present.extend(visitors("10.0.0.66", SAME_ORIGIN_MAX, false));
        assert_eq!(must_go(&present, ip("10.0.0.66"), &[]), Some(1));
        assert_eq!(must_go(&present, ip("::ffff:10.0.0.66"), &[]), Some(1));
        assert_eq!(must_go(&present, ip("10.0.0.9"), &[]), None);
    }

    #[test]
    fn whoever_says_something_stays_longer_than_whoever_is_silent() {
        let mut present = visitors("10.0.0.66", 3, true);
        present.extend(visitors("10.0.0.66", SAME_ORIGIN_MAX - 3, false));
        assert_eq!(must_go(&present, ip("10.0.0.66"), &[]), Some(3));
        let talkative = visitors("10.0.0.66", SAME_ORIGIN_MAX, true);
        assert_eq!(must_go(&talkative, ip("10.0.0.66"), &[]), Some(0));
    }

    #[test]
    fn a_crowd_of_strangers_takes_no_place_from_a_member() {
        let member = ip("10.0.0.2");
        let mut present = visitors("10.0.0.2", 1, false);
        for number in 0..OUTSIDERS_MAX {
            present.extend(visitors(&format!("10.1.0.{number}"), 1, false));
        }
        assert_eq!(must_go(&present, ip("10.2.0.1"), &[member]), Some(1));
        assert_eq!(must_go(&present, member, &[member]), None);
        assert_eq!(must_go(&present, member, &[]), Some(0), "nobody said that it is one");
    }

    #[test]
    fn a_network_of_ipv6_counts_as_one_address() {
        let mut present = Vec::new();
        for number in 0..SAME_ORIGIN_MAX {
            present.extend(visitors(&format!("2001:db8::{number:x}"), 1, false));
        }
        assert_eq!(must_go(&present, ip("2001:db8::ffff"), &[]), Some(0));
        assert_eq!(must_go(&present, ip("2001:db8:0:1::1"), &[]), None);
        let member = ip("2001:db8::ffff");
        assert_eq!(must_go(&present, member, &[member]), None);
    }

    #[test]
    fn refusals_are_told_at_once_and_then_once_per_minute() {
        let mut refusals = FailedConnections::default();
        let start = Instant::from_millis(1_000);
        assert_eq!(refusals.report(start), None);
        refusals.count(ip("::ffff:10.0.0.66"), "said nothing");
        assert_eq!(refusals.report(start).as_deref(), Some("10.0.0.66: said nothing"));
        for _ in 0..5_000 {
            refusals.count(ip("10.0.0.66"), "said nothing");
            assert_eq!(refusals.report(start), None);
        }
        let later = start + REPORT_PERIOD;
        assert_eq!(refusals.deadline(), Some(later));
        let told = refusals.report(later).expect("due");
        assert!(told.starts_with("5000 connections, the last one of 10.0.0.66"), "{told}");
        assert_eq!(refusals.deadline(), None);
    }
}
