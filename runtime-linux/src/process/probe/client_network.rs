//! Probes whether any host on the network of a virtual IP replies to this node. The probe uses ARP,
//! because firewalls do not block that.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use havre_core::{
    probe::{AskedHosts, Finding, Repliers},
    wire::message::ReachExtent,
};

use super::client_paths::{OwnEnd, ProbedPaths};
use crate::network::{
    arp, interface,
    netlink::{Netlink, NetlinkFamily},
    vip::place::MachineNetwork,
};

pub(super) const REPLY_LIMIT: Duration = Duration::from_millis(150);
/// Switches that inspect ARP may block a port that sends many requests, so one probe asks few hosts
/// and all modules share its result for [`SHARED_PERIOD`].
const HOSTS_MAX: usize = 6;
pub(super) const SHARED_PERIOD: Duration = Duration::from_secs(1);

/// While other nodes reply, a node searches for a third host only at this many positions out of
/// every [`SEARCH_CYCLE`]. That is once in 10 minutes, so that the network stays quiet.
const SEARCH_LENGTH: usize = 264;
const SEARCH_CYCLE: usize = 1_800;

/// What is known of one network.
#[derive(Default)]
struct ProbedNetwork {
    last: Option<(Instant, Repliers)>,
    /// How many positions in the list of hosts the probes have advanced.
    position: usize,
    /// The Ethernet addresses of the hosts that are not members. A reply from another address does
    /// not count, because a port in the wrong VLAN may lead to another machine with the same IP.
    known: BTreeMap<IpAddr, [u8; 6]>,
    /// The Ethernet addresses of the other nodes, which also reply for their virtual IPs.
    nodes: BTreeMap<IpAddr, [u8; 6]>,
    paths: ProbedPaths,
}

/// This node's address on a network, and its partner's.
type ProbeKey = (Ipv4Addr, Option<IpAddr>);

static NETWORKS: Mutex<BTreeMap<ProbeKey, ProbedNetwork>> = Mutex::new(BTreeMap::new());

fn lock_networks() -> MutexGuard<'static, BTreeMap<ProbeKey, ProbedNetwork>> {
    NETWORKS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whom one probe asks on one network.
struct ProbeRequests {
    first: BTreeSet<IpAddr>,
    /// A few of these are asked next, if the first have left a doubt.
    others: Vec<IpAddr>,
    partner: Option<IpAddr>,
    /// A witness that is also a gateway counts as a third host, and is not named here.
    witness: Option<IpAddr>,
}

pub(super) fn probe(asked: &AskedHosts) -> io::Result<Finding> {
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    let machine = MachineNetwork::read(&mut netlink)?;
    let mut first = None;
    // All nodes must take the same network for the first.
    let own_addresses = asked.virtual_ips.iter().flat_map(|virtual_ip| {
        let all = machine.addresses.iter();
        all.filter(move |it| asked.nodes.contains(&it.addr) && it.network_contains(*virtual_ip))
    });
    for own in own_addresses {
        let nic = machine.interfaces.iter().find(|it| it.index == own.index && it.resolves);
        let (IpAddr::V4(own_ip), Some(nic)) = (own.addr, nic) else { continue };
        let is_other = |host: &IpAddr| {
            own.network_contains(*host) && machine.addresses.iter().all(|it| it.addr != *host)
        };
        // Without a member, silence could mean that the clients are switched off.
        if !asked.nodes.iter().chain(&asked.witness).any(is_other) {
            continue;
        }
        let partner = asked.partner.iter().copied().find(is_other);
        let mut networks = lock_networks();
        let network = networks.entry((own_ip, partner)).or_default();
        let end = OwnEnd { nic, ip: own_ip, is_other: &is_other };
        let repliers = match network.last {
            Some((at, repliers)) if at.elapsed() < SHARED_PERIOD => repliers,
            _ => network.probe(&mut netlink, end, asked)?,
        };
        if repliers.extent() == ReachExtent::Nobody {
            return Ok(Finding::Repliers(repliers));
        }
        if first.is_none() {
            // Other modules must not wait for this one's clients and ports.
            let mut earlier = network.paths.clone();
            drop(networks);
            let paths = earlier.probe(&mut netlink, end, asked, repliers)?;
            lock_networks().entry((own_ip, partner)).or_default().paths = earlier;
            first = Some(Repliers { paths, ..repliers });
        }
    }
    let unable = || Finding::Unable("no other member is on the clients' network".to_owned());
    Ok(first.map_or_else(unable, Finding::Repliers))
}

