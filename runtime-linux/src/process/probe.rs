//! The Linux implementation of probes. Checkers use probes to monitor an application. A probe can
//! run a program, look for processes, check a service or an address, or ping a host.

mod address;
mod client_network;
mod client_paths;
mod clients;
mod handshakes;
mod home;
mod processes;
mod program;
mod service;

use std::{io, net::IpAddr, path::PathBuf, time::Duration};

use havre_core::probe::{AskedHosts, Finding};
use havre_runtime::{
    node::server::on_a_thread,
    system::{
        probe::{CheckerKey, ProbeError, SystemProbes, processes::ProcessOrigin},
        script::ScriptPlace,
    },
};
pub use processes::signal;
use processes::{LinuxProcesses, ProcessPattern};

use crate::{network::ping, process::script::ModuleScripts};

#[derive(Debug, Default)]
pub struct LinuxProbes(program::CheckerPrograms);

impl SystemProbes for LinuxProbes {
    type Programs = ModuleScripts;
    type Processes = LinuxProcesses;

    fn ping(targets: &[IpAddr], limit: Duration) -> bool {
        ping::any_answers(targets, limit)
    }

    fn programs(place: ScriptPlace) -> Self::Programs {
        ModuleScripts::without_output(place)
    }

    async fn run(
        &self,
        asker: CheckerKey,
        exec: &str,
        args: &[String],
        programs: &Self::Programs,
        limit: Option<Duration>,
    ) -> Finding {
        self.0.run(asker, exec, args, programs.place(), limit).await
    }

    async fn repair(
        &self,
        asker: CheckerKey,
        exec: &str,
        programs: &Self::Programs,
        limit: Option<Duration>,
    ) -> Finding {
        self.0.repair(asker, exec, programs, limit).await
    }

    fn kill(&self, asker: CheckerKey) {
        self.0.kill(asker);
    }

    fn processes(
        name: &str,
        name_regex: Option<&str>,
        arg_regex: Option<&str>,
        origin: ProcessOrigin,
        programs: Option<&Self::Programs>,
    ) -> Result<Self::Processes, ProbeError> {
        let pattern = ProcessPattern::new(name, name_regex, arg_regex)?;
        Ok(LinuxProcesses { pattern, origin, account: programs.map(ModuleScripts::account) })
    }

    async fn has_script_processes(programs: &Self::Programs) -> io::Result<bool> {
        let account = programs.account();
        on_a_thread(move || Ok(!account.processes()?.is_empty())).await
    }

    fn service(name: &str) -> Finding {
        service::state(name)
            .map_or_else(|error| Finding::Unable(error.to_string()), |state| state.found)
    }

    fn has_stopped(service: &str) -> bool {
        service::state(service).is_ok_and(|state| state.has_stopped)
    }

    async fn watch_service(name: String, report: impl Fn(Finding)) {
        service::watch(name, report).await;
    }

    fn client_network(asked: &AskedHosts) -> Finding {
        client_network::probe(asked).unwrap_or_else(|error| Finding::Unable(error.to_string()))
    }

    fn link_of(addr: IpAddr) -> Finding {
        address::link_of(addr)
    }

    fn is_set(addr: IpAddr) -> Finding {
        address::is_set(addr)
    }

    fn held(addr: IpAddr) -> Finding {
        address::held(addr)
    }

    async fn watch_network(
        look: impl Fn() -> Finding + Clone + Send + 'static,
        report: impl Fn(Finding),
    ) {
        address::watch(look, report).await;
    }
}

/// Reboots this machine. The service manager stops the modules first.
///
/// # Errors
/// Fails if neither `systemctl` nor `reboot` can be started.
pub fn reboot() -> io::Result<()> {
    let program = ["/usr/bin/systemctl", "/bin/systemctl", "/sbin/reboot", "/usr/sbin/reboot"]
        .map(PathBuf::from)
        .into_iter()
        .find(|program| program.exists())
        .ok_or_else(|| io::Error::other("neither systemctl nor reboot is installed"))?;
    let mut command = std::process::Command::new(&program);
    if program.ends_with("systemctl") {
        command.arg("reboot");
    }
    command.spawn().map(drop)
}
