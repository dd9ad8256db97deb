//! The simulated network: directed links with loss, delay, duplication, reordering and cuts.
//!
//! The random fate of a message depends only on the seed, the link, and the message's sequence
//! number on that link. It never depends on other faults. Every link counts the messages that its
//! faults affected, because a cut that dropped nothing has tested nothing. The reliable replication
//! streams run over the same links (see [`stream`]).

use serde::{Deserialize, Serialize};

use crate::{
    chance::{Chance, DrawPurpose},
    time::SimTime,
};

pub mod stream;

/// A machine of the simulation.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Default,
)]
pub struct HostId(pub u8);

impl HostId {
    /// The first data node.
    pub const A: Self = Self(0);
    /// The second data node.
    pub const B: Self = Self(1);
    /// The witness.
    pub const W: Self = Self(2);
    /// The router, or any host that replies to pings.
    pub const R: Self = Self(3);
    /// The client.
    pub const C: Self = Self(4);
    /// The data nodes of a mirror.
    pub const DATA: [Self; 2] = [Self::A, Self::B];
    /// All hosts in the simulation of a mirror.
    pub const ALL: [Self; HOSTS] = [Self::A, Self::B, Self::W, Self::R, Self::C];

    /// Returns the farm node with this index, counted from 0. The first two nodes have the same IDs
    /// as a mirror's nodes. The next three IDs belong to the witness, the router and the client, so
    /// further nodes skip them.
    pub const fn node(number: u8) -> Self {
        if number < 2 { Self(number) } else { Self(number + 3) }
    }

    /// Returns the host's index in arrays.
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// Returns the other data node of a mirror.
    pub const fn other(self) -> Self {
        if self.0 == 0 { Self::B } else { Self::A }
    }

    /// Returns the host's name in scenarios and timelines.
    pub const fn name(self) -> &'static str {
        NAMES[if self.index() < NAMES.len() { self.index() } else { 4 }]
    }
}

impl std::fmt::Display for HostId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

const NAMES: [&str; HOSTS + NODES_MAX as usize - 2] = [
    "a", "b", "w", "r", "c", "n3", "n4", "n5", "n6", "n7", "n8", "n9", "n10", "n11", "n12", "n13",
    "n14", "n15", "n16", "n17", "n18", "n19", "n20", "n21", "n22", "n23", "n24", "n25", "n26",
    "n27", "n28", "n29", "n30", "n31", "n32",
];

/// The number of hosts in the simulation of a mirror.
pub const HOSTS: usize = 5;
/// The maximum number of machines that can join a mirror's cluster.
pub const NEW_MACHINES_MAX: u8 = 18;
/// One value for each host in the simulation of a mirror.
pub(crate) type PerHost<T> = [T; HOSTS + NEW_MACHINES_MAX as usize];
/// The maximum number of nodes in a simulated farm.
pub const NODES_MAX: u8 = 32;
/// The maximum number of networks in a simulation.
pub const NETS_MAX: usize = 2;

/// The delay and error rates of one direction of a link. Scenarios call these its *weather*.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkConditions {
    /// The minimum and maximum delay, in microseconds.
    pub delay_us: (u64, u64),
    /// Messages lost, per million.
    pub loss_ppm: u32,
    /// Messages delivered twice, per million.
    pub duplicate_ppm: u32,
    /// Messages that are reordered, per million. Such a message gets an extra delay, so that others
    /// overtake it.
    pub reorder_ppm: u32,
    /// The maximum extra delay of such messages, in microseconds.
    pub reorder_us: u64,
    /// The bandwidth that each replication stream gets, or `None` for no limit.
    pub bits_per_second: Option<u64>,
    /// A protocol of which nothing passes, as behind a misconfigured firewall.
    pub drops: Option<LinkProtocol>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkProtocol {
    /// The replication stream and the clients' connections.
    Tcp,
    /// Heartbeats, leases and pings.
    Udp,
}

impl Default for LinkConditions {
    fn default() -> Self {
        Self {
            delay_us: (100, 900),
            loss_ppm: 0,
            duplicate_ppm: 0,
            reorder_ppm: 0,
            reorder_us: 50_000,
            bits_per_second: None,
            drops: None,
        }
    }
}