/// Returns whether a wait for a reply has ended on time. On an overloaded machine, this thread may
/// have been too slow to see the reply.
pub(super) fn has_waited_in_time(began: Instant) -> bool {
    began.elapsed() < REPLY_LIMIT * 5 / 4
}

/// Returns the addresses that differ from `own_ip` only in the last byte.
fn nearby(own_ip: Ipv4Addr) -> impl Iterator<Item = IpAddr> {
    let [a, b, c, _] = own_ip.octets();
    (1..u8::MAX).map(move |last| IpAddr::from([a, b, c, last]))
}

impl ProbedNetwork {
    fn probe(
        &mut self,
        netlink: &mut Netlink,
        end: OwnEnd<'_>,
        asked: &AskedHosts,
    ) -> io::Result<Repliers> {
        let OwnEnd { ip: own_ip, is_other, .. } = end;
        let listed = interface::neighbours(netlink)?;
        let listed = listed.iter().filter(|it| is_other(&it.addr));
        let mut listed = BTreeMap::from_iter(listed.map(|it| (it.addr, it.mac)));
        self.learn(asked, &mut listed);
        let gateways = Vec::from_iter(interface::gateways(netlink)?.into_iter().filter(is_other));
        let mut others = BTreeSet::from_iter(gateways.iter().chain(self.known.keys()).copied());
        // A node that has had no clients yet may know no host, and must search for one.
        let was_silent = self.last.is_some_and(|(_, it)| it.extent() == ReachExtent::Nobody);
        if others.is_empty() && (was_silent || self.position % SEARCH_CYCLE < SEARCH_LENGTH) {
            others.extend(nearby(own_ip).filter(is_other));
        }
        others.extend(asked.nodes.iter().copied().filter(is_other));
        others.retain(|it| !asked.virtual_ips.contains(it));
        let partner = asked.partner.iter().copied().find(is_other);
        let node = partner.or_else(|| asked.nodes.iter().copied().find(is_other));
        let named = asked.third_hosts.iter().copied().map(IpAddr::V4);
        let requests = ProbeRequests {
            first: named.chain(asked.witness).chain(node).filter(is_other).collect(),
            others: Vec::from_iter(others),
            partner,
            witness: asked.witness.filter(|it| !gateways.contains(it)),
        };
        let expects_gateway = !gateways.is_empty();
        let repliers = Repliers { expects_gateway, ..self.ask(end, &requests)? };
        if repliers.has_node || repliers.has_witness {
            if was_silent {
                // The kernel then corrects the entries that it has learnt in a wrong VLAN.
                end.request(&end.arp_socket()?, listed.keys().take(HOSTS_MAX).copied())?;
            }
            self.known = listed;
        }
        self.last = Some((Instant::now(), repliers));
        Ok(repliers)
    }

    /// Notes the kernel's neighbours, and removes the members from them.
    fn learn(&mut self, asked: &AskedHosts, listed: &mut BTreeMap<IpAddr, [u8; 6]>) {
        let of_node = |it: &IpAddr| *listed.get(it).or(self.nodes.get(it)).unwrap_or(&[0; 6]);
        self.nodes = asked.nodes.iter().map(|it| (*it, of_node(it))).collect();
        listed.retain(|host, mac| Some(*host) != asked.witness && !self.is_node(*host, *mac));
        self.known.retain(|host, _| listed.contains_key(host));
        for (host, mac) in listed {
            self.known.entry(*host).or_insert(*mac);
        }
    }

