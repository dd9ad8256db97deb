//! Limits the number of unauthenticated connections, and chooses which one to close when a limit is
//! reached. A connection is unauthenticated until it has completed its TLS handshake.
//!
//! Any client can connect and then send nothing. Such connections displace only each other. They
//! never displace a member of the cluster that connects from its configured address. A new
//! connection is never refused. When a limit is reached, the oldest connection that has sent
//! nothing is closed instead. If all connections have begun their handshake, the oldest of them is
//! closed.

use std::{
    fmt::Display,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use havre_core::time::Instant;

/// The maximum total number of unauthenticated connections from addresses that are not members'
/// addresses.
const OUTSIDERS_MAX: usize = 64;
/// The maximum number of unauthenticated connections from one address or one IPv6 /64 network.
const SAME_ORIGIN_MAX: usize = 32;
/// The minimum interval between two reports.
const REPORT_PERIOD: Duration = Duration::from_secs(60);

/// A connection whose TLS handshake is not complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnverifiedConnection {
    pub from: IpAddr,
    /// Whether the client has begun its handshake.
    pub introduces_itself: bool,
}

/// Returns the index of the connection that must be closed to admit a new connection from `from`,
/// or `None` if no limit is reached. `present` lists the connections in order of arrival.
/// `expected` lists the configured addresses of the members.
pub fn must_go(
    present: &[UnverifiedConnection],
    from: IpAddr,
    expected: &[IpAddr],
) -> Option<usize> {
    let is_expected = |from: IpAddr| expected.contains(&from.to_canonical());
    let origin = |from: IpAddr| if is_expected(from) { from.to_canonical() } else { network(from) };
    let has_same_origin = |visitor: &UnverifiedConnection| origin(visitor.from) == origin(from);
    let is_outsider = |visitor: &UnverifiedConnection| !is_expected(visitor.from);
    if present.iter().filter(|visitor| has_same_origin(visitor)).count() >= SAME_ORIGIN_MAX {
        return first_to_go(present, has_same_origin);
    }
    let crowded = present.iter().filter(|visitor| is_outsider(visitor)).count() >= OUTSIDERS_MAX;
    if crowded && !is_expected(from) { first_to_go(present, is_outsider) } else { None }
}

fn first_to_go(
    present: &[UnverifiedConnection],
    may_go: impl Fn(&UnverifiedConnection) -> bool,
) -> Option<usize> {
    let all = || present.iter().enumerate().filter(|(_, visitor)| may_go(visitor));
    let silent = all().find(|(_, visitor)| !visitor.introduces_itself);
    silent.or_else(|| all().next()).map(|(index, _)| index)
}

/// Returns the origin under which connections from `address` are counted. For IPv6 that is the
/// whole /64 network, because its owner controls every address in it. For the same reason, all
/// loopback addresses are one origin.
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) if address.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(address) => Ipv6Addr::from(u128::from(address) >> 64 << 64).into(),
        address if address.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        address => address,
    }
}

/// Counts failed connections. The first failure is reported immediately, and later failures at most
/// once per minute.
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

    /// Returns the time at which the next report is due, or `None` if there is nothing to report.
    pub fn deadline(&self) -> Option<Instant> {
        (self.count > 0).then_some(self.not_before)
    }

    /// Returns a report with the number of failures and the latest failure, if a report is due.
    pub fn report(&mut self, now: Instant) -> Option<String> {
        self.deadline().filter(|at| now >= *at)?;
        self.not_before = now + REPORT_PERIOD;
        let count = std::mem::take(&mut self.count);
        let latest = std::mem::take(&mut self.latest);
        Some(match count {
            1 => latest,
            _ => format!("{count} connections, the latest from {latest}"),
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
    fn one_address_displaces_only_its_own_connections() {
        let mut present = visitors("10.0.0.9", 1, false);
        present.extend(visitors("10.0.0.66", SAME_ORIGIN_MAX, false));
        assert_eq!(must_go(&present, ip("10.0.0.66"), &[]), Some(1));
        assert_eq!(must_go(&present, ip("::ffff:10.0.0.66"), &[]), Some(1));
        assert_eq!(must_go(&present, ip("10.0.0.9"), &[]), None);
    }

    #[test]
    fn idle_connections_are_closed_before_those_in_a_handshake() {
        let mut present = visitors("10.0.0.66", 3, true);
        present.extend(visitors("10.0.0.66", SAME_ORIGIN_MAX - 3, false));
        assert_eq!(must_go(&present, ip("10.0.0.66"), &[]), Some(3));
        let talkative = visitors("10.0.0.66", SAME_ORIGIN_MAX, true);
        assert_eq!(must_go(&talkative, ip("10.0.0.66"), &[]), Some(0));
    }

    #[test]
    fn unauthenticated_clients_cannot_displace_a_member() {
        let member = ip("10.0.0.2");
        let mut present = visitors("10.0.0.2", 1, false);
        for number in 0..OUTSIDERS_MAX {
            present.extend(visitors(&format!("10.1.0.{number}"), 1, false));
        }
        assert_eq!(must_go(&present, ip("10.2.0.1"), &[member]), Some(1));
        assert_eq!(must_go(&present, member, &[member]), None);
        assert_eq!(
            must_go(&present, member, &[]),
            Some(0),
            "an address that is not configured gets no priority"
        );
    }

    #[test]
    fn all_loopback_addresses_are_one_origin_and_so_are_all_link_local_addresses() {
        for (one, other) in
            [("127.0.1.9", "127.0.0.1"), ("::1", "127.0.0.1"), ("fe80::1", "fe80::2")]
        {
            assert_eq!(network(ip(one)), network(ip(other)));
        }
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
    fn refusals_are_reported_immediately_and_then_once_per_minute() {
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
        let summary = refusals.report(later).expect("due");
        assert!(summary.starts_with("5000 connections, the latest from 10.0.0.66"), "{summary}");
        assert_eq!(refusals.deadline(), None);
    }
}
