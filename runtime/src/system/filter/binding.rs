//! What the packet filters need from an operating system.

use std::{io, net::IpAddr};

use anyhow::Result;
use havre_core::{ids::NodeId, status::VirtualIp, time::Instant};
use havre_ebpf::counters::Counter;

use super::plan::InterfacePlan;
use crate::network::arp::EthernetAddress;

/// A network interface that can have a filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilterPlace {
    /// The operating system's index of the interface.
    pub index: u32,
    pub name: String,
    /// `None` if the interface is not an Ethernet interface.
    pub mac: Option<EthernetAddress>,
}

/// An entry of the operating system's neighbour table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkNeighbour {
    /// The index of the interface through which the neighbour is reached.
    pub index: u32,
    pub addr: IpAddr,
    pub mac: EthernetAddress,
}

/// A TCP connection of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TcpConnection {
    pub local_port: u16,
    /// Address of the other end.
    pub peer: IpAddr,
    /// Port of the other end.
    pub peer_port: u16,
}

/// Where a filter runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttachMode {
    /// In the driver, before the kernel processes the frame.
    Native,
    /// In the kernel's generic receive path, which works with any driver but is slower.
    Generic,
    /// In the kernel. An earlier daemon attached the program, and its mode was kept.
    Inherited,
    /// In the daemon.
    User,
}

impl AttachMode {
    /// Returns the name that is shown to users.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Native => "native",
            Self::Generic => "generic",
            Self::Inherited => "inherited",
            Self::User => "user",
        }
    }
}

/// The network of one machine. All calls may block.
pub trait FilterSystem: Send + Sync + 'static {
    /// Returns the interface that a virtual IP address belongs on.
    fn place_of(&self, vip: &VirtualIp) -> Result<FilterPlace>;

    fn places(&self) -> io::Result<Vec<FilterPlace>>;

    /// Prepares a filter, which takes effect at its first [`set`](AttachedFilter::set). An error
    /// gives the cause and the remedy.
    fn open(&self, place: &FilterPlace) -> Result<Box<dyn AttachedFilter>>;

    /// Removes the filters that an earlier daemon left.
    fn remove_leftovers(&self) -> Result<()> {
        Ok(())
    }

    /// Returns the addresses of another node. The address that is most likely to work comes first.
    fn addresses_of(&self, node: NodeId) -> Vec<IpAddr>;

    /// Asks the network for the Ethernet address of a host.
    fn resolve(&self, place: &FilterPlace, addr: IpAddr) -> Option<EthernetAddress>;

    /// Reads the neighbour table. It only makes a changed Ethernet address known sooner, so the
    /// list may be empty.
    fn neighbours(&self) -> Vec<LinkNeighbour> {
        Vec::new()
    }

    /// Returns the connections to a local address, including those that are being opened or closed.
    fn connections(&self, addr: IpAddr) -> io::Result<Vec<TcpConnection>>;
}

/// The filter of one interface.
pub trait AttachedFilter: Send {
    /// Filters every later frame by this plan. After an error, a filter that was not attached
    /// before accepts no clients.
    fn set(&mut self, place: &FilterPlace, plan: &InterfacePlan) -> Result<()>;

    /// Changes the time after which a module accepts no new connections.
    fn extend(&mut self, module: u8, until: Instant) -> Result<()>;

    /// Returns the packet counts of one load-balancing group.
    fn counters(&self, group: u8) -> Result<Vec<(Counter, u64)>>;

    /// Returns `None` if the filter is not attached.
    fn mode(&self) -> Option<AttachMode>;

    /// Fails if the filter no longer works, for example because another process has removed it.
    fn check(&self, place: &FilterPlace) -> Result<()>;

    /// Announces a virtual IP address, on systems where only the filter can send such a frame.
    fn announce(&self, _: IpAddr) {}

    fn detach(self: Box<Self>, place: &FilterPlace) -> Result<()>;
}