    fn is_node(&self, host: IpAddr, mac: [u8; 6]) -> bool {
        self.nodes.iter().any(|(node, known)| *node == host || *known == mac)
    }

    /// Unless a third host replies, the next probe asks the following hosts.
    fn ask(&mut self, end: OwnEnd<'_>, requests: &ProbeRequests) -> io::Result<Repliers> {
        let ProbeRequests { first, others, partner, witness } = requests;
        let mut repliers = Repliers { lacks_partner: partner.is_some(), ..Repliers::default() };
        if !end.nic.running {
            return Ok(repliers);
        }
        let (socket, mac) = (end.arp_socket()?, end.mac()?);
        let next = others.iter().cycle().skip(self.position % others.len().max(1));
        // The first hosts are asked twice, so that one lost frame is no silence.
        let next = BTreeSet::from_iter(next.take(HOSTS_MAX).chain(first).copied());
        let is_enough = |it: Repliers| it.third_host.is_some() && !it.lacks_partner;
        let began = Instant::now();
        let mut has_missed = false;
        for hosts in [first, &next] {
            end.request(&socket, hosts.iter().copied())?;
            let mut challenged = BTreeSet::new();
            socket.receive_until(REPLY_LIMIT, |frame| {
                let Some((host, sender)) = arp::replier_to(frame, mac) else { return false };
                if self.is_node(host.into(), sender) {
                    repliers.has_node = true;
                    repliers.lacks_partner &= *partner != Some(host.into());
                } else if *witness == Some(host.into()) {
                    repliers.has_witness = true;
                } else if self.known.get(&host.into()).is_none_or(|known| *known == sender) {
                    if !challenged.insert(host) {
                        repliers.third_host.get_or_insert(host);
                    } else if repliers.third_host.is_none() {
                        // A switch may pass broadcasts, and lose the frames for single hosts.
                        let mut frame = arp::request(mac, end.ip, host);
                        frame[..sender.len()].copy_from_slice(&sender);
                        let _ = socket.send(&frame);
                    }
                }
                is_enough(repliers) && repliers.has_node
            })?;
            repliers.is_late = has_missed && repliers.third_host.is_some();
            if is_enough(repliers) {
                break;
            }
            has_missed = repliers.third_host.is_none() && has_waited_in_time(began);
        }
        if repliers.third_host.is_none() {
            self.position = self.position.wrapping_add(HOSTS_MAX);
        }
        Ok(repliers)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        process::Command,
        sync::atomic::{AtomicBool, Ordering},
    };

    use havre_harness::need;
    use rustix::thread::UnshareFlags;

    use super::*;
    use crate::{
        network::packet::{ETHERTYPE_ARP, PacketSocket},
        process::namespace,
    };

    const FAR_MAC: [u8; 6] = [2, 0, 0, 0, 0, 9];

    /// Replies to the requests for `ip`, for a moment.
    fn play_host(socket: &PacketSocket, ip: Ipv4Addr, clue: Clue) {
        let (end, mut buffer) = (Instant::now() + Duration::from_millis(20), [0; 64]);
        while let Some(frame) = socket.receive(&mut buffer, end).expect("the socket works") {
            if frame[38..42] == ip.octets() && (clue != Clue::DeafGateway || frame[0] == 0xff) {
                let mut reply = arp::request(FAR_MAC, ip, ip);
                reply[21] = 2;
                reply[32..42].copy_from_slice(&frame[22..32]);
                socket.send(&reply).expect("the link is up");
            }
        }
    }

