//! The agent's interface to the operating system. It is implemented for real servers (Linux and
//! Windows) and by the simulator.
//!
//! All futures run on one thread, need not be `Send`, and are dropped when the agent exits. A
//! failure of the environment is returned as a value ([`Outcome::Failed`]) and never causes a
//! panic.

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

/// The operating system services that one agent uses.
#[expect(async_fn_in_trait, reason = "agents are single-threaded: futures need not be Send")]
pub trait Os: 'static {
    /// Returns the time since this node booted, including any time spent suspended.
    fn now(&self) -> Instant;

    /// Sleeps until `deadline` or slightly later.
    ///
    /// Returning early is harmless, because the agent reads the clock again afterwards. Override
    /// this method if the boot clock can diverge from tokio's clock, as it does on a suspended
    /// machine or with simulated drift.
    async fn sleep_until(&self, deadline: Instant) {
        tokio::time::sleep(deadline.since(self.now())).await;
    }

    /// Reads the records that earlier runs saved. Called once, before the node makes any decision.
    ///
    /// # Errors
    /// The records cannot be read, and the agent does not start. The message gives the cause and
    /// the remedy.
    async fn load(&self) -> anyhow::Result<SavedState>;

    /// Writes a record durably. Returns [`Outcome::Done`] only when the record would survive a
    /// power cut.
    ///
    /// Called for one record at a time, in the order in which the writes were requested.
    async fn persist(&self, record: Record) -> Outcome;

    /// Runs a module's script in a new process group, and kills that group when the call times out.
    /// Several calls may be pending at the same time.
    async fn run_script(&self, module: ModuleId, call: ScriptCall) -> ScriptEnd;

    /// Kills all remaining processes that this module's scripts have started.
    async fn kill_scripts(&self, module: ModuleId) -> Outcome;

    /// Adds, removes or announces virtual IP addresses. A module's requests arrive one at a time
    /// and in order, except that a removal is issued immediately, even while another request is
    /// pending.
    async fn address(&self, module: ModuleId, request: AddressRequest) -> Outcome;

    /// Changes the packet filter for a module's virtual IP addresses. A module's requests arrive
    /// one at a time and in order. The exception is [`FilterRequest::Clear`], which is issued
    /// immediately and cancels any pending request of the same module.
    async fn filter(&self, module: ModuleId, request: FilterRequest) -> Outcome;

    /// Returns whether any of the `targets` replies to a ping within `limit`.
    async fn ping(&self, targets: Vec<IpAddr>, limit: Duration) -> bool;

    /// Runs one probe for a checker, with the timeout `limit`. Several probes may be pending at the
    /// same time. A checker's probes may be abandoned when [`unwatch`](Self::unwatch) is called for
    /// that checker.
    async fn probe(
        &self,
        module: ModuleId,
        checker: CheckerId,
        what: Probe,
        limit: Option<Duration>,
    ) -> Finding;

    /// Starts watching `what` for a checker. The first finding and every change are sent to the
    /// agent's inbox ([`Inbox::checked`](crate::node::agent::Inbox::checked)). Must not block.
    /// Anything that cannot be watched is only probed periodically.
    fn watch(&self, module: ModuleId, checker: CheckerId, what: Probe);

    /// Stops a checker's watch and kills its program. Must not block.
    fn unwatch(&self, module: ModuleId, checker: CheckerId);

    /// Reboots this machine at the request of a module. Must not block.
    fn reboot(&self, module: ModuleId);

    /// Executes a request to a module's data path. A module's requests arrive one at a time and in
    /// order. The exceptions are [`VolumeRequest::Fence`] and [`VolumeRequest::Probe`], which are
    /// issued immediately, even while another request of the same module is pending.
    async fn volume(&self, module: ModuleId, request: VolumeRequest) -> Outcome;

    /// Sends new deadlines to the watchdog process. Each listed module may run its application on
    /// this node until its deadline. `None` means that the module does not run its application. All
    /// changes that result from one input are passed in a single call. Must not block.
    fn watchdog(&self, changes: &[(ModuleId, Option<Instant>)]);

    /// Creates the files that the next [`install`](Self::install) or [`configure`](Self::configure)
    /// needs, so that those calls do not wait for the disk on the agent's thread. Failures are
    /// ignored here, because those calls report them.
    async fn make_files(&self, module: &InstalledModule) {
        let _ = module;
    }

    /// Allocates the resources of a module that is added while the node runs. Called before the
    /// node's state machine learns of the module.
    ///
    /// # Errors
    /// The message gives the cause and the remedy. No resources stay allocated for the module.
    async fn install(&self, module: &InstalledModule) -> anyhow::Result<()> {
        let _ = module;
        Ok(())
    }

    /// Releases the resources of a module that was removed from this node.
    async fn remove(&self, module: ModuleId) {
        let _ = module;
    }

    /// Updates the variables that scripts receive. Called after the configuration of a running
    /// module has changed. Of the settings that may change while a module runs, only these
    /// variables concern the operating system.
    fn configure(&self, module: &InstalledModule) {
        let _ = module;
    }

    /// Returns a reader for the counters of the packet filters. It works for as long as this `Os`
    /// exists.
    fn filters(&self) -> FilterReader {
        FilterReader::none()
    }

    /// Writes an event to the log and the tracing output. Must not block.
    fn notify(&self, event: &Event);
}
