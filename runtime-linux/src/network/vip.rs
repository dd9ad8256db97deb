//! Adds, renews, announces and removes the virtual IP addresses of one module.
//!
//! An address is added with a lifetime of [`LIFETIME_S`] seconds, and a keeper thread renews that
//! lifetime. If the daemon hangs or is killed, the kernel removes the address. The node that takes
//! over therefore never has to share the address.
//!
//! Before an address is added, the network is probed to see whether another host uses it. If one
//! does, [`add`] waits for the address to expire on that host. If the host still replies after the
//! wait, [`add`] fails.
//!
//! Removal is a blocking call, because it is the first step of self-fencing. It takes well under a
//! millisecond, plus the time to reset connections. A removal cancels any pending [`add`].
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

/// The time in seconds after which the kernel removes an address that is not renewed.
///
/// The kernel checks once a second (Linux 6.1 `net/ipv4/devinet.c`, `check_lifetime`), so an
/// abandoned address is gone after 2 to 3 s.
pub const LIFETIME_S: u32 = 2;
/// How long to wait for another host to give up the address. This is the address's lifetime, plus
/// the kernel's one-second check interval, plus a margin.
const WAIT_LIMIT: Duration = Duration::from_millis(3_500);
/// The pause between probes while another host still uses the address.
const RETRY: Duration = Duration::from_millis(25);

/// Why a virtual IP could not be added. After any of these errors, the address is not set.
#[derive(Debug, Error)]
pub enum VipError {
    /// No interface has a suitable subnet.
    #[error(
        "{addr}: no interface has a network that contains this address; name one with <interface \
         name=\"...\">, or give the node an address in the same network"
    )]
    NoInterface {
        /// The virtual IP.
        addr: IpAddr,
    },
    /// The named interface does not exist.
    #[error("{addr}: there is no interface {name}; `ip link` lists this machine's interfaces")]
    UnknownInterface {
        /// The virtual IP.
        addr: IpAddr,
        name: String,
    },
    /// Another host uses the address.
    #[error(
        "{addr}: another host uses it (Ethernet address {}); stop that host or choose another \
         virtual address",
        mac_text(*mac)
    )]
    InUse {
        addr: IpAddr,
        /// The Ethernet address of that host.
        mac: EthernetAddress,
    },
    /// The address was removed while it was being added.
    #[error("{addr}: the address was removed while it was being added")]
    Withdrawn {
        /// The virtual IP.
        addr: IpAddr,
    },
    /// The daemon stalled for so long that another node may have taken the address.
    #[error("{addr}: this daemon stalled for too long; another node may have taken over")]
    TooLate {
        /// The virtual IP.
        addr: IpAddr,
    },
    /// A system call failed.
    #[error("{addr}: {error}{}", remedy(error))]
    System {
        addr: IpAddr,
        /// The kernel's error.
        error: io::Error,
    },
}

fn remedy(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => "; the daemon needs CAP_NET_ADMIN and CAP_NET_RAW",
        _ => "",
    }
}

/// The keeper thread, which renews the addresses of all modules of a node. It runs in the network
/// namespace of the thread that started it.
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
    /// Fails if the thread or a descriptor cannot be created.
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

/// The virtual IPs of one module. They are set in the network namespace of the thread that created
/// this value.
#[derive(Debug)]
pub struct VirtualAddresses {
    settings: VipSettings,
    friends: SharedHolders,
    allowed: AddressPermission,
    keeping: Arc<AddressKeeping>,
    /// Every address that was ever requested for this module. `held` uses this set to select the
    /// module's entries from the shared table, which assumes that modules share no address.
    own: Mutex<BTreeSet<IpAddr>>,
}

/// The hosts that are allowed to hold a shared address at the same time as this node. These are the
/// other nodes of a farm.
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
    /// Counts the add and remove commands for each address. A pending addition uses the count to
    /// detect that a later command has replaced it.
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
    // The table is consistent between any two statements, so it stays usable after a panic.
    table.lock().unwrap_or_else(PoisonError::into_inner)
}

