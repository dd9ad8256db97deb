//! The thread that renews the lifetimes of held addresses, repeats announcements, and looks after
//! their interfaces: one that comes back or gets another Ethernet address is a reason to announce,
//! one that is gone is a reason to find the address another place.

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

/// A quarter of the lifetime: three renewals may be late before the address goes.
const RENEW: Duration = Duration::from_millis(500);
/// Least time between two looks at the interfaces, however often they change.
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// Time between two looks without news: an address that moves to another card causes none.
const LOOK_PERIOD: Duration = Duration::from_secs(5);
/// `RTMGRP_LINK`: news of interfaces.
const LINK_EVENT: u32 = 1;

/// What the keeper thread owns.
#[derive(Debug)]
pub(super) struct AddressKeeper {
    table: Arc<Mutex<AddressTable>>,
    waker: Arc<Waker>,
    home: NodeAddresses,
    netlink: Netlink,
    event: OwnedFd,
    renew_at: Instant,
    look_at: Instant,
    /// Interfaces in operation, with their Ethernet addresses.
    running: BTreeMap<u32, Option<EthernetAddress>>,
}

impl AddressKeeper {
    pub(super) fn new(
        table: Arc<Mutex<AddressTable>>,
        waker: Arc<Waker>,
        home: NodeAddresses,
    ) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let event = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
        bind(&event, &SocketAddrNetlink::new(0, LINK_EVENT))?;
        let mut netlink = Netlink::open(NetlinkFamily::Route)?;
        let running = running(&interface::interfaces(&mut netlink)?);
        let now = Instant::now();
        let (renew_at, look_at) = (now + RENEW, now + LOOK_PERIOD);
        Ok(Self { table, waker, home, netlink, event, renew_at, look_at, running })
    }

    pub(super) fn run(mut self) {
        // A late renewal would drop an address that is rightfully held.
        priority::raise_thread();
        let mut looked = Instant::now();
        while !lock(&self.table).closing {
            let now = Instant::now();
            if now >= self.look_at {
                self.look(now);
                looked = now;
                self.look_at = now + LOOK_PERIOD;
            }
            self.renew(now);
            self.announce_due(now);
            self.sleep(now);
            if self.event_came() {
                self.look_at = self.look_at.min(looked + LOOK_PAUSE);
            }
        }
    }

    /// Looks at the interfaces: announces again what may have become unknown, and moves what has
    /// lost its place.
    fn look(&mut self, now: Instant) {
        if lock(&self.table).held.is_empty() {
            return;
        }
        let machine = match MachineNetwork::read(&mut self.netlink) {
            Ok(machine) => machine,
            Err(error) => return warn!(%error, "the interfaces cannot be read"),
        };
        let before = std::mem::replace(&mut self.running, running(&machine.interfaces));
        // A card that failed counts too: the other card of a bond may be behind another switch
        // port.
        let changed = self.running != before;
        let mut table = lock(&self.table);
        for held in table.held.values_mut().filter(|held| held.allowed.now()) {
            let place = machine.another_place(&held.vip, &self.home, &held.place);
            let moved = place.is_some_and(|place| settle(&mut self.netlink, place, held));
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
        // Under the lock: a removal must not be undone by a renewal that was already under way.
        let mut table = lock(&self.table);
        for (addr, held) in table.held.iter_mut().filter(|(_, held)| held.allowed.now()) {
            match interface::set_address(&mut self.netlink, held.place.address, LIFETIME_S) {
                Ok(()) => held.trouble = None,
                Err(error) => {
                    // The interface may be gone. The error is logged once, however often this is
                    // tried.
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
            // With nothing held there is nothing to renew: sleep until somebody wakes us.
            let own = [self.renew_at, self.look_at].into_iter().filter(|_| !table.held.is_empty());
            due.chain(own).min()
        };
        let limit = next.map(|at| at.saturating_duration_since(now));
        let limit = limit.map(|l| Timespec::try_from(l).expect("at most an arp_interval"));
        let mut fds =
            [PollFd::new(&*self.waker, PollFlags::IN), PollFd::new(&self.event, PollFlags::IN)];
        if let Err(error) = poll(&mut fds, limit.as_ref())
            && error != rustix::io::Errno::INTR
        {
            warn!(%error, "the keeper of virtual addresses cannot sleep");
            std::thread::sleep(RENEW);
        }
        self.waker.reset();
    }

    /// Takes the news of interfaces off the socket; returns whether there was any. What changed is
    /// read from the kernel.
    fn event_came(&self) -> bool {
        let mut buffer = [0; 8192];
        let mut came = false;
        loop {
            match recv(&self.event, &mut buffer[..], RecvFlags::empty()) {
                // An overflow only means that there was much.
                Ok(_) | Err(rustix::io::Errno::NOBUFS) => came = true,
                Err(_) => return came,
            }
        }
    }
}

fn running(interfaces: &[interface::Interface]) -> BTreeMap<u32, Option<EthernetAddress>> {
    interfaces.iter().filter(|nic| nic.running).map(|nic| (nic.index, nic.mac)).collect()
}

/// Sets a held address at another place; returns whether it could. At the old place its lifetime
/// runs out.
fn settle(netlink: &mut Netlink, place: AddressPlace, held: &mut HeldAddress) -> bool {
    let (addr, interface) = (held.vip.addr, &place.interface.name);
    if let Err(error) = interface::set_address(netlink, place.address, LIFETIME_S) {
        warn!(%addr, %error, interface, "the virtual address cannot move there");
        return false;
    }
    info!(%addr, interface, "virtual address moved");
    (held.place, held.trouble) = (place, None);
    true
}
