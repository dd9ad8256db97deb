//! The packet filters of farms on Windows, and the virtual IP addresses that they serve.
//!
//! Each node has the shared address on its real interface. The filter answers ARP requests and
//! neighbour solicitations in place of Windows, and hides the other nodes' claims from Windows.

use std::{io, net::IpAddr, sync::Arc};

use anyhow::{Context as _, Result, bail, ensure};
use havre_core::{ids::NodeId, status::VirtualIp, time::Instant};
use havre_ebpf::counters::Counter;
use havre_runtime::{
    network::arp::EthernetAddress,
    node::net::Peers,
    system::{
        filter::{
            binding::{AttachMode, AttachedFilter, FilterPlace, FilterSystem, TcpConnection},
            filters::PacketFilters,
            plan::InterfacePlan,
            user::UserFilter,
        },
        vip::DuplicateDetection,
    },
};
use tracing::info;
use windows_sys::Win32::{
    NetworkManagement::IpHelper::MIB_IPNET_ROW2, Networking::WinSock::NlnsProbe,
};

use super::{
    IpHelper, NetworkSnapshot, NetworkStack, NicAddress, connections,
    ip_helper::{nic_row, socket_address},
    xdp::{self, XdpDiversion},
};
use crate::{
    daemon::clock,
    win32::{self, from_wide},
};

/// The network of a Windows machine, as its packet filters see it.
#[derive(Debug)]
pub(crate) struct WindowsFilters(pub(crate) Peers);

/// Returns an interface and its MTU (Microsoft Learn, "MIB_IF_ROW2").
pub(crate) fn interface(index: u32) -> io::Result<(FilterPlace, u32)> {
    let row = nic_row(index)?;
    let mac = row.PhysicalAddress.get(..row.PhysicalAddressLength as usize);
    let mac = mac.and_then(|bytes| bytes.try_into().ok());
    Ok((FilterPlace { index, name: from_wide(&row.Alias), mac }, row.Mtu))
}

/// Returns a host's Ethernet address from the neighbour table (Microsoft Learn, "GetIpNetEntry2").
fn known_neighbour(nic: u32, addr: IpAddr) -> Option<EthernetAddress> {
    type Get = extern "system" fn(&mut MIB_IPNET_ROW2) -> u32;
    // SAFETY: `Get` is the signature of this function.
    let get: Get = unsafe { win32::optional("iphlpapi.dll", c"GetIpNetEntry2") }.ok()?;
    let mut row =
        MIB_IPNET_ROW2 { Address: socket_address(addr), InterfaceIndex: nic, ..Default::default() };
    let answered = get(&mut row) == 0 && row.State >= NlnsProbe && row.PhysicalAddressLength == 6;
    row.PhysicalAddress.first_chunk().copied().filter(|_| answered)
}

impl FilterSystem for WindowsFilters {
    fn place_of(&self, vip: &VirtualIp) -> Result<FilterPlace> {
        let place = IpHelper.read()?.place(vip).with_context(|| vip.addr.to_string())?;
        Ok(interface(place.nic)?.0)
    }

    fn places(&self) -> io::Result<Vec<FilterPlace>> {
        let nics = IpHelper.read()?.nics;
        Ok(nics.iter().filter_map(|nic| Some(interface(nic.index).ok()?.0)).collect())
    }

    fn open(&self, _: &FilterPlace) -> Result<Box<dyn AttachedFilter>> {
        Ok(Box::new(WindowsFilter(None)))
    }

    fn addresses_of(&self, node: NodeId) -> Vec<IpAddr> {
        self.0.addresses(node)
    }

    fn resolve(&self, place: &FilterPlace, addr: IpAddr) -> Option<EthernetAddress> {
        // A resolution deletes the host's entry first (Microsoft Learn, "ResolveIpNetEntry2"), so a
        // lost reply would hold up the heartbeats. Those also keep the entry current.
        if let Some(mac) = known_neighbour(place.index, addr) {
            return Some(mac);
        }
        let text = IpHelper.claimant(place.index, addr, DuplicateDetection::Thorough).ok()??;
        let bytes = text.split('-').map(|byte| u8::from_str_radix(byte, 16).ok());
        bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()
    }

