//! Virtual addresses of one module: set, kept, announced and removed.
//!
//! An address is set with a lifetime of [`LIFETIME_S`] seconds that a keeper thread renews. The
//! kernel takes it away from a daemon that is frozen or killed, so that a successor never has to
//! share it. Before an address is set, the network is asked whether another host has it; if one
//! still answers when its lifetime must have ended, the order fails.
//!
//! Removing blocks, and takes well under a millisecond plus the reset of connections: it is the
//! first act of self-fencing. A removal that overtakes a pending [`add`] wins.
//!
//! [`add`]: VirtualAddresses::add

pub(crate) mod detect;
mod held;
mod keeper;
pub(crate) mod place;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use havre_core::status::VirtualIp;
pub use havre_runtime::system::vip::{
    AddTicket, AddressPermission, AddressSet, DuplicateDetection, VipSettings,
};
pub use place::NodeAddresses;
use thiserror::Error;
use tracing::{info, warn};

use crate::{
    network::{
        arp::{EthernetAddress, mac_text},
        interface::{self, Interface},
        netlink::{Netlink, NetlinkFamily},
        tcp_reset::reset_connections,
        vip::{
            held::HeldAddress,
            keeper::AddressKeeper,
            place::{AddressPlace, MachineNetwork},
        },
    },
    process::waker::Waker,
};

/// Time after which the kernel removes an address that nobody renews, in seconds.
///
/// The kernel looks once a second (Linux 6.1 `net/ipv4/devinet.c`, `check_lifetime`): an
/// abandoned address is gone after 2 to 3 s.
pub const LIFETIME_S: u32 = 2;
/// How long to wait while another host answers: its lifetime, the kernel's second, and a margin.
const WAIT_LIMIT: Duration = Duration::from_millis(3_500);
/// Pause before asking again while somebody answers.
const RETRY: Duration = Duration::from_millis(25);

/// Why a virtual address could not be set. Nothing is set then.
#[derive(Debug, Error)]
pub enum VipError {
    /// No interface fits.
    #[error(
        "{addr}: no interface has a network that contains it; name one with <interface \
         name=\"...\"> or give the node an address in that network"
    )]
    NoInterface {
        /// The virtual address.
        addr: IpAddr,
    },
    /// The named interface does not exist.
    #[error("{addr}: there is no interface {name}; `ip link` lists those of this machine")]
    UnknownInterface {
        /// The virtual address.
        addr: IpAddr,
        name: String,
    },
    /// Another host answers for the address.
    #[error(
        "{addr}: another host uses it (Ethernet address {}); stop that host or choose another \
         virtual address",
        mac_text(*mac)
    )]
    InUse {
        addr: IpAddr,
        /// Who answered.
        mac: EthernetAddress,
    },
    /// It was removed again while it was being set.
    #[error("{addr}: removed before it was set")]
    Withdrawn {
        /// The virtual address.
        addr: IpAddr,
    },
    /// The daemon stood still for so long that another node may have the address.
    #[error("{addr}: this daemon stood still for too long; another node may have taken over")]
    TooLate {
        /// The virtual address.
        addr: IpAddr,
    },
    /// The kernel refused.
    #[error("{addr}: {error}; the daemon needs CAP_NET_ADMIN and CAP_NET_RAW")]
    System {
        addr: IpAddr,
        /// What it said.
        error: io::Error,
    },
}

/// The thread that keeps the addresses of all modules of a node, in the network namespace of the
/// thread that started it.
#[derive(Debug)]
pub struct AddressKeeping {
    table: Arc<Mutex<AddressTable>>,
    home: NodeAddresses,
    waker: Arc<Waker>,
    thread: Option<JoinHandle<()>>,
}

impl AddressKeeping {
    /// Starts the thread.
    ///
    /// # Errors
    /// The kernel refuses a thread or a descriptor.
    pub fn start(home: NodeAddresses) -> io::Result<Arc<Self>> {
        let table = Arc::new(Mutex::new(AddressTable::default()));
        let waker = Arc::new(Waker::new()?);
        let keeper = AddressKeeper::new(Arc::clone(&table), Arc::clone(&waker), home.clone())?;
        let thread = std::thread::Builder::new()
            .name("vip-keeper".to_owned())
            .stack_size(256 * 1024)
            .spawn(move || keeper.run())?;
        Ok(Arc::new(Self { table, home, waker, thread: Some(thread) }))
    }
}

