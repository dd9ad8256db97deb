//! Probes this node's route to a client, and another node's firewall.
//!
//! The knocks are raw frames, so this node's own firewall does not touch them. They never complete
//! a connection, so the application sees nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddrV4},
    time::{Duration, Instant},
};

use havre_core::{
    probe::{AskedHosts, AskedPaths, PathFinding, PingResult, Repliers, ReplyDelay},
    wire::message::PortKnock,
};
use havre_runtime::network::knock;

use super::{
    client_network::{REPLY_LIMIT, SHARED_PERIOD, has_waited_in_time},
    clients::{
        CLIENT_LIFE, Handshakes, count_handshakes, established, is_of_a_client, is_within,
        latest_failed, refused_port,
    },
    handshakes,
};
use crate::network::{
    arp,
    interface::{self, Interface},
    netlink::{self, Netlink, NetlinkBody, NetlinkFamily},
    packet::{ETHERTYPE_ARP, PacketSocket, SegmentFilter},
    ping,
};

/// How long a reply counts. All modules share it, so that the network gets few requests.
const REPLY_LIFE: Duration = Duration::from_secs(6);
/// How many connected clients one probe tries.
const CLIENTS_MAX: usize = 3;
/// A node counts as overloaded for this long, which covers a knock and the heartbeat about it.
const OVERLOAD_LIFE: Duration = Duration::from_secs(10);

/// What earlier probes of one network have found.
#[derive(Clone, Default)]
pub(super) struct ProbedPaths {
    /// The hosts that have recently replied, with their Ethernet addresses.
    replies: BTreeMap<Ipv4Addr, (Instant, [u8; 6])>,
    /// The gateway that was last asked, with the time and the result.
    gateway: Option<(Ipv4Addr, Instant, ReplyDelay)>,
    queue_drops: Option<u64>,
    overloaded_at: Option<Instant>,
}

/// This node's end of a network.
#[derive(Clone, Copy)]
pub(super) struct OwnEnd<'a> {
    pub(super) nic: &'a Interface,
    pub(super) ip: Ipv4Addr,
    /// Tells the addresses of other machines on this network.
    pub(super) is_other: &'a dyn Fn(&IpAddr) -> bool,
}

impl OwnEnd<'_> {
    pub(super) fn mac(self) -> io::Result<[u8; 6]> {
        self.nic.mac.ok_or_else(|| io::ErrorKind::Unsupported.into())
    }

    pub(super) fn arp_socket(self) -> io::Result<PacketSocket> {
        PacketSocket::open(self.nic.index, ETHERTYPE_ARP)
    }

    /// Asks hosts for their Ethernet addresses.
    pub(super) fn request(
        self,
        socket: &PacketSocket,
        hosts: impl Iterator<Item = IpAddr>,
    ) -> io::Result<()> {
        for host in hosts {
            let IpAddr::V4(host) = host else { continue };
            // A card that hangs refuses frames when its queue is full.
            let _ = socket.send(&arp::request(self.mac()?, self.ip, host));
        }
        Ok(())
    }
}

/// Returns a number that changes with the gateways, and with the rules of nftables, on which
/// iptables, ufw and firewalld build. Source: Linux `uapi/linux/netfilter/nf_tables.h`.
fn network_settings(routes: &mut Netlink) -> io::Result<u64> {
    const GET_GENERATION: u16 = 10 << 8 | 16;
    let generation = Netlink::open(NetlinkFamily::Netfilter).and_then(|mut firewall| {
        firewall.get(GET_GENERATION, &NetlinkBody::new(&[0; 4]), |body| {
            netlink::u32_at(netlink::attributes(body.get(4..)?).find(|it| it.0 == 1)?.1, 0)
        })
    });
    let mut hasher = DefaultHasher::new();
    (generation.ok(), interface::gateways(routes)?).hash(&mut hasher);
    Ok(hasher.finish())
}

