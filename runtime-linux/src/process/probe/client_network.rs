//! Probes whether any host on the network of a virtual IP replies to this node. The probe uses ARP,
//! because firewalls do not block that.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, Ipv4Addr},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use havre_core::probe::Finding;

use crate::network::{
    arp,
    interface::{self, Interface},
    netlink::{Netlink, NetlinkFamily},
    packet::{ETHERTYPE_ARP, PacketSocket},
    vip::place::MachineNetwork,
};

const REPLY_LIMIT: Duration = Duration::from_millis(150);
/// Switches that inspect ARP may block a port that sends many requests, so one probe asks few hosts
/// and all modules share its result for [`SHARED_PERIOD`].
const HOSTS_MAX: usize = 6;
const SHARED_PERIOD: Duration = Duration::from_secs(1);

/// What is known of one network.
#[derive(Default)]
struct ProbedNetwork {
    last: Option<(Instant, bool)>,
    /// The position in the list of hosts at which the next probe begins.
    first: usize,
    /// The Ethernet addresses of the hosts that are not members. A reply from another address does
    /// not count, because a port in the wrong VLAN may lead to another machine with the same IP.
    known: BTreeMap<IpAddr, [u8; 6]>,
    /// The Ethernet addresses of the ignored members, which also reply for their virtual IPs.
    ignored: Vec<[u8; 6]>,
}

/// This node's address on a network, and the hosts that a probe ignores there.
type ProbeKey = (Ipv4Addr, Vec<IpAddr>);

static NETWORKS: Mutex<BTreeMap<ProbeKey, ProbedNetwork>> = Mutex::new(BTreeMap::new());

pub(super) fn probe(
    virtual_ips: &[IpAddr],
    members: &[IpAddr],
    ignored: &[IpAddr],
) -> io::Result<Finding> {
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    let machine = MachineNetwork::read(&mut netlink)?;
    let mut finding = Finding::Unable("no other member is on the clients' network".to_owned());
    for own in machine.addresses.iter().filter(|it| members.contains(&it.addr)) {
        let nic = machine.interfaces.iter().find(|it| it.index == own.index && it.resolves);
        let (IpAddr::V4(own_ip), Some(nic)) = (own.addr, nic) else { continue };
        let is_other = |host: &IpAddr| {
            own.network_contains(*host) && machine.addresses.iter().all(|it| it.addr != *host)
        };
        let mut hosts = Vec::from_iter(members.iter().copied().filter(is_other));
        // Without a member, silence could mean that the clients are switched off.
        if hosts.is_empty() || !virtual_ips.iter().any(|it| own.network_contains(*it)) {
            continue;
        }
        let mut networks = NETWORKS.lock().unwrap_or_else(PoisonError::into_inner);
        let network = networks.entry((own_ip, ignored.to_vec())).or_default();
        if network.last.is_none_or(|(at, _)| at.elapsed() >= SHARED_PERIOD) {
            let listed = interface::neighbours(&mut netlink)?;
            let of_ignored = listed.iter().filter(|it| ignored.contains(&it.addr));
            network.ignored = of_ignored.map(|it| it.mac).collect();
            hosts.retain(|it| !ignored.contains(it));
            let listed = listed.iter().filter(|it| {
                is_other(&it.addr)
                    && !members.contains(&it.addr)
                    && !network.ignored.contains(&it.mac)
            });
            let listed = BTreeMap::from_iter(listed.map(|it| (it.addr, it.mac)));
            network.learn(&listed);
            let mut others = BTreeSet::from_iter(interface::gateways(&mut netlink)?);
            others.retain(is_other);
            others.extend(network.known.keys());
            // A node that has had no clients yet may know no host, and must search for one.
            if others.is_empty() {
                others
                    .extend(nearby(own_ip).filter(|it| is_other(it) && !virtual_ips.contains(it)));
            }
            hosts.extend(others.into_iter().filter(|it| !members.contains(it)));
            if hosts.is_empty() {
                continue;
            }
            let replier = if nic.running { network.ask(nic, own_ip, &hosts)? } else { None };
            if replier.is_some_and(|it| members.contains(&it)) {
                if network.last.is_some_and(|(_, replied)| !replied) {
                    refresh_neighbours(nic, own_ip, listed.keys())?;
                }
                (network.known, network.first) = (listed, 0);
            }
            let replies = replier.is_some();
            network.last = Some((Instant::now(), replies));
        }
        if network.last.is_some_and(|(_, replies)| !replies) {
            return Ok(Finding::Down(format!("no host replies on {}", nic.name)));
        }
        finding = Finding::Up;
    }
    Ok(finding)
}

/// Returns the addresses that differ from `own_ip` only in the last byte.
fn nearby(own_ip: Ipv4Addr) -> impl Iterator<Item = IpAddr> {
    let [a, b, c, _] = own_ip.octets();
    (1..u8::MAX).map(move |last| IpAddr::from([a, b, c, last]))
}

