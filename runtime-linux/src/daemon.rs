//! Connects the portable daemon in `havre_runtime` to Linux.
//!
//! - [`clock`]: the node's clock and timer, which keep counting while the machine is suspended.
//! - [`os`]: gives the agent (the event loop) its scripts, virtual IP addresses and packet filters.
//! - [`platform`]: handles signals, the service manager and the watchdog, and opens data paths.
//! - `setup`: tells the console's set-up about addresses, free space and services.

pub mod clock;
pub mod os;
pub mod platform;
pub(crate) mod setup;
