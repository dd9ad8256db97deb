//! What the agent asks of the operating system. Implemented by Linux and by the simulator.
//!
//! All futures run on one thread, need not be `Send`, and are dropped when the agent ends. A fault
//! of the environment is a value ([`Outcome::Failed`]), never a panic.

use std::{net::IpAddr, time::Duration};

use havre_core::{
    effect::{AddressRequest, Outcome, Record, SavedState, ScriptCall, ScriptEnd, VolumeRequest},
    event::Event,
    filter::FilterRequest,
    ids::{CheckerId, ModuleId},
    probe::{Finding, Probe},
    time::Instant,
};

use crate::{packages::InstalledModule, system::filter::FilterReader};

/// The operating system under one agent.
#[expect(async_fn_in_trait, reason = "agents are single-threaded: futures need not be Send")]
pub trait Os: 'static {
    /// The present moment on this node's boot clock, time asleep included.
    fn now(&self) -> Instant;

    /// Returns at `deadline` or a little later.
    ///
    /// The agent reads the clock again afterwards, so that returning early is harmless. A system
    /// whose boot clock runs apart from tokio's (suspended machine, simulated drift) overrides
    /// this.
    async fn sleep_until(&self, deadline: Instant) {
        tokio::time::sleep(deadline.since(self.now())).await;
    }

    /// Reads what earlier runs made durable. Called once, before anything is decided.
    ///
    /// # Errors
    /// The records cannot be read; the text says why and what to do. The agent does not start.
    async fn load(&self) -> anyhow::Result<SavedState>;

    /// Makes a record durable. [`Outcome::Done`] only after it would survive a power cut.
    ///
    /// Called for one record at a time, in the order of the orders.
    async fn persist(&self, record: Record) -> Outcome;

    /// Runs a script of a module in a process group of its own, and kills that group at the
    /// call's limit. Several calls may be pending at once.
    async fn run_script(&self, module: ModuleId, call: ScriptCall) -> ScriptEnd;

    /// Kills every process that scripts of this module started and that still runs.
    async fn kill_scripts(&self, module: ModuleId) -> Outcome;

    /// Sets, removes or announces virtual addresses. One request of a module at a time, in order.
    async fn address(&self, module: ModuleId, request: AddressRequest) -> Outcome;

    /// Changes how packets to virtual addresses are judged. One request of a module at a time, in
    /// order, with one exception: [`FilterRequest::Clear`] is asked at once, even while another
    /// request of the same module is pending, which is then void.
    async fn filter(&self, module: ModuleId, request: FilterRequest) -> Outcome;

    /// Whether any of these hosts answers within `limit`.
    async fn ping(&self, targets: Vec<IpAddr>, limit: Duration) -> bool;

    /// Makes one probe of a checker, for at most `limit`. Several may be pending at once; those of
    /// a checker may be given up when [`unwatch`](Self::unwatch) is called for it.
    async fn probe(
        &self,
        module: ModuleId,
        checker: CheckerId,
        what: Probe,
        limit: Option<Duration>,
    ) -> Finding;

    /// Begins to watch something for a checker: what is found, at first and whenever it changes, is
    /// put into the agent's inbox ([`Inbox::checked`](crate::node::agent::Inbox::checked)). Must return
    /// at once; what cannot be watched is only probed from time to time.
    fn watch(&self, module: ModuleId, checker: CheckerId, what: Probe);

    /// Ends the watch of a checker, and kills its program. Must return at once.
    fn unwatch(&self, module: ModuleId, checker: CheckerId);

    /// Reboots this machine because of a module. Must return at once.
    fn reboot(&self, module: ModuleId);

    /// Carries out an order to a module's data path. One request of a module at a time, in
    /// order, except that [`VolumeRequest::Fence`] and [`VolumeRequest::Probe`] are asked at once,
    /// even while another request of the same module is pending.
    async fn volume(&self, module: ModuleId, request: VolumeRequest) -> Outcome;

    /// Tells the independent guard until when some modules may serve here; `None`: the module does
    /// not serve. Called once for all changes that follow from one input. Must return at once.
    fn watchdog(&self, changes: &[(ModuleId, Option<Instant>)]);

    /// Makes the files that [`install`](Self::install) or [`configure`](Self::configure) needs
    /// next, so that these do not wait for a disk on the agent's thread. They report failures.
    async fn make_files(&self, module: &InstalledModule) {
        let _ = module;
    }

    /// Prepares what a module needs that is added while the node runs. Called before the node
    /// learns of the module.
    ///
    /// # Errors
    /// The text says why and what to do. Nothing is held for the module then.
    async fn install(&self, module: &InstalledModule) -> anyhow::Result<()> {
        let _ = module;
        Ok(())
    }

    /// Releases what is held for a module that was removed from this node.
    async fn remove(&self, module: ModuleId) {
        let _ = module;
    }

    /// Takes the new variables for scripts, after the configuration of a running module has
    /// changed. No other setting that may change while a module runs concerns the operating system.
    fn configure(&self, module: &InstalledModule) {
        let _ = module;
    }

    /// Reads the counters of packet filters, for as long as this operating system lives.
    fn filters(&self) -> FilterReader {
        FilterReader::none()
    }

    /// Takes an event, for the log and the trace. Must return at once.
    fn notify(&self, event: &Event);
}
