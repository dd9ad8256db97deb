//! Havre on Windows: the service, scripts, checkers, virtual IP addresses and replicated disks.
//!
//! This crate only carries out decisions. `havre_core` decides what to do and when, and
//! `havre_runtime` holds the code that Windows and Linux share. On other systems the crate is
//! empty.
//!
//! **Entry points**
//! - [`daemon`]: the Windows service, its clock and event log, and the traits through which
//!   `havre_runtime` reaches Windows.
//! - [`installation`]: the firewall rule and the other settings that the installers make.
//! - `selftest`: `havre selftest` checks that this machine supports what Havre relies on.
//!
//! **Areas of Windows**
//! - `process`: scripts in job objects, the probes of checkers, services, and the watchdog.
//! - `network`: virtual IPs, pings and TCP connections.
//! - [`storage`]: replicated directories, as NTFS on virtual disks that the daemon serves over
//!   iSCSI.
//!
//! **Helpers**
//! - `win32`: conventions of the Windows API, the registry and access rights.
//! - `testing`: helpers for this crate's tests.
//!
//! # Where is it done?
//!
//! | question | file | function |
//! |---|---|---|
//! | How does the service start? | `daemon/service.rs` | `serve` |
//! | How is a script run? | `process/script.rs` | `run_file` |
//! | How are a module's processes killed? | `process/job.rs` | `kill` |
//! | What does the watchdog stop? | `process/watchdog.rs` | `end` |
//! | Which interface gets a virtual IP? | `network.rs` | `place` |
//! | How is a virtual IP announced? | `network/ip_helper.rs` | `announce` |
//! | How does a new primary mount its disks? | `storage/disk/attachment.rs` | `attach` |
//! | How are the disks fenced? | `storage/disk/volume.rs` | `fence` |
//! | How do existing files get onto a disk? | `storage/disk/adoption.rs` | `run` |
//!
//! # Where is it added?
//!
//! - **A check of the self-test:** a function in `selftest/machine.rs`, and its line in
//!   `selftest.rs`.
//! - **A tool for scripts:** a function in `process/tools.rs`, and its arm in `run_if_named`.
//! - **A disk operation:** a method of `DiskHost` in `storage/disk/host.rs`, implemented in
//!   `storage/disk/native.rs` and in the model, `storage/disk/tests/model.rs`.
//!
//! `cargo xtask windows` builds this crate on Linux and runs its tests under Wine.
#![cfg(windows)]

pub mod daemon;
pub mod installation;
mod network;
pub mod process;
pub mod selftest;
pub mod storage;
#[cfg(test)]
mod testing;
pub mod win32;

#[cfg(test)]
havre_harness::install!();