impl Drop for AddressKeeping {
    fn drop(&mut self) {
        lock(&self.table).closing = true;
        self.waker.wake();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The virtual addresses of one module, in the network namespace of the thread that made this.
#[derive(Debug)]
pub struct VirtualAddresses {
    settings: VipSettings,
    friends: SharedHolders,
    allowed: AddressPermission,
    keeping: Arc<AddressKeeping>,
    /// The addresses that were ever ordered here; no other module has one of them.
    own: Mutex<BTreeSet<IpAddr>>,
}

/// The hosts that may have a shared address beside this node: the other nodes of a farm.
#[derive(Clone, Default)]
pub struct SharedHolders(Option<Arc<dyn Fn(EthernetAddress) -> bool + Send + Sync>>);

impl SharedHolders {
    pub fn new(is_friend: impl Fn(EthernetAddress) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(is_friend)))
    }

    fn contains(&self, mac: EthernetAddress) -> bool {
        self.0.as_ref().is_some_and(|is_friend| is_friend(mac))
    }
}

impl fmt::Debug for SharedHolders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Friends").field(&self.0.is_some()).finish()
    }
}

/// The held addresses, shared with the keeper thread.
#[derive(Debug, Default)]
struct AddressTable {
    held: BTreeMap<IpAddr, HeldAddress>,
    /// Counts orders per address, so that an addition notices that it was overtaken.
    commands: BTreeMap<IpAddr, u64>,
    closing: bool,
}

impl AddressTable {
    fn next_command(&mut self, addr: IpAddr) -> u64 {
        let command = self.commands.entry(addr).or_insert(0);
        *command += 1;
        *command
    }
}

fn lock(table: &Mutex<AddressTable>) -> MutexGuard<'_, AddressTable> {
    // The table is consistent between any two statements: a panic elsewhere leaves it usable.
    table.lock().unwrap_or_else(PoisonError::into_inner)
}

impl VirtualAddresses {
    /// The addresses of a module, with a keeper thread of their own.
    ///
    /// # Errors
    /// As [`AddressKeeping::start`].
    pub fn start(settings: VipSettings) -> io::Result<Self> {
        Ok(Self::kept_by(AddressKeeping::start(NodeAddresses::default())?, settings))
    }

    /// The addresses of a module, with a keeper thread that it shares with other modules.
    pub fn kept_by(keeping: Arc<AddressKeeping>, settings: VipSettings) -> Self {
        let (friends, allowed, own) = <(SharedHolders, AddressPermission, Mutex<_>)>::default();
        Self { settings, friends, allowed, keeping, own }
    }

    fn table(&self) -> MutexGuard<'_, AddressTable> {
        lock(&self.keeping.table)
    }

    /// Sets whose claims to a shared address are no conflict.
    #[must_use]
    pub fn with_friends(mut self, friends: SharedHolders) -> Self {
        self.friends = friends;
        self
    }

    /// Sets when the module may have its addresses: at other times they are neither set nor
    /// renewed.
    #[must_use]
    pub fn while_allowed(mut self, allowed: AddressPermission) -> Self {
        self.allowed = allowed;
        self
    }

    /// Sets and announces an address; one that is already held is announced again.
    ///
    /// Blocks for about 45 ms while the network is asked, up to 3.5 s while somebody answers.
    pub fn add(&self, vip: &VirtualIp) -> Result<(), VipError> {
        self.carry_out(vip, self.command(vip.addr), DuplicateDetection::Thorough)
    }

    fn wait_until_free(
        &self,
        interface: &Interface,
        vip: &VirtualIp,
        command: u64,
        look: DuplicateDetection,
    ) -> Result<(), VipError> {
        let (addr, begun) = (vip.addr, Instant::now());
        let is_friend = |mac| vip.shared && self.friends.contains(mac);
        loop {
            let claimant = detect::claimant_except(interface, addr, look, &is_friend)
                .map_err(|error| VipError::System { addr, error })?;
            if self.table().commands.get(&addr) != Some(&command) {
                return Err(VipError::Withdrawn { addr });
            }
            let Some(mac) = claimant else { return Ok(()) };
            if begun.elapsed() > WAIT_LIMIT {
                return Err(VipError::InUse { addr, mac });
            }
            std::thread::sleep(RETRY);
        }
    }

    /// Stops announcing an address that is held: another node announces it.
    pub fn keep_silent(&self, addr: IpAddr) {
        if let Some(held) = self.table().held.get_mut(&addr) {
            held.keep_silent();
        }
    }

    /// The addresses that are held.
    pub fn held(&self) -> Vec<IpAddr> {
        let own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        self.table().held.keys().filter(|addr| own.contains(addr)).copied().collect()
    }
}

