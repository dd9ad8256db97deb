//! Checks a `userconfig.xml` without its `cluster.xml`. The check assumes that every network and
//! node named in the file exists, and adds a notice about that assumption.

use std::{collections::BTreeSet, path::Path};

use havre_core::config::{
    self,
    cluster::ClusterConfig,
    error::{Diagnostic, Severity},
};
use havre_runtime::{
    packages::{ModuleSurroundings, environment},
    system::host::HostSystem,
};

use super::config::{ModuleSource, check_module, module_of};

/// The maximum number of names that are collected from one file.
const NAMES_MAX: usize = 32;

/// Returns the problems found in the given modules.
pub(super) fn check(
    state_dir: &Path,
    modules: &[ModuleSource],
    system: HostSystem,
) -> Vec<Diagnostic> {
    let around = ModuleSurroundings::without_neighbours(system, None);
    let mut findings = Vec::new();
    for module @ ModuleSource { file, text, .. } in modules {
        let environment = environment(state_dir, &module_of(file));
        let whole = config::expanded(text, &config::names(text, &environment));
        let lans = named(&whole, &["heartbeat", "lan"], "name");
        let mut nodes = named(&whole, &["host"], "name");
        let primary = named(&whole, &["service"], "defaultprim");
        nodes.extend(primary.into_iter().filter(|name| name != "alone"));
        if let Some(cluster) = placeholder_cluster(&lans, &nodes, text.contains("\"lease\"")) {
            findings.extend(check_module(state_dir, module, &cluster, &around));
        }
        findings.push(not_checked(file, &lans, &nodes));
    }
    findings
}

/// Returns the values that `attribute` has in the given elements. Values that are not plain names
/// are skipped.
fn named(text: &str, elements: &[&str], attribute: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for tag in text.split('<').skip(1) {
        let tag = tag.split('>').next().unwrap_or_default();
        let mut words = tag.split(|c: char| c.is_whitespace() || c == '/');
        if !words.next().is_some_and(|element| elements.contains(&element)) {
            continue;
        }
        let value = tag.split_once(&format!("{attribute}=\"")).and_then(|(_, v)| v.split_once('"'));
        let plain = |c: char| c.is_alphanumeric() || "-_.".contains(c);
        if let Some((name, _)) = value
            && !name.is_empty()
            && name.chars().all(plain)
            && names.len() < NAMES_MAX
        {
            names.insert(name.to_owned());
        }
    }
    names
}

/// Builds a placeholder cluster that contains all the given networks and nodes.
fn placeholder_cluster(
    lans: &BTreeSet<String>,
    nodes: &BTreeSet<String>,
    witness: bool,
) -> Option<ClusterConfig> {
    let mut nodes: Vec<String> = nodes.iter().cloned().collect();
    for number in 1.. {
        if nodes.len() >= 2 {
            break;
        }
        nodes.push(format!("node-{number}"));
    }
    let unnamed = BTreeSet::from(["default".to_owned()]);
    let lans = if lans.is_empty() { &unnamed } else { lans };
    let mut xml = "<cluster><lans>".to_owned();
    for (network, lan) in lans.iter().enumerate() {
        xml += &format!("<lan name=\"{lan}\">");
        for (host, node) in nodes.iter().enumerate() {
            // These address ranges are reserved for documentation and testing (RFC 5737, RFC 2544).
            xml += &format!("<node name=\"{node}\" addr=\"198.18.{network}.{}\"/>", host + 1);
        }
        xml += "</lan>";
    }
    xml += "</lans>";
    if witness {
        xml += "<witness addr=\"192.0.2.1\"/>";
    }
    xml += "</cluster>";
    config::cluster::parse(Path::new("cluster.xml"), &xml).ok().map(|parsed| parsed.value)
}

fn not_checked(file: &Path, lans: &BTreeSet<String>, nodes: &BTreeSet<String>) -> Diagnostic {
    let list = |names: &BTreeSet<String>| names.iter().cloned().collect::<Vec<_>>().join(", ");
    let mut what = vec!["witness".to_owned()];
    if !nodes.is_empty() {
        what.insert(0, format!("nodes ({})", list(nodes)));
    }
    if !lans.is_empty() {
        what.insert(0, format!("networks ({})", list(lans)));
    }
    Diagnostic {
        file: file.to_owned(),
        line: 1,
        column: 1,
        severity: Severity::Notice,
        message: format!("not checked without a cluster.xml: {}", what.join(", ")),
        remedy: "pass the cluster.xml too, or run this command on a member of the cluster"
            .to_owned(),
        ..Diagnostic::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Vec<Diagnostic> {
        let (file, text) = ("db/conf/userconfig.xml".into(), text.to_owned());
        let module = ModuleSource { file, text, scripts: Vec::new() };
        check(Path::new("/state"), &[module], HostSystem::Linux)
    }

    #[test]
    fn a_good_module_has_no_error_and_a_notice_about_the_skipped_checks() {
        let all = found(
            "<safe><service mode=\"mirror\" defaultprim=\"alone\">\n\
             <heart><heartbeat name=\"repli\" ident=\"flow\"/><heartbeat name=\"net2\"/></heart>\n\
             </service></safe>",
        );
        assert!(all.iter().all(|one| one.severity != Severity::Error), "{all:?}");
        let last = all.last().expect("a notice");
        assert_eq!(
            last.message,
            "not checked without a cluster.xml: networks (net2, repli), witness"
        );
    }

    #[test]
    fn names_that_come_from_macros_are_also_assumed_to_exist() {
        let all = found(
            "<macro name=\"NET\" value=\"repli\"/><macro name=\"NODE\" value=\"n3\"/>\n\
             <safe><service mode=\"mirror\" defaultprim=\"%NODE%\">\n\
             <heart><heartbeat name=\"%NET%\" ident=\"flow\"/></heart></service></safe>",
        );
        assert!(all.iter().all(|one| one.severity != Severity::Error), "{all:?}");
        let last = all.last().expect("a notice");
        assert_eq!(
            last.message,
            "not checked without a cluster.xml: networks (repli), nodes (n3), witness"
        );
    }

    #[test]
    fn errors_that_need_no_cluster_are_found_at_their_place() {
        let all = found("<safe><service mode=\"mirror\">\n<hart/>\n</service></safe>");
        let at_its_place = |one: &&Diagnostic| (one.line, one.column) == (2, 1);
        let error = all.iter().find(at_its_place).expect("the misspelt element is named");
        assert_eq!(error.severity, Severity::Error, "{error}");
    }
}
