//! Probes the application's services in place of a checker program that cannot run, for example
//! because its interpreter was uninstalled. A node without a partner would otherwise never notice
//! that the application has died.

use std::collections::BTreeSet;

use havre_core::{
    checks::settings::ChecksSettings,
    config::module::{CheckAction, CheckerConfig, ModuleConfig},
    ids::CheckerId,
    probe::Finding,
};

use super::SystemProbes;
use crate::{node::server::on_a_thread, system::watchdog::started_services};

/// A failing checker program begins its output with these words if it lacks a tool of its own. The
/// exit status precedes them in the finding.
const CANNOT_PROBE: &str = ": cannot probe: ";

pub(super) struct FallbackProbe {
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
            services: started_services(config.user.iter().flat_map(|user| &user.variables)),
            checkers: checkers.map(|it| it.id).collect(),
        }
    }

    /// If the checker could not probe, returns a failure only if a service has stopped. Running
    /// services prove nothing, because the application may hang.
    pub(super) async fn refine<P: SystemProbes>(
        &self,
        checker: CheckerId,
        finding: Finding,
    ) -> Finding {
        let Some(why) = inability_in(&finding) else { return finding };
        if !self.checkers.contains(&checker) {
            return Finding::Unable(why);
        }
        let services = self.services.clone();
        match on_a_thread(move || services.into_iter().find(|it| P::has_stopped(it))).await {
            Some(name) => {
                Finding::Down(format!("{name} has stopped, and the checker cannot run: {why}"))
            }
            None => Finding::Unable(why),
        }
    }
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
