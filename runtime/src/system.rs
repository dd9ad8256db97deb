//! Access to the operating system. This code is shared by Linux and Windows. The system-specific
//! implementations are in `runtime-linux` and `runtime-windows`.
//!
//! - [`filter`] manages the farms' packet filters, and runs them in user mode where necessary.
//! - [`host`] has the paths, program names and commands that differ between the two systems.
//! - [`plain`] safely reads files whose paths come from a user.
//! - [`probe`] runs the tests of a module's checkers.
//! - [`process_status`] reads what Linux reports about a process.
//! - [`script`] defines the arguments, environment and output handling of a module's scripts.
//! - [`storage`] tests whether a disk works.
//! - [`store`] writes small records durably and atomically.
//! - [`vip`] adds and removes virtual IP addresses.
//! - [`watchdog`] is the process that fences a module if the daemon hangs or dies.

pub mod filter;
pub mod host;
pub mod plain;
pub mod probe;
pub mod process_status;
pub mod script;
pub mod storage;
pub mod store;
pub mod tasks;
pub mod vip;
pub mod watchdog;