/// Returns the latest clients that this network leads to, each with the port it uses.
fn latest_clients(
    netlink: &mut Netlink,
    end: OwnEnd<'_>,
    asked: &AskedHosts,
    seen: &Handshakes,
) -> io::Result<Vec<(Ipv4Addr, u16)>> {
    let mut accepted = Vec::from_iter(seen.iter().filter_map(|it| Some((it.1.completed?, *it.0))));
    accepted.sort();
    let all = accepted.into_iter().rev().map(|it| it.1).take(CLIENTS_MAX).chain(established(asked));
    let found = BTreeMap::from_iter(all.map(|(server, client)| (client, server.port())));
    let mut clients = Vec::new();
    for (client, port) in found.into_iter().take(8 * CLIENTS_MAX) {
        if interface::next_hop(netlink, end.ip, client)?.is_some_and(|it| it.0 == end.nic.index) {
            clients.push((client, port));
        }
    }
    clients.truncate(CLIENTS_MAX);
    Ok(clients)
}

/// Returns some clients outside this network. Only such a client reveals a node's wrong gateway, so
/// it is named in preference to a neighbour.
fn routed(end: OwnEnd<'_>, known: &[Ipv4Addr], seen: &Handshakes) -> Vec<Ipv4Addr> {
    let served = seen.iter().filter(|it| is_within(it.1.completed, CLIENT_LIFE)).map(|it| it.0.1);
    let all = known.iter().copied().chain(served);
    all.filter(|it| !(end.is_other)(&(*it).into())).take(CLIENTS_MAX).collect()
}

/// Returns the gateway on this network that leads to `client`.
fn gateway_to(
    netlink: &mut Netlink,
    end: OwnEnd<'_>,
    client: Ipv4Addr,
) -> io::Result<Option<Ipv4Addr>> {
    let hop = interface::next_hop(netlink, end.ip, client)?;
    Ok(hop.filter(|it| it.0 == end.nic.index && it.1 != client).map(|it| it.1))
}

/// Returns the usual addresses of the router in a routed client's network. It answers pings even if
/// the client's firewall drops them. Public networks are left alone.
fn routers_near(end: OwnEnd<'_>, client: Ipv4Addr) -> Vec<Ipv4Addr> {
    let ([a, b, c, _], is_routed) = (client.octets(), |it: Ipv4Addr| !(end.is_other)(&it.into()));
    let usual = [1, 254].map(|last| Ipv4Addr::new(a, b, c, last)).into_iter();
    let usual = usual.filter(|it| ![client, end.ip].contains(it) && is_routed(*it));
    usual.filter(|_| client.is_private() && is_routed(client)).collect()
}

/// Connections to clients may alert an intrusion detection, so only a blamed node tries them.
fn ping_client(end: OwnEnd<'_>, asked: &AskedPaths, client: Ipv4Addr) -> [PingResult; 2] {
    let (near, limit) = (routers_near(end, client), REPLY_LIMIT * 2);
    match asked.seeks_repair {
        true => ping::trace_with_tcp(client, &near, limit),
        false => [ping::trace(client, &near, limit), PingResult::Silent],
    }
}

/// Returns how many connections this network namespace has dropped because a queue was full.
/// `ListenDrops` would also count those for whose acceptance there is no route.
fn queue_drops() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/thread-self/net/netstat").ok()?;
    let mut lines = text.lines().filter(|it| it.starts_with("TcpExt:")).map(str::split_whitespace);
    let counters = lines.next()?.zip(lines.next()?);
    let drops = counters.filter(|it| matches!(it.0, "ListenOverflows" | "TCPReqQFullDrop"));
    drops.map(|it| it.1.parse::<u64>().ok()).sum()
}

