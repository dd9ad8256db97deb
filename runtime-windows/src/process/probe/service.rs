//! Checks whether a Windows service is running, and watches for it to stop.
//!
//! If the service has its own process, the exit of that process is noticed immediately. A service
//! that shares its process with other services is polled twice a second.

use std::{future::pending, io, time::Duration};

use havre_core::probe::Finding;
use havre_runtime::node::server::on_a_thread;
use tokio::time::{sleep, timeout};
use windows_service::service::{ServiceExitCode, ServiceState};

use crate::process::{ProcessEnd, manager};

const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// The time that the service manager needs to notice that a process has exited.
const SETTLE: Duration = Duration::from_millis(20);

/// Returns the state of a service and, while the service is running, its PID.
pub(super) fn state(name: &str) -> (Finding, Option<u32>) {
    let found = match manager::status(name) {
        Ok(status) => match (status.current_state, status.exit_code) {
            (ServiceState::Running, _) => return (Finding::Up, status.process_id),
            (state, ServiceExitCode::Win32(0)) => Finding::Down(format!("{state:?}")),
            (state, ServiceExitCode::Win32(code) | ServiceExitCode::ServiceSpecific(code)) => {
                Finding::Down(format!("{state:?} (code {code})"))
            }
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Finding::Down(error.to_string()),
        Err(error) => Finding::Unable(format!("service {name}: {error}")),
    };
    (found, None)
}

pub(super) fn has_stopped(name: &str) -> bool {
    manager::status(name).is_ok_and(|status| status.current_state == ServiceState::Stopped)
}

pub(super) async fn watch(name: String, report: impl Fn(Finding)) {
    let mut reported = None;
    loop {
        let asked = name.clone();
        let (found, pid) = on_a_thread(move || state(&asked)).await;
        if reported.replace(found.clone()).as_ref() != Some(&found) {
            report(found);
        }
        let ended = async {
            let Some(Ok(end)) = pid.map(ProcessEnd::of) else { return pending().await };
            end.comes().await;
            sleep(SETTLE).await;
        };
        let _ = timeout(LOOK_PERIOD, ended).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_of_windows_is_up_and_a_missing_one_is_down() {
        crate::testing::until("it runs", || matches!(state("plugplay"), (Finding::Up, Some(_))));
        assert_eq!(state("no such").0, Finding::Down("there is no such service".to_owned()));
    }
}
