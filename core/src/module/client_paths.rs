//! Finds a node that is on the clients' network, but that a route, a firewall rule or a broken
//! uplink parts from the clients.
//!
//! The heartbeats name a real client, and each node asks the next hop of its route to that client.
//! A node that cannot answer a client names that one, so that the others try it.
//! Each node also *knocks* at the application's ports of one other node, and counts those that
//! accept or refuse a connection. Neither result depends on the node's role, so nothing flaps.
//! A firewall may treat clients otherwise than nodes, so [what happens to
//! them](super::client_blame) overrules the knocks. A node without clients cannot see a fault
//! beyond its gateway in that way, so the nodes also compare what becomes of their pings.
//!
//! Source: docs/adr/0030-protection-without-staff.md

use std::{cmp::Ordering, net::Ipv4Addr, time::Duration};

use serde::{Deserialize, Serialize};

use super::client_blame::{BlamedFor, ClientBlame};
use crate::{
    ids::NodeId,
    mutant::{self, Mutant},
    probe::{AskedPaths, PathFinding, PingResult},
    status::{Phase, State},
    time::Instant,
    wire::message::{ClientPaths, ClientReach, ClientRoutes, PortKnock},
};

/// A client that sleeps replies to some probes and not to others, so a difference must last long.
const LASTING: Duration = Duration::from_secs(20);
/// A connection that is reported this long after a knock was also accepted after that knock.
const REPORT_DELAY: Duration = Duration::from_secs(6);
/// Without a doubt, only one of so many probes pings. These must take less than [`LASTING`].
const PROBES_PER_PING: u32 = 5;

/// The latest result of the knocks at this node.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct HeardKnock {
    open: u8,
    since: Instant,
    has_accepted_clients: bool,
}

/// In what a node is worse than another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PathDeficit {
    Client,
    SomeClients,
    Ports,
    Replies,
    /// The nodes have both lost their replies, and only the other has shown that this is over.
    SharedReplies,
    Echo,
}

impl PathDeficit {
    pub(super) const fn problem(self) -> &'static str {
        match self {
            Self::Client | Self::SomeClients => {
                "this node cannot reach a client that another node reaches; check its routes, and \
                 the switches between the nodes"
            }
            Self::Ports => "a port of the application is blocked on this node; check its firewall",
            Self::Replies => {
                "this node's replies have not reached its clients; check its routes and its gateway"
            }
            Self::SharedReplies => crate::status::ClientSilence::AFTER_SHARED_LOSS,
            Self::Echo => {
                "only this node's pings are lost or bounced on their way to a client; check this \
                 node's routes, its gateway and the firewalls on the way"
            }
        }
    }
}

/// Returns how `one` compares with `other`, and in what they differ. The order is total, so two
/// nodes never both count as worse.
fn difference(one: ClientReach, other: ClientReach) -> Option<(Ordering, PathDeficit)> {
    if one.extent != other.extent || !one.is_heard() || mutant::active(Mutant::ClientPathsIgnored) {
        return None;
    }
    let (one, other) = (one.paths, other.paths);
    if one.has_client() != other.has_client() {
        return Some((one.has_client().cmp(&other.has_client()), PathDeficit::Client));
    }
    let [lacks, other_lacks] = [one, other].map(|it| it.routes == ClientRoutes::Some);
    if lacks != other_lacks {
        return Some((other_lacks.cmp(&lacks), PathDeficit::SomeClients));
    }
    let (own, others) = one.open_ports.zip(other.open_ports).filter(|_| one.port == other.port)?;
    Some((own.cmp(&others), PathDeficit::Ports))
}