    fn connections(&self, addr: IpAddr) -> io::Result<Vec<TcpConnection>> {
        connections::of(addr)
    }
}

/// The filter of one interface, which starts with its first table.
struct WindowsFilter(Option<RunningFilter>);

struct RunningFilter {
    // The diversion is dropped first, so that no ARP frame goes to a filter that has stopped.
    diversion: XdpDiversion,
    diverted: Vec<IpAddr>,
    filter: UserFilter,
}

impl RunningFilter {
    fn start(place: &FilterPlace, plan: &InterfacePlan) -> io::Result<Self> {
        let (links, diversion) = xdp::open(place.index, interface(place.index)?.1)?;
        let filter = UserFilter::start(links, plan, clock::now, connections::of)?;
        diversion.divert(&plan.addresses)?;
        info!(interface = place.name, mode = "user", "packet filter attached");
        Ok(Self { diversion, diverted: plan.addresses.clone(), filter })
    }

    fn set(&mut self, plan: &InterfacePlan) -> io::Result<()> {
        self.filter.failure().map(io::Error::other).map_or(Ok(()), Err)?;
        self.filter.set(plan)?;
        if self.diverted != plan.addresses {
            self.diversion.divert(&plan.addresses)?;
            self.diverted.clone_from(&plan.addresses);
        }
        Ok(())
    }
}

impl AttachedFilter for WindowsFilter {
    fn set(&mut self, place: &FilterPlace, plan: &InterfacePlan) -> Result<()> {
        ensure!(
            plan.virtual_macs.is_empty(),
            "Windows cannot use vmac_invisible: write type=\"vmac_directed\" in <virtual_interface>"
        );
        let done = match &mut self.0 {
            Some(running) => running.set(plan),
            None => RunningFilter::start(place, plan).map(|running| self.0 = Some(running)),
        };
        done.with_context(|| format!("cannot filter the packets on {}", place.name))
    }

    fn extend(&mut self, module: u8, until: Instant) -> Result<()> {
        self.0.iter().for_each(|running| running.filter.extend(module, until));
        Ok(())
    }

    fn counters(&self, group: u8) -> Result<Vec<(Counter, u64)>> {
        Ok(self.0.iter().flat_map(|running| running.filter.counters(group)).collect())
    }

    fn mode(&self) -> Option<AttachMode> {
        self.0.as_ref().map(|_| AttachMode::User)
    }

    fn check(&self, place: &FilterPlace) -> Result<()> {
        if let Some(failure) = self.0.as_ref().and_then(|running| running.filter.failure()) {
            bail!("the packet filter on {} has stopped: {failure}", place.name);
        }
        Ok(())
    }

    fn announce(&self, addr: IpAddr) {
        self.0.iter().for_each(|running| running.filter.announce(addr));
    }

    fn detach(self: Box<Self>, _: &FilterPlace) -> Result<()> {
        Ok(())
    }
}

/// The real network, in which the packet filters announce the addresses of farms. The addresses
/// hold this value, so the filters outlive them when the daemon stops.
#[derive(Debug)]
pub struct FilteredNetwork(pub(crate) Arc<PacketFilters>);

impl NetworkStack for FilteredNetwork {
    fn read(&self) -> io::Result<NetworkSnapshot> {
        IpHelper.read()
    }

    fn claimant(
        &self,
        nic: u32,
        addr: IpAddr,
        look: DuplicateDetection,
    ) -> io::Result<Option<String>> {
        IpHelper.claimant(nic, addr, look)
    }

    fn add(&self, address: NicAddress) -> io::Result<()> {
        IpHelper.add(address)
    }

    fn remove(&self, address: NicAddress) -> io::Result<()> {
        IpHelper.remove(address)
    }

    fn announce(&self, address: NicAddress) -> io::Result<()> {
        if self.0.announce(address.addr) { Ok(()) } else { IpHelper.announce(address) }
    }

    fn reset_connections(&self, addr: IpAddr) -> io::Result<()> {
        IpHelper.reset_connections(addr)
    }
}
