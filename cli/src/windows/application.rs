//! `havre application` lets a module's scripts start, stop and check the Windows services that are
//! listed in the variable `SERVICES`.
//!
//! Scripts cannot easily do this themselves. In cmd.exe, the state of a service is reported in the
//! system's language. PowerShell starts too slowly for a checker.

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

/// How long the service manager may take to notice that a process was killed.
const KILL_LIMIT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
#[command(after_help = "Example, in start_prim.cmd: \"%SAFE%havre\" application start")]
pub(crate) struct ApplicationCommand {
    step: ApplicationStep,
    /// The names of the services, separated by commas. They start in this order.
    #[arg(long, env = "SERVICES")]
    services: String,
    /// The time limit in seconds for each service to start or stop.
    #[arg(long, env = "SERVICE_LIMIT_S", default_value_t = 270)]
    limit: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ApplicationStep {
    /// Start the services in order, and stop at the first failure.
    Start,
    /// Stop the services in reverse order.
    Stop,
    /// Kill the services that have not stopped.
    Kill,
    /// Fail unless all the services are running.
    Check,
    /// Fail unless all the services exist and have the startup type Manual.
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
            report(name, &error.to_string());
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
                bail!("{error}: install the service, or correct SERVICES")
            }
            service => service?,
        };
        let state = service.query_status().map_err(plain)?.current_state;
        let limit = Duration::from_secs(self.limit);
        match self.step {
            ApplicationStep::Start => {
                let advise = |error| anyhow!("does not start ({error}): see Windows' event log");
                start(&service, limit).map_err(advise)?;
                report(name, "started");
            }
            ApplicationStep::Stop | ApplicationStep::Kill if state == ServiceState::Stopped => {}
            ApplicationStep::Stop => match manager::stop(name, limit) {
                Ok(()) => report(name, "stopped"),
                Err(error) if is_code(&error, ERROR_DEPENDENT_SERVICES_RUNNING) => {
                    bail!(
                        "other services depend on this service: list them after this service in \
                        SERVICES"
                    )
                }
                Err(error) => bail!("does not stop: {error}"),
            },
            ApplicationStep::Kill => {
                let killed = manager::kill(name);
                let ended = manager::await_state(&service, ServiceState::Stopped, KILL_LIMIT);
                ended.or_else(|late| killed.and(Err(late)))?;
                report(name, "killed");
            }
            ApplicationStep::Check => {
                ensure!(state == ServiceState::Running, "the service is in state {state:?}")
            }
            ApplicationStep::Confcheck => check_settings(name, &service)?,
        }
        Ok(())
    }
}

fn report(name: &str, text: &str) {
    // Ignore print errors. The remaining services must be stopped even if the disk that holds the
    // log is full.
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
        report(
            name,
            "warning: Windows has its own recovery actions for this service: in the service's \
             Properties, on the Recovery tab, choose \"Take no action\"",
        );
    }
    ensure!(
        service.query_config().map_err(plain)?.start_type == ServiceStartType::OnDemand,
        "only Havre may start this service: run Set-Service {} -StartupType Manual",
        quoted(name)
    );
    Ok(())
}