/// Returns how many of the ports of the machine at `ip` and `mac` accept or refuse a connection.
fn count_open(end: OwnEnd<'_>, (ip, mac): (Ipv4Addr, [u8; 6]), ports: &[u16]) -> io::Result<u8> {
    let socket =
        PacketSocket::open_for_tcp(end.nic.index, SegmentFilter::ToPort(knock::SOURCE_PORT))?;
    let mut silent = BTreeSet::from_iter(ports.iter().map(|it| SocketAddrV4::new(ip, *it)));
    for _ in 0..2 {
        for target in &silent {
            let _ = socket.send(&knock::request((end.mac()?, end.ip), (mac, *target)));
        }
        let is_last = |frame: &[u8]| {
            silent.retain(|it| Some(*it) != knock::segment(frame).map(|reply| reply.from));
            silent.is_empty()
        };
        if socket.receive_until(REPLY_LIMIT, is_last)? {
            break;
        }
    }
    u8::try_from(ports.len() - silent.len()).map_err(io::Error::other)
}

impl ProbedPaths {
    pub(super) fn probe(
        &mut self,
        netlink: &mut Netlink,
        end: OwnEnd<'_>,
        asked: &AskedHosts,
        repliers: Repliers,
    ) -> io::Result<PathFinding> {
        // After a split of the network, the primary has no time to wait for a reply to expire.
        self.replies.retain(|_, (at, _)| at.elapsed() < REPLY_LIFE && !repliers.lacks_partner);
        let paths = &asked.paths;
        let known = &paths.clients;
        let hop = known.first().map(|it| gateway_to(netlink, end, *it)).transpose()?.flatten();
        let timed = hop.filter(|_| !repliers.lacks_partner);
        let delay = timed.map(|it| self.ask_gateway(end, it)).transpose()?;
        let mut client = self.first_reached(netlink, end, known)?;
        let gateway = delay.or(hop.map(|it| match self.replies.contains_key(&it) {
            true => ReplyDelay::Prompt,
            false => ReplyDelay::Silent,
        }));
        let doubted = paths.named_client.filter(|it| client != Some(*it));
        let lacks_named_client = self.lacked(netlink, end, doubted)?.is_some();
        let mut ports = paths.ports.clone();
        let mut seen = handshakes::seen(end.nic.index, end.ip)?;
        seen.retain(|ends, _| is_of_a_client(asked, *ends));
        if client.is_none() || ports.is_empty() {
            let (hosts, used): (Vec<_>, Vec<_>) =
                latest_clients(netlink, end, asked, &seen)?.into_iter().unzip();
            if ports.is_empty() {
                let guessed = || refused_port(asked, &seen).map(|it| it.0).or(paths.guessed_port);
                ports.extend(used.first().copied().or_else(guessed));
            }
            if client.is_none() {
                let hosts = Vec::from_iter(hosts.into_iter().filter(|it| !known.contains(it)));
                client = self.first_reached(netlink, end, &hosts)?;
            }
        }
        let is_disputed = known.len() > 1 && known.first() != paths.named_client.as_ref();
        if !is_disputed && client.is_some_and(|it| (end.is_other)(&it.into())) {
            client = self.first_reached(netlink, end, &routed(end, known, &seen))?.or(client);
        }

        let handshakes = count_handshakes(asked, &seen, &ports);
        let stranded_client = self.lacked(netlink, end, latest_failed(&seen, &ports))?;
        let mut knock = None;
        let knocked = paths.knocked.iter().find(|it| (end.is_other)(&it.1) && repliers.has_node);
        if let Some(&(node, IpAddr::V4(ip))) = knocked.filter(|_| !ports.is_empty()) {
            self.ask(end, &[ip])?;
            if let Some(&(_, mac)) = self.replies.get(&ip) {
                knock = Some(PortKnock { node, open: count_open(end, (ip, mac), &ports)? });
            }
        }
        let pinged = paths.pinged.filter(|_| !repliers.lacks_partner);
        let [ping, connection] = pinged.map(|it| ping_client(end, paths, it)).unwrap_or_default();
        Ok(PathFinding {
            client,
            lacks_named_client,
            stranded_client,
            port: ports.first().copied(),
            knock,
            handshakes,
            is_overloaded: self.is_overloaded(),
            settings: paths.seeks_repair.then(|| network_settings(netlink)).transpose()?,
            gateway,
            ping,
            connection,
        })
    }

