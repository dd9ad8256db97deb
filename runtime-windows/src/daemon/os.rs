//! What the agent (the event loop of a node) needs from Windows: a timer, scripts, virtual IP
//! addresses, packet filters, power management and reboot.

use std::{cell::Cell, io, sync::Arc, time::Duration};

use havre_core::{filter::FilterRequest, ids::ModuleId, time::Instant};
use havre_runtime::{
    node::{daemon::DaemonContext, server::ServerSystem},
    system::{
        filter::{
            FilterReader,
            filters::{FilterEventSink, PacketFilters},
        },
        script::{ScriptLineSink, ScriptPlace, windows_tool},
        vip::{AddressPermission, VipSettings},
        watchdog::Deadlines,
    },
};
use windows_sys::Win32::System::Power::{
    ES_CONTINUOUS, ES_SYSTEM_REQUIRED, SetThreadExecutionState,
};

use crate::{
    daemon::clock,
    network::{
        farm::{FilteredNetwork, WindowsFilters},
        vip::ModuleAddresses,
    },
    process::{probe::WindowsProbes, script::WindowsScripts},
};

/// The longest single wait. Timers stop while the machine sleeps. With this limit, a deadline that
/// passed during the sleep is noticed soon after the machine wakes up.
const SLEEP_MAX: Duration = Duration::from_millis(250);
/// The reason code "Application: unstable" from the list in `shutdown /?`.
const REBOOT_REASON: &str = "4:6";

#[derive(Debug)]
pub struct WindowsSystem {
    filters: Arc<PacketFilters>,
    serves: Cell<bool>,
}

impl ServerSystem for WindowsSystem {
    type Scripts = WindowsScripts;
    type Addresses = ModuleAddresses<FilteredNetwork>;
    type Probes = WindowsProbes;

    const CLOCK: fn() -> Instant = clock::now;

    fn start(context: &DaemonContext) -> anyhow::Result<Self> {
        let inbox = context.inbox.clone();
        let sink = FilterEventSink::new(move |module, event| inbox.filter_event(module, event));
        let filters = PacketFilters::start(WindowsFilters(context.peers.clone()), sink)?;
        Ok(Self { filters: Arc::new(filters), serves: Cell::new(false) })
    }

    fn deadline_memory() -> Option<havre_runtime::system::watchdog::DeadlineMemory> {
        crate::process::watchdog::deadline_memory()
    }

    async fn sleep_until(&self, deadline: Instant) -> io::Result<()> {
        while clock::now() < deadline {
            tokio::time::sleep(deadline.since(clock::now()).min(SLEEP_MAX)).await;
        }
        Ok(())
    }

    fn scripts(&self, place: ScriptPlace, sink: ScriptLineSink) -> io::Result<WindowsScripts> {
        WindowsScripts::new(place, sink)
    }

    fn addresses(&self, settings: VipSettings, allowed: AddressPermission) -> Self::Addresses {
        let network = FilteredNetwork(Arc::clone(&self.filters));
        ModuleAddresses::start(network, settings, move || allowed.now())
    }

    async fn filter(
        &self,
        module: ModuleId,
        request: FilterRequest,
        _: Option<&Self::Addresses>,
    ) -> anyhow::Result<()> {
        self.filters.request(module, request).await
    }

    fn filters(&self) -> FilterReader {
        self.filters.reader()
    }

    /// While the machine serves a module, keeps Windows from putting it to sleep for being idle. A
    /// user can still put the machine to sleep.
    fn supervised(&self, modules: &Deadlines) {
        keep_awake(&self.serves, modules);
    }

    fn reboot() -> io::Result<()> {
        let words = ["/r", "/f", "/t", "0", "/d", REBOOT_REASON, "/c", "Havre: automatic_reboot"];
        windows_tool("shutdown.exe").args(words).spawn().map(drop)
    }
}

/// `served` holds the result of the previous call.
fn keep_awake(served: &Cell<bool>, modules: &Deadlines) {
    let serves = !modules.is_empty();
    if served.replace(serves) != serves {
        let needed = if serves { ES_SYSTEM_REQUIRED } else { 0 };
        // SAFETY: the function takes only flags.
        unsafe { SetThreadExecutionState(ES_CONTINUOUS | needed) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_is_kept_awake_only_while_it_serves() {
        let awake_after = |changes: &[&Deadlines]| {
            let served = Cell::new(false);
            changes.iter().for_each(|modules| keep_awake(&served, modules));
            // SAFETY: the function takes only flags. It returns the previous flags.
            unsafe { SetThreadExecutionState(ES_CONTINUOUS) & ES_SYSTEM_REQUIRED != 0 }
        };
        let serving = Deadlines::from([(ModuleId(1), Instant::FAR_FUTURE)]);
        assert!(!awake_after(&[&serving, &Deadlines::new()]));
        assert!(awake_after(&[&serving]));
    }
}
