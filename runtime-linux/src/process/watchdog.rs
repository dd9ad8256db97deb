//! The Linux part of the watchdog ([`havre_runtime::system::watchdog`]). The watchdog is a process
//! that fences a module if the daemon hangs or dies. It removes the module's virtual IP addresses,
//! aborts the module's mounts, and kills its processes and services.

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

/// Runs the watchdog process.
///
/// # Errors
/// Fails like [`watchdog::run`].
pub fn run(arguments: &[OsString]) -> anyhow::Result<()> {
    // Start a new session. The watchdog must outlive the daemon, so it must not get the signals
    // that a terminal or service manager sends to the daemon.
    let _ = rustix::process::setsid();
    watchdog::run::<LinuxFence>(arguments)
}

#[derive(Debug)]
struct LinuxFence {
    addresses: Vec<IpAddr>,
    /// Whether to reset the TCP connections of the addresses.
    tcp_reset: bool,
    scripts: Option<ScriptPlace>,
    /// The names of the module's systemd services.
    services: Vec<String>,
    /// The socket of the descriptor store that keeps the module's mounts.
    descriptor_store: PathBuf,
    /// The module's replicated directories.
    directories: Vec<PathBuf>,
}

impl WatchdogModule for LinuxFence {
    const CLOCK: fn() -> Instant = clock::now;

    fn raise_thread() {
        static LOCKED: std::sync::Once = std::sync::Once::new();
        LOCKED.call_once(priority::keep_program_in_memory);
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
        // Abort the mounts first, because a process that is blocked on a hung daemon cannot be
        // killed.
        let mut ended = self.directories.clone();
        ended.retain(|dir| crate::storage::volume::end_mount(&self.descriptor_store, dir));
        // Kill services and processes in parallel, because either can be slow. A process that is
        // blocked on a hung disk cannot exit, and the service manager may be busy.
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