    /// Asks a client's gateway anew, because the third hosts may be nearer than a lossy uplink.
    fn ask_gateway(&mut self, end: OwnEnd<'_>, hop: Ipv4Addr) -> io::Result<ReplyDelay> {
        if let Some((asked, at, delay)) = self.gateway
            && asked == hop
            && at.elapsed() <= SHARED_PERIOD
        {
            return Ok(delay);
        }
        let earlier = self.replies.remove_entry(&hop);
        let delay = self.ask(end, &[hop])?;
        self.replies.extend(earlier.filter(|_| delay == ReplyDelay::Silent));
        self.gateway = Some((hop, Instant::now(), delay));
        Ok(delay)
    }

    /// Returns the client if it is not reached, unless a route bans it and not its neighbour.
    fn lacked(
        &mut self,
        netlink: &mut Netlink,
        end: OwnEnd<'_>,
        client: Option<Ipv4Addr>,
    ) -> io::Result<Option<Ipv4Addr>> {
        let Some(host) = client else { return Ok(None) };
        let neighbour = Ipv4Addr::from_bits(host.to_bits() ^ 1);
        let is_banned = interface::next_hop(netlink, end.ip, host)?.is_none()
            && interface::next_hop(netlink, end.ip, neighbour)?.is_some();
        let is_reached = self.first_reached(netlink, end, &[host])?.is_some();
        Ok(client.filter(|_| !is_banned && !is_reached))
    }

    fn is_overloaded(&mut self) -> bool {
        let before = std::mem::replace(&mut self.queue_drops, queue_drops());
        if before.is_some() && before != self.queue_drops {
            self.overloaded_at = Some(Instant::now());
        }
        self.overloaded_at.is_some_and(|at| at.elapsed() < OVERLOAD_LIFE)
    }

    /// A route through another interface cannot be probed, and counts as working.
    fn first_reached(
        &mut self,
        netlink: &mut Netlink,
        end: OwnEnd<'_>,
        clients: &[Ipv4Addr],
    ) -> io::Result<Option<Ipv4Addr>> {
        let mut routed = Vec::new();
        for &client in clients {
            if let Some((index, hop)) = interface::next_hop(netlink, end.ip, client)? {
                routed.push((client, (index == end.nic.index).then_some(hop)));
            }
        }
        self.ask(end, &Vec::from_iter(routed.iter().filter_map(|it| it.1)))?;
        let has_replied = |hop| self.replies.contains_key(&hop);
        Ok(routed.into_iter().find(|it| it.1.is_none_or(has_replied)).map(|it| it.0))
    }

    /// Asks hosts twice for their Ethernet addresses, until the first of them has replied.
    fn ask(&mut self, end: OwnEnd<'_>, hosts: &[Ipv4Addr]) -> io::Result<ReplyDelay> {
        let mut delay = ReplyDelay::Prompt;
        let Some(first) = hosts.first().filter(|it| !self.replies.contains_key(it)) else {
            return Ok(delay);
        };
        let (socket, mac, began) = (end.arp_socket()?, end.mac()?, Instant::now());
        for _ in 0..2 {
            let silent =
                BTreeSet::from_iter(hosts.iter().filter(|it| !self.replies.contains_key(it)));
            end.request(&socket, silent.into_iter().map(|it| IpAddr::V4(*it)))?;
            let is_last = |frame: &[u8]| {
                let replier = arp::replier_to(frame, mac).filter(|it| hosts.contains(&it.0));
                self.replies.extend(replier.map(|(host, mac)| (host, (Instant::now(), mac))));
                self.replies.contains_key(first)
            };
            if socket.receive_until(REPLY_LIMIT, is_last)? {
                return Ok(delay);
            }
            if has_waited_in_time(began) {
                delay = ReplyDelay::Late;
            }
        }
        Ok(ReplyDelay::Silent)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::File,
        net::{TcpListener, TcpStream},
        os::fd::AsFd,
        process::Command,
    };

