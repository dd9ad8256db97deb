//! Manages all packet filters of a node. Tracks which modules have virtual IP addresses on which
//! interface, and gives each interface's filter its table.
//!
//! Every change is made under one lock and takes a few milliseconds. The first change on an
//! interface takes longer, because it loads the program. A cancellation
//! ([`void`](PacketFilters::void)) is recorded immediately, without that lock. A request that is
//! still waiting for the lock then has no effect.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::JoinHandle,
    time::Duration,
};

use havre_core::{
    config::module::InterfaceKind,
    filter::{FilterEvent, FilterInterface, FilterTable},
    ids::{ModuleId, NodeId},
    time::Instant,
};
use havre_ebpf::{counters::NO_GROUP, layout::MODULES_MAX};
use havre_runtime::system::filter::{FilterStatus, GroupPackets};
use tracing::{info, warn};

use super::{
    AttachMode, FilterError, InterfaceFilter, bpffs, capability,
    keeper::FilterKeeper,
    plan::{ModuleShare, plan},
    presence::InterfacePreparation,
    remove_leftovers,
};
use crate::{
    network::{
        arp::EthernetAddress,
        interface::Interface,
        netlink::{Netlink, NetlinkFamily},
        vip::{self, NodeAddresses},
    },
    process::waker::Waker,
};

/// Receives the events of filters.
#[derive(Clone)]
pub struct FilterEventSink(Arc<dyn Fn(ModuleId, FilterEvent) + Send + Sync>);

impl FilterEventSink {
    /// Creates a sink that passes events to `take`, which must not block.
    pub fn new(take: impl Fn(ModuleId, FilterEvent) + Send + Sync + 'static) -> Self {
        Self(Arc::new(take))
    }

    pub(super) fn report(&self, module: ModuleId, event: FilterEvent) {
        (self.0)(module, event);
    }
}

impl fmt::Debug for FilterEventSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tell")
    }
}

/// All packet filters of one daemon.
pub struct PacketFilters {
    shared: Arc<SharedFilters>,
    keeper: Option<JoinHandle<()>>,
}

/// The state that the daemon and the keeper thread share.
pub(super) struct SharedFilters {
    state_dir: PathBuf,
    state: Mutex<FiltersState>,
    /// The number of cancellations for each module so far.
    voids: Mutex<BTreeMap<ModuleId, u64>>,
    home: Mutex<NodeAddresses>,
    pub(super) waker: Waker,
    pub(super) tell: FilterEventSink,
}

/// A module's cancellation count at the time of a request. A later cancellation invalidates the
/// request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FilterTicket(u64);

/// The active tables and filters.
#[derive(Default)]
pub(super) struct FiltersState {
    pub(super) modules: BTreeMap<ModuleId, PlacedTable>,
    pub(super) interfaces: BTreeMap<u32, FilteredInterface>,
    /// The Ethernet addresses of other nodes, by interface index and node.
    pub(super) macs: BTreeMap<(u32, NodeId), EthernetAddress>,
    pub(super) closing: bool,
}

/// One module's table, and the interfaces to which it applies.
pub(super) struct PlacedTable {
    pub(super) table: FilterTable,
    number: u8,
    /// The kernel's index of each of the table's interfaces.
    pub(super) places: Vec<u32>,
}

/// One interface with virtual IPs.
pub(super) struct FilteredInterface {
    pub(super) interface: Interface,
    pub(super) filter: InterfaceFilter,
    presence: InterfacePreparation,
    /// For each module, the number of its first load-balancing group in this interface's table.
    groups: BTreeMap<ModuleId, u8>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // The locked data is consistent between any two statements, so it stays usable after a panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SharedFilters {
    pub(super) fn state(&self) -> MutexGuard<'_, FiltersState> {
        lock(&self.state)
    }

    pub(super) fn home(&self) -> NodeAddresses {
        lock(&self.home).clone()
    }

    fn ticket(&self, module: ModuleId) -> FilterTicket {
        FilterTicket(lock(&self.voids).get(&module).copied().unwrap_or(0))
    }
}

