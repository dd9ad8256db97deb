//! Probes the application's services and processes in place of a checker program that cannot run,
//! for example because its interpreter was uninstalled. A node without a partner would otherwise
//! never notice that the application has died.
//!
//! Like any probe, this one only reports a finding. The checker in `core` decides what follows.

use std::{cell::Cell, collections::BTreeSet, time::Duration};

use havre_core::{
    checks::settings::ChecksSettings,
    config::module::{CheckAction, CheckerConfig, ModuleConfig},
    ids::CheckerId,
    probe::Finding,
};
use tokio::time::{Instant, timeout};

use super::SystemProbes;
use crate::{node::server::on_a_thread, system::watchdog::started_services};

/// A failing checker program begins its output with these words if it lacks a tool of its own. The
/// exit status precedes them in the finding.
const CANNOT_PROBE: &str = ": cannot probe: ";
/// How long the service manager may take for all services together.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// A script's processes that end sooner may be mere helpers of the start.
const HELPER_LIFE_MAX: Duration = Duration::from_mins(1);

/// Whether the processes that the module's scripts have left behind are the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ApplicationHome {
    /// No probe has succeeded yet.
    Unknown {
        processes_since: Option<Instant>,
    },
    Scripts,
    /// The application has worked without such a process, for example as a container.
    Elsewhere,
}

impl ApplicationHome {
    fn after(self, finding: &Finding, has_processes: bool, now: Instant) -> Self {
        match (self, finding, has_processes) {
            (_, Finding::Up, true) => Self::Scripts,
            (_, Finding::Up, false) => Self::Elsewhere,
            (Self::Unknown { .. }, _, false) => Self::Unknown { processes_since: None },
            (Self::Unknown { processes_since }, _, true) => match processes_since.unwrap_or(now) {
                since if now - since >= HELPER_LIFE_MAX => Self::Scripts,
                since => Self::Unknown { processes_since: Some(since) },
            },
            (Self::Scripts | Self::Elsewhere, ..) => self,
        }
    }
}

pub(super) struct FallbackProbe {
    home: Cell<ApplicationHome>,
    services: Vec<String>,
    /// The checkers whose action starts the services again.
    checkers: BTreeSet<CheckerId>,
}

impl FallbackProbe {
    pub(super) fn of(name: &str, config: &ModuleConfig) -> Self {
        use CheckAction::{Restart, StopStart, Swap};
        let restarts = |it: &&CheckerConfig| matches!(it.action, Restart | StopStart | Swap);
        let restarting = config.checks.checkers.iter().filter(restarts);
        let resources: Vec<_> = restarting.map(CheckerConfig::resource).collect();
        let checkers = ChecksSettings::new(name, config).checkers.into_iter();
        let checkers = checkers
            .filter(|it| it.watches_application() && resources.contains(&it.resource.to_string()));
        Self {
            home: Cell::new(ApplicationHome::Unknown { processes_since: None }),
            services: started_services(config.user.iter().flat_map(|user| &user.variables)),
            checkers: checkers.map(|it| it.id).collect(),
        }
    }

    /// If the checker could not probe, returns a failure only if the application has ended. That it
    /// still runs proves nothing, because it may hang. The checker times out at the `deadline`.
    pub(super) async fn refine<P: SystemProbes>(
        &self,
        checker: CheckerId,
        finding: Finding,
        programs: &P::Programs,
        deadline: Option<Instant>,
    ) -> Finding {
        let finding = inability_in(&finding).map_or(finding, Finding::Unable);
        if !self.checkers.contains(&checker) {
            return finding;
        }
        match (in_time(deadline, self.sign_of_death::<P>(&finding, programs)).await, finding) {
            (Some(sign), Finding::Unable(why)) => {
                Finding::Down(format!("{sign}, and the checker cannot run: {why}"))
            }
            (_, finding) => finding,
        }
    }

    async fn sign_of_death<P: SystemProbes>(
        &self,
        finding: &Finding,
        programs: &P::Programs,
    ) -> Option<String> {
        if let Ok(has_processes) = P::has_script_processes(programs).await {
            self.home.update(|home| home.after(finding, has_processes, Instant::now()));
            if !has_processes && self.home.get() == ApplicationHome::Scripts {
                return Some("all processes of the start script have ended".to_owned());
            }
        }
        let services = matches!(finding, Finding::Unable(_)).then(|| self.services.clone())?;
        let stopped = on_a_thread(move || services.into_iter().find(|it| P::has_stopped(it)));
        Some(format!("{} has stopped", stopped.await?))
    }
}

/// Gives up well before the `deadline`, because a timeout would restart a healthy application.
async fn in_time<T>(deadline: Option<Instant>, look: impl Future<Output = Option<T>>) -> Option<T> {
    let limit = deadline.map_or(ANSWER_LIMIT, |it| ANSWER_LIMIT.min((it - Instant::now()) / 2));
    timeout(limit, look).await.ok()?
}

fn inability_in(finding: &Finding) -> Option<String> {
    match finding {
        Finding::Unable(why) => Some(why.clone()),
        Finding::Down(text) => text.split_once(CANNOT_PROBE).map(|(_, why)| why.to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, path::Path};

    use havre_core::config::{cluster::ClusterConfig, module};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hung_service_manager_is_given_up_before_the_checker_times_out() {
        for seconds in [1, 60] {
            let deadline = Instant::now() + Duration::from_secs(seconds);
            assert_eq!(in_time::<()>(Some(deadline), std::future::pending()).await, None);
            assert!(Instant::now() < deadline);
        }
    }

    #[test]
    fn a_helper_of_the_start_is_not_taken_for_the_application() {
        let (up, unable, begun) = (&Finding::Up, &Finding::Unable(String::new()), Instant::now());
        let is_application = |looks: &[(u64, &Finding, bool)]| {
            let first = ApplicationHome::Unknown { processes_since: None };
            let home = looks.iter().fold(first, |home, (second, finding, has_processes)| {
                home.after(finding, *has_processes, begun + Duration::from_secs(*second))
            });
            home == ApplicationHome::Scripts
        };
        assert!(is_application(&[(0, up, true), (5, unable, false)]));
        assert!(is_application(&[(0, unable, true), (60, unable, true), (65, unable, false)]));
        assert!(!is_application(&[(0, unable, true), (5, unable, false), (60, unable, true)]));
        assert!(!is_application(&[(0, up, false), (5, unable, true), (99, unable, true)]));
    }

    #[test]
    fn only_checkers_that_restart_the_application_fall_back_on_its_services() {
        let text = r#"<safe><service mode="light">
            <errd><proc name="db" class="both" action="restart"/></errd>
            <check><custom ident="router" when="pre" exec="probe" action="wait"/>
            <custom ident="db" when="both" exec="probe" action="restart"/>
            <custom ident="licence" when="both" exec="probe" action="stop"/></check>
            <user><var name="SERVICES" value="db, web"/></user></service></safe>"#;
        let (nodes, history) = (vec!["a".to_owned()], Default::default());
        let cluster = ClusterConfig { port: 4800, nodes, lans: vec![], witness: None, history };
        let parsed = module::parse(Path::new("x"), text, &cluster, &BTreeMap::new());
        let fallback = FallbackProbe::of("shop", &parsed.expect("a correct configuration").value);
        assert_eq!(fallback.checkers, [CheckerId(2)].into());
        assert_eq!(fallback.services, ["db", "web"]);
    }
}
