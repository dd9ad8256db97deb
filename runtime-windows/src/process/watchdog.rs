//! The Windows part of the watchdog ([`havre_runtime::system::watchdog`]).
//!
//! The watchdog is the process that fences a module when the daemon dies or hangs. It removes the
//! module's virtual IP addresses, kills the module's processes and services, and detaches the
//! module's disks. The watchdog writes its messages to the Windows event log.

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    thread,
};

use havre_core::time::Instant;
use havre_runtime::{
    events::trace::{self, TraceFormat},
    packages::InstalledModule,
    system::{
        script::ScriptPlace,
        vip::{AddressSet, VipSettings, virtual_addresses},
        watchdog::{self, WatchdogModule},
    },
};
use tracing::warn;

use crate::{
    daemon::{clock, event_log},
    network::{IpHelper, vip::ModuleAddresses},
    process::{self, job::Job, manager},
    storage::disk,
};

pub fn run(arguments: &[OsString]) -> anyhow::Result<()> {
    event_log::capture()?;
    trace::start(TraceFormat::Text);
    // Print the error. The daemon takes any line other than "ready" as the reason for a failed
    // start of the watchdog.
    watchdog::run::<WindowsFence>(arguments).inspect_err(|error| println!("{error:#}"))?;
    event_log::flush();
    Ok(())
}

struct WindowsFence {
    state_dir: PathBuf,
    module: InstalledModule,
    /// The module's job object. The watchdog opens it at start-up, so that the job's name stays
    /// valid for the next daemon.
    job: Option<Job>,
}

impl WatchdogModule for WindowsFence {
    const CLOCK: fn() -> Instant = clock::now;

    fn raise_thread() {
        process::raise_thread();
    }

    fn of(state_dir: &Path, module: InstalledModule) -> io::Result<Self> {
        let job = ScriptPlace::of(state_dir, &module).map(|place| Job::of_module(&place.user_var));
        Ok(Self { state_dir: state_dir.to_owned(), module, job: job.transpose()? })
    }

    fn remove_addresses(&self) {
        let config = &self.module.config;
        let addresses = ModuleAddresses::start(IpHelper, VipSettings::of(config), || false);
        for error in virtual_addresses(config).filter_map(|addr| addresses.remove(addr).err()) {
            warn!(%error, "a virtual address could not be removed");
        }
    }

    fn end(&self) {
        // No step waits for another, because a step may be slow. A process that is blocked on a
        // disk of the hanging daemon dies only after that disk is detached. The service manager may
        // also be slow to respond.
        if let Some(Err(error)) = self.job.as_ref().map(Job::terminate) {
            warn!(%error, "the application could not be killed");
        }
        let services = watchdog::services_of(&self.module.config);
        thread::scope(|threads| {
            for service in &services {
                let kill = move || {
                    process::raise_thread();
                    if let Err(error) = manager::kill(service) {
                        warn!(service, %error, "cannot kill a service, so it may still be running");
                    }
                };
                if thread::Builder::new().spawn_scoped(threads, kill).is_err() {
                    kill();
                }
            }
            disk::fence(&self.state_dir, &self.module);
        });
    }
}