impl VirtualAddresses {
    /// Creates the addresses of a module, with their own keeper thread.
    ///
    /// # Errors
    /// Fails like [`AddressKeeping::start`].
    pub fn start(settings: VipSettings) -> io::Result<Self> {
        Ok(Self::kept_by(AddressKeeping::start(NodeAddresses::default())?, settings))
    }

    /// Creates the addresses of a module, with a keeper thread that is shared with other modules.
    pub fn kept_by(keeping: Arc<AddressKeeping>, settings: VipSettings) -> Self {
        let (friends, allowed, own) = <(SharedHolders, AddressPermission, Mutex<_>)>::default();
        Self { settings, friends, allowed, keeping, own }
    }

    fn table(&self) -> MutexGuard<'_, AddressTable> {
        lock(&self.keeping.table)
    }

    /// Sets the hosts that may also hold a shared address. If one of these hosts answers the probe
    /// for such an address, that is not a conflict.
    #[must_use]
    pub fn with_friends(mut self, friends: SharedHolders) -> Self {
        self.friends = friends;
        self
    }

    /// Sets the condition under which the module may hold its addresses. While the condition is
    /// false, the addresses are neither added nor renewed.
    #[must_use]
    pub fn while_allowed(mut self, allowed: AddressPermission) -> Self {
        self.allowed = allowed;
        self
    }

    /// Adds and announces an address. An address that is already held is announced again.
    ///
    /// Blocks for about 45 ms to probe the network, and for up to 3.5 s while another host replies.
    pub fn add(&self, vip: &VirtualIp) -> Result<(), VipError> {
        self.carry_out(vip, self.command(vip.addr), DuplicateDetection::Thorough)
    }

    fn wait_until_free(
        &self,
        interface: &Interface,
        vip: &VirtualIp,
        command: u64,
        detection: DuplicateDetection,
    ) -> Result<(), VipError> {
        let (addr, begun) = (vip.addr, Instant::now());
        let is_friend = |mac| vip.shared && self.friends.contains(mac);
        loop {
            let claimant = detect::claimant_except(interface, addr, detection, &is_friend)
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

    /// Stops announcing a held address, because another node announces it.
    pub fn keep_silent(&self, addr: IpAddr) {
        if let Some(held) = self.table().held.get_mut(&addr) {
            held.keep_silent();
        }
    }

    /// Returns the addresses that this module holds.
    pub fn held(&self) -> Vec<IpAddr> {
        let own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        self.table().held.keys().filter(|addr| own.contains(addr)).copied().collect()
    }
}

impl AddressSet for VirtualAddresses {
    type Error = VipError;

    fn check(&self, vip: &VirtualIp) -> Result<(), VipError> {
        let system = |error| VipError::System { addr: vip.addr, error };
        let mut netlink = Netlink::open(NetlinkFamily::Route).map_err(system)?;
        place(&mut netlink, vip, &self.keeping.home).map(drop)
    }

    fn is_held_elsewhere(&self, vip: &VirtualIp) -> Result<bool, VipError> {
        let system = |error| VipError::System { addr: vip.addr, error };
        let mut netlink = Netlink::open(NetlinkFamily::Route).map_err(system)?;
        let place = place(&mut netlink, vip, &self.keeping.home)?;
        Ok(detect::holder(&place.interface, vip.addr).map_err(system)?.is_some())
    }

    fn command(&self, addr: IpAddr) -> AddTicket {
        self.own.lock().unwrap_or_else(PoisonError::into_inner).insert(addr);
        AddTicket(self.table().next_command(addr))
    }

    fn carry_out(
        &self,
        vip: &VirtualIp,
        command: AddTicket,
        detection: DuplicateDetection,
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
            self.wait_until_free(interface, vip, command, detection)?;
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
        // Update the table before anything can fail, so that no renewal or pending addition
        // restores the address.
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
                Ok(count) => info!(%addr, count, "reset the connections to the virtual address"),
                Err(error) => info!(%addr, %error, "cannot reset the connections to the virtual \
                    IP: they stay open until they time out"),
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

/// Returns the interface for a virtual IP. This is the interface named in its configuration, or
/// else the one whose subnet contains the address.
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