/// Keeps the time at which a state has begun, for as long as it holds.
fn since(begun: Option<Instant>, holds: bool, now: Instant) -> Option<Instant> {
    holds.then(|| begun.unwrap_or(now))
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct PathComparison {
    /// A client that another node reaches.
    named: Option<Ipv4Addr>,
    /// A client that another node lacks, and that this one therefore names if it can.
    disputed: Option<Ipv4Addr>,
    /// The client that this node has last known.
    client: Option<Ipv4Addr>,
    /// The lowest port that another node has learnt from a client, and the lowest that one guesses.
    named_port: Option<u16>,
    guessed_port: Option<u16>,
    /// When the application was last found not to run here, and when last to be starting.
    idle_at: Option<Instant>,
    starting_at: Option<Instant>,
    /// The last finding of this node's probe.
    found: PathFinding,
    knock: Option<HeardKnock>,
    pub(super) blame: ClientBlame,
    deficit: Option<PathDeficit>,
    worse_since: Option<Instant>,
    other_is_worse_since: Option<Instant>,
    /// Since when this node misses the named client, even if it reaches others.
    misses_since: Option<Instant>,
    probes: u32,
    /// The client that was last pinged, and the result.
    last_ping: Option<(Ipv4Addr, PingResult)>,
    /// Since when another node's pings to that client get further than this node's.
    lacks_echo_since: Option<Instant>,
    /// Whether this node has served its clients meanwhile, so that only the pings are blocked.
    are_pings_blocked: bool,
    compared_at: Option<Instant>,
}

impl PathComparison {
    /// Returns the application's port as the nodes have learnt it, and as they guess it.
    pub(super) fn ports(&self, own: ClientPaths) -> (Option<u16>, Option<u16>) {
        match self.client {
            Some(_) => (own.port.into_iter().chain(self.named_port).min(), None),
            None => (None, self.named_port.or(self.guessed_port).or(own.port)),
        }
    }

    /// Returns what the next probe must find out, apart from the ports.
    pub(super) fn asked(&self) -> AskedPaths {
        AskedPaths {
            pinged: self.pinged(),
            named_client: self.named,
            clients: [self.disputed, self.named, self.client].into_iter().flatten().collect(),
            ..self.blame.asked()
        }
    }

    fn pinged(&self) -> Option<Ipv4Addr> {
        let is_doubted = self.lacks_echo_since.is_some() && !self.are_pings_blocked;
        let is_due = is_doubted || self.probes.is_multiple_of(PROBES_PER_PING);
        self.blame.asked().pinged.or(self.client.filter(|_| is_due))
    }

    fn note_echo(&mut self, found: PathFinding) {
        if let Some(pinged) = self.pinged() {
            self.last_ping = Some((pinged, found.ping));
        }
        self.probes = self.probes.wrapping_add(1);
        self.are_pings_blocked |= found.handshakes.has_accepted && self.lacks_echo_since.is_some();
        let good = self.lacks_echo_since.map_or(PingResult::NearEcho, |_| PingResult::Echo);
        let has_echo = self.last_ping.is_some_and(|it| it.1 >= good);
        self.are_pings_blocked &= !has_echo && found.handshakes.lost == 0;
    }

    pub(super) fn note_state(&mut self, now: Instant, (state, phase): (State, Phase)) {
        let is_primary = matches!(state, State::Alone | State::Prim | State::Up);
        self.idle_at = (!is_primary || phase != Phase::Ready).then_some(now).or(self.idle_at);
        self.starting_at =
            (is_primary && phase != Phase::Ready).then_some(now).or(self.starting_at);
    }

    /// Failures from before the application's start do not count, because it may be a retry.
    pub(super) fn serves_nobody(&self) -> bool {
        let since = self.idle_at.map(|at| at + REPORT_DELAY);
        self.blame.served_nobody_at().is_some_and(|at| Some(at) >= since)
    }

    /// A start script may keep clients out while it tries settings.
    fn is_starting(&self, now: Instant) -> bool {
        self.starting_at.is_some_and(|at| now < at + REPORT_DELAY)
    }

    /// Returns whether so many refused hosts show a closed port. A single one may be banned, and
    /// the clients of another node may be idle, so the knocks must then agree.
    fn is_port_shut(&self, hosts: usize) -> bool {
        match self.knock.map(|it| it.open) {
            Some(0) => true,
            Some(_) => self.client.is_none() && hosts > 1,
            None => self.client.is_none(),
        }
    }

    pub(super) fn note(&mut self, now: Instant, own: &mut ClientPaths, mut found: PathFinding) {
        if self.client.is_none() && self.named.is_some() {
            // The port of another node's client replaces a guess.
            found.port = self.named_port.or(found.port);
        }
        self.note_echo(found);
        self.found = found;
        self.client = found.client.or(self.named).or(self.client);
        // The nodes then ping the lost client, which shows whether its own line is bad.
        let lost_client = found.handshakes.lost_client.filter(|it| Some(*it) != self.client);
        let ping = self.last_ping.filter(|it| Some(it.0) == self.client).map(|it| it.1);
        (own.routes, own.client) = match found {
            PathFinding { client: None, .. } => (ClientRoutes::None, self.client),
            PathFinding { lacks_named_client: true, .. } => (ClientRoutes::Some, self.client),
            PathFinding { stranded_client: client @ Some(_), .. } => (ClientRoutes::Asks, client),
            _ if lost_client.is_some() => (ClientRoutes::Asks, lost_client),
            _ if ping == Some(PingResult::Echo) => (ClientRoutes::Echoes, self.client),
            _ if ping == Some(PingResult::NearEcho) => (ClientRoutes::Nears, self.client),
            _ if ping == Some(PingResult::Bounced) => (ClientRoutes::Bounces, self.client),
            _ => (ClientRoutes::All, self.client),
        };
        own.port = found.port.or(own.port);
        own.knock = found.knock;
        if !self.is_port_shut(found.handshakes.refused_newcomers) {
            found.handshakes.refused_newcomers = 0;
        }
        if self.knock.is_some_and(|it| it.open == 0 && !it.has_accepted_clients) {
            // The knocks confirm the refusals. The other former clients may be idle, or belong to
            // another node of a farm by now.
            let handshakes = &mut found.handshakes;
            if handshakes.is_refusing && handshakes.lost == 0 {
                handshakes.former = handshakes.refused;
            }
        }
        found.is_overloaded |= self.is_starting(now);
        self.blame.note(now, found, self.has_lasted(self.lacks_echo_since));
        if let Some(knock) = self.knock.as_mut().filter(|_| found.handshakes.has_accepted) {
            knock.has_accepted_clients |= now >= knock.since + REPORT_DELAY;
        }
    }

    /// Learns from the other nodes' heartbeats how many ports are open on this `node`.
    pub(super) fn hear_knocks(
        &mut self,
        now: Instant,
        own: &mut ClientPaths,
        node: NodeId,
        others: impl Iterator<Item = ClientReach>,
    ) {
        let others = Vec::from_iter(others.map(|it| it.paths));
        let with = |routes| others.iter().find(|it| it.routes == routes);
        self.disputed = (with(ClientRoutes::Some).and(self.client))
            .or_else(|| with(ClientRoutes::Asks)?.client)
            .or_else(|| with(ClientRoutes::None).filter(|_| self.found.client.is_none())?.client);
        let knocks = others.iter().filter(|it| it.port == own.port).filter_map(|it| it.knock);
        let open = knocks.filter(|it| it.node == node).map(|PortKnock { open, .. }| open).max();
        if let Some(open) = open.filter(|it| self.knock.is_none_or(|known| known.open != *it)) {
            self.knock = Some(HeardKnock { open, since: now, has_accepted_clients: false });
        }
        let are_others_bad = !others.is_empty() && others.iter().all(|it| it.open_ports == Some(0));
        self.blame.hear(now, self.knock.map_or(0, |it| it.open), are_others_bad);
        let admits_only_clients =
            self.knock.is_some_and(|it| it.open == 0 && it.has_accepted_clients);
        let open = open.filter(|it| *it > 0 || !self.is_starting(now));
        own.open_ports = match self.blame.bars_node(now, are_others_bad) {
            true => Some(0),
            // An overloaded application would drop connections on any node.
            false => open.filter(|_| !self.found.is_overloaded && !admits_only_clients),
        };
    }

    pub(super) fn compare(&mut self, now: Instant, own: ClientReach, others: &[ClientReach]) {
        let client_of = |routes| others.iter().find(|it| it.paths.routes == routes)?.paths.client;
        let echoing = client_of(ClientRoutes::Echoes);
        let nearing = echoing.or(client_of(ClientRoutes::Nears));
        let unbounced = nearing.or(client_of(ClientRoutes::All));
        self.named =
            client_of(ClientRoutes::Some).or(unbounced).or(client_of(ClientRoutes::Bounces));
        let better = match own.paths.routes {
            ClientRoutes::Nears => echoing,
            ClientRoutes::All => nearing,
            // This node does not get better because the other gets worse.
            ClientRoutes::Bounces if self.has_lasted(self.lacks_echo_since) => self.named,
            ClientRoutes::Bounces => unbounced,
            _ => None,
        };
        let lacks_echo = better.is_some() && better == own.paths.client;
        self.lacks_echo_since = since(self.lacks_echo_since, lacks_echo, now);
        [self.named_port, self.guessed_port] = [true, false].map(|has_client| {
            let alike = others.iter().filter(|it| it.paths.client.is_some() == has_client);
            alike.filter_map(|it| it.paths.port).min()
        });
        let differences = || others.iter().filter_map(|it| difference(own, *it));
        self.deficit = differences().find(|it| it.0.is_lt()).map(|it| it.1);
        self.worse_since = since(self.worse_since, self.deficit.is_some(), now);
        let is_other_worse = differences().any(|it| it.0.is_gt());
        self.other_is_worse_since = since(self.other_is_worse_since, is_other_worse, now);
        let misses = self.found.lacks_named_client && self.named.is_some();
        self.misses_since = since(self.misses_since, misses, now);
        self.compared_at = Some(now);
    }

    fn has_lasted(&self, since: Option<Instant>) -> bool {
        since.is_some_and(|since| self.compared_at >= Some(since + LASTING))
    }

    /// Returns why clients are better served by another node. A node that `lacks_partner` does not
    /// wait, because the network has then most likely split.
    pub(super) fn handicap(&self, lacks_partner: bool) -> Option<PathDeficit> {
        let is_split = lacks_partner && self.deficit == Some(PathDeficit::Client);
        match self.deficit.filter(|_| is_split || self.has_lasted(self.worse_since))? {
            PathDeficit::Ports => self.lost_replies().or(Some(PathDeficit::Ports)),
            other => Some(other),
        }
    }

    fn lost_replies(&self) -> Option<PathDeficit> {
        let is_past = self.blame.have_others_recovered();
        let deficit = if is_past { PathDeficit::SharedReplies } else { PathDeficit::Replies };
        (self.blame.cause() == Some(BlamedFor::LostReplies)).then_some(deficit)
    }

    /// Returns what ends the protection. If each node reaches other clients, neither is better.
    pub(super) fn problem(&self) -> Option<PathDeficit> {
        let misses = self.has_lasted(self.misses_since).then_some(PathDeficit::Client);
        let lacks_echo = self.has_lasted(self.lacks_echo_since) && !self.are_pings_blocked;
        let echo = lacks_echo.then_some(PathDeficit::Echo);
        // A switchover interrupts the comparison, but not the fault that has caused it.
        let is_shut = self.knock.is_some_and(|it| it.open == 0) || self.deficit.is_some();
        let shut = (is_shut && self.blame.has_refused()).then_some(PathDeficit::Ports);
        self.handicap(false).or(misses).or(self.lost_replies()).or(shut).or(echo)
    }

    pub(super) fn is_other_worse(&self) -> bool {
        self.has_lasted(self.other_is_worse_since)
    }
}

#[cfg(test)]
mod tests {
    use super::{PingResult::*, *};
    use crate::{probe::ClientHandshakes, wire::message::ReachExtent};

    fn reach() -> ClientReach {
        ClientReach { extent: Some(ReachExtent::ThirdHost), ..Default::default() }
    }

    /// Runs probes until the second `end`, beside a node whose port is open and whose knocks find
    /// `open` ports here. Returns the handicap.
    fn run(
        paths: &mut PathComparison,
        end: u64,
        open: u8,
        found: PathFinding,
    ) -> Option<PathDeficit> {
        let (node, mut own) = (NodeId(0), reach());
        let knock = Some(PortKnock { node, open });
        let other =
            ClientReach { paths: ClientPaths { knock, open_ports: Some(1), ..own.paths }, ..own };
        let mut now = paths.compared_at.unwrap_or(Instant::ZERO);
        while now < Instant::ZERO + Duration::from_secs(end) {
            now += Duration::from_secs(2);
            paths.note(now, &mut own.paths, found);
            paths.hear_knocks(now, &mut own.paths, node, [other].into_iter());
            paths.compare(now, own, &[other]);
        }
        paths.handicap(false)
    }

    #[test]
    fn what_happens_to_the_clients_overrules_the_knocks() {
        let (paths, idle) = (&mut PathComparison::default(), PathFinding::default());
        let handshakes = ClientHandshakes { has_accepted: true, ..Default::default() };
        let accepted = PathFinding { handshakes, ..idle };
        let handshakes = ClientHandshakes { refused: 1, is_refusing: true, ..Default::default() };
        let refusing = PathFinding { handshakes, ..idle };
        assert_eq!(run(paths, 30, 0, accepted), None);
        assert_eq!(run(paths, 90, 0, idle), None);
        // A firewall that rejects with a reset looks open to the knocks.
        assert_eq!(run(paths, 130, 1, refusing), Some(PathDeficit::Ports));
        assert_eq!(run(paths, 700, 1, idle), Some(PathDeficit::Ports));
        assert_eq!((run(paths, 740, 1, idle), paths.serves_nobody()), (None, true));
        assert_eq!((run(paths, 742, 1, accepted), paths.serves_nobody()), (None, false));
        assert_eq!(run(paths, 780, 0, idle), Some(PathDeficit::Ports));
    }

    #[test]
    fn only_failures_after_the_start_of_the_application_count() {
        let handshakes = ClientHandshakes { refused: 1, is_refusing: true, ..Default::default() };
        let refusing = PathFinding { handshakes, ..Default::default() };
        let mut paths = PathComparison::default();
        let mut is_down_after = |state, seconds: std::ops::RangeInclusive<u64>| {
            for second in seconds.step_by(2) {
                paths.note_state(Instant::ZERO + Duration::from_secs(second), state);
                run(&mut paths, second, 1, refusing);
            }
            (paths.serves_nobody(), paths.blame.cause().is_some())
        };
        let [starting, ready] = [Phase::Transient, Phase::Ready].map(|it| (State::Alone, it));
        assert_eq!(is_down_after(starting, 2..=60), (false, false));
        assert_eq!(is_down_after(ready, 62..=80), (true, true));
        assert_eq!(is_down_after((State::Second, Phase::Ready), 82..=90), (false, true));
        assert_eq!(is_down_after(ready, 92..=94), (false, true));
        assert_eq!(is_down_after(ready, 96..=96), (true, true));
    }

    #[test]
    fn newcomers_show_a_closed_port_at_once_unless_it_may_be_one_banned_host() {
        for (refused_newcomers, open, is_shut) in [(1, 1, false), (2, 1, true), (1, 0, true)] {
            let handshakes = ClientHandshakes { refused_newcomers, ..Default::default() };
            let mut paths = PathComparison::default();
            run(&mut paths, 16, open, PathFinding { handshakes, ..Default::default() });
            assert_eq!(paths.serves_nobody(), is_shut);
            assert_eq!(paths.problem(), (open == 0).then_some(PathDeficit::Ports));
        }
    }

    #[test]
    fn the_port_of_a_client_replaces_a_lower_one_that_was_guessed() {
        let (mut paths, mut own, now) = (PathComparison::default(), reach(), Instant::ZERO);
        let guess = PathFinding { port: Some(111), ..Default::default() };
        paths.note(now, &mut own.paths, guess);
        assert_eq!(paths.ports(own.paths), (None, Some(111)));
        let (client, routes) = (Some(Ipv4Addr::LOCALHOST), ClientRoutes::All);
        let served = ClientPaths { client, routes, port: Some(6_379), ..own.paths };
        paths.compare(now, own, &[ClientReach { paths: served, ..own }]);
        paths.note(now, &mut own.paths, guess);
        let guessing = ClientPaths { port: guess.port, ..reach().paths };
        paths.compare(now, own, &[ClientReach { paths: guessing, ..own }]);
        assert_eq!(paths.ports(own.paths), (Some(6_379), None));
    }

    #[test]
    fn a_failed_ping_is_a_problem_only_beside_a_better_one_and_until_clients_are_served() {
        let client = Some(Ipv4Addr::new(10, 2, 0, 1));
        let (mut paths, mut own, mut now) = (PathComparison::default(), reach(), Instant::ZERO);
        let mut problem_after = |routes, ping, has_accepted| {
            let other = ClientReach { paths: ClientPaths { client, routes, ..own.paths }, ..own };
            for _ in 0..15 {
                now += Duration::from_secs(2);
                let ping = if paths.asked().pinged == client { ping } else { Silent };
                let handshakes = ClientHandshakes { has_accepted, ..Default::default() };
                let found = PathFinding { client, ping, handshakes, ..Default::default() };
                paths.note(now, &mut own.paths, found);
                paths.compare(now, own, &[other]);
            }
            assert_eq!(paths.handicap(false), None);
            paths.problem()
        };
        assert_eq!(problem_after(ClientRoutes::Bounces, Bounced, false), None);
        assert_eq!(problem_after(ClientRoutes::All, Bounced, false), Some(PathDeficit::Echo));
        assert_eq!(problem_after(ClientRoutes::Bounces, Bounced, false), Some(PathDeficit::Echo));
        assert_eq!(problem_after(ClientRoutes::All, Silent, false), None);
        assert_eq!(problem_after(ClientRoutes::Echoes, Silent, false), Some(PathDeficit::Echo));
        assert_eq!(problem_after(ClientRoutes::Echoes, Echo, false), None);
        assert_eq!(problem_after(ClientRoutes::Nears, Silent, false), Some(PathDeficit::Echo));
        assert_eq!(problem_after(ClientRoutes::Nears, NearEcho, false), None);
        assert_eq!(problem_after(ClientRoutes::Echoes, NearEcho, false), Some(PathDeficit::Echo));
        assert_eq!(problem_after(ClientRoutes::Echoes, Silent, true), None);
        assert_eq!(problem_after(ClientRoutes::Echoes, Silent, false), None);
    }

    #[test]
    fn one_lost_client_among_served_ones_moves_the_application_if_only_the_other_node_reaches_it() {
        let [near, far] = [1, 2].map(|it| Ipv4Addr::new(10, 2, 0, it));
        for is_reached_by_other in [true, false] {
            let (mut nodes, mut now) = ([(PathComparison::default(), reach()); 2], Instant::ZERO);
            for round in 0..90 {
                now += Duration::from_secs(1);
                let (serves, other) = (round % 2 == 0, nodes[1 - round % 2].1);
                let (paths, own) = &mut nodes[round % 2];
                let asked = paths.asked();
                let is_lost = serves && round > 10;
                let found = PathFinding {
                    client: asked.clients.first().copied().or(serves.then_some(near)),
                    ping: match asked.pinged == Some(near) || !serves && is_reached_by_other {
                        true => Echo,
                        false => Silent,
                    },
                    knock: Some(PortKnock { node: NodeId(0), open: 1 }),
                    handshakes: ClientHandshakes {
                        has_accepted: serves,
                        former: 2,
                        lost: is_lost.into(),
                        lost_client: is_lost.then_some(far),
                        ..Default::default()
                    },
                    ..Default::default()
                };
                paths.note(now, &mut own.paths, found);
                paths.hear_knocks(now, &mut own.paths, NodeId(0), [other].into_iter());
                paths.compare(now, *own, &[other]);
            }
            let expected = [is_reached_by_other.then_some(PathDeficit::Replies), None];
            assert_eq!(nodes.map(|(it, _)| it.handicap(false)), expected);
        }
    }

    /// Returns the handicaps and problems of two nodes that reach the clients with these numbers.
    /// The first node serves, and hears the clients 1 and 2.
    fn with_routes(reached: [&[u8]; 2]) -> [(Option<PathDeficit>, bool); 2] {
        let (mut nodes, mut now) = ([(PathComparison::default(), reach()); 2], Instant::ZERO);
        let heard = [1, 2].map(|it| Ipv4Addr::new(10, 2, 0, it));
        for round in 0..120 {
            now += Duration::from_secs(1);
            let (index, other) = (round % 2, nodes[1 - round % 2].1);
            let (paths, own) = &mut nodes[index];
            let reaches = |it: &Ipv4Addr| round < 10 || reached[index].contains(&it.octets()[3]);
            let (asked, heard) = (paths.asked(), heard.into_iter().filter(|_| index == 0));
            let found = PathFinding {
                client: asked.clients.into_iter().chain(heard.clone()).find(reaches),
                lacks_named_client: asked.named_client.is_some_and(|it| !reaches(&it)),
                stranded_client: heard.clone().find(|it| !reaches(it)),
                ..Default::default()
            };
            paths.note(now, &mut own.paths, found);
            paths.hear_knocks(now, &mut own.paths, NodeId(0), [other].into_iter());
            paths.compare(now, *own, &[other]);
        }
        nodes.map(|(it, _)| (it.handicap(false), it.problem().is_some()))
    }

    #[test]
    fn a_node_that_lacks_some_clients_is_worse_only_than_one_that_has_all() {
        let (fine, worse) = ((None, false), (Some(PathDeficit::SomeClients), true));
        assert_eq!(with_routes([&[1], &[1, 2]]), [worse, fine]);
        assert_eq!(with_routes([&[2], &[1, 2]]), [worse, fine]);
        assert_eq!(with_routes([&[1], &[1]]), [fine, fine]);
        assert_eq!(with_routes([&[2], &[1]]), [(None, true); 2]);
    }
}
