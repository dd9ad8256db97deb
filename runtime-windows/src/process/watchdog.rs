//! The Windows part of the watchdog ([`havre_runtime::system::watchdog`]).
//!
//! The watchdog is the process that fences a module when the daemon dies or hangs. It removes the
//! module's virtual IP addresses, kills its processes, services and Hyper-V guest, and detaches its
//! disks. The watchdog writes its messages to the Windows event log.

pub(crate) mod memory;

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use havre_core::{config::module::ServiceMode, time::Instant};
use havre_runtime::{
    events::trace::{self, TraceFormat},
    packages::InstalledModule,
    system::{
        script::ScriptPlace,
        vip::{AddressSet, VipSettings, virtual_addresses},
        watchdog::{self, DeadlineMemory, DeadlineStore, WatchdogModule},
    },
};
use tracing::warn;

use self::memory::SharedDeadlines;
use crate::{
    daemon::{clock, event_log},
    network::{IpHelper, vip::ModuleAddresses},
    process::{
        self,
        job::Job,
        outside::{self, GuestNote},
    },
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

/// Makes the memory for the deadlines. Without it, they are passed through a file.
pub(crate) fn deadline_memory() -> Option<DeadlineMemory> {
    let made = SharedDeadlines::create().inspect_err(|error| {
        warn!(%error, "cannot share memory with the watchdog, so a slow system drive may make it \
            fence a module");
    });
    made.ok().map(|(memory, name)| (Box::new(memory) as _, name))
}

struct WindowsFence {
    state_dir: PathBuf,
    module: InstalledModule,
    /// The module's job object. The watchdog opens it at start-up, so that the job's name stays
    /// valid for the next daemon.
    job: Option<Job>,
    guest: Option<Arc<GuestNote>>,
}

impl WatchdogModule for WindowsFence {
    const CLOCK: fn() -> Instant = clock::now;

    fn raise_thread() {
        process::raise_thread();
    }

    fn open_memory(name: &Path) -> io::Result<Box<dyn DeadlineStore>> {
        Ok(Box::new(SharedDeadlines::open(name)?))
    }

    fn of(state_dir: &Path, module: InstalledModule) -> io::Result<Self> {
        let user_var = ScriptPlace::of(state_dir, &module).map(|place| place.user_var);
        let job = user_var.as_deref().map(Job::of_module).transpose()?;
        let guest = user_var.map(|folder| GuestNote::of(&folder).followed()).transpose()?;
        Ok(Self { state_dir: state_dir.to_owned(), module, job, guest })
    }

    fn remove_addresses(&self) {
        let config = &self.module.config;
        let addresses = ModuleAddresses::start(IpHelper, VipSettings::of(config), || false);
        for error in virtual_addresses(config).filter_map(|addr| addresses.remove(addr).err()) {
            warn!(%error, "a virtual address could not be removed");
        }
    }

    /// A farm's packet filter ends with the daemon. With the shared address, Windows would then
    /// reset the connections of the other nodes.
    fn daemon_exited(&self) {
        if self.module.config.service.mode == ServiceMode::Farm {
            self.remove_addresses();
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
        let kill = || {
            process::raise_thread();
            outside::kill(&services, self.guest.as_deref());
        };
        thread::scope(|threads| {
            if thread::Builder::new().spawn_scoped(threads, kill).is_err() {
                kill();
            }
            disk::fence(&self.state_dir, &self.module);
        });
    }
}

#[cfg(test)]
mod tests {
    use havre_core::{
        config::{cluster::ClusterConfig, module},
        ids::ModuleId,
    };

    use super::*;

    #[test]
    fn the_watchdog_turns_off_the_guest_of_the_module() -> anyhow::Result<()> {
        let state_dir = tempfile::tempdir()?;
        let (nodes, history) = (vec!["a".to_owned()], Default::default());
        let cluster = ClusterConfig { port: 4800, nodes, lans: vec![], witness: None, history };
        let text = r#"<safe><service mode="light"><user/></service></safe>"#;
        let parsed = module::parse(Path::new("x"), text, &cluster, &Default::default());
        let module = InstalledModule {
            id: ModuleId(1),
            name: "shop".to_owned(),
            dir: state_dir.path().join("active").join("shop"),
            config: parsed.expect("a correct configuration").value,
            signature: 0,
            revision: 0,
            notices: Vec::new(),
        };
        let user_var = ScriptPlace::of(state_dir.path(), &module).expect("scripts").user_var;
        let fence = WindowsFence::of(state_dir.path(), module)?;
        outside::tests::assert_turns_off_its_guest(&user_var, || fence.end());
        Ok(())
    }
}