/// Counts what has happened to the messages in one direction of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LinkHits {
    /// Messages handed to the link.
    pub sent: u64,
    /// Messages dropped because the link was cut.
    pub cut: u64,
    /// Messages lost at random.
    pub lost: u64,
    /// Messages delivered twice.
    pub duplicated: u64,
    /// Messages that got an extra delay.
    pub reordered: u64,
}

/// One direction between two hosts on one network.
#[derive(Debug, Clone)]
struct SimulatedLink {
    cut: bool,
    weather: LinkConditions,
    hits: LinkHits,
    /// The send time of the last message that was not lost.
    passed_at: SimTime,
    /// Whether the last message was lost.
    lost: bool,
    delay: Chance,
    loss: Chance,
    duplicate: Chance,
    reorder: Chance,
}

/// All links of a simulation.
#[derive(Debug, Clone)]
pub struct Network {
    hosts: usize,
    links: Vec<SimulatedLink>,
}

/// The arrival times of a message. A message may arrive once, twice or not at all.
pub type Arrivals = [Option<SimTime>; 2];

impl Network {
    /// Creates a network with a link between every pair of hosts. All links start with the
    /// conditions `weather`.
    pub fn new(seed: u64, weather: LinkConditions, hosts: usize) -> Self {
        let links = (0..(NETS_MAX * hosts * hosts) as u64)
            .map(|which| SimulatedLink {
                cut: false,
                weather,
                hits: LinkHits::default(),
                passed_at: SimTime::ZERO,
                lost: false,
                delay: Chance::new(seed, DrawPurpose::LinkDelay, which),
                loss: Chance::new(seed, DrawPurpose::LinkLoss, which),
                duplicate: Chance::new(seed, DrawPurpose::LinkDuplicate, which),
                reorder: Chance::new(seed, DrawPurpose::LinkReorder, which),
            })
            .collect();
        Self { hosts, links }
    }

    fn slot(&self, net: u8, from: HostId, to: HostId) -> usize {
        (usize::from(net) * self.hosts + from.index()) * self.hosts + to.index()
    }

    /// Sends a message over a link, and returns its arrival times.
    pub fn send(&mut self, now: SimTime, net: u8, from: HostId, to: HostId) -> Arrivals {
        let slot = self.slot(net, from, to);
        let link = &mut self.links[slot];
        let number = link.hits.sent;
        link.hits.sent += 1;
        let lost = link.cut
            || link.weather.drops == Some(LinkProtocol::Udp)
            || link.loss.hits(number, link.weather.loss_ppm);
        link.lost = lost;
        if !lost {
            link.passed_at = now;
        }
        if link.cut {
            link.hits.cut += 1;
            return [None, None];
        }
        let weather = link.weather;
        if lost {
            link.hits.lost += 1;
            return [None, None];
        }
        let (low, high) = weather.delay_us;
        let mut delay = link.delay.between(number, low, high).max(1);
        if link.reorder.hits(number, weather.reorder_ppm) {
            link.hits.reordered += 1;
            delay += link.reorder.child(number).between(0, 1, weather.reorder_us);
        }
        let first = Some(now.plus_micros(delay));
        if link.duplicate.hits(number, weather.duplicate_ppm) {
            link.hits.duplicated += 1;
            let again = link.duplicate.child(number).between(0, 1, weather.reorder_us.max(2));
            return [first, Some(now.plus_micros(delay + again))];
        }
        [first, None]
    }

    /// If the latest message in this direction was lost, returns the send time of the last message
    /// that was not lost.
    pub fn lost_since(&self, net: u8, from: HostId, to: HostId) -> Option<SimTime> {
        let link = &self.links[self.slot(net, from, to)];
        link.lost.then_some(link.passed_at)
    }

    /// Returns whether a message that is due now is delivered. If the link is cut, counts the
    /// message as dropped.
    pub fn arrives(&mut self, net: u8, from: HostId, to: HostId) -> bool {
        let slot = self.slot(net, from, to);
        let link = &mut self.links[slot];
        link.hits.cut += u64::from(link.cut);
        !link.cut
    }

    /// Returns whether this direction is not cut.
    pub fn is_open(&self, net: u8, from: HostId, to: HostId) -> bool {
        !self.links[self.slot(net, from, to)].cut
    }

