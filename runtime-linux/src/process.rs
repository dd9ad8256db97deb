//! Processes on Linux: the daemon's own settings, and the programs that it runs and monitors.
//!
//! - `memory`: reads a process's command line or environment within a time limit.
//! - [`namespace`]: moves threads into other namespaces.
//! - [`open_files`]: raises the open-file limit, and restores it for child programs.
//! - [`priority`]: gives real-time priority to the threads that detect failures.
//! - [`probe`]: runs the probes of checkers. A checker monitors a module's application.
//! - [`script`]: runs a module's scripts, and tracks and kills the processes that they start.
//! - [`service`]: communicates with systemd.
//! - [`waker`]: wakes a thread that is blocked in `poll`.
//! - [`watchdog`]: the Linux part of the watchdog, which fences the node if the daemon hangs or
//!   dies.

mod memory;
pub mod namespace;
pub mod open_files;
pub mod priority;
pub mod probe;
pub mod script;
pub mod service;
pub mod waker;
pub mod watchdog;
