//! Manages all packet filters of a node. Tracks which modules have virtual IP addresses on which
//! interface, and gives each interface's filter its table.
//!
//! Every change is made under one lock and takes a few milliseconds. The first change on an
//! interface takes longer, because it attaches the filter. A cancellation
//! ([`void`](PacketFilters::void)) is recorded immediately, without that lock. A request that is
//! still waiting for the lock then has no effect.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::JoinHandle,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use havre_core::{
    filter::{FilterEvent, FilterInterface, FilterRequest, FilterTable},
    ids::{ModuleId, NodeId},
    time::Instant,
};
use havre_ebpf::{counters::NO_GROUP, layout::MODULES_MAX};
use tracing::{info, warn};

use super::{
    FilterReader, FilterStatus, GroupPackets,
    binding::{AttachMode, AttachedFilter, FilterPlace, FilterSystem},
    keeper::FilterKeeper,
    plan::{ModuleShare, plan, virtual_mac},
};
use crate::{network::arp::EthernetAddress, node::server::on_a_thread};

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
    pub(super) system: Box<dyn FilterSystem>,
    state: Mutex<FiltersState>,
    /// The number of cancellations for each module so far.
    voids: Mutex<BTreeMap<ModuleId, u64>>,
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
    pub(super) interface: FilterPlace,
    pub(super) filter: Box<dyn AttachedFilter>,
    /// For each module, the number of its first load-balancing group in this interface's table.
    groups: BTreeMap<ModuleId, u8>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // The locked data is consistent between any two statements, so it stays usable after a panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SharedFilters {
    pub(super) fn state(&self) -> MutexGuard<'_, FiltersState> {
        lock(&self.state)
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
    /// Fails if the keeper thread cannot be started.
    pub fn start(system: impl FilterSystem, tell: FilterEventSink) -> io::Result<Self> {
        let shared = Arc::new(SharedFilters {
            system: Box::new(system),
            state: Mutex::default(),
            voids: Mutex::default(),
            tell,
        });
        let keeper = FilterKeeper::new(Arc::clone(&shared));
        let keeper = std::thread::Builder::new()
            .name("filter-keeper".to_owned())
            .spawn(move || keeper.run())?;
        Ok(Self { shared, keeper: Some(keeper) })
    }

    /// Carries out a request of a module.
    ///
    /// # Errors
    /// The error gives the cause and the remedy.
    pub async fn request(self: &Arc<Self>, module: ModuleId, request: FilterRequest) -> Result<()> {
        let (filters, ticket) = (Arc::clone(self), self.ticket(module));
        match request {
            FilterRequest::Set(table) => {
                on_a_thread(move || filters.set(module, *table, ticket)).await
            }
            // The lock may be held for seconds while another module's filter is attached.
            FilterRequest::Extend { until } if self.shared.state.try_lock().is_err() => {
                on_a_thread(move || filters.extend(module, until, ticket)).await
            }
            FilterRequest::Extend { until } => self.extend(module, until, ticket),
            FilterRequest::Clear => {
                self.void(module);
                on_a_thread(move || filters.clear(module)).await
            }
        }
    }

    pub fn reader(self: &Arc<Self>) -> FilterReader {
        let filters = Arc::clone(self);
        FilterReader::new(move |module| filters.status(module))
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
    pub fn set(&self, module: ModuleId, table: FilterTable, ticket: FilterTicket) -> Result<()> {
        let places = self.places(&table)?;
        let mut state = self.shared.state();
        ensure!(
            self.shared.ticket(module) == ticket,
            "the packet filter was removed while it was being installed"
        );
        let number = match state.modules.get(&module) {
            Some(placed) => placed.number,
            None => state.free_number().context("too many modules with packet filters")?,
        };
        let indices = places.iter().map(|interface| interface.index).collect();
        let before = state.modules.insert(module, PlacedTable { table, number, places: indices });
        let opened = places.iter().try_for_each(|p| state.open(&*self.shared.system, p));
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
        self.wake_keeper();
        Ok(())
    }

    /// Extends the deadline of a module's table.
    ///
    /// # Errors
    /// Fails if no table is set, or if the kernel refuses the change.
    pub fn extend(&self, module: ModuleId, until: Instant, ticket: FilterTicket) -> Result<()> {
        let mut state = self.shared.state();
        let state = &mut *state;
        let placed = state.modules.get_mut(&module).filter(|_| self.ticket(module) == ticket);
        let placed =
            placed.context("there is no packet filter whose deadline could be extended")?;
        placed.table.until = Some(until);
        for index in &placed.places {
            let Some(nic) = state.interfaces.get_mut(index) else { continue };
            nic.filter.extend(placed.number, until)?;
        }
        Ok(())
    }

    /// Removes a module's filter. If it was the last filter, also removes any filters that an
    /// earlier daemon left.
    ///
    /// # Errors
    /// Fails if the kernel refuses a removal. All other removals are still made.
    pub fn clear(&self, module: ModuleId) -> Result<()> {
        let mut state = self.shared.state();
        state.modules.remove(&module);
        let done = state.apply_all();
        if state.interfaces.is_empty() {
            done.and(self.shared.system.remove_leftovers())
        } else {
            done
        }
    }

    /// Announces a farm's virtual IP address, if this node is the farm's leader. Returns whether
    /// the address belongs to a farm.
    pub fn announce(&self, addr: IpAddr) -> bool {
        let state = self.shared.state();
        for PlacedTable { table, places, .. } in state.modules.values() {
            let has =
                |interface: &FilterInterface| interface.addresses.iter().any(|a| a.addr == addr);
            let Some(at) = table.interfaces.iter().position(has) else { continue };
            if let Some(nic) = state.interfaces.get(&places[at])
                && table.leader == Some(table.local)
            {
                nic.filter.announce(addr);
            }
            return true;
        }
        false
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
    pub fn status(&self, module: ModuleId) -> Result<Vec<FilterStatus>> {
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
                groups: groups.map(counted).collect::<Result<_>>()?,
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
    fn places(&self, table: &FilterTable) -> Result<Vec<FilterPlace>> {
        let place = |interface: &FilterInterface| {
            let Some(mut wanted) = interface.addresses.first().cloned() else {
                bail!("cannot install a packet filter on an interface that has no virtual address");
            };
            wanted.interface = interface.name.clone().or(wanted.interface);
            self.shared.system.place_of(&wanted)
        };
        table.interfaces.iter().map(place).collect()
    }

    fn wake_keeper(&self) {
        self.keeper.iter().for_each(|keeper| keeper.thread().unpark());
    }
}

impl FiltersState {
    fn free_number(&self) -> Option<u8> {
        let taken: BTreeSet<u8> = self.modules.values().map(|placed| placed.number).collect();
        (0..MODULES_MAX).filter_map(|n| u8::try_from(n).ok()).find(|n| !taken.contains(n))
    }

    fn open(&mut self, system: &dyn FilterSystem, interface: &FilterPlace) -> Result<()> {
        if let Some(nic) = self.interfaces.get_mut(&interface.index) {
            nic.interface = interface.clone();
            return Ok(());
        }
        let (filter, groups) = (system.open(interface)?, BTreeMap::new());
        let nic = FilteredInterface { interface: interface.clone(), filter, groups };
        self.interfaces.insert(interface.index, nic);
        Ok(())
    }

    /// Updates every filter to match the modules' tables, and removes the filters that no module
    /// uses.
    pub(super) fn apply_all(&mut self) -> Result<()> {
        let mut done = Ok(());
        for index in self.interfaces.keys().copied().collect::<Vec<_>>() {
            let wanted = self.modules.values().any(|placed| placed.places.contains(&index));
            let applied = if wanted { self.apply(index) } else { self.give_up(index) };
            done = done.and(applied);
        }
        done
    }

    /// Updates the filter of one interface to match its modules' tables.
    pub(super) fn apply(&mut self, index: u32) -> Result<()> {
        let nic = self.interfaces.get_mut(&index).expect("asked for a known interface");
        let name = &nic.interface.name;
        let Some(own) = nic.interface.mac else {
            bail!(
                "{name} is not an Ethernet interface: name an Ethernet interface for the virtual \
                 address in <interface>"
            );
        };
        let (mut shares, mut owners) = (Vec::new(), Vec::new());
        for (module, placed) in &self.modules {
            for (interface, place) in placed.table.interfaces.iter().zip(&placed.places) {
                if *place == index {
                    shares.push(ModuleShare {
                        table: &placed.table,
                        interface,
                        number: placed.number,
                    });
                    owners.push(*module);
                }
            }
        }
        let known = self.macs.range((index, NodeId(0))..=(index, NodeId(u16::MAX)));
        let known = known.map(|((_, node), mac)| (*node, *mac)).collect();
        let plan = plan(&shares, own, &known)
            .map_err(|overflow| anyhow!("the packet filter on {name}: {}", overflow.text()))?;
        nic.filter.set(&nic.interface, &plan)?;
        nic.groups = owners.into_iter().zip(plan.groups).collect();
        Ok(())
    }

    fn give_up(&mut self, index: u32) -> Result<()> {
        let Some(nic) = self.interfaces.remove(&index) else { return Ok(()) };
        self.macs.retain(|(place, _), _| *place != index);
        let name = &nic.interface.name;
        let detached = nic.filter.detach(&nic.interface);
        detached.with_context(|| format!("cannot remove the packet filter from {name}"))?;
        info!(interface = name, "packet filter removed");
        Ok(())
    }
}

impl Drop for PacketFilters {
    /// Stops the keeper thread. Filters in the kernel stay active for the next daemon.
    fn drop(&mut self) {
        self.shared.state().closing = true;
        self.wake_keeper();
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
