//! Probes whether any host on the network of a virtual IP replies to this node. The probe uses ARP,
//! because firewalls do not block that.

use std::{
    collections::BTreeMap,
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
}

/// The networks, by this node's address on each.
static NETWORKS: Mutex<BTreeMap<Ipv4Addr, ProbedNetwork>> = Mutex::new(BTreeMap::new());

pub(super) fn probe(virtual_ips: &[IpAddr], members: &[IpAddr]) -> io::Result<Finding> {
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
        let network = networks.entry(own_ip).or_default();
        if network.last.is_none_or(|(at, _)| at.elapsed() >= SHARED_PERIOD) {
            let listed = interface::neighbours(&mut netlink)?.into_iter();
            let listed = listed.filter(|it| is_other(&it.addr) && !members.contains(&it.addr));
            let listed = BTreeMap::from_iter(listed.map(|it| (it.addr, it.mac)));
            network.learn(&listed);
            hosts.extend(network.known.keys());
            let replier = if nic.running { network.ask(nic, own_ip, &hosts)? } else { None };
            if replier.is_some_and(|it| members.contains(&it)) {
                network.known = listed;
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
            for host in hosts.iter().cycle().skip(first).take(count) {
                let IpAddr::V4(host) = host else { continue };
                // A card that hangs refuses frames when its queue is full.
                let _ = socket.send(&arp::request(mac, own_ip, *host));
            }
            let (end, mut buffer) = (Instant::now() + REPLY_LIMIT, [0; 64]);
            // The second limit ends a flood, in which a frame is always waiting.
            while let Some(frame) = socket.receive(&mut buffer, end)?
                && Instant::now() < end + SHARED_PERIOD
            {
                if let Some((host, sender)) = arp::replier_to(frame, mac)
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
