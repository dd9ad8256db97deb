//! Determines which operating system services belong to a module.

use havre_core::config::module::ModuleConfig;

/// The variable in which a module lists its services, by convention.
const SERVICES: &str = "SERVICES";

/// Returns the services that a module's checkers watch, and those that its `SERVICES` variable
/// lists.
pub fn services_of(config: &ModuleConfig) -> Vec<String> {
    let watched = config.checks.errd.iter().flat_map(|errd| &errd.procs);
    let watched = watched.filter(|watched| watched.service).map(|watched| watched.name.as_str());
    let variables = config.user.iter().flat_map(|user| &user.variables);
    let mut services: Vec<String> =
        watched.filter(|name| !name.is_empty()).map(str::to_owned).collect();
    services.extend(started_services(variables));
    services.sort_unstable();
    services.dedup();
    services
}

/// Returns the services that a module's scripts start, according to its `SERVICES` variable.
pub fn started_services<'a>(
    variables: impl IntoIterator<Item = &'a (String, String)>,
) -> Vec<String> {
    let named = variables.into_iter().filter(|(name, _)| name == SERVICES);
    let named = named.flat_map(|(_, value)| value.split(',')).map(str::trim);
    named.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, path::Path};

    use havre_core::config::{cluster::ClusterConfig, module};

    use super::*;

    #[test]
    fn services_are_those_that_are_watched_and_those_of_the_variable() {
        let text = r#"<safe><service mode="light">
            <user><var name="SERVICES" value="database, web"/><var name="OTHER" value="x"/></user>
            <errd>
              <proc name="mail" service="yes" atleast="1" action="restart" class="both"/>
              <proc name="helper" atleast="1" action="restart" class="both"/>
            </errd></service></safe>"#;
        let nodes = vec!["a".to_owned()];
        let history = Default::default();
        let cluster = ClusterConfig { port: 4800, nodes, lans: vec![], witness: None, history };
        let parsed = module::parse(Path::new("x"), text, &cluster, &BTreeMap::new());
        let config = parsed.expect("a correct configuration").value;
        assert_eq!(services_of(&config), ["database", "mail", "web"]);
    }
}
