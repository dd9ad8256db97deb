//! Probes the application's services and processes in place of a checker program that cannot run,
//! for example because its interpreter was uninstalled. A node without a partner would otherwise
//! never notice that the application has died.
//!
//! Like any probe, this one only reports a finding. The checker in `core` decides what follows.

use std::{
    cell::Cell,
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use havre_core::{
    checks::settings::ChecksSettings,
    config::module::{CheckAction, CheckerConfig, ModuleConfig},
    ids::CheckerId,
    probe::Finding,
};
use tokio::{
    task::spawn_local,
    time::{Instant, timeout},
};

use super::SystemProbes;
use crate::{
    node::server::on_a_thread,
    system::{store::write_private, watchdog::started_services},
};

/// A failing checker program begins its output with these words if it lacks a tool of its own. The
/// exit status precedes them in the finding.
const CANNOT_PROBE: &str = ": cannot probe: ";
/// A shell exits like this if a command is not executable or not found (POSIX, "Exit Status for
/// Commands").
const NO_COMMAND: [&str; 2] = ["exit status: 126", "exit status: 127"];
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
    fn stored_name(self) -> Option<&'static [u8]> {
        match self {
            Self::Unknown { .. } => None,
            Self::Scripts => Some(b"scripts"),
            Self::Elsewhere => Some(b"elsewhere"),
        }
    }

    fn read(file: &Path) -> Option<Self> {
        let name = fs::read(file).ok()?;
        [Self::Scripts, Self::Elsewhere].into_iter().find(|it| it.stored_name() == Some(&name))
    }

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
    /// Keeps `home` over a reboot, which often follows the update that has broken the checker.
    home_file: PathBuf,
    /// Whether the module has `maxloop_retry`. Other modules take every exit status for a failure.
    is_unattended: bool,
    services: Vec<String>,
    /// The checkers whose action starts the services again.
    checkers: BTreeSet<CheckerId>,
}

impl FallbackProbe {
    pub(super) fn of(name: &str, config: &ModuleConfig, user_var: &Path) -> Self {
        use CheckAction::{Restart, StopStart, Swap};
        let restarts = |it: &&CheckerConfig| matches!(it.action, Restart | StopStart | Swap);
        let restarting = config.checks.checkers.iter().filter(restarts);
        let resources: Vec<_> = restarting.map(CheckerConfig::resource).collect();
        let checkers = ChecksSettings::new(name, config).checkers.into_iter();
        let checkers = checkers
            .filter(|it| it.watches_application() && resources.contains(&it.resource.to_string()));
        Self {
            home: Cell::new(ApplicationHome::Unknown { processes_since: None }),
            home_file: user_var.join("havre.application"),
            is_unattended: config.service.maxloop_retry.is_some(),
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
        let finding = self.inability_in(checker, &finding).map_or(finding, Finding::Unable);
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

    fn inability_in(&self, checker: CheckerId, finding: &Finding) -> Option<String> {
        let Finding::Down(text) = finding else { return None };
        let lacks_command = self.is_unattended
            && self.checkers.contains(&checker)
            && NO_COMMAND.iter().any(|status| text.starts_with(status));
        let stated = text.split_once(CANNOT_PROBE).map(|(_, why)| why.to_owned());
        stated.or_else(|| lacks_command.then(|| format!("a command is missing ({text})")))
    }

    async fn learn_home(&self, finding: &Finding, has_processes: bool) {
        let before = self.home.get();
        let (home, file) =
            (before.after(finding, has_processes, Instant::now()), self.home_file.clone());
        self.home.set(home);
        match home.stored_name() {
            None => {
                if let Some(stored) = on_a_thread(move || ApplicationHome::read(&file)).await {
                    self.home.set(stored);
                }
            }
            // No finding waits for this write. If it fails, the next daemon learns the home anew.
            Some(name) if home != before => {
                spawn_local(on_a_thread(move || drop(write_private(&file, name))));
            }
            Some(_) => {}
        }
    }

    async fn sign_of_death<P: SystemProbes>(
        &self,
        finding: &Finding,
        programs: &P::Programs,
    ) -> Option<String> {
        if let Ok(has_processes) = P::has_script_processes(programs).await {
            self.learn_home(finding, has_processes).await;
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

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
        let mut config = parsed.expect("a correct configuration").value;
        let not_found = Finding::Down("exit status: 127".to_owned());
        for (retry, checker, is_unable) in
            [(None, 2, false), (Some(5), 1, false), (Some(5), 2, true)]
        {
            config.service.maxloop_retry = retry.map(Duration::from_secs);
            let fallback = FallbackProbe::of("shop", &config, Path::new("x"));
            assert_eq!(fallback.inability_in(CheckerId(checker), &not_found).is_some(), is_unable);
        }
        let fallback = FallbackProbe::of("shop", &config, Path::new("x"));
        assert_eq!(fallback.checkers, [CheckerId(2)].into());
        assert_eq!(fallback.services, ["db", "web"]);
    }
}