    /// Where the one host that replies can be learnt.
    #[derive(Clone, Copy, PartialEq, Eq)]
    enum Clue {
        None,
        Gateway,
        Heartbeat,
        /// It is the gateway, but also another address of the peer.
        GatewayOnPeer,
        Witness,
        /// It is the gateway, but receives only broadcasts.
        DeafGateway,
    }

    /// Returns what a node whose only fellow member is silent finds within five probes.
    fn finding(network: u8, host: u8, clue: Clue) -> Option<Repliers> {
        namespace::unshare(UnshareFlags::NEWNET).expect("root may create a network");
        let [own, peer, vip, host] = [1, 2, 100, host].map(|it| Ipv4Addr::new(10, 0, network, it));
        let route = if matches!(clue, Clue::Gateway | Clue::GatewayOnPeer | Clue::DeafGateway) {
            format!("ip route add default via {host}")
        } else {
            ":".into()
        };
        let peer_mac = if clue == Clue::GatewayOnPeer { FAR_MAC[5] } else { 2 };
        let script = format!(
            "ip link add own type veth peer name far && ip addr add {own}/24 dev own && \
             ip link set own up && ip link set far up && {route} && \
             ip neighbour add {peer} lladdr 02:00:00:00:00:0{peer_mac} dev own"
        );
        assert!(Command::new("sh").args(["-c", &script]).status().expect("sh runs").success());
        let mut netlink = Netlink::open(NetlinkFamily::Route).expect("netlink opens");
        let interfaces = interface::interfaces(&mut netlink).expect("they can be read");
        let far = interfaces.iter().find(|it| it.name == "far").expect("it was added");
        let socket = PacketSocket::open(far.index, ETHERTYPE_ARP).expect("root may open it");
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    play_host(&socket, host, clue);
                }
            });
            let asked = AskedHosts {
                virtual_ips: vec![vip.into()],
                nodes: vec![own.into(), peer.into()],
                partner: vec![peer.into()],
                witness: (clue == Clue::Witness).then_some(host.into()),
                third_hosts: Vec::from_iter((clue == Clue::Heartbeat).then_some(host)),
                paths: Default::default(),
            };
            let found = (0..5).find_map(|_| {
                let key = (own, Some(peer.into()));
                lock_networks().entry(key).or_default().last = None;
                let Ok(Finding::Repliers(found)) = probe(&asked) else { return None };
                (found.extent() > ReachExtent::Nobody).then_some(found)
            });
            is_over.store(true, Ordering::Relaxed);
            found
        })
    }

    #[test]
    fn a_node_finds_a_third_host_by_its_gateway_a_heartbeat_or_a_search() {
        need::root();
        need::programs(&["ip"]);
        for (network, host, clue) in
            [(1, 250, Clue::Gateway), (2, 250, Clue::Heartbeat), (3, 15, Clue::None)]
        {
            let found = namespace::on_own_thread(move || finding(network, host, clue));
            let third_host = Some(Ipv4Addr::new(10, 0, network, host));
            let expects_gateway = clue == Clue::Gateway;
            let is_late = found.is_some_and(|it| it.is_late);
            let expected =
                Repliers { third_host, is_late, lacks_partner: true, ..Default::default() };
            assert_eq!(found, Some(Repliers { expects_gateway, ..expected }));
        }
        let of_virtual_ip = namespace::on_own_thread(|| finding(4, 100, Clue::None));
        assert_eq!(of_virtual_ip, None);
        assert_eq!(namespace::on_own_thread(|| finding(7, 250, Clue::DeafGateway)), None);
    }

    #[test]
    fn a_member_is_no_third_host_even_under_another_address() {
        need::root();
        need::programs(&["ip"]);
        for (network, clue, extent) in
            [(5, Clue::GatewayOnPeer, ReachExtent::Nodes), (6, Clue::Witness, ReachExtent::Witness)]
        {
            let found = namespace::on_own_thread(move || finding(network, 250, clue));
            assert_eq!(found.map(Repliers::extent), Some(extent));
        }
    }
}
