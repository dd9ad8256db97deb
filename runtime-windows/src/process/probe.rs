//! The probes that checkers use on Windows: they test and watch processes, services, programs,
//! interfaces and addresses.

mod processes;
mod program;
mod service;

use std::{io, net::IpAddr, time::Duration};

use havre_core::probe::Finding;
use havre_runtime::{
    node::server::on_a_thread,
    system::{
        probe::{CheckerKey, ProbeError, SystemProbes, processes::ProcessOrigin},
        script::ScriptPlace,
    },
};

pub use self::processes::kill;
use self::{
    processes::WindowsProcesses,
    program::{ProgramKind, RunningPrograms},
};
use super::job::Job;
use crate::network::{self, AddressStanding, IpHelper, NetworkSnapshot, NetworkStack, ping};

#[derive(Debug, Default)]
pub struct WindowsProbes(RunningPrograms);

impl SystemProbes for WindowsProbes {
    type Programs = ScriptPlace;
    type Processes = WindowsProcesses;

    fn ping(targets: &[IpAddr], limit: Duration) -> bool {
        ping::any_answers(targets, limit)
    }

    fn programs(place: ScriptPlace) -> ScriptPlace {
        place
    }

    async fn run(
        &self,
        asker: CheckerKey,
        exec: &str,
        args: &[String],
        place: &ScriptPlace,
        limit: Option<Duration>,
    ) -> Finding {
        self.0.run(asker, exec, ProgramKind::Checker(args.to_vec()), place, limit).await
    }

    async fn repair(
        &self,
        asker: CheckerKey,
        exec: &str,
        place: &ScriptPlace,
        limit: Option<Duration>,
    ) -> Finding {
        self.0.run(asker, exec, ProgramKind::Repair, place, limit).await
    }

    fn kill(&self, asker: CheckerKey) {
        self.0.kill(asker);
    }

    fn processes(
        name: &str,
        name_regex: Option<&str>,
        arg_regex: Option<&str>,
        origin: ProcessOrigin,
        _: Option<&ScriptPlace>,
    ) -> Result<WindowsProcesses, ProbeError> {
        WindowsProcesses::new(name, name_regex, arg_regex, origin)
    }

    async fn has_script_processes(place: &ScriptPlace) -> io::Result<bool> {
        let user_var = place.user_var.clone();
        on_a_thread(move || Ok(!Job::of_module(&user_var)?.processes()?.is_empty())).await
    }

    fn service(name: &str) -> Finding {
        service::state(name).0
    }

    fn has_stopped(service: &str) -> bool {
        service::has_stopped(service)
    }

    async fn watch_service(name: String, report: impl Fn(Finding)) {
        service::watch(name, report).await;
    }

    fn link_of(addr: IpAddr) -> Finding {
        on_network(|network| {
            let near = network.find(addr).or_else(|| network.beside(addr, None));
            match near.and_then(|near| network.nic(near.nic)) {
                Some(nic) if nic.has_link => Finding::Up,
                Some(nic) => Finding::Down(format!("{} has no link", nic.name)),
                None => Finding::Unable(format!("no network interface has {addr} or its network")),
            }
        })
    }

    fn is_set(addr: IpAddr) -> Finding {
        on_network(|network| match network.find(addr).map(|address| address.standing) {
            None => Finding::Down(format!("{addr} is not set here")),
            Some(AddressStanding::Duplicate) => Finding::Down(format!("another host has {addr}")),
            Some(_) => Finding::Up,
        })
    }

    /// Returns the result of Windows' own duplicate address detection. No further check is
    /// possible, because Windows refuses to send ARP requests for one of its own addresses.
    fn held(addr: IpAddr) -> Finding {
        Self::is_set(addr)
    }

    async fn watch_network(
        look: impl Fn() -> Finding + Clone + Send + 'static,
        report: impl Fn(Finding),
    ) {
        let mut reported = None;
        loop {
            let changed = network::changes().notified();
            let finding = on_a_thread(look.clone()).await;
            if reported.replace(finding.clone()).as_ref() != Some(&finding) {
                report(finding);
            }
            changed.await;
        }
    }
}

fn on_network(judge: impl FnOnce(NetworkSnapshot) -> Finding) -> Finding {
    IpHelper.read().map_or_else(
        |error| Finding::Unable(format!("cannot list the network interfaces: {error}")),
        judge,
    )
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn the_loopback_is_up_and_an_address_on_no_interface_is_not() {
        let (own, unassigned) =
            ([127, 0, 0, 1].into(), "2001:db8::77".parse().expect("an address"));
        assert_eq!(WindowsProbes::link_of(own), Finding::Up);
        assert_eq!(WindowsProbes::held(own), Finding::Up);
        assert_matches!(WindowsProbes::link_of(unassigned), Finding::Unable(_));
        crate::testing::block_on(async {
            let (sender, mut findings) = tokio::sync::mpsc::unbounded_channel();
            let look = move || WindowsProbes::is_set(unassigned);
            let report = move |finding| drop(sender.send(finding));
            tokio::task::spawn_local(WindowsProbes::watch_network(look, report));
            assert_matches!(findings.recv().await, Some(Finding::Down(_)));
        });
    }
}
