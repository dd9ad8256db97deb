//! Probes: the tests that a module's checkers run, such as connecting to a TCP port or looking for
//! a process. Probes that need only sockets are implemented here. The others are delegated to
//! [`SystemProbes`].

mod checkers;
mod error;
mod fallback;
mod health;
pub(crate) mod names;
mod neighbour;
mod ping;
pub mod processes;
mod tcp;

use std::{io, net::IpAddr, time::Duration};

pub(crate) use checkers::Probes;
use havre_core::{
    ids::{CheckerId, ModuleId},
    probe::Finding,
};
pub use health::module;
pub use neighbour::module_of_node;
use processes::{ProcessOrigin, ProcessSearch};
pub use tcp::connects;

pub use self::error::ProbeError;
use crate::system::script::ScriptPlace;

/// The timeout of a probe whose checker does not set one.
const LIMIT_DEFAULT: Duration = Duration::from_secs(5);

pub type CheckerKey = (ModuleId, CheckerId);

/// The probes that depend on the operating system. Methods that are not `async` may block.
#[expect(async_fn_in_trait, reason = "agents are single-threaded: futures need not be Send")]
pub trait SystemProbes: Default + 'static {
    /// The context needed to run the programs of one module.
    type Programs;
    type Processes: ProcessSearch;

    /// Returns whether any of the `targets` replies to an ICMP echo request.
    fn ping(targets: &[IpAddr], limit: Duration) -> bool;

    fn programs(place: ScriptPlace) -> Self::Programs;

    /// Runs a checker's program until it exits or times out, and kills any processes that it leaves
    /// behind.
    async fn run(
        &self,
        asker: CheckerKey,
        exec: &str,
        args: &[String],
        programs: &Self::Programs,
        limit: Option<Duration>,
    ) -> Finding;

    /// Like `run`, but for a repair program. If the program succeeds, the processes that it leaves
    /// behind become part of the module.
    async fn repair(
        &self,
        asker: CheckerKey,
        exec: &str,
        programs: &Self::Programs,
        limit: Option<Duration>,
    ) -> Finding;

    /// Kills a checker's program if it is running. Does not block.
    fn kill(&self, asker: CheckerKey);

    /// Prepares a search for processes. If a regular expression is invalid, the error names it.
    fn processes(
        name: &str,
        name_regex: Option<&str>,
        arg_regex: Option<&str>,
        origin: ProcessOrigin,
        programs: Option<&Self::Programs>,
    ) -> Result<Self::Processes, ProbeError>;

    /// Returns whether a process runs that one of the module's scripts has started.
    async fn has_script_processes(programs: &Self::Programs) -> io::Result<bool>;

    fn service(name: &str) -> Finding;

    /// Returns whether the service is installed, and is known to be neither running nor starting.
    fn has_stopped(service: &str) -> bool;

    /// Reports the initial state of a service and every later change.
    async fn watch_service(name: String, report: impl Fn(Finding));

    /// Checks the link of the network interface that has `addr`. If no interface has that address,
    /// checks the interface whose subnet contains it.
    fn link_of(addr: IpAddr) -> Finding;

    /// Runs [`Probe::ClientNetwork`](havre_core::probe::Probe::ClientNetwork).
    fn client_network(_asked: &havre_core::probe::AskedHosts) -> Finding {
        Finding::Unable("this system cannot probe the clients' network".to_owned())
    }

    fn is_set(addr: IpAddr) -> Finding;

    /// Checks that `addr` is set on this machine and that no other host uses it.
    fn held(addr: IpAddr) -> Finding;

    /// Calls `look` and reports the result. Does so again whenever network interfaces or addresses
    /// change.
    async fn watch_network(
        look: impl Fn() -> Finding + Clone + Send + 'static,
        report: impl Fn(Finding),
    );
}

async fn first_address(name: &str) -> Result<IpAddr, ProbeError> {
    let found = names::addresses(name, 0).await?;
    found.first().map(|found| found.ip()).ok_or_else(|| ProbeError::NoAddress(name.to_owned()))
}

/// What `havre kill` does to the processes that it finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum KillLevel {
    /// Only lists the processes.
    Test,
    /// Asks the processes to exit.
    #[value(name = "terminate", alias = "15")]
    Terminate,
    /// Kills the processes.
    #[value(name = "9")]
    Kill,
}
