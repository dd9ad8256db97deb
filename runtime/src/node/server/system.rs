//! What differs between the operating systems of real servers.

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
        watchdog::Deadlines,
    },
};

/// The leaves of a [`ServerOs`](super::ServerOs). All calls come from the agent's thread.
#[expect(async_fn_in_trait, reason = "agents are single-threaded: futures need not be Send")]
pub trait ServerSystem: Sized + 'static {
    type Scripts: ScriptRunner;
    type Addresses: AddressSet;
    type Probes: SystemProbes;

    /// Counts from the boot, time asleep included.
    const CLOCK: fn() -> Instant;

    fn start(context: &DaemonContext) -> anyhow::Result<Self>;

    /// May return early, but not much later, even if the machine slept meanwhile.
    async fn sleep_until(&self, deadline: Instant) -> io::Result<()>;

    /// See [`Os::make_files`](crate::node::os::Os::make_files). Unlike the others, this is called on a
    /// thread that may block.
    fn make_files(_state_dir: &Path, _module: &InstalledModule) {}

    fn scripts(&self, place: ScriptPlace, sink: ScriptLineSink) -> io::Result<Self::Scripts>;

    fn addresses(&self, settings: VipSettings, allowed: AddressPermission) -> Self::Addresses;

    /// See [`Os::filter`](crate::node::os::Os::filter); `addresses` are the module's.
    async fn filter(
        &self,
        module: ModuleId,
        request: FilterRequest,
        addresses: Option<&Self::Addresses>,
    ) -> anyhow::Result<()>;

    fn filters(&self) -> FilterReader {
        FilterReader::none()
    }

    /// Learns which modules serve here, whenever the guard does.
    fn supervised(&self, _modules: &Deadlines) {}

    /// Begins a reboot, in which the service manager stops the modules first.
    fn reboot() -> io::Result<()>;
}
