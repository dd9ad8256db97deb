//! The parts of a real server that differ between Linux and Windows.

use std::{io, path::Path};

use havre_core::{filter::FilterRequest, ids::ModuleId, time::Instant};

use crate::{
    node::daemon::DaemonContext,
    packages::InstalledModule,
    system::{
        filter::FilterReader,
        probe::SystemProbes,
        script::{ScriptLineSink, ScriptPlace, ScriptRunner},
        vip::{AddressPermission, AddressSet, VipSettings},
        watchdog::{self, DeadlineMemory, Deadlines},
    },
};

/// The system-specific parts of a [`ServerOs`](super::ServerOs). All calls come from the agent's
/// thread.
#[expect(async_fn_in_trait, reason = "agents are single-threaded: futures need not be Send")]
pub trait ServerSystem: Sized + 'static {
    type Scripts: ScriptRunner;
    type Addresses: AddressSet;
    type Probes: SystemProbes;

    /// Returns the time since boot, including any time spent suspended.
    const CLOCK: fn() -> Instant;

    fn start(context: &DaemonContext) -> anyhow::Result<Self>;

    /// Makes the memory through which the watchdog gets its deadlines.
    fn deadline_memory() -> Option<DeadlineMemory> {
        watchdog::in_memory()
    }

    /// Sleeps until `deadline`. It may return early, but must not return much later, even if the
    /// machine was suspended meanwhile.
    async fn sleep_until(&self, deadline: Instant) -> io::Result<()>;

    /// See [`Os::make_files`](crate::node::os::Os::make_files). Unlike the other methods, this one
    /// is called on a thread that may block.
    fn make_files(_state_dir: &Path, _module: &InstalledModule) {}

    fn scripts(&self, place: ScriptPlace, sink: ScriptLineSink) -> io::Result<Self::Scripts>;

    fn addresses(&self, settings: VipSettings, allowed: AddressPermission) -> Self::Addresses;

    /// See [`Os::filter`](crate::node::os::Os::filter). `addresses` are the module's virtual IP
    /// addresses.
    async fn filter(
        &self,
        module: ModuleId,
        request: FilterRequest,
        addresses: Option<&Self::Addresses>,
    ) -> anyhow::Result<()>;

    fn filters(&self) -> FilterReader {
        FilterReader::none()
    }

    /// Called each time the watchdog is updated. The argument lists the modules that run their
    /// application on this node.
    fn supervised(&self, _modules: &Deadlines) {}

    /// Starts a reboot. The service manager stops the modules before the machine goes down.
    fn reboot() -> io::Result<()>;
}
