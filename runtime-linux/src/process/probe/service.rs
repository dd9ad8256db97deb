//! Probes whether a systemd unit is running, and detects when it stops.
//!
//! `systemctl show` gives the unit's state. When the unit's main process exits, a pidfd reports
//! that immediately, and systemd is queried again. A unit without a main process is polled
//! periodically.

use std::time::Duration;

use havre_core::probe::Finding;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::{task::spawn_blocking, time::sleep};

use crate::process::{
    service::{systemctl, systemctl::SystemctlError},
    waker::awaitable,
};

/// The timeout for systemd's reply.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// The polling interval while there is no main process to wait for.
const EMPTY_PERIOD: Duration = Duration::from_secs(2);
/// The time that systemd needs to notice that a process has exited.
const SETTLE: Duration = Duration::from_millis(5);

/// The state of a unit according to systemd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServiceState {
    pub(super) found: Finding,
    /// Whether the unit is installed, and is neither running nor starting.
    pub(super) has_stopped: bool,
    pid: Option<i32>,
}

pub(super) fn state(name: &str) -> Result<ServiceState, SystemctlError> {
    let what = "--property=LoadState,ActiveState,SubState,MainPID";
    let text = systemctl(&["show", what, "--", name], ANSWER_LIMIT)?;
    let parsed = read(&text);
    parsed.ok_or_else(|| SystemctlError::NoState(name.to_owned()))
}

fn read(text: &str) -> Option<ServiceState> {
    let value = |key: &str| {
        let mut pairs = text.lines().filter_map(|line| line.split_once('='));
        pairs.find(|(name, _)| *name == key).map(|(_, value)| value.to_owned()).unwrap_or_default()
    };
    let (load, active, sub) = (value("LoadState"), value("ActiveState"), value("SubState"));
    let pid = value("MainPID").parse().ok().filter(|pid| *pid > 0);
    let found = match (active.as_str(), load.as_str()) {
        ("", _) => return None,
        ("active" | "reloading" | "refreshing", _) => Finding::Up,
        (_, "not-found") => Finding::Down("there is no such unit".to_owned()),
        (_, "masked") => Finding::Down("the unit is masked: run `systemctl unmask`".to_owned()),
        _ => Finding::Down(format!("{active} ({sub})")),
    };
    let has_stopped = load == "loaded" && matches!(active.as_str(), "inactive" | "failed");
    Some(ServiceState { found, has_stopped, pid })
}

/// Reports the state of a unit at the start, and again whenever a change is detected.
pub(super) async fn watch(name: String, report: impl Fn(Finding)) {
    let mut last_reported = None;
    loop {
        let asked = name.clone();
        let Ok(state) = spawn_blocking(move || state(&asked)).await else { return };
        let (found, pid) = match state {
            Ok(state) => (state.found, state.pid),
            Err(error) => (Finding::Unable(error.to_string()), None),
        };
        let up = found == Finding::Up;
        if last_reported.as_ref() != Some(&found) {
            last_reported = Some(found.clone());
            report(found);
        }
        let descriptor = pid
            .filter(|_| up)
            .and_then(Pid::from_raw)
            .and_then(|pid| pidfd_open(pid, PidfdFlags::NONBLOCK).ok())
            .and_then(|descriptor| awaitable(descriptor).ok());
        match descriptor {
            Some(descriptor) => {
                let _ = descriptor.readable().await;
                sleep(SETTLE).await;
            }
            None => sleep(EMPTY_PERIOD).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn systemd_states_map_to_up_or_down() {
        let running = "LoadState=loaded\nActiveState=active\nSubState=running\nMainPID=42\n";
        assert_eq!(
            read(running),
            Some(ServiceState { found: Finding::Up, has_stopped: false, pid: Some(42) })
        );
        let failed = "LoadState=loaded\nActiveState=failed\nSubState=failed\nMainPID=0\n";
        let found = Finding::Down("failed (failed)".to_owned());
        assert_eq!(read(failed), Some(ServiceState { found, has_stopped: true, pid: None }));
        let absent = "LoadState=not-found\nActiveState=inactive\nSubState=dead\nMainPID=0\n";
        let absent = read(absent).expect("it is understood");
        assert!(!absent.has_stopped, "SERVICES may list the names of other distributions");
        assert_matches!(absent.found, Finding::Down(text) if text.contains("no such"));
        assert_eq!(read(""), None, "empty output does not mean that the unit is down");
    }
}
