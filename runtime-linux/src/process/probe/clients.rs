//! Tells from the handshakes at the virtual IPs who the clients are, and which of them this node
//! serves, refuses or loses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddrV4},
    ops::RangeInclusive,
    time::{Duration, Instant},
};

use havre_core::probe::{AskedHosts, ClientHandshakes};

use super::handshakes::{HandshakeEnds, HandshakeTimes};
use crate::network::tcp_reset;

/// A handshake is recent for this long, which covers the time between two probes.
const HANDSHAKE_LIFE: Duration = Duration::from_secs(3);
/// A client that has asked in vain may ask again only after this long.
const STRANDED_LIFE: Duration = Duration::from_mins(1);
/// A host counts as a client for this long after its last request.
pub(super) const CLIENT_LIFE: Duration = Duration::from_mins(10);
/// A host that has asked so often is no scanner, and has no forged address.
const REQUESTS_MIN: u32 = 3;
/// SSH, Havre's own ports, and those of outgoing connections.
const FOREIGN_PORTS: [RangeInclusive<u16>; 3] = [22..=22, 9450..=9459, 32_768..=u16::MAX];

pub(super) type Handshakes = BTreeMap<HandshakeEnds, HandshakeTimes>;

pub(super) fn is_of_a_client(asked: &AskedHosts, (server, client): HandshakeEnds) -> bool {
    asked.virtual_ips.contains(&(*server.ip()).into())
        && !asked.nodes.contains(&client.into())
        && asked.witness != Some(client.into())
        && (asked.paths.ports.contains(&server.port())
            || !FOREIGN_PORTS.iter().any(|ports| ports.contains(&server.port())))
}

pub(super) fn established(asked: &AskedHosts) -> Vec<HandshakeEnds> {
    let mut found = Vec::new();
    for &virtual_ip in &asked.virtual_ips {
        // A kernel may lack sock_diag.
        for it in tcp_reset::established_at(virtual_ip).unwrap_or_default() {
            if let (IpAddr::V4(server), IpAddr::V4(client)) = (virtual_ip, it.peer) {
                found.push((SocketAddrV4::new(server, it.local_port), client));
            }
        }
    }
    found.retain(|it| is_of_a_client(asked, *it));
    found
}

pub(super) fn is_within(at: Option<Instant>, limit: Duration) -> bool {
    at.is_some_and(|at| at.elapsed() < limit)
}

pub(super) fn count_handshakes(
    asked: &AskedHosts,
    seen: &Handshakes,
    ports: &[u16],
) -> ClientHandshakes {
    let is_recent = |at| is_within(at, HANDSHAKE_LIFE);
    let is_lost = |it: &HandshakeTimes| {
        it.lost > it.completed && is_within(it.asked.min(it.lost), STRANDED_LIFE / 2)
    };
    let recent = seen.iter().filter(|((server, _), it)| {
        ports.contains(&server.port()) && is_within(it.asked.max(it.completed), CLIENT_LIFE)
    });
    let (mut former, mut newcomers): (Vec<_>, Vec<_>) = recent.partition(|((_, client), it)| {
        it.completed.is_some() || asked.paths.clients.contains(client)
    });
    // A node that has just taken over has never served the clients that it loses.
    newcomers.retain(|(_, it)| is_lost(it) && it.requests >= REQUESTS_MIN);
    if BTreeSet::from_iter(newcomers.iter().map(|((_, client), _)| client)).len() > 1 {
        former.append(&mut newcomers);
    }
    let lost = || former.iter().filter(|(_, it)| is_lost(it));
    let last_completed = former.iter().filter_map(|(_, it)| it.completed).max();
    let refused = || former.iter().filter(|(_, it)| it.failed > last_completed);
    let clients = BTreeSet::from_iter(refused().map(|((_, client), _)| *client));
    let servers =
        BTreeSet::from_iter(refused().filter(|it| is_recent(it.1.failed)).map(|it| it.0.0));
    let is_refusing = servers.into_iter().any(tcp_reset::is_listening);
    ClientHandshakes {
        has_accepted: is_recent(last_completed),
        former: BTreeSet::from_iter(former.iter().map(|((_, client), _)| *client)).len(),
        refused: clients.len(),
        is_refusing,
        serves_others: is_refusing && established(asked).iter().any(|it| !clients.contains(&it.1)),
        lost: BTreeSet::from_iter(lost().map(|((_, client), _)| *client)).len(),
        lost_client: lost().find(|(_, it)| is_recent(it.asked)).map(|((_, client), _)| *client),
        refused_newcomers: refused_port(asked, seen)
            .filter(|it| ports.contains(&it.0))
            .map_or(0, |it| it.1),
    }
}

/// Returns a listening port at which private addresses keep asking in vain, and their number, while
/// this node has never had a client. A public address may be a scanner's.
pub(super) fn refused_port(asked: &AskedHosts, seen: &Handshakes) -> Option<(u16, usize)> {
    if seen.values().any(|it| it.completed.is_some()) {
        return None;
    }
    let refused = seen.iter().filter(|((_, host), it)| {
        host.is_private() && it.requests >= REQUESTS_MIN && is_within(it.failed, STRANDED_LIFE)
    });
    let recent = refused.clone().filter(|((server, _), it)| {
        is_within(it.failed, HANDSHAKE_LIFE) && tcp_reset::is_listening(*server)
    });
    let (&(server, _), _) = recent.max_by_key(|(_, it)| it.requests)?;
    let hosts = refused.filter(|((other, _), _)| *other == server).count();
    established(asked).is_empty().then_some((server.port(), hosts))
}

/// Returns the host that has last asked in vain.
pub(super) fn latest_failed(seen: &Handshakes, ports: &[u16]) -> Option<Ipv4Addr> {
    let failures = seen.iter().filter(|((server, _), it)| {
        is_within(it.failed, STRANDED_LIFE)
            && it.failed > it.completed
            && ports.contains(&server.port())
    });
    failures.max_by_key(|(_, it)| it.failed).map(|((_, client), _)| *client)
}

#[cfg(test)]
mod tests {
    use havre_core::probe::AskedPaths;

    use super::*;

    #[test]
    fn hosts_that_keep_asking_count_as_lost_although_this_node_has_never_served_them() {
        let asked = AskedHosts {
            virtual_ips: Vec::new(),
            nodes: Vec::new(),
            partner: Vec::new(),
            witness: None,
            third_hosts: Vec::new(),
            paths: AskedPaths::default(),
        };
        let (server, now) = (SocketAddrV4::new(Ipv4Addr::LOCALHOST, 80), Some(Instant::now()));
        for (hosts, requests, expected) in [(2, 3, 2), (2, 1, 0), (1, 9, 0)] {
            let times = HandshakeTimes { asked: now, lost: now, requests, ..Default::default() };
            let seen =
                (0..hosts).map(|it| ((server, Ipv4Addr::new(10, 2, 0, it)), times)).collect();
            assert_eq!(count_handshakes(&asked, &seen, &[80]).lost, expected);
        }
    }
}
