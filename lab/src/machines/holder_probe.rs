//! Who holds a virtual address, as the machines' kernels say, at any moment and from any thread.

use std::{io, net::IpAddr};

use havre_linux::network::{
    interface,
    netlink::{Netlink, NetlinkFamily},
};

use super::{LaboratoryMachine, namespace::NetworkNamespace};

/// Looks whether one node's kernel has a virtual address.
#[derive(Debug)]
pub struct HolderProbe {
    namespace: NetworkNamespace,
    addr: IpAddr,
}

impl HolderProbe {
    /// Looks at a machine.
    ///
    /// # Errors
    /// This process has no descriptors left.
    pub fn new(machine: &LaboratoryMachine, addr: IpAddr) -> io::Result<Self> {
        Ok(Self { namespace: machine.namespace.try_clone()?, addr })
    }

    /// Whether it is set there now.
    pub fn holds(&self) -> bool {
        let read = || interface::addresses(&mut Netlink::open(NetlinkFamily::Route)?);
        let all: io::Result<Vec<_>> = self.namespace.enter(read);
        all.is_ok_and(|all| all.iter().any(|a| a.addr == self.addr))
    }

    /// Whether two nodes have the address in the same moment.
    pub fn both_hold([one, other]: &[Self; 2]) -> bool {
        // The third look rules out that the address has moved between the first two, which may lie
        // far apart on a busy machine.
        one.holds() && other.holds() && one.holds()
    }
}
