//! `havre service` installs, restarts and removes the Windows service.

use std::{ffi::OsString, io, path::Path, process::ExitCode, time::Duration};

use anyhow::{Context, Result};
use clap::Subcommand;
use havre_runtime::{
    node::daemon::STOP_TIMEOUT,
    system::{
        host::SHOW_TRACE,
        store::{StateLock, open_private},
    },
    terminal::print,
};
use havre_windows::{
    daemon::{
        event_log,
        service::{COMMAND, MORE_TIME, NAME, RESTART_LOCK},
    },
    process::{
        ProcessHandle, ends_within,
        manager::{self, plain},
    },
    win32::rights,
};
use windows_service::{
    service::{
        Service, ServiceAccess, ServiceAction, ServiceActionType, ServiceErrorControl,
        ServiceFailureActions, ServiceFailureResetPeriod, ServiceInfo, ServiceStartType,
        ServiceState, ServiceType,
    },
    service_manager::{ServiceManager, ServiceManagerAccess},
};

const STOP_LIMIT: Duration = STOP_TIMEOUT.saturating_add(MORE_TIME);
/// How long Windows waits before it restarts the service after the first, second and any further
/// failure. The first delay is short, so that the daemon is back before its watchdog acts.
const RESTART_DELAYS_MS: [u64; 3] = [100, 1_000, 5_000];
/// After this long without a failure, Windows treats the next failure as the first one again.
const FAILURE_RESET_PERIOD: Duration = Duration::from_secs(60);

#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// Install or update the service, and start it.
    ///
    /// The service then starts with Windows, and restarts after a crash.
    #[command(after_help = "Examples:\n  havre service install\n  \
        havre service install --witness\n  havre service install -- --console-port 8443")]
    Install {
        /// Run `havre witness` instead of `havre daemon`.
        #[arg(long)]
        witness: bool,
        /// Options to pass to `havre daemon` or `havre witness`.
        #[arg(last = true)]
        options: Vec<OsString>,
    },
    /// Restart the daemon.
    ///
    /// Applications without replicated data keep running. The other applications are restarted.
    #[command(after_help = "Example: havre service restart")]
    Restart,
    /// Stop the service and its modules, and remove it. State and data are kept.
    #[command(after_help = "Example: havre service remove")]
    Remove,
}

impl ServiceCommand {
    pub(crate) fn run(self, state_dir: &Path) -> Result<ExitCode> {
        rights::require_administrator()?;
        let done = match self {
            Self::Install { witness: true, options } => install(state_dir, "witness", options),
            Self::Install { witness: false, options } => install(state_dir, "daemon", options),
            Self::Restart => restart(state_dir),
            Self::Remove => remove(),
        };
        done.with_context(|| format!("service {NAME}"))?;
        Ok(ExitCode::SUCCESS)
    }
}

fn install(state_dir: &Path, role: &str, options: Vec<OsString>) -> Result<()> {
    let state_dir = std::path::absolute(state_dir)?;
    let words = [COMMAND.into(), "--state-dir".into(), state_dir.clone().into(), role.into()];
    let launch_arguments = [words.to_vec(), options].concat();
    // Check the arguments now. Otherwise a mistake would show only at the next start, perhaps after
    // a power cut.
    crate::help::command().bin_name("havre").try_get_matches_from(&launch_arguments)?;
    rights::prepare_state(&state_dir)?;
    event_log::install_source().context("cannot register Havre as a source in the event log")?;
    let service = define(&ServiceInfo {
        name: NAME.into(),
        display_name: NAME.into(),
        service_type: ServiceType::OWN_PROCESS,
        start_type: ServiceStartType::AutoStart,
        error_control: ServiceErrorControl::Normal,
        executable_path: std::env::current_exe()?,
        launch_arguments,
        dependencies: Vec::new(),
        account_name: None,
        account_password: None,
    })
    .map_err(plain)?;
    if service.query_status().map_err(plain)?.current_state == ServiceState::Stopped {
        return start(&service);
    }
    print("The service Havre is already running. Changes apply after: havre service restart\n")
}

fn define(info: &ServiceInfo) -> windows_service::Result<Service> {
    let access = ServiceManagerAccess::CONNECT | ServiceManagerAccess::CREATE_SERVICE;
    let manager = ServiceManager::local_computer(None::<&str>, access)?;
    let service = match manager.open_service(NAME, ServiceAccess::ALL_ACCESS) {
        Ok(service) => service.change_config(info).map(|()| service)?,
        Err(_) => manager.create_service(info, ServiceAccess::ALL_ACCESS)?,
    };
    service.set_description("Keeps applications running when a server fails.")?;
    service.set_preshutdown_timeout(STOP_LIMIT)?;
    let restart = |delay| ServiceAction { action_type: ServiceActionType::Restart, delay };
    service.update_failure_actions(ServiceFailureActions {
        reset_period: ServiceFailureResetPeriod::After(FAILURE_RESET_PERIOD),
        reboot_msg: None,
        command: None,
        actions: Some(RESTART_DELAYS_MS.map(Duration::from_millis).map(restart).to_vec()),
    })?;
    Ok(service)
}

pub(super) fn start(service: &Service) -> Result<()> {
    let started = service.start::<&str>(&[]).map_err(plain);
    let runs =
        started.and_then(|()| manager::await_state(service, ServiceState::Running, MORE_TIME));
    runs.with_context(|| format!("the service does not start (`{SHOW_TRACE}` says why)"))?;
    print("The service Havre runs.\n")
}

/// Stops the service and waits until its process has exited. Only then are its ports and its lock
/// released.
pub(super) fn stop() -> Result<()> {
    let process = manager::status(NAME)?.process_id.map(ProcessHandle::open);
    print("Stopping the service Havre ...\n")?;
    manager::stop(NAME, STOP_LIMIT)?;
    if let Some(Ok(process)) = process {
        ends_within(&process, Some(MORE_TIME));
    }
    Ok(())
}

fn restart(state_dir: &Path) -> Result<()> {
    let service = manager::open(NAME, ServiceAccess::START);
    let service = service.context("create the service with `havre service install`")?;
    if service.query_status().map_err(plain)?.current_state != ServiceState::Stopped {
        let name = state_dir.display();
        anyhow::ensure!(
            StateLock::is_taken(state_dir),
            "the service does not use {name}: pass the service's --state-dir"
        );
        let sign = open_private(&state_dir.join(RESTART_LOCK))?;
        sign.lock()?;
        stop()?;
    }
    start(&service)
}

pub(super) fn remove() -> Result<()> {
    match manager::open(NAME, ServiceAccess::DELETE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        service => {
            stop()?;
            service?.delete().map_err(plain)?;
        }
    }
    event_log::remove_source().context("cannot unregister Havre as a source in the event log")?;
    print("The service Havre is removed. Its state and data were not deleted.\n")
}
