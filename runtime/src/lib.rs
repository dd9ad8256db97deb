//! Tokio half of Havre, shared by the simulator and the operating systems.
//!
//! [`agent`] is the only loop that drives a node. It is generic over two leaves: [`net::Net`]
//! (datagrams) and [`os::Os`] (clock, disk, scripts, addresses, data paths). Invariant: nothing
//! on the agent's path starts a thread, reads a real clock or depends on the order of a hash map,
//! so that the simulator can run it unchanged.

pub mod api;
pub mod events;
pub mod iscsi;
pub mod network;
pub mod node;
pub mod packages;
pub mod system;
pub mod terminal;
pub mod volume;

#[cfg(test)]
havre_harness::install!();
