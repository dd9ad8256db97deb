//! What the agent (the event loop of a node) needs from Windows: a timer, scripts, virtual IP
//! addresses, power management and reboot.

use std::{cell::Cell, io, time::Duration};

use havre_core::{filter::FilterRequest, ids::ModuleId, time::Instant};
use havre_runtime::{
    node::{daemon::DaemonContext, server::ServerSystem},
    system::{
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
    network::{IpHelper, vip::ModuleAddresses},
    process::{probe::WindowsProbes, script::WindowsScripts},
};

/// The longest single wait. Timers stop while the machine sleeps. With this limit, a deadline that
/// passed during the sleep is noticed soon after the machine wakes up.
const SLEEP_MAX: Duration = Duration::from_millis(250);
/// The reason code "Application: unstable" from the list in `shutdown /?`.
const REBOOT_REASON: &str = "4:6";

#[derive(Debug, Default)]
pub struct WindowsSystem {
    serves: Cell<bool>,
}

impl ServerSystem for WindowsSystem {
    type Scripts = WindowsScripts;
    type Addresses = ModuleAddresses<IpHelper>;
    type Probes = WindowsProbes;

    const CLOCK: fn() -> Instant = clock::now;

    fn start(_: &DaemonContext) -> anyhow::Result<Self> {
        Ok(Self::default())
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
        ModuleAddresses::start(IpHelper, settings, move || allowed.now())
    }

    async fn filter(
        &self,
        _: ModuleId,
        request: FilterRequest,
        _: Option<&Self::Addresses>,
    ) -> anyhow::Result<()> {
        if matches!(request, FilterRequest::Set(table) if !table.interfaces.is_empty()) {
            anyhow::bail!("Windows nodes cannot share an address: use a load balancer");
        }
        Ok(())
    }

    /// While the machine serves a module, keeps Windows from putting it to sleep for being idle. A
    /// user can still put the machine to sleep.
    fn supervised(&self, modules: &Deadlines) {
        let serves = !modules.is_empty();
        if self.serves.replace(serves) != serves {
            let needed = if serves { ES_SYSTEM_REQUIRED } else { 0 };
            // SAFETY: the function takes only flags.
            unsafe { SetThreadExecutionState(ES_CONTINUOUS | needed) };
        }
    }

    fn reboot() -> io::Result<()> {
        let words = ["/r", "/f", "/t", "0", "/d", REBOOT_REASON, "/c", "Havre: automatic_reboot"];
        windows_tool("shutdown.exe").args(words).spawn().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_is_kept_awake_only_while_it_serves() {
        let awake_after = |changes: &[&Deadlines]| {
            let system = WindowsSystem::default();
            changes.iter().for_each(|modules| system.supervised(modules));
            // SAFETY: the function takes only flags. It returns the previous flags.
            unsafe { SetThreadExecutionState(ES_CONTINUOUS) & ES_SYSTEM_REQUIRED != 0 }
        };
        let serving = Deadlines::from([(ModuleId(1), Instant::FAR_FUTURE)]);
        assert!(!awake_after(&[&serving, &Deadlines::new()]));
        assert!(awake_after(&[&serving]));
    }
}