    /// Returns whether TCP passes in this direction. TCP uses only network 0.
    pub fn carries_tcp(&self, from: HostId, to: HostId) -> bool {
        self.is_open(0, from, to) && self.weather(0, from, to).drops != Some(LinkProtocol::Tcp)
    }

    /// Counts a hit if a fault blocks a request whose segments are not simulated.
    pub fn count_blocked_tcp(&mut self, from: HostId, to: HostId) {
        if self.arrives(0, from, to) && !self.carries_tcp(from, to) {
            let slot = self.slot(0, from, to);
            self.links[slot].hits.sent += 1;
        }
    }

    /// Like [`Self::arrives`], for a TCP segment.
    pub fn segment_arrives(&mut self, from: HostId, to: HostId) -> bool {
        self.arrives(0, from, to) && self.carries_tcp(from, to)
    }

    /// Returns whether a request of a protocol and its reply can pass at all.
    pub fn connects(&self, protocol: LinkProtocol, one: HostId, other: HostId) -> bool {
        [(one, other), (other, one)].into_iter().all(|(from, to)| {
            let weather = self.weather(0, from, to);
            self.is_open(0, from, to)
                && weather.drops != Some(protocol)
                && weather.loss_ppm < 1_000_000
        })
    }

    /// Cuts or heals one direction.
    pub fn set_cut(&mut self, net: u8, from: HostId, to: HostId, cut: bool) {
        let slot = self.slot(net, from, to);
        self.links[slot].cut = cut;
    }

    pub fn set_weather(&mut self, net: u8, from: HostId, to: HostId, weather: LinkConditions) {
        let slot = self.slot(net, from, to);
        self.links[slot].weather = weather;
    }

    pub fn weather(&self, net: u8, from: HostId, to: HostId) -> LinkConditions {
        self.links[self.slot(net, from, to)].weather
    }

    /// Returns the counters of one direction.
    pub fn hits(&self, net: u8, from: HostId, to: HostId) -> LinkHits {
        self.links[self.slot(net, from, to)].hits
    }

    /// Heals all cuts.
    pub fn heal_all(&mut self) {
        for link in &mut self.links {
            link.cut = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lossy() -> Network {
        let weather = LinkConditions {
            loss_ppm: 200_000,
            duplicate_ppm: 100_000,
            ..LinkConditions::default()
        };
        Network::new(5, weather, HOSTS)
    }

    #[test]
    fn a_cut_in_one_direction_leaves_the_other_open() {
        let mut net = Network::new(1, LinkConditions::default(), HOSTS);
        net.set_cut(0, HostId::A, HostId::B, true);
        assert_eq!(net.send(SimTime::ZERO, 0, HostId::A, HostId::B), [None, None]);
        assert!(net.send(SimTime::ZERO, 0, HostId::B, HostId::A)[0].is_some());
        assert_eq!(net.hits(0, HostId::A, HostId::B).cut, 1);
    }

    #[test]
    fn a_cut_does_not_change_the_fate_of_other_links_or_of_later_messages() {
        let (mut plain, mut cut) = (lossy(), lossy());
        cut.set_cut(0, HostId::A, HostId::B, true);
        for number in 0..200 {
            if number == 50 {
                cut.set_cut(0, HostId::A, HostId::B, false);
            }
            let expected = plain.send(SimTime::ZERO, 0, HostId::A, HostId::B);
            let seen = cut.send(SimTime::ZERO, 0, HostId::A, HostId::B);
            assert!(number < 50 || seen == expected, "message {number}");
            let expected = plain.send(SimTime::ZERO, 0, HostId::A, HostId::W);
            assert_eq!(cut.send(SimTime::ZERO, 0, HostId::A, HostId::W), expected);
        }
    }

    #[test]
    fn loss_and_duplication_are_counted() {
        let mut net = lossy();
        let arrivals: usize = (0..1_000)
            .map(|_| net.send(SimTime::ZERO, 0, HostId::A, HostId::B).iter().flatten().count())
            .sum();
        let hits = net.hits(0, HostId::A, HostId::B);
        assert!(hits.lost > 100 && hits.duplicated > 40);
        assert_eq!(arrivals as u64, 1_000 - hits.lost + hits.duplicated);
    }
}