impl PacketFilters {
    /// Starts with no tables. If an earlier daemon left a filter, that filter stays active until
    /// the first request for its module.
    ///
    /// # Errors
    /// Fails if the keeper thread or a descriptor cannot be created.
    pub fn start(state_dir: &Path, tell: FilterEventSink) -> io::Result<Self> {
        let shared = Arc::new(SharedFilters {
            state_dir: state_dir.to_owned(),
            state: Mutex::default(),
            voids: Mutex::default(),
            home: Mutex::default(),
            waker: Waker::new()?,
            tell,
        });
        let keeper = FilterKeeper::new(Arc::clone(&shared));
        let keeper = std::thread::Builder::new()
            .name("filter-keeper".to_owned())
            .spawn(move || keeper.run())?;
        Ok(Self { shared, keeper: Some(keeper) })
    }

    /// Sets the addresses of all nodes, including this one.
    #[must_use]
    pub fn at_home(self, home: NodeAddresses) -> Self {
        *lock(&self.shared.home) = home;
        self
    }

    /// Returns a ticket, which lets [`void`](Self::void) cancel a request. Get the ticket when the
    /// request is issued, and pass it when the request is executed.
    pub fn ticket(&self, module: ModuleId) -> FilterTicket {
        self.shared.ticket(module)
    }

    /// Cancels all pending requests for a module.
    pub fn void(&self, module: ModuleId) {
        *lock(&self.shared.voids).entry(module).or_insert(0) += 1;
    }

    /// Filters a module's packets by this table from now on.
    ///
    /// # Errors
    /// The error gives the cause and the remedy. The previous table, if any, stays active.
    pub fn set(
        &self,
        module: ModuleId,
        table: FilterTable,
        ticket: FilterTicket,
    ) -> Result<(), FilterError> {
        let places = self.places(&table)?;
        let mut state = self.shared.state();
        if self.shared.ticket(module) != ticket {
            return Err(FilterError::Cancelled);
        }
        let number = match state.modules.get(&module) {
            Some(placed) => placed.number,
            None => state.free_number().ok_or(FilterError::TooManyModules)?,
        };
        let indices = places.iter().map(|interface| interface.index).collect();
        let before = state.modules.insert(module, PlacedTable { table, number, places: indices });
        let opened = places.iter().try_for_each(|p| state.open(&self.shared.state_dir, p));
        if let Err(error) = opened.and_then(|()| state.apply_all()) {
            // Restore the previous table, both here and in the kernel.
            match before {
                Some(before) => state.modules.insert(module, before),
                None => state.modules.remove(&module),
            };
            if let Err(second) = state.apply_all() {
                warn!(%module, error = %second, "cannot restore the previous packet filter");
            }
            return Err(error);
        }
        drop(state);
        self.shared.waker.wake();
        Ok(())
    }

    /// Extends the deadline of a module's table.
    ///
    /// # Errors
    /// Fails if no table is set, or if the kernel refuses the change.
    pub fn extend(
        &self,
        module: ModuleId,
        until: Instant,
        ticket: FilterTicket,
    ) -> Result<(), FilterError> {
        let mut state = self.shared.state();
        let state = &mut *state;
        let placed = state.modules.get_mut(&module).filter(|_| self.ticket(module) == ticket);
        let placed = placed.ok_or(FilterError::NotSet)?;
        placed.table.until = Some(until);
        for index in &placed.places {
            let Some(nic) = state.interfaces.get_mut(index) else { continue };
            nic.filter.set_deadline(placed.number, Some(until.as_nanos()))?;
        }
        Ok(())
    }

    /// Removes a module's filter. If it was the last filter, also removes any filters that an
    /// earlier daemon left.
    ///
    /// # Errors
    /// Fails if the kernel refuses a removal. All other removals are still made.
    pub fn clear(&self, module: ModuleId) -> Result<(), FilterError> {
        let mut state = self.shared.state();
        state.modules.remove(&module);
        let mut done = state.apply_all();
        if state.interfaces.is_empty() {
            let place = bpffs::place(&self.shared.state_dir);
            let removed = remove_leftovers(&place)
                .and_then(|()| bpffs::unmount(&self.shared.state_dir))
                .map_err(|error| FilterError::System {
                    context: place.display().to_string(),
                    error,
                });
            done = done.and(removed);
        }
        done
    }

    /// Returns whether an Ethernet address is virtual or belongs to a node of this farm. A host
    /// with such an address is allowed to reply for a virtual IP.
    pub fn is_friend(&self, mac: EthernetAddress) -> bool {
        let state = self.shared.state();
        let virtual_macs = state.modules.values().flat_map(|placed| &placed.table.interfaces);
        let mut virtual_macs = virtual_macs.filter_map(virtual_mac);
        virtual_macs.any(|known| known == mac) || state.macs.values().any(|known| *known == mac)
    }