/// Asks hosts for their Ethernet addresses, so that the kernel corrects the entries that it has
/// learnt in a wrong VLAN.
fn refresh_neighbours<'a>(
    nic: &Interface,
    own_ip: Ipv4Addr,
    hosts: impl Iterator<Item = &'a IpAddr>,
) -> io::Result<()> {
    let mac = nic.mac.ok_or(io::ErrorKind::Unsupported)?;
    let socket = PacketSocket::open(nic.index, ETHERTYPE_ARP)?;
    request(&socket, (mac, own_ip), hosts.take(HOSTS_MAX));
    Ok(())
}

fn request<'a>(
    socket: &PacketSocket,
    (mac, own_ip): ([u8; 6], Ipv4Addr),
    hosts: impl Iterator<Item = &'a IpAddr>,
) {
    for host in hosts {
        let IpAddr::V4(host) = host else { continue };
        // A card that hangs refuses frames when its queue is full.
        let _ = socket.send(&arp::request(mac, own_ip, *host));
    }
}

impl ProbedNetwork {
    fn learn(&mut self, listed: &BTreeMap<IpAddr, [u8; 6]>) {
        self.known.retain(|host, _| listed.contains_key(host));
        for (host, mac) in listed {
            self.known.entry(*host).or_insert(*mac);
        }
    }

    /// Asks the first host, and then a few others, and returns one that replies. After silence, the
    /// next probe asks the following hosts.
    fn ask(
        &mut self,
        nic: &Interface,
        own_ip: Ipv4Addr,
        hosts: &[IpAddr],
    ) -> io::Result<Option<IpAddr>> {
        let mac = nic.mac.ok_or(io::ErrorKind::Unsupported)?;
        let socket = PacketSocket::open(nic.index, ETHERTYPE_ARP)?;
        for (first, count) in [(0, 1), (self.first % hosts.len(), HOSTS_MAX.min(hosts.len()))] {
            request(&socket, (mac, own_ip), hosts.iter().cycle().skip(first).take(count));
            let (end, mut buffer) = (Instant::now() + REPLY_LIMIT, [0; 64]);
            // The second limit ends a flood, in which a frame is always waiting.
            while let Some(frame) = socket.receive(&mut buffer, end)?
                && Instant::now() < end + SHARED_PERIOD
            {
                if let Some((host, sender)) = arp::replier_to(frame, mac)
                    && !self.ignored.contains(&sender)
                    && self.known.get(&host.into()).is_none_or(|known| *known == sender)
                {
                    return Ok(Some(host.into()));
                }
            }
        }
        self.first = self.first.wrapping_add(HOSTS_MAX);
        Ok(None)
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
    use crate::process::namespace;

    const FAR_MAC: [u8; 6] = [2, 0, 0, 0, 0, 9];

    /// Replies to the requests for `ip`, for a moment.
    fn play_host(socket: &PacketSocket, ip: Ipv4Addr) {
        let (end, mut buffer) = (Instant::now() + Duration::from_millis(20), [0; 64]);
        while let Some(frame) = socket.receive(&mut buffer, end).expect("the socket works") {
            if frame[38..42] == ip.octets() {
                let mut reply = arp::request(FAR_MAC, ip, ip);
                reply[21] = 2;
                reply[32..42].copy_from_slice(&frame[22..32]);
                socket.send(&reply).expect("the link is up");
            }
        }
    }

    /// Returns whether a node whose only fellow member is silent finds the one host that replies.
    /// With `is_peer`, that host is another address of the member, which is ignored.
    fn finds_host(network: u8, host: u8, is_gateway: bool, is_peer: bool) -> bool {
        namespace::unshare(UnshareFlags::NEWNET).expect("root may create a network");
        let [own, peer, vip, host] = [1, 2, 100, host].map(|it| Ipv4Addr::new(10, 0, network, it));
        let route =
            if is_gateway { format!("ip route add default via {host}") } else { ":".into() };
        let script = format!(
            "ip link add own type veth peer name far && ip addr add {own}/24 dev own && \
             ip link set own up && ip link set far up && {route} && \
             ip neighbour add {peer} lladdr 02:00:00:00:00:09 dev own"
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
                    play_host(&socket, host);
                }
            });
            let is_found = (0..5).any(|_| {
                let members = [own.into(), peer.into()];
                let ignored = if is_peer { &members[..] } else { &[] };
                let key = (own, ignored.to_vec());
                NETWORKS.lock().expect("no probe panics").entry(key).or_default().last = None;
                probe(&[vip.into()], &members, ignored).is_ok_and(|it| it == Finding::Up)
            });
            is_over.store(true, Ordering::Relaxed);
            is_found
        })
    }

    #[test]
    fn a_node_without_neighbours_asks_its_gateway_or_searches_its_network() {
        need::root();
        need::programs(&["ip"]);
        assert!(namespace::on_own_thread(|| finds_host(1, 250, true, false)));
        assert!(namespace::on_own_thread(|| finds_host(2, 15, false, false)));
        let finds_virtual_ip = namespace::on_own_thread(|| finds_host(3, 100, false, false));
        assert!(!finds_virtual_ip);
    }

    #[test]
    fn an_ignored_member_does_not_count_under_another_address() {
        need::root();
        need::programs(&["ip"]);
        assert!(!namespace::on_own_thread(|| finds_host(4, 250, true, true)));
    }
}
