//! Network interfaces and their addresses, and the choice of the interface for a virtual IP
//! address.
//!
//! - `vip`: adds, maintains, announces and removes a module's virtual IPs.
//! - `ip_helper`: the real network, through Windows' IP Helper library.
//! - `connections`: lists listening sockets and resets TCP connections.
//! - `ping`: sends ICMP echo requests.
//! - `farm` and `xdp`: the packet filter that lets a farm share an address.

pub(crate) mod connections;
pub(crate) mod farm;
mod ip_helper;
pub(crate) mod ping;
pub(crate) mod vip;
pub(crate) mod xdp;

use std::{cmp::Reverse, io, net::IpAddr};

use havre_core::status::VirtualIp;
use havre_runtime::system::vip::{DuplicateDetection, same_network};

pub(crate) use self::ip_helper::{IpHelper, changes, routers};

/// The network operations that virtual IPs need.
pub trait NetworkStack: Send + Sync + 'static {
    fn read(&self) -> io::Result<NetworkSnapshot>;

    /// Checks whether another host answers for `addr` on an interface, and returns that host's
    /// Ethernet address. The call blocks.
    fn claimant(
        &self,
        nic: u32,
        addr: IpAddr,
        look: DuplicateDetection,
    ) -> io::Result<Option<String>>;

    /// Adds an address. The address does not survive a reboot. The node does not use it as the
    /// source address of its own connections.
    fn add(&self, address: NicAddress) -> io::Result<()>;

    fn remove(&self, address: NicAddress) -> io::Result<()>;

    /// Announces to the neighbours that the address is on this node. Returns immediately.
    fn announce(&self, address: NicAddress) -> io::Result<()>;

    fn reset_connections(&self, addr: IpAddr) -> io::Result<()>;
}

#[derive(Debug, Clone)]
pub(crate) struct NetworkInterface {
    pub(crate) index: u32,
    /// The name as `ipconfig` shows it, such as "Ethernet 2".
    pub(crate) name: String,
    pub(crate) has_link: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NicAddress {
    pub(crate) nic: u32,
    pub(crate) addr: IpAddr,
    pub(crate) prefix: u8,
    pub(crate) standing: AddressStanding,
}

/// The result of Windows' own duplicate address detection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressStanding {
    /// The detection is still running, or the interface has no link. No program can use the address
    /// yet.
    Tentative,
    Duplicate,
    Usable,
}

/// A snapshot of the machine's interfaces and addresses.
#[derive(Debug, Clone, Default)]
pub struct NetworkSnapshot {
    pub(crate) nics: Vec<NetworkInterface>,
    pub(crate) addresses: Vec<NicAddress>,
}

impl NetworkSnapshot {
    pub(crate) fn find(&self, addr: IpAddr) -> Option<NicAddress> {
        self.addresses.iter().copied().find(|own| own.addr == addr)
    }

    pub(crate) fn nic(&self, index: u32) -> Option<&NetworkInterface> {
        self.nics.iter().find(|nic| nic.index == index)
    }

    pub(crate) fn has_link(&self, index: u32) -> bool {
        self.nic(index).is_some_and(|nic| nic.has_link)
    }

    /// Returns an address of this machine that is in the same network as `addr`, but is not `addr`
    /// itself. If `nic` is given, only that interface is searched. The narrowest network is
    /// preferred, then an interface with a link, then the lowest interface index.
    pub(crate) fn beside(&self, addr: IpAddr, nic: Option<u32>) -> Option<NicAddress> {
        let all = self.addresses.iter().filter(|own| nic.is_none_or(|nic| own.nic == nic));
        let near = all.filter(|own| own.addr != addr && same_network(own.addr, addr, own.prefix));
        near.max_by_key(|own| (own.prefix, self.has_link(own.nic), Reverse(own.nic))).copied()
    }

    pub(crate) fn place(&self, vip: &VirtualIp) -> io::Result<NicAddress> {
        let named = vip.interface.as_deref().map(|name| self.named(name)).transpose()?;
        let beside = self.beside(vip.addr, named);
        let nic = named.or(beside.map(|own| own.nic)).ok_or_else(|| {
            io::Error::other(
                "no interface has a network that contains this address; name one with <interface \
                 name=\"...\"> or give the node an address in that network",
            )
        })?;
        let host = if vip.addr.is_ipv4() { 32 } else { 128 };
        let prefix = vip.prefix.or(beside.map(|own| own.prefix)).unwrap_or(host);
        Ok(NicAddress { nic, addr: vip.addr, prefix, standing: AddressStanding::Usable })
    }

    fn named(&self, name: &str) -> io::Result<u32> {
        let nic = self.nics.iter().find(|nic| nic.name.to_lowercase() == name.to_lowercase());
        let missing = || format!("there is no interface {name}; `ipconfig` lists them");
        nic.map(|nic| nic.index).ok_or_else(|| io::Error::other(missing()))
    }
}

#[cfg(test)]
mod tests {
    use std::{net::UdpSocket, os::windows::io::AsRawSocket as _};

    use windows_sys::Win32::Foundation::{GetHandleInformation, HANDLE_FLAG_INHERIT};

    #[test]
    fn a_script_cannot_inherit_the_duplicate_of_a_socket() -> std::io::Result<()> {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        let copy: UdpSocket = havre_runtime::network::sockets::duplicate((&socket).into())?;
        let mut flags = u32::MAX;
        // SAFETY: the socket is open, and `flags` may be written.
        crate::win32::check(unsafe {
            GetHandleInformation(copy.as_raw_socket() as _, &mut flags)
        })?;
        assert_eq!(flags & HANDLE_FLAG_INHERIT, 0);
        Ok(())
    }
}
