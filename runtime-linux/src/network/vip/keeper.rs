//! The keeper thread, which renews the lifetimes of the virtual IP addresses and repeats their
//! announcements.
//!
//! The thread also monitors the interfaces. If an interface comes back up or gets a new Ethernet
//! address, the addresses are announced again. If an interface disappears, its addresses move to
//! another one.

use std::{
    collections::BTreeMap,
    io,
    os::fd::OwnedFd,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    net::{
        AddressFamily, RecvFlags, SocketFlags, SocketType, bind, netlink::SocketAddrNetlink, recv,
        socket_with,
    },
};
use tracing::{info, warn};

use crate::{
    network::{
        arp::EthernetAddress,
        interface,
        netlink::{Netlink, NetlinkFamily},
        vip::{
            AddressTable, LIFETIME_S, NodeAddresses,
            held::HeldAddress,
            lock,
            place::{AddressPlace, MachineNetwork},
        },
    },
    process::{priority, waker::Waker},
};

/// The renewal interval. It is a quarter of the lifetime, so the address survives three late
/// renewals.
const RENEW: Duration = Duration::from_millis(500);
/// The minimum time between two checks of the interfaces, however often they change.
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// The interfaces are also checked at this interval if no link event arrives. This is needed
/// because moving an address to another interface causes no link event.
const LOOK_PERIOD: Duration = Duration::from_secs(5);
/// `RTMGRP_LINK`, the netlink group for interface events.
const LINK_EVENTS: u32 = 1;

/// The state of the keeper thread.
#[derive(Debug)]
pub(super) struct AddressKeeper {
    table: Arc<Mutex<AddressTable>>,
    waker: Arc<Waker>,
    home: NodeAddresses,
    netlink: Netlink,
    link_events: OwnedFd,
    renew_at: Instant,
    look_at: Instant,
    /// The interfaces that are running, with their Ethernet addresses.
    running: BTreeMap<u32, Option<EthernetAddress>>,
}

impl AddressKeeper {
    pub(super) fn new(
        table: Arc<Mutex<AddressTable>>,
        waker: Arc<Waker>,
        home: NodeAddresses,
    ) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let link_events = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
        bind(&link_events, &SocketAddrNetlink::new(0, LINK_EVENTS))?;
        let mut netlink = Netlink::open(NetlinkFamily::Route)?;
        let running = running(&interface::interfaces(&mut netlink)?);
        let now = Instant::now();
        let (renew_at, look_at) = (now + RENEW, now + LOOK_PERIOD);
        Ok(Self { table, waker, home, netlink, link_events, renew_at, look_at, running })
    }

    pub(super) fn run(mut self) {
        // A late renewal would lose an address that this node should keep.
        priority::raise_thread();
        let mut looked = Instant::now();
        while !lock(&self.table).closing {
            let now = Instant::now();
            if now >= self.look_at {
                self.check_addresses(now);
                looked = now;
                self.look_at = now + LOOK_PERIOD;
            }
            self.renew(now);
            self.announce_due(now);
            self.sleep(now);
            if self.drain_link_events() {
                self.look_at = self.look_at.min(looked + LOOK_PAUSE);
            }
        }
    }

    /// Checks the interfaces. Announces the addresses again if anything has changed, and moves any
    /// address that has lost its interface.
    fn check_addresses(&mut self, now: Instant) {
        if lock(&self.table).held.is_empty() {
            return;
        }
        let machine = match MachineNetwork::read(&mut self.netlink) {
            Ok(machine) => machine,
            Err(error) => return warn!(%error, "the interfaces cannot be read"),
        };
        let before = std::mem::replace(&mut self.running, running(&machine.interfaces));
        // A failed interface counts as a change too. If it belongs to a bond, the bond's other
        // member takes over, possibly on a different switch port.
        let changed = self.running != before;
        let mut table = lock(&self.table);
        for held in table.held.values_mut().filter(|held| held.allowed.now()) {
            let place = machine.another_place(&held.vip, &self.home, &held.place);
            let moved = place.is_some_and(|place| move_address(&mut self.netlink, place, held));
            if moved || changed {
                held.announce_again(now);
            }
        }
    }

    fn renew(&mut self, now: Instant) {
        if now < self.renew_at {
            return;
        }
        self.renew_at = now + RENEW;
        // Hold the lock, so that a renewal in progress cannot undo a removal.
        let mut table = lock(&self.table);
        for (addr, held) in table.held.iter_mut().filter(|(_, held)| held.allowed.now()) {
            match interface::set_address(&mut self.netlink, held.place.address, LIFETIME_S) {
                Ok(()) => held.trouble = None,
                Err(error) => {
                    // The interface may be gone, so check now. Log each distinct error only once.
                    self.look_at = now;
                    let error = error.to_string();
                    if held.trouble.as_ref() != Some(&error) {
                        warn!(%addr, error, "the virtual address could not be renewed");
                        held.trouble = Some(error);
                    }
                }
            }
        }
    }

    fn announce_due(&self, now: Instant) {
        let due: Vec<HeldAddress> = lock(&self.table)
            .held
            .values_mut()
            .filter_map(|held| held.take_due(now).then(|| held.clone()))
            .filter(|held| held.allowed.now())
            .collect();
        for held in due {
            if let Err(error) = held.announce() {
                let addr = held.vip.addr;
                warn!(%addr, %error, "the virtual address could not be announced");
            }
        }
    }

    fn sleep(&self, now: Instant) {
        let next = {
            let table = lock(&self.table);
            let due = table.held.values().filter_map(HeldAddress::next);
            // If no address is held, there is nothing to renew, so sleep until woken.
            let own = [self.renew_at, self.look_at].into_iter().filter(|_| !table.held.is_empty());
            due.chain(own).min()
        };
        let limit = next.map(|at| at.saturating_duration_since(now));
        let limit = limit.map(|l| Timespec::try_from(l).expect("at most an arp_interval"));
        let mut fds = [
            PollFd::new(&*self.waker, PollFlags::IN),
            PollFd::new(&self.link_events, PollFlags::IN),
        ];
        if let Err(error) = poll(&mut fds, limit.as_ref())
            && error != rustix::io::Errno::INTR
        {
            warn!(%error, "the thread that renews virtual addresses cannot poll");
            std::thread::sleep(RENEW);
        }
        self.waker.reset();
    }

    /// Drains the interface events from the socket, and returns whether there were any. Their
    /// content is ignored, because the caller reads the current state from the kernel.
    fn drain_link_events(&self) -> bool {
        let mut buffer = [0; 8192];
        let mut came = false;
        loop {
            match recv(&self.link_events, &mut buffer[..], RecvFlags::empty()) {
                // An overflow only means that there were many events.
                Ok(_) | Err(rustix::io::Errno::NOBUFS) => came = true,
                Err(_) => return came,
            }
        }
    }
}

fn running(interfaces: &[interface::Interface]) -> BTreeMap<u32, Option<EthernetAddress>> {
    interfaces.iter().filter(|nic| nic.running).map(|nic| (nic.index, nic.mac)).collect()
}

/// Adds a held address on another interface, and returns whether that succeeded. On the old
/// interface, the address simply expires.
fn move_address(netlink: &mut Netlink, place: AddressPlace, held: &mut HeldAddress) -> bool {
    let (addr, interface) = (held.vip.addr, &place.interface.name);
    if let Err(error) = interface::set_address(netlink, place.address, LIFETIME_S) {
        warn!(%addr, %error, interface, "cannot move the virtual address to this interface");
        return false;
    }
    info!(%addr, interface, "virtual address moved");
    (held.place, held.trouble) = (place, None);
    true
}
