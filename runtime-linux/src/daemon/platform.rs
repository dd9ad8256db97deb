//! The Linux part of the daemon: clock, signals, service manager, watchdog, and the modules' data
//! paths.

pub mod features;

use std::{
    path::{Path, PathBuf},
    process::Command,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use anyhow::{Context, Result};
use havre_core::{
    config::module::{ModuleConfig, ReplicatedKind},
    event::{Event, EventKind},
    time::Instant,
};
use havre_runtime::{
    events::trace,
    node::{
        daemon::{ConsoleContext, DaemonContext, ExitPurpose, Platform, Ports, RunningConsole},
        server::ServerOs,
    },
    volume::path::DataPathOpener,
};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::Mutex,
};
use tracing::{info, warn};

use crate::{
    daemon::{clock, os::LinuxSystem, setup::LinuxMachine},
    process::{open_files, priority, service::ServiceManager},
    storage::volume::opening::{OpenVolume, VolumeOpener},
};

/// The daemon's [`Platform`] on Linux.
#[derive(Debug)]
pub struct LinuxPlatform {
    service: Arc<ServiceManager>,
    signals: Mutex<Option<[Signal; 2]>>,
    stopping: AtomicBool,
}

impl LinuxPlatform {
    /// Connects to the service manager, if there is one.
    ///
    /// # Errors
    /// Fails if `NOTIFY_SOCKET` is not a valid address.
    pub fn new() -> Result<Self> {
        open_files::keep();
        let service = ServiceManager::from_environment().context("NOTIFY_SOCKET")?;
        let (signals, stopping) = (Mutex::new(None), AtomicBool::new(false));
        Ok(Self { service: Arc::new(service), signals, stopping })
    }

    fn log_failure(&self, result: std::io::Result<()>) {
        if let Err(error) = result {
            warn!(%error, "cannot notify the service manager");
        }
    }
}

impl Platform for LinuxPlatform {
    type Os = ServerOs<LinuxSystem, OpenVolume>;

    fn clock(&self) -> fn() -> Instant {
        clock::now
    }

    async fn os(&self, context: DaemonContext) -> Result<Rc<Self::Os>> {
        features::trace_missing();
        priority::serve_file_systems();
        priority::keep_program_in_memory();
        info!(priority = ?priority::raise_thread(), "scheduling priority of the event loop");
        info!(limit = open_files::raise(), "open files");
        let program = std::env::current_exe().context("cannot find the path of this program")?;
        let watchdog = Command::new(&program);
        let volumes = VolumeOpener::new(&context, program);
        let reporter = Arc::downgrade(&context.reporter);
        let open: DataPathOpener<_> = Box::new(move |module| {
            if let Some(reporter) = reporter.upgrade() {
                for missing in features::missing_for(&module.config) {
                    let kind = EventKind::Warning(missing.to_string());
                    reporter.report(&Event { module: Some(module.id), kind });
                }
            }
            volumes.open(module).context("data path")
        });
        ServerOs::start(context, watchdog, open).map(Rc::new)
    }

    fn console(&self, context: ConsoleContext) -> Result<Option<RunningConsole>> {
        havre_console::start(context, &LinuxMachine).map(Some)
    }

    async fn set_up(&self, state_dir: &Path, ports: Ports) -> Result<()> {
        havre_console::await_cluster(state_dir, ports, &LinuxMachine, || self.ready()).await
    }

    fn ready(&self) {
        self.log_failure(self.service.ready());
    }

    fn alive(&self) {
        if self.service.watchdog_period().is_some() {
            self.log_failure(self.service.alive());
        }
        if self.stopping.load(Ordering::Relaxed) {
            self.log_failure(self.service.still_stopping());
        }
    }

    async fn stop_requested(&self) {
        let mut signals = self.signals.lock().await;
        if signals.is_none() {
            let both = [signal(SignalKind::terminate()), signal(SignalKind::interrupt())];
            let [Ok(terminate), Ok(interrupt)] = both else {
                warn!("signals cannot be received: stop the daemon with SIGKILL");
                return std::future::pending().await;
            };
            *signals = Some([terminate, interrupt]);
        }
        let [terminate, interrupt] = signals.as_mut().expect("set above");
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        self.stopping.store(true, Ordering::Relaxed);
        self.log_failure(self.service.stopping());
    }

    async fn exit_purpose(&self) -> ExitPurpose {
        let service = Arc::clone(&self.service);
        let asked = tokio::task::spawn_blocking(move || service.exit_purpose());
        asked.await.unwrap_or(ExitPurpose::Unknown)
    }

    fn outlives(&self, config: &ModuleConfig) -> bool {
        mounted_directories(config).is_empty() || kernel_gives_mounts()
    }

    fn leave(&self) {
        trace::flush();
        std::process::exit(0);
    }

    fn machine_start(&self) -> Option<String> {
        let machine = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        // A container can restart without its host rebooting, so also include the start time of PID
        // 1.
        let begun = clock::init_start_ticks().map(|it| it.to_string()).unwrap_or_default();
        Some(format!("{} {begun}", machine.trim()))
    }
}

/// Returns whether this kernel lets replicated applications survive a restart of the daemon.
pub fn kernel_gives_mounts() -> bool {
    // A security policy may forbid the probe and still allow mounts, so a new release also counts.
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    gives_mounts(&release) || features::fuse_resend().is_ok()
}

/// Returns whether this kernel release can hand a daemon's mounts over to the next daemon. That
/// needs Linux 6.9 or newer, or a backport.
fn gives_mounts(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|n| n.parse().unwrap_or(0));
    let version: (u32, u32) = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    version >= (6, 9)
}

pub(crate) fn mounted_directories(config: &ModuleConfig) -> Vec<PathBuf> {
    let mounted = config.rfs.iter().filter(|rfs| rfs.disk.kind == ReplicatedKind::Directory);
    let directories = mounted.flat_map(|rfs| &rfs.directories);
    directories.map(|directory| directory.dir.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_can_be_handed_over_on_linux_6_9_and_newer() {
        for (release, gives) in
            [("6.1.0-40-amd64", false), ("6.8.12", false), ("6.9-rc1", true), ("7.0.1", true)]
        {
            assert_eq!(gives_mounts(release), gives, "{release}");
        }
    }
}
