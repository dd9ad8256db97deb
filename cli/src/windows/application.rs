//! `havre application`: what the scripts of a module do with the services in their variable
//! `SERVICES`. cmd.exe cannot tell the state of a service in every language, and PowerShell is too
//! slow to start for a checker.

use std::{io, process::ExitCode, time::Duration};

use anyhow::{Result, anyhow, bail, ensure};
use clap::{Args, ValueEnum};
use havre_runtime::{system::host::quoted, terminal::print};
use havre_windows::{
    process::manager::{self, plain},
    win32::is_code,
};
use windows_service::service::{
    Service, ServiceAccess, ServiceActionType, ServiceStartType, ServiceState,
};
use windows_sys::Win32::Foundation::{
    ERROR_DEPENDENT_SERVICES_RUNNING, ERROR_SERVICE_ALREADY_RUNNING,
};

/// For the service manager to notice that a process was killed.
const KILL_LIMIT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
#[command(after_help = "Example, in start_prim.cmd: \"%SAFE%havre\" application start")]
pub(crate) struct ApplicationCommand {
    step: ApplicationStep,
    /// Their names in the order of their start, separated by commas.
    #[arg(long, env = "SERVICES")]
    services: String,
    /// Seconds in which each must start or stop.
    #[arg(long, env = "SERVICE_LIMIT_S", default_value_t = 270)]
    limit: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ApplicationStep {
    /// Start them in order, up to the first that fails.
    Start,
    /// Stop them in reverse order.
    Stop,
    /// Kill those that have not stopped.
    Kill,
    /// Fail unless all run.
    Check,
    /// Fail unless all are there and are started by hand.
    Confcheck,
}

impl ApplicationCommand {
    pub(crate) fn run(&self) -> Result<ExitCode> {
        let names = self.services.split(',').map(str::trim);
        let mut names: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
        ensure!(!names.is_empty(), "SERVICES names no service: correct it in userconfig.xml");
        if matches!(self.step, ApplicationStep::Stop | ApplicationStep::Kill) {
            names.reverse();
        }
        let mut code = ExitCode::SUCCESS;
        for name in names {
            let Err(error) = self.take_step(name) else { continue };
            tell(name, &error.to_string());
            code = ExitCode::FAILURE;
            if self.step == ApplicationStep::Start {
                break;
            }
        }
        Ok(code)
    }

    fn take_step(&self, name: &str) -> Result<()> {
        let service = match manager::open(name, ServiceAccess::START | ServiceAccess::QUERY_CONFIG)
        {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                bail!("{error}: install it, or correct SERVICES")
            }
            service => service?,
        };
        let state = service.query_status().map_err(plain)?.current_state;
        let limit = Duration::from_secs(self.limit);
        match self.step {
            ApplicationStep::Start => {
                let advise = |error| anyhow!("does not start ({error}): see Windows' event log");
                start(&service, limit).map_err(advise)?;
                tell(name, "started");
            }
            ApplicationStep::Stop | ApplicationStep::Kill if state == ServiceState::Stopped => {}
            ApplicationStep::Stop => match manager::stop(name, limit) {
                Ok(()) => tell(name, "stopped"),
                Err(error) if is_code(&error, ERROR_DEPENDENT_SERVICES_RUNNING) => {
                    bail!("other services need it: name them after it in SERVICES")
                }
                Err(error) => bail!("does not stop: {error}"),
            },
            ApplicationStep::Kill => {
                let killed = manager::kill(name);
                let ended = manager::await_state(&service, ServiceState::Stopped, KILL_LIMIT);
                ended.or_else(|late| killed.and(Err(late)))?;
                tell(name, "killed");
            }
            ApplicationStep::Check => ensure!(state == ServiceState::Running, "it is {state:?}"),
            ApplicationStep::Confcheck => check_settings(name, &service)?,
        }
        Ok(())
    }
}

fn tell(name: &str, text: &str) {
    // The other services must be stopped even when the disk of the log is full.
    let _ = print(&format!("{name}: {text}\n"));
}

fn start(service: &Service, limit: Duration) -> io::Result<()> {
    match service.start::<&str>(&[]).map_err(plain) {
        Err(error) if !is_code(&error, ERROR_SERVICE_ALREADY_RUNNING) => Err(error),
        _ => manager::await_state(service, ServiceState::Running, limit),
    }
}

fn check_settings(name: &str, service: &Service) -> Result<()> {
    let recovery = service.get_failure_actions().ok().and_then(|recovery| recovery.actions);
    if recovery.iter().flatten().any(|action| action.action_type != ServiceActionType::None) {
        tell(
            name,
            "warning: Windows too acts when it fails: set its recovery to \"Take no action\"",
        );
    }
    ensure!(
        service.query_config().map_err(plain)?.start_type == ServiceStartType::OnDemand,
        "its start must be left to Havre: Set-Service {} -StartupType Manual",
        quoted(name)
    );
    Ok(())
}
