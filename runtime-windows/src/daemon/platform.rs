//! The Windows half of the daemon: its clock, service manager, watchdog and console, and the
//! modules' data paths.

use std::{
    cell::OnceCell,
    os::windows::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    rc::Rc,
};

use anyhow::{Context, Result};
use havre_core::{config::module::ModuleConfig, time::Instant};
use havre_runtime::{
    api::PipeMaker,
    network::cluster::random,
    node::{
        daemon::{ConsoleContext, DaemonContext, ExitPurpose, Platform, Ports, RunningConsole},
        server::ServerOs,
    },
};
use windows_sys::Win32::System::{Registry::REG_OPTION_VOLATILE, Threading::DETACHED_PROCESS};

use crate::{
    daemon::{clock, os::WindowsSystem, service, setup::WindowsMachine},
    process,
    storage::disk::{self, WindowsVolume},
    win32::{registry::RegistryKey, rights},
};

/// A volatile registry key. Windows keeps it only in memory, so a reboot removes it.
const BOOT_KEY: &str = r"SOFTWARE\Havre.Boot";

/// The implementation of [`Platform`] for Windows.
#[derive(Debug)]
pub struct WindowsPlatform {
    state_dir: OnceCell<PathBuf>,
}

impl WindowsPlatform {
    /// Installs the handler for Ctrl+C, which stops the daemon.
    pub fn install() -> Self {
        service::stop_at_ctrl_c();
        Self { state_dir: OnceCell::new() }
    }
}

impl Platform for WindowsPlatform {
    type Os = ServerOs<WindowsSystem, WindowsVolume>;

    const PIPES: PipeMaker = rights::private_pipe;

    fn clock(&self) -> fn() -> Instant {
        clock::now
    }

    async fn os(&self, context: DaemonContext) -> Result<Rc<Self::Os>> {
        process::raise_thread();
        self.state_dir.get_or_init(|| context.state_dir.clone());
        let mut watchdog =
            Command::new(std::env::current_exe().context("cannot find the path of this program")?);
        // Detach the watchdog from the daemon's console window, because closing that window would
        // kill the watchdog too.
        watchdog.creation_flags(DETACHED_PROCESS).stderr(Stdio::null());
        let open = disk::opener(&context);
        ServerOs::start(context, watchdog, open).map(Rc::new)
    }

    fn console(&self, context: ConsoleContext) -> Result<Option<RunningConsole>> {
        havre_console::start(context, &WindowsMachine).map(Some)
    }

    async fn set_up(&self, state_dir: &Path, ports: Ports) -> Result<()> {
        havre_console::await_cluster(state_dir, ports, &WindowsMachine, service::ready).await
    }

    fn ready(&self) {
        service::ready();
    }

    fn alive(&self) {
        service::alive();
    }

    async fn stop_requested(&self) {
        service::stop_requested().await;
    }

    async fn exit_purpose(&self) -> ExitPurpose {
        match self.state_dir.get() {
            Some(state_dir) if service::is_restarted(state_dir) => ExitPurpose::Restart,
            _ => ExitPurpose::Stop,
        }
    }

    fn outlives(&self, config: &ModuleConfig) -> bool {
        config.rfs.is_none()
    }

    fn leave(&self) {
        service::stopped();
        std::process::exit(0);
    }

    fn machine_start(&self) -> Option<String> {
        boot_number().map(|number| number.to_string())
    }
}

/// Returns a random number that identifies this boot. The first call after a boot generates the
/// number. The boot time cannot be used instead, because it changes when the clock is set.
fn boot_number() -> Option<u64> {
    let key = RegistryKey::create(BOOT_KEY, REG_OPTION_VOLATILE).ok()?;
    key.number("Number").ok().or_else(|| {
        let number = u64::from_be_bytes(random().ok()?);
        key.set_number("Number", number).ok().map(|()| number)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_boot_keeps_its_number() {
        assert_eq!(boot_number().expect("drawn"), boot_number().expect("read"));
    }
}
