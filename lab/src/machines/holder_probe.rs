//! Asks the kernel which node holds a virtual IP address. This works at any time and from any
//! thread.

use std::{
    io,
    net::IpAddr,
    sync::{Mutex, PoisonError},
};

use havre_linux::network::{
    interface,
    netlink::{Netlink, NetlinkFamily},
};

use super::LaboratoryMachine;

/// Checks whether the virtual IP is configured in one node's network namespace.
#[derive(Debug)]
pub struct HolderProbe {
    /// The socket stays in the namespace in which it was opened.
    netlink: Mutex<Netlink>,
    addr: IpAddr,
}

impl HolderProbe {
    /// Creates a probe for one machine.
    ///
    /// # Errors
    /// Fails if this process has no file descriptors left.
    pub fn new(machine: &LaboratoryMachine, addr: IpAddr) -> io::Result<Self> {
        let netlink = machine.namespace.enter(|| Netlink::open(NetlinkFamily::Route))?;
        Ok(Self { netlink: Mutex::new(netlink), addr })
    }

    /// Returns whether the address is configured on the machine now.
    pub fn holds(&self) -> bool {
        let mut netlink = self.netlink.lock().unwrap_or_else(PoisonError::into_inner);
        let all = interface::addresses(&mut netlink);
        all.is_ok_and(|all| all.iter().any(|a| a.addr == self.addr))
    }

    /// Returns whether two nodes hold the address at the same time.
    pub fn both_hold([one, other]: &[Self; 2]) -> bool {
        // The address may simply have moved between the first two checks, which can be far apart on
        // a busy host. The third check rules that out.
        one.holds() && other.holds() && one.holds()
    }
}
