//! Parses `userconfig.xml`. The parser builds the XML tree, expands macros, validates the tree
//! against the schema, and then reads each element into its type.

use std::{
    collections::{BTreeMap, VecDeque},
    path::Path,
};

use crate::config::{
    cluster::ClusterConfig,
    error::{ConfigErrors, DiagnosticReport, Parsed, Remedy, TextPosition},
    macros::MacroValues,
    module::{
        ChecksConfig, ModuleConfig, NodeOccupancy, QuorumPolicy, ServiceMode, checkers, failover,
        farm, heart, mode, neighbours, quorum, rfs, service, user, vhost, vip,
    },
    read::{self, ElementReader},
    schema::SAFE,
    suggest,
    xml::{self, XmlElement},
};

/// Parses the text of a `userconfig.xml` for the given cluster. `file` is the name to use in
/// diagnostics, and `environment` holds the variables that `%name%` may use.
///
/// # Errors
/// Returns all diagnostics, in file order, if the file has any error. No configuration is returned
/// in that case.
pub fn parse(
    file: &Path,
    text: &str,
    cluster: &ClusterConfig,
    environment: &BTreeMap<String, String>,
) -> Result<Parsed<ModuleConfig>, ConfigErrors> {
    parse_beside(file, text, cluster, environment, &NodeOccupancy::default())
}

/// Works like [`parse`], but also reports an error if the module shares an address, a directory or
/// a port with one of its `neighbours`.
///
/// # Errors
/// The same as for [`parse`].
pub fn parse_beside(
    file: &Path,
    text: &str,
    cluster: &ClusterConfig,
    environment: &BTreeMap<String, String>,
    neighbours: &NodeOccupancy<'_>,
) -> Result<Parsed<ModuleConfig>, ConfigErrors> {
    let mut report = DiagnosticReport::new(file);
    let value = tree(text, environment, &mut report).and_then(|safe| {
        read::check(&safe, &SAFE, false, &mut report);
        let service = ElementReader::new(&safe, &SAFE).child("service")?;
        let config = build(service, &cluster.seen_by(None), &mut report)?;
        neighbours::check(service, &config, neighbours, &mut report);
        Some(config)
    });
    report.finish(value)
}

/// Returns the XML tree of a file, with its macros expanded.
pub(crate) fn tree(
    text: &str,
    environment: &BTreeMap<String, String>,
    report: &mut DiagnosticReport<'_>,
) -> Option<XmlElement> {
    let tops = xml::read(text, report);
    let mut safe = root(tops, report)?;
    let macros = safe.children.iter().filter(|c| c.name == "macro");
    let mut names = MacroValues::collect(macros, environment, report);
    names.expand_tree(&mut safe, report);
    flatten_checks(&mut safe, report);
    Some(safe)
}

/// Returns the file's `<safe>` element. Macros that are defined outside `<safe>` are moved into it.
fn root(tops: Vec<XmlElement>, report: &mut DiagnosticReport<'_>) -> Option<XmlElement> {
    let mut safe: Option<XmlElement> = None;
    let mut macros: Vec<XmlElement> = Vec::new();
    for top in tops {
        let near = suggest::nearest(&top.name, [SAFE.name]).is_some();
        match top.name.as_str() {
            "macro" => {
                let message = "<macro> is outside <safe>";
                report.warning(top.at, message, "move it inside <safe>, before <service>");
                macros.push(top);
            }
            "safe" if safe.is_some() => {
                report.error(
                    top.at,
                    "the file contains a second <safe>",
                    "keep one <safe> per file",
                );
            }
            "safe" => safe = Some(top),
            name => {
                let remedy = match name {
                    "cluster" => "this is the cluster's file, cluster.xml".into(),
                    "service" => "put <safe> around <service>".into(),
                    _ if near => Remedy::did_you_mean("<", "safe", ">"),
                    _ => "the file must contain one <safe>".into(),
                };
                report.error(top.at, format!("expected <safe>, found <{name}>"), remedy);
                if near && safe.is_none() {
                    safe = Some(top);
                }
            }
        }
    }
    if safe.is_none() && !report.has_errors() {
        let at = TextPosition { line: 1, column: 1 };
        report.error(
            at,
            "the file contains no <safe>",
            "begin the file with <!DOCTYPE safe> and <safe>",
        );
    }
    let mut safe = safe?;
    // Put these macros first, because a macro can only be used after its definition.
    macros.append(&mut safe.children);
    safe.children = macros;
    Some(safe)
}

/// Moves the checkers of a nested `<check>` into the outer `<check>`.
fn flatten_checks(safe: &mut XmlElement, report: &mut DiagnosticReport<'_>) {
    for service in safe.children.iter_mut().filter(|c| c.name == "service") {
        for outer in service.children.iter_mut().filter(|c| c.name == "check") {
            let mut pending: VecDeque<XmlElement> = std::mem::take(&mut outer.children).into();
            while let Some(child) = pending.pop_front() {
                if child.name != "check" {
                    outer.children.push(child);
                    continue;
                }
                let message = "<check> inside <check>: the two are merged";
                report.warning(child.at, message, "remove the inner <check> and </check>");
                pending.extend(child.children);
            }
        }
    }
}

fn build(
    view: ElementReader<'_>,
    cluster: &ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> Option<ModuleConfig> {
    let mode = mode::of(view)?;
    mode::check(view, mode, report);
    quorum::check_through_own_address(view, mode, report);
    let (interfaces, tcp_reset) = vip::build(view, mode, cluster, report);
    let user = user::build(view, report);
    let mut heart = heart::none();
    let (mut farm, mut rfs, mut quorum) = (None, None, QuorumPolicy::None);
    let members = match mode {
        ServiceMode::Mirror => {
            let found = heart::build(view, cluster, report);
            rfs = rfs::build(view, report);
            quorum = quorum::build(view, cluster, report);
            found.map(|(found, members)| {
                heart = found;
                members
            })
        }
        ServiceMode::Farm => {
            farm::build(view, &interfaces, cluster, report).map(|(found, members)| {
                farm = Some(found);
                members
            })
        }
        ServiceMode::Light => Some(cluster.node_ids().collect()),
    };
    // Continue even if the members are unknown, so that errors in the other elements are reported
    // too.
    let service = service::build(view, mode, members.as_deref(), cluster, report);
    let errd = checkers::build_errd(view, mode, report);
    let checkers = checkers::build(view, mode, &interfaces, &quorum, report);
    let failover = failover::build(view, &heart, &checkers, errd.as_ref(), report);
    Some(ModuleConfig {
        service,
        members: members?,
        heart,
        farm,
        interfaces,
        tcp_reset,
        rfs,
        user,
        quorum,
        checks: ChecksConfig { errd, checkers, failover },
        virtual_hosts: vhost::build(view),
        disk_timeout: match view.child("rfs") {
            Some(rfs) => rfs.time_or_default("disktimeout"),
            None => super::DISK_TIMEOUT,
        },
    })
}
