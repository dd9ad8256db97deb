//! Questions of checkers. Those that need nothing but sockets are answered here, the others by
//! [`SystemProbes`].

mod checkers;
mod error;
mod health;
pub(crate) mod names;
mod neighbour;
mod ping;
pub mod processes;
mod tcp;

use std::{net::IpAddr, time::Duration};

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

/// Limit of a probe whose checker sets none.
const LIMIT_DEFAULT: Duration = Duration::from_secs(5);

pub type CheckerKey = (ModuleId, CheckerId);

/// What checkers ask of the operating system. Answers that are not `async` may block.
#[expect(async_fn_in_trait, reason = "agents are single-threaded: futures need not be Send")]
pub trait SystemProbes: Default + 'static {
    /// What it takes to run the programs of one module.
    type Programs;
    type Processes: ProcessSearch;

    /// Whether any of these hosts answers an echo request.
    fn ping(targets: &[IpAddr], limit: Duration) -> bool;

    fn programs(place: ScriptPlace) -> Self::Programs;

    /// Runs a checker's program to its end or its limit, and kills what it leaves behind.
    async fn run(
        &self,
        asker: CheckerKey,
        exec: &str,
        args: &[String],
        programs: &Self::Programs,
        limit: Option<Duration>,
    ) -> Finding;

    /// As `run`; what a successful program leaves behind belongs to the module.
    async fn repair(
        &self,
        asker: CheckerKey,
        exec: &str,
        programs: &Self::Programs,
        limit: Option<Duration>,
    ) -> Finding;

    /// Kills the program of a checker, if it runs. Returns at once.
    fn kill(&self, asker: CheckerKey);

    /// The error says which expression is wrong.
    fn processes(
        name: &str,
        name_regex: Option<&str>,
        arg_regex: Option<&str>,
        origin: ProcessOrigin,
        programs: Option<&Self::Programs>,
    ) -> Result<Self::Processes, ProbeError>;

    fn service(name: &str) -> Finding;

    /// Reports the state of a service, at first and when it changes.
    async fn watch_service(name: String, report: impl Fn(Finding));

    /// Whether the card with this address, or else with its network, has a link.
    fn link_of(addr: IpAddr) -> Finding;

    fn is_set(addr: IpAddr) -> Finding;

    /// Whether an address is set here, and no other host answers for it.
    fn held(addr: IpAddr) -> Finding;

    /// Reports what `look` finds, at first and when cards or addresses have changed it.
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
    /// Only lists them.
    Test,
    /// Asks them to end.
    #[value(name = "terminate", alias = "15")]
    Terminate,
    /// Ends them.
    #[value(name = "9")]
    Kill,
}
