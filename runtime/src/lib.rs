//! Tokio half of Havre, shared by the simulator and the operating systems.
//!
//! [`agent`] is the only loop that drives a node. It is generic over two leaves: [`net::Net`]
//! (datagrams) and [`os::Os`] (clock, disk, scripts, addresses, data paths). Invariant: nothing
//! on the agent's path starts a thread, reads a real clock or depends on the order of a hash map,
//! so that the simulator can run it unchanged.

pub mod admin;
pub mod agent;
pub mod block;
pub mod cli;
pub mod cluster;
pub mod daemon;
pub mod events;
mod expiry;
pub mod filter;
pub mod guard;
pub mod host;
pub mod iscsi;
pub mod journal;
pub mod modules;
pub mod net;
pub mod os;
pub mod package;
mod plain;
pub mod probe;
pub mod quarantine;
pub mod redacted;
pub mod script;
pub mod seal;
pub mod server;
pub mod snapshot;
pub mod storage;
pub mod store;
pub mod transport;
pub mod verification;
pub mod vip;
pub mod volume;
pub mod witness;

#[cfg(test)]
havre_harness::install!();
