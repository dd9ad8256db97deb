//! Two network namespaces that are connected directly by a virtual Ethernet cable (a veth pair).
//! Benchmarks use this instead of a switch.

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
};

use super::{namespace::NetworkNamespace, wiring};

/// The name of the interface at each end.
const INTERFACE: &str = "net0";

/// A cable with a network namespace at each end. The namespaces exist as long as this value does.
#[derive(Debug)]
pub struct Cable {
    ends: [NetworkNamespace; 2],
}

impl Cable {
    /// Creates the cable, brings it up and gives each end an address. Needs root.
    pub fn new() -> io::Result<Self> {
        let ends = [NetworkNamespace::new()?, NetworkNamespace::new()?];
        ends[0].enter(|| wiring::create_veth(INTERFACE, INTERFACE, &ends[1]))?;
        for (index, end) in ends.iter().enumerate() {
            end.enter(|| {
                wiring::switch_on("lo")?;
                wiring::give_address(INTERFACE, Self::address(index), 24)?;
                wiring::switch_on(INTERFACE)
            })?;
        }
        Ok(Self { ends })
    }

    /// Makes one end receive frames in batches (NAPI), as the driver of a real network interface
    /// does. Without this call, that end does not receive the frames that an XDP program sends.
    /// Returns the index of the end's interface.
    pub fn poll(&self, end: usize) -> io::Result<u32> {
        self.ends[end].enter(|| wiring::poll(INTERFACE))
    }

    /// Returns the address of end 0 or 1.
    pub const fn address(end: usize) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(10, 77, 77, 1 + end as u8))
    }

    /// Runs `job` in the namespace of end 0 or 1. Threads that `job` starts stay in that namespace.
    pub fn at<T: Send>(&self, end: usize, job: impl FnOnce() -> T + Send) -> T {
        self.ends[end].enter(job)
    }
}
