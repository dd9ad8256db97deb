//! What the guard ([`havre_runtime::system::watchdog`]) ends on Linux: addresses, mounts, processes, services.

pub(crate) mod services;

use std::{
    ffi::OsString,
    io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use havre_core::time::Instant;
pub use havre_runtime::system::watchdog::COMMAND;
use havre_runtime::{
    packages::InstalledModule,
    system::{
        script::ScriptPlace,
        vip::virtual_addresses,
        watchdog::{self, WatchdogModule},
    },
};
use tracing::warn;

use crate::{
    daemon::{clock, platform::mounted_directories},
    network::vip::{AddressSet, VipSettings, VirtualAddresses},
    process::priority,
    storage::descriptor_store,
};

/// Runs the guard process.
///
/// # Errors
/// As [`watchdog::run`].
pub fn run(arguments: &[OsString]) -> anyhow::Result<()> {
    // A terminal's or service manager's signals are for the daemon; the guard outlives it.
    let _ = rustix::process::setsid();
    watchdog::run::<LinuxFence>(arguments)
}

#[derive(Debug)]
struct LinuxFence {
    addresses: Vec<IpAddr>,
    /// Whether their connections are reset.
    tcp_reset: bool,
    scripts: Option<ScriptPlace>,
    /// Names of its services under the service manager.
    services: Vec<String>,
    /// Socket of the holder that keeps its mounts.
    descriptor_store: PathBuf,
    /// Its replicated directories.
    directories: Vec<PathBuf>,
}

impl WatchdogModule for LinuxFence {
    const CLOCK: fn() -> Instant = clock::now;

    fn raise_thread() {
        priority::raise_thread();
    }

    fn of(state_dir: &Path, module: InstalledModule) -> io::Result<Self> {
        Ok(Self {
            addresses: virtual_addresses(&module.config).collect(),
            tcp_reset: module.config.tcp_reset,
            scripts: ScriptPlace::of(state_dir, &module),
            services: watchdog::services_of(&module.config),
            descriptor_store: descriptor_store::socket_in(state_dir),
            directories: mounted_directories(&module.config),
        })
    }

    fn remove_addresses(&self) {
        let settings = VipSettings { tcp_reset: self.tcp_reset, ..VipSettings::default() };
        match VirtualAddresses::start(settings) {
            Ok(addresses) => {
                for addr in &self.addresses {
                    if let Err(error) = addresses.remove(*addr) {
                        warn!(%error, "a virtual address could not be removed");
                    }
                }
            }
            Err(error) => warn!(%error, "virtual addresses could not be removed"),
        }
    }

    fn end(&self) {
        // Before the killing: a process that waits for a file of a silent daemon cannot die.
        let mut ended = self.directories.clone();
        ended.retain(|dir| crate::storage::volume::end_mount(&self.descriptor_store, dir));
        // Side by side: processes that wait for a disk that hangs cannot die, and the service
        // manager may be slow.
        std::thread::scope(|threads| {
            let kill_services = || services::kill(&self.services);
            if std::thread::Builder::new().spawn_scoped(threads, kill_services).is_err() {
                kill_services();
            }
            if let Some(place) = &self.scripts
                && let Err(error) = crate::process::script::kill_all(place)
            {
                warn!(%error, "the application could not be killed");
            }
        });
        ended.iter().for_each(|dir| crate::storage::volume::let_go(&self.descriptor_store, dir));
    }
}