    use havre_core::{ids::NodeId, probe::Finding};
    use havre_harness::need;
    use rustix::thread::{UnshareFlags, gettid, move_into_link_name_space};

    use super::*;
    use crate::process::{namespace, probe::client_network};

    fn shell(script: &str) {
        assert!(Command::new("sh").args(["-ec", script]).status().expect("sh runs").success());
    }

    /// Runs `work` in the other namespace, which is the peer, the gateway and a client behind it.
    fn in_other(other: &File, work: impl FnOnce() + Send) {
        namespace::on_own_thread(|| {
            move_into_link_name_space(other.as_fd(), None).expect("root may enter it");
            work();
        });
    }

    /// Its rule drops the replies from port 82, as a firewall would.
    fn make_other() -> (File, TcpListener) {
        let own = gettid().as_raw_nonzero();
        namespace::on_own_thread(|| {
            namespace::unshare(UnshareFlags::NEWNET).expect("root may create a network");
            shell(&format!(
                "ip link add far type veth peer name own netns {own}; ip link set lo up
                for at in 10.1.0.2/24 10.1.0.9/24 10.2.0.5/32; do ip addr add $at dev far; done
                ip link set far up; ip route add 10.1.0.100 dev far src 10.2.0.5
                ip rule add ipproto tcp sport 82 blackhole
                nsenter -t {own} -n sh -ec 'ip link set own up; ip link set lo up
                    ip addr add 10.1.0.1/24 dev own; ip addr add 10.1.0.100/24 dev own
                    ip route add default via 10.1.0.9'"
            ));
            let listener = TcpListener::bind("0.0.0.0:80").expect("the port is free");
            (File::open("/proc/thread-self/ns/net").expect("it exists"), listener)
        })
    }

    fn probe(named_client: Option<Ipv4Addr>, ports: &[u16]) -> PathFinding {
        let [own, peer, vip] = [1, 2, 100].map(|it| IpAddr::from([10, 1, 0, it]));
        let (ports, knocked) = (ports.to_vec(), vec![(NodeId(1), peer)]);
        let clients = Vec::from_iter(named_client);
        let found = client_network::probe(&AskedHosts {
            virtual_ips: vec![vip],
            nodes: vec![own, peer],
            partner: vec![peer],
            witness: None,
            third_hosts: Vec::new(),
            paths: AskedPaths {
                named_client,
                clients,
                ports,
                guessed_port: None,
                knocked,
                seeks_repair: true,
                pinged: named_client,
            },
        });
        let Ok(Finding::Repliers(found)) = found else { panic!("{found:?}") };
        found.paths
    }