impl AddressSet for VirtualAddresses {
    type Error = VipError;

    fn look(&self, vip: &VirtualIp) -> Result<(), VipError> {
        let system = |error| VipError::System { addr: vip.addr, error };
        let mut netlink = Netlink::open(NetlinkFamily::Route).map_err(system)?;
        place(&mut netlink, vip, &self.keeping.home).map(drop)
    }

    fn command(&self, addr: IpAddr) -> AddTicket {
        self.own.lock().unwrap_or_else(PoisonError::into_inner).insert(addr);
        AddTicket(self.table().next_command(addr))
    }

    fn carry_out(
        &self,
        vip: &VirtualIp,
        command: AddTicket,
        look: DuplicateDetection,
    ) -> Result<(), VipError> {
        let addr = vip.addr;
        let system = |error| VipError::System { addr, error };
        let mut netlink = Netlink::open(NetlinkFamily::Route).map_err(system)?;
        let place = place(&mut netlink, vip, &self.keeping.home)?;
        let (interface, address) = (&place.interface, place.address);
        let AddTicket(command) = command;
        let ours = interface::addresses(&mut netlink)
            .map_err(system)?
            .iter()
            .any(|a| a.addr == addr && a.index == interface.index);
        if !ours {
            self.wait_until_free(interface, vip, command, look)?;
        }
        let reroute = self.settings.reroute.get(&addr).copied();
        let allowed = self.allowed.clone();
        let held = HeldAddress::new(vip, &place, reroute, allowed, Instant::now());
        {
            let mut table = self.table();
            if table.commands.get(&addr) != Some(&command) {
                return Err(VipError::Withdrawn { addr });
            }
            if !self.allowed.now() {
                return Err(VipError::TooLate { addr });
            }
            interface::set_address(&mut netlink, address, LIFETIME_S).map_err(system)?;
            table.held.insert(addr, held.clone());
        }
        if held.announces()
            && let Err(error) = held.announce()
        {
            warn!(%addr, %error, "the virtual address could not be announced");
        }
        self.keeping.waker.wake();
        info!(%addr, prefix = address.prefix, interface = interface.name, "virtual address set");
        Ok(())
    }

    fn remove(&self, addr: IpAddr) -> Result<bool, VipError> {
        let system = |error| VipError::System { addr, error };
        // Before anything that may fail: no renewal and no pending addition may set it again.
        let mut table = self.table();
        table.next_command(addr);
        table.held.remove(&addr);
        let mut netlink = Netlink::open(NetlinkFamily::Route).map_err(system)?;
        let places: Vec<_> = interface::addresses(&mut netlink)
            .map_err(system)?
            .into_iter()
            .filter(|a| a.addr == addr)
            .collect();
        if self.settings.tcp_reset && !places.is_empty() {
            match reset_connections(addr) {
                Ok(0) => {}
                Ok(count) => info!(%addr, count, "connections of the virtual address reset"),
                Err(error) => info!(%addr, %error, "connections are left to their time-outs"),
            }
        }
        for place in &places {
            interface::remove_address(&mut netlink, *place).map_err(system)?;
        }
        if !places.is_empty() {
            info!(%addr, "virtual address removed");
        }
        Ok(!places.is_empty())
    }

    fn announce(&self, addr: IpAddr) {
        let held = {
            let mut table = self.table();
            let Some(held) = table.held.get_mut(&addr) else { return };
            held.speak(Instant::now());
            held.clone()
        };
        if let Err(error) = held.announce() {
            warn!(%addr, %error, "the virtual address could not be announced");
        }
        self.keeping.waker.wake();
    }
}

impl Drop for VirtualAddresses {
    /// Removes every address that is still held.
    fn drop(&mut self) {
        for addr in self.held() {
            if let Err(error) = self.remove(addr) {
                warn!(%error, "a virtual address could not be removed");
            }
        }
    }
}

/// Finds the interface whose network contains a virtual address, or that it names.
pub(crate) fn interface_of(
    netlink: &mut Netlink,
    vip: &VirtualIp,
    home: &NodeAddresses,
) -> Result<Interface, VipError> {
    Ok(place(netlink, vip, home)?.interface)
}

fn place(
    netlink: &mut Netlink,
    vip: &VirtualIp,
    home: &NodeAddresses,
) -> Result<AddressPlace, VipError> {
    let machine = MachineNetwork::read(netlink);
    machine.map_err(|error| VipError::System { addr: vip.addr, error })?.place(vip, home)
}

#[cfg(test)]
mod tests;
