//! The Windows side of the daemon, and its integration with the service manager.
//!
//! - `clock`: the monotonic clock.
//! - `event_log`: sends standard error to the Windows event log.
//! - `os`: provides the timer, scripts and virtual IP addresses to the agent (the node's event
//!   loop), and reboots the machine.
//! - `platform`: starts the watchdog, the console and the data paths.
//! - `service`: runs the program as the Windows service "Havre".
//! - `setup`: answers the set-up wizard's queries about addresses, free space and services.

pub(crate) mod clock;
pub mod event_log;
pub(crate) mod os;
pub mod platform;
pub mod service;
pub(crate) mod setup;
