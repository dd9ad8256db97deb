//! The state of one virtual IP address that this node holds: its interface and its schedule of
//! announcements (gratuitous ARP or neighbour advertisements).

use std::{
    io,
    net::IpAddr,
    time::{Duration, Instant},
};

use havre_core::status::VirtualIp;
use havre_runtime::system::vip::{AnnouncementRepetition, REPETITIONS};

use crate::network::{
    arp, interface, nd,
    netlink::{Netlink, NetlinkFamily},
    packet::{ETHERTYPE_ARP, ETHERTYPE_IPV6, PacketSocket},
    vip::{AddressPermission, place::AddressPlace},
};

/// One held address.
#[derive(Debug, Clone)]
pub(super) struct HeldAddress {
    pub(super) vip: VirtualIp,
    pub(super) place: AddressPlace,
    /// When the announcement is to be repeated. The list is in reverse order, so the earliest time
    /// is last.
    due: Vec<Instant>,
    repetition: Option<AnnouncementRepetition>,
    reroute: Option<(Duration, Instant)>,
    /// When the next periodic announcement for `arp_reroute` is due.
    rerouted: Option<Instant>,
    /// Whether this node announces the address.
    announces: bool,
    pub(super) allowed: AddressPermission,
    /// The last renewal error that was logged. It is cleared when a renewal succeeds.
    pub(super) trouble: Option<String>,
}

impl HeldAddress {
    /// Creates the state for an address that has just been added. If the address is shared with
    /// other nodes, this node does not announce it until [`speak`](Self::speak) is called.
    pub(super) fn new(
        vip: &VirtualIp,
        place: &AddressPlace,
        repetition: Option<AnnouncementRepetition>,
        allowed: AddressPermission,
        now: Instant,
    ) -> Self {
        let mut held = Self {
            vip: vip.clone(),
            place: place.clone(),
            due: Vec::new(),
            repetition,
            reroute: None,
            rerouted: None,
            announces: false,
            allowed,
            trouble: None,
        };
        if !vip.shared {
            held.speak(now);
        }
        held
    }

    /// Starts announcing the address, including the periodic announcements that `arp_reroute`
    /// requests.
    pub(super) fn speak(&mut self, now: Instant) {
        self.announces = true;
        self.reroute = self.repetition.map(|r| (r.interval, now + r.elapse));
        self.repeat(now);
    }

    /// Stops announcing the address, because another node does so.
    pub(super) fn keep_silent(&mut self) {
        self.announces = false;
        self.due.clear();
        self.rerouted = None;
    }

    /// Returns whether this node announces the address.
    pub(super) const fn announces(&self) -> bool {
        self.announces
    }

    /// Schedules the repetitions that follow an announcement made at `now`.
    pub(super) fn repeat(&mut self, now: Instant) {
        if !self.announces {
            return;
        }
        self.due = REPETITIONS.iter().rev().map(|delay| now + *delay).collect();
        self.rerouted = self.reroute_after(now);
    }

    /// Schedules an immediate announcement with all its repetitions, because other hosts may have
    /// cached a wrong Ethernet address.
    pub(super) fn announce_again(&mut self, now: Instant) {
        self.repeat(now);
        if self.announces {
            self.due.push(now);
        }
    }

    fn reroute_after(&self, at: Instant) -> Option<Instant> {
        let (interval, end) = self.reroute?;
        Some(at + interval).filter(|next| *next <= end && *next > at)
    }

    /// Returns when the next announcement is due.
    pub(super) fn next(&self) -> Option<Instant> {
        self.due.last().copied().into_iter().chain(self.rerouted).min()
    }

    /// Removes all due announcements from the schedule. Returns whether there were any.
    pub(super) fn take_due(&mut self, now: Instant) -> bool {
        let mut was_due = false;
        while self.due.pop_if(|at| *at <= now).is_some() {
            was_due = true;
        }
        while let Some(at) = self.rerouted.filter(|at| *at <= now) {
            self.rerouted = self.reroute_after(at);
            was_due = true;
        }
        was_due
    }

    /// Sends one announcement, unless the interface is down. The interface's Ethernet address is
    /// read each time, because a bond or a bridge may change it at any moment.
    pub(super) fn announce(&self) -> io::Result<()> {
        let index = self.place.interface.index;
        let nic = interface::interface(&mut Netlink::open(NetlinkFamily::Route)?, index)?;
        let nic = nic.filter(|nic| nic.resolves && nic.up);
        let Some(mac) = nic.and_then(|nic| nic.mac) else { return Ok(()) };
        match self.vip.addr {
            IpAddr::V4(addr) => {
                let socket = PacketSocket::open(index, ETHERTYPE_ARP)?;
                for frame in arp::announcements(mac, addr) {
                    socket.send(&frame)?;
                }
            }
            IpAddr::V6(addr) => {
                let socket = PacketSocket::open(index, ETHERTYPE_IPV6)?;
                socket.send(&nd::announcement(mac, addr))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::interface::{Interface, InterfaceAddress};

    fn held(reroute: Option<AnnouncementRepetition>, now: Instant) -> HeldAddress {
        let addr = "10.0.0.1".parse().expect("an address");
        let interface = Interface {
            index: 1,
            name: "e".to_owned(),
            mac: None,
            up: true,
            running: true,
            resolves: true,
            xdp: None,
            is_veth: false,
        };
        let address = InterfaceAddress { index: 1, addr, prefix: 32 };
        let place = AddressPlace { interface, address, beside: None };
        let vip = VirtualIp { addr, prefix: None, interface: None, shared: false };
        HeldAddress::new(&vip, &place, reroute, AddressPermission::default(), now)
    }

    /// Returns the times of the announcements in milliseconds after `start`, up to `limit_ms`.
    fn announcements(mut held: HeldAddress, start: Instant, limit_ms: u64) -> Vec<u64> {
        (0..limit_ms).filter(|ms| held.take_due(start + Duration::from_millis(*ms))).collect()
    }

    #[test]
    fn an_announcement_is_repeated_quickly_and_once_more_when_any_switch_port_is_open() {
        let start = Instant::now();
        let made = announcements(held(None, start), start, 200_000);
        assert_eq!(made[..5], [20, 100, 400, 1_000, 5_000]);
        assert!(made.iter().any(|ms| (30_000..40_000).contains(ms)), "{made:?}");
        assert!(made.iter().any(|ms| (50_000..=60_000).contains(ms)), "{made:?}");
        assert_eq!(made.len(), REPETITIONS.len());
    }

    #[test]
    fn with_arp_reroute_it_is_also_repeated_every_interval_until_elapse() {
        let start = Instant::now();
        let reroute = AnnouncementRepetition {
            interval: Duration::from_millis(3_000),
            elapse: Duration::from_millis(10_000),
        };
        assert_eq!(
            announcements(held(Some(reroute), start), start, 14_000),
            [20, 100, 400, 1_000, 3_000, 5_000, 6_000, 9_000]
        );
    }
}