    #[test]
    fn a_node_learns_a_client_and_notices_what_parts_it_from_that_client() {
        need::root();
        need::programs(&["ip", "nsenter", "nft"]);
        namespace::on_own_thread(|| {
            namespace::unshare(UnshareFlags::NEWNET).expect("root may create a network");
            let (other, _listener) = make_other();
            let _servers =
                [81, 83, 85, 86].map(|it| TcpListener::bind(("0.0.0.0", it)).expect("free"));
            let connect = |port, limit_ms| {
                let server = ([10, 1, 0, 100], port).into();
                let limit = Duration::from_millis(limit_ms);
                in_other(&other, || drop(TcpStream::connect_timeout(&server, limit)));
            };
            let client = Some(Ipv4Addr::new(10, 2, 0, 5));
            let knock = |open| Some(PortKnock { node: NodeId(1), open });
            let first = probe(None, &[]);
            assert_eq!((first.client, first.port, first.knock), (None, None, None));
            connect(81, 60_000);
            let found = (0..100).find_map(|_| {
                std::thread::sleep(Duration::from_millis(200));
                Some(probe(None, &[])).filter(|it| it.handshakes.has_accepted)
            });
            let found = found.expect("the handshake counts");
            assert_eq!((found.client, found.port, found.knock), (client, Some(81), knock(1)));
            assert_eq!(probe(Some(Ipv4Addr::new(10, 1, 0, 9)), &[81]).client, client);
            let found = probe(client, &[80, 82, 84]);
            assert_eq!((found.port, found.knock), (Some(80), knock(2)));
            assert!(first.gateway.is_none() && found.gateway.is_some(), "{found:?}");
            assert_eq!((found.handshakes.refused, found.settings), (0, first.settings));

            // The node's own firewall, a silent loss beyond the gateway, and one with an error.
            let rule = |text: &str| {
                shell(&format!(
                    "nft 'add table t; add chain t c {{ type filter hook input priority 0; }};
                        add rule t c {text}'"
                ));
            };
            rule("tcp dport 83 reject with tcp reset");
            in_other(&other, || {
                rule("tcp sport 85 drop");
                rule("tcp sport 86 reject with icmp type net-unreachable");
            });
            for (port, limit_ms) in [(83, 50), (85, 2_500), (86, 200)] {
                connect(port, limit_ms);
                let found = probe(client, &[port]);
                assert!(found.handshakes.is_refusing && !found.handshakes.has_accepted, "{port}");
                assert_eq!(found.handshakes.lost_client, client.filter(|_| port != 83), "{port}");
                assert_eq!(found.ping, PingResult::Echo);
                assert!(found.settings != first.settings && found.stranded_client.is_none());
            }

            for (route, is_lacked) in [
                ("default via 10.1.0.77", true),
                ("blackhole default", true),
                ("default via 10.1.0.9; ip route add blackhole 10.2.0.5", false),
            ] {
                shell(&format!("ip route replace {route}"));
                let found = probe(client, &[83]);
                assert_eq!((found.client, found.lacks_named_client), (None, is_lacked), "{route}");
                assert_eq!(found.stranded_client.is_some(), is_lacked, "{route}");
            }
        });
    }

    #[test]
    fn a_routing_rule_that_has_shut_every_client_out_is_noticed_and_is_no_overload() {
        need::root();
        need::programs(&["ip", "nsenter"]);
        namespace::on_own_thread(|| {
            namespace::unshare(UnshareFlags::NEWNET).expect("root may create a network");
            let (other, _listener) = make_other();
            let _server = TcpListener::bind("0.0.0.0:81").expect("the port is free");
            shell("ip rule add iif lo ipproto tcp sport 81 prohibit");
            let (server, limit) = (([10, 1, 0, 100], 81).into(), Duration::from_millis(50));
            let found = (0..10).find_map(|_| {
                in_other(&other, || drop(TcpStream::connect_timeout(&server, limit)));
                Some(probe(None, &[])).filter(|it| it.handshakes.refused_newcomers == 1)
            });
            let found = found.expect("the requests count");
            assert_eq!((found.port, found.is_overloaded), (Some(81), false));
        });
    }

    #[test]
    fn a_ping_that_a_router_bounces_or_answers_differs_from_one_that_is_lost() {
        need::root();
        need::programs(&["ip", "nsenter", "nft"]);
        namespace::on_own_thread(|| {
            namespace::unshare(UnshareFlags::NEWNET).expect("root may create a network");
            let (other, _listener) = make_other();
            in_other(&other, || shell("ip addr add 10.2.0.254/32 dev far"));
            use PingResult::{Bounced, Echo, NearEcho, Silent};
            for (rule, expected) in [
                ("icmp type echo-request drop", [Silent, Echo]),
                ("ip daddr 10.2.0.5 drop", [Silent, NearEcho]),
                ("tcp dport 9 drop", [Silent, Silent]),
                ("ip daddr 10.2.0.254 icmp type echo-request accept", [NearEcho, Silent]),
                ("ip daddr 10.2.0.5 reject", [Bounced, Silent]),
            ] {
                let rules = format!(
                    "nft 'add table t; add chain t c {{ type filter hook input priority 0; }};
                        insert rule t c {rule}'"
                );
                in_other(&other, || shell(&rules));
                let found = probe(Some(Ipv4Addr::new(10, 2, 0, 5)), &[80]);
                assert_eq!([found.ping, found.connection], expected, "{rule}");
            }
        });
    }
}