    /// Returns the mode and the packet counts of a module's filter on each interface.
    ///
    /// # Errors
    /// Fails if the counters cannot be read.
    pub fn status(&self, module: ModuleId) -> Result<Vec<FilterStatus>, FilterError> {
        let state = self.shared.state();
        let Some(placed) = state.modules.get(&module) else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        for index in &placed.places {
            let Some(nic) = state.interfaces.get(index) else { continue };
            let first = nic.groups.get(&module).copied().unwrap_or(0);
            let named = placed.table.groups.iter().map(|group| Some(group.name.clone()));
            let groups = (first..).zip(named).chain([(NO_GROUP, None)]);
            let counted = |(number, group): (u8, Option<String>)| {
                let packets = nic.filter.counters(number)?;
                let packets = packets.into_iter().map(|(c, count)| (c.name().to_owned(), count));
                Ok(GroupPackets { group, packets: packets.collect() })
            };
            found.push(FilterStatus {
                interface: nic.interface.name.clone(),
                mode: nic.filter.mode().map(|mode| mode.name().to_owned()),
                groups: groups.map(counted).collect::<Result<_, FilterError>>()?,
            });
        }
        Ok(found)
    }

    /// Returns how the filter of each interface is attached.
    pub fn modes(&self) -> Vec<(String, Option<AttachMode>)> {
        let state = self.shared.state();
        let nics = state.interfaces.values();
        nics.map(|nic| (nic.interface.name.clone(), nic.filter.mode())).collect()
    }

    /// Finds the network interface for each interface entry of a table.
    fn places(&self, table: &FilterTable) -> Result<Vec<Interface>, FilterError> {
        let system = |error| FilterError::System {
            context: "the interfaces cannot be read".to_owned(),
            error,
        };
        let mut netlink = Netlink::open(NetlinkFamily::Route).map_err(system)?;
        let (home, mut found) = (self.shared.home(), Vec::new());
        for interface in &table.interfaces {
            let Some(first) = interface.addresses.first() else {
                return Err(FilterError::NoAddress);
            };
            let mut wanted = first.clone();
            wanted.interface = interface.name.clone().or(wanted.interface);
            let place = vip::interface_of(&mut netlink, &wanted, &home);
            found.push(place?);
        }
        Ok(found)
    }
}

/// Returns the interface's virtual Ethernet address, if it has one. Clients use this address to
/// reach the virtual IPs.
pub(super) fn virtual_mac(interface: &FilterInterface) -> Option<EthernetAddress> {
    match interface.kind {
        InterfaceKind::VmacInvisible(mac) => Some(mac.0),
        InterfaceKind::VmacDirected | InterfaceKind::Real => None,
    }
}

impl FiltersState {
    fn free_number(&self) -> Option<u8> {
        let taken: BTreeSet<u8> = self.modules.values().map(|placed| placed.number).collect();
        (0..MODULES_MAX).filter_map(|n| u8::try_from(n).ok()).find(|n| !taken.contains(n))
    }

    fn open(&mut self, state_dir: &Path, interface: &Interface) -> Result<(), FilterError> {
        if let Some(nic) = self.interfaces.get_mut(&interface.index) {
            nic.interface = interface.clone();
            return Ok(());
        }
        let missing = capability::missing();
        if !missing.is_empty() {
            let interface = interface.name.clone();
            return Err(FilterError::Capability { interface, missing });
        }
        let dir = bpffs::mount(state_dir).map_err(|error| {
            let dir = bpffs::place(state_dir);
            FilterError::NoFileSystem { dir, error }
        })?;
        let filter = InterfaceFilter::open(&interface.name, interface.index, &dir)?;
        let nic = FilteredInterface {
            interface: interface.clone(),
            filter,
            presence: InterfacePreparation::default(),
            groups: BTreeMap::new(),
        };
        self.interfaces.insert(interface.index, nic);
        Ok(())
    }

