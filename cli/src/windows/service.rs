//! `havre service`: makes, restarts and removes the Windows service.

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
/// Before each start after a failure. The first is short, so that the daemon is back before its
/// guard acts; the last is repeated for ever.
const RESTART_DELAYS_MS: [u64; 3] = [100, 1_000, 5_000];
/// After so long without a failure the delays begin anew.
const CALM: Duration = Duration::from_secs(60);

#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// Make the service, or change it, and start it. It starts with Windows and after a crash.
    #[command(after_help = "Examples:\n  havre service install\n  \
        havre service install --witness\n  havre service install -- --console-port 8443")]
    Install {
        /// Run `havre witness` instead of `havre daemon`.
        #[arg(long)]
        witness: bool,
        /// Options for that command.
        #[arg(last = true)]
        options: Vec<OsString>,
    },
    /// Restart the daemon. Applications without replicated data go on; the others start again.
    #[command(after_help = "Example: havre service restart")]
    Restart,
    /// Stop the service and its modules, and remove it. State and data stay.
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
    // A mistake would otherwise show only at the next start, perhaps after a power cut.
    havre_console::COMMANDS.whole().bin_name("havre").try_get_matches_from(&launch_arguments)?;
    rights::prepare_state(&state_dir)?;
    event_log::install_source().context("its source in the event log")?;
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
    print("The service Havre runs already. Changes apply after: havre service restart\n")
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
        reset_period: ServiceFailureResetPeriod::After(CALM),
        reboot_msg: None,
        command: None,
        actions: Some(RESTART_DELAYS_MS.map(Duration::from_millis).map(restart).to_vec()),
    })?;
    Ok(service)
}

fn start(service: &Service) -> Result<()> {
    let started = service.start::<&str>(&[]).map_err(plain);
    let runs =
        started.and_then(|()| manager::await_state(service, ServiceState::Running, MORE_TIME));
    runs.with_context(|| format!("it does not start (`{SHOW_TRACE}` says why)"))?;
    print("The service Havre runs.\n")
}

/// Returns when the process has ended too, and with it its ports and its lock.
fn stop() -> Result<()> {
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
    let service = service.context("`havre service install` makes it")?;
    if service.query_status().map_err(plain)?.current_state != ServiceState::Stopped {
        let name = state_dir.display();
        anyhow::ensure!(
            StateLock::is_taken(state_dir),
            "it does not use {name}: give its --state-dir"
        );
        let sign = open_private(&state_dir.join(RESTART_LOCK))?;
        sign.lock()?;
        stop()?;
    }
    start(&service)
}

fn remove() -> Result<()> {
    match manager::open(NAME, ServiceAccess::DELETE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        service => {
            stop()?;
            service?.delete().map_err(plain)?;
        }
    }
    event_log::remove_source().context("its source in the event log")?;
    print("There is no service Havre any more. State and data are where they were.\n")
}
