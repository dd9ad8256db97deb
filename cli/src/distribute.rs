//! `havre module config` applies a module's configuration. It chooses the nodes, uses
//! [`havre_runtime::api::distribution`] to send them the configuration, and prints the result.

use std::path::Path;

use anyhow::{Context, Result, bail};
use havre_core::config::cluster::ClusterConfig;
use havre_runtime::{
    api::{
        client::{AdminClient, ClientError},
        distribution::{ConfiguredNode, DistributionReport, NodeObjection, PackageDistribution},
    },
    network::cluster::ClusterMembership,
    packages::{
        InstalledModule, ModuleFolders,
        setup::{self, SetupScript},
    },
    system::host::START_DAEMON,
    terminal::print,
};

use super::{DaemonTarget, module::show_notices, with_client};

/// The text that introduces a failure of the `config` or `postconfig` script.
const AFTERWARDS: &str = "the configuration was applied, but one of its scripts failed:";

/// Which nodes get a configuration.
#[derive(Debug)]
pub(super) enum ConfigurationScope {
    /// All nodes of the module.
    Members,
    Here,
    /// The nodes that were named with `-H`.
    Named(Vec<String>),
}

impl ConfigurationScope {
    /// Returns the nodes that were named with `-H`, or all nodes of the module if `-H` was not
    /// given.
    pub(super) fn of(nodes: Option<Vec<String>>) -> Self {
        nodes.map_or(Self::Members, Self::Named)
    }
}

pub(super) fn config(
    dir: &Path,
    modules: &ModuleFolders,
    name: &str,
    scope: ConfigurationScope,
) -> Result<()> {
    let membership = ClusterMembership::load(dir)?;
    let cluster = membership.config();
    // Check locally before contacting other nodes, so that each error is printed only once.
    let outlook = modules.outlook(name, cluster)?;
    show_notices(&outlook.module)?;
    let here_alone = matches!(scope, ConfigurationScope::Here);
    let members: Vec<String> = match scope {
        ConfigurationScope::Here => vec![membership.name().to_owned()],
        ConfigurationScope::Named(nodes) => nodes,
        ConfigurationScope::Members => {
            let members = outlook.module.config.members.iter();
            members.map(|member| cluster.name_of(*member).to_owned()).collect()
        }
    };
    with_client(&DaemonTarget::here(dir), async |client| {
        match client.status().await {
            Ok(_) => {}
            Err(ClientError::NotRunning(_)) if here_alone => {
                return apply_without_daemon(dir, modules, name, &outlook.module, cluster);
            }
            Err(error @ ClientError::NotRunning(_)) => {
                bail!(
                    "nothing was changed: {error}\n  (use --local to configure only this node, \
                    without the daemon)"
                )
            }
            Err(error) => return Err(error.into()),
        }
        let (id, package) = modules.pack(name)?;
        let bytes = package.to_zip().context("cannot pack the module")?;
        let at = |node: &str| {
            if node == membership.name() { client.clone() } else { client.clone().on_node(node) }
        };
        let clients: Vec<(String, AdminClient)> =
            members.iter().map(|node| (node.clone(), at(node))).collect();
        let all = PackageDistribution { module: name, id, package: &bytes, nodes: &clients };
        print_report(&all.run().await?)
    })
}

/// Applies the configuration on this node while its daemon is not running.
fn apply_without_daemon(
    dir: &Path,
    modules: &ModuleFolders,
    name: &str,
    module: &InstalledModule,
    cluster: &ClusterConfig,
) -> Result<()> {
    let checked = setup::run(dir, module, &[SetupScript::Confcheck]);
    if let Some(complaint) = checked.complaint() {
        bail!("nothing was changed: {complaint}");
    }
    let applied = modules.apply(name, cluster)?;
    print(&format!(
        "module {name} configured on this node (signature {:016x}); the daemon is not running: \
         {START_DAEMON}\n",
        applied.signature
    ))?;
    let report = setup::run(dir, &applied, &[SetupScript::Config, SetupScript::Postconfig]);
    print(&(said(&checked.lines) + &said(&report.lines)))?;
    match report.failure {
        None => Ok(()),
        Some(failure) => bail!("{AFTERWARDS}\n  {failure}"),
    }
}

/// Indents the output lines of scripts.
pub(super) fn said(lines: &[String]) -> String {
    lines.iter().map(|line| format!("  {line}\n")).collect()
}

fn print_report(report: &DistributionReport) -> Result<()> {
    let (mut text, mut complaints) = (String::new(), String::new());
    for ConfiguredNode { node, staged, scripts } in &report.configured {
        let live = staged.active && !staged.needs_stop && staged.running;
        let how = if live { " while it runs" } else { "" };
        text += &format!("{node}: configured (signature {:016x}){how}\n", staged.signature);
        text += &said(&staged.findings);
        text += &said(&scripts.lines);
        if let Some(failure) = &scripts.failure {
            complaints += &format!("\n  {node}: {failure}");
        }
    }
    print(&text)?;
    let mut failed = NodeObjection::list(&report.left_behind);
    if !failed.is_empty() {
        failed.insert_str(
            0,
            "some nodes could not apply the configuration; fix them and run the command again:",
        );
    }
    if !complaints.is_empty() {
        failed = format!("{AFTERWARDS}{complaints}\n{failed}").trim_end().to_owned();
    }
    if failed.is_empty() { Ok(()) } else { bail!("{failed}") }
}