    /// Updates every filter to match the modules' tables, and removes the filters that no module
    /// uses.
    pub(super) fn apply_all(&mut self) -> Result<(), FilterError> {
        let mut done = Ok(());
        for index in self.interfaces.keys().copied().collect::<Vec<_>>() {
            let wanted = self.modules.values().any(|placed| placed.places.contains(&index));
            let applied = if wanted { self.apply(index) } else { self.give_up(index) };
            done = done.and(applied);
        }
        done
    }

    /// Updates the filter of one interface to match its modules' tables.
    pub(super) fn apply(&mut self, index: u32) -> Result<(), FilterError> {
        let nic = self.interfaces.get_mut(&index).expect("asked for a known interface");
        let name = &nic.interface.name;
        let own = nic.interface.mac;
        let own = own.ok_or_else(|| FilterError::NotEthernet { interface: name.clone() })?;
        let (mut shares, mut owners) = (Vec::new(), Vec::new());
        let (mut macs, mut addresses) = (BTreeSet::new(), Vec::new());
        for (module, placed) in &self.modules {
            for (interface, place) in placed.table.interfaces.iter().zip(&placed.places) {
                if *place != index {
                    continue;
                }
                shares.push(ModuleShare { table: &placed.table, interface, number: placed.number });
                owners.push(*module);
                macs.extend(virtual_mac(interface));
                addresses.extend(interface.addresses.iter().filter_map(|a| match a.addr {
                    IpAddr::V6(addr) => Some(addr),
                    IpAddr::V4(_) => None,
                }));
            }
        }
        let known = self.macs.range((index, NodeId(0))..=(index, NodeId(u16::MAX)));
        let known = known.map(|((_, node), mac)| (*node, *mac)).collect();
        let plan = plan(&shares, own, &known)
            .map_err(|overflow| FilterError::TooLarge { interface: name.clone(), overflow })?;
        if nic.interface.is_veth && !macs.is_empty() {
            // In native mode, a veth treats a frame as addressed to another host even after the
            // filter has written this host's Ethernet address into it (Linux 6.1
            // `drivers/net/veth.c` calls `eth_type_trans` twice).
            nic.filter.prefer_generic();
        }
        for share in &shares {
            let until = share.table.until.map(Instant::as_nanos);
            nic.filter.set_deadline(share.number, until)?;
        }
        let before = nic.filter.mode();
        nic.filter.set(&plan.table)?;
        if nic.interface.is_veth
            && before.is_none()
            && nic.filter.mode() == Some(AttachMode::Native)
        {
            // Linux 6.1 `drivers/net/veth.c`: `veth_xdp_xmit` needs the peer's NAPI.
            warn!(
                interface = name,
                "on a veth, the frames that the filter sends back (ARP replies, packets for other \
                 nodes) are lost unless the other end has an XDP program or GRO"
            );
        }
        nic.groups = owners.into_iter().zip(plan.groups).collect();
        let present = nic.presence.set(&nic.interface, &macs, &addresses);
        present.map_err(|error| FilterError::System {
            context: format!("{name} cannot receive packets for the virtual address"),
            error,
        })
    }

    fn give_up(&mut self, index: u32) -> Result<(), FilterError> {
        let Some(nic) = self.interfaces.remove(&index) else { return Ok(()) };
        self.macs.retain(|(place, _), _| *place != index);
        let name = nic.interface.name.clone();
        let ended = nic.presence.end(&nic.interface);
        if let Err(error) = ended
            && error.raw_os_error() != Some(libc::ENODEV)
        {
            warn!(interface = name, %error, "cannot remove the interface's virtual MAC address");
        }
        let detached = nic.filter.detach();
        detached.map_err(|error| FilterError::System {
            context: format!("cannot remove the packet filter from {name}"),
            error,
        })?;
        info!(interface = name, "packet filter removed");
        Ok(())
    }
}

impl Drop for PacketFilters {
    /// Stops the keeper thread. The filters stay active for the next daemon.
    fn drop(&mut self) {
        self.shared.state().closing = true;
        self.shared.waker.wake();
        if let Some(keeper) = self.keeper.take() {
            let _ = keeper.join();
        }
    }
}

impl fmt::Debug for PacketFilters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.shared.state();
        let interfaces: Vec<&str> =
            state.interfaces.values().map(|nic| nic.interface.name.as_str()).collect();
        f.debug_struct("Filters").field("interfaces", &interfaces).finish_non_exhaustive()
    }
}

/// The interval between two checks by the keeper thread.
pub(super) const LOOK: Duration = Duration::from_secs(1);
