//! The commands for checkers: reading and setting resources, maintenance switches, checker classes
//! and the restart limit. A *resource* is a named state (such as up or down) that a checker
//! reports.
//!
//! Source: SafeKit 8.2 User's Guide, chapter "Command line interface".

use std::{panic::resume_unwind, process::ExitCode, str::FromStr, thread};

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand, ValueEnum};
use havre_core::{
    checks_record::{LoopStatus, MaintenanceSwitch, SwitchPositions},
    resource::{ResourceError, ResourceName, ResourceState, ResourceStatus},
    status::ModuleStatus,
    time::Instant,
};
use havre_runtime::{
    api::{
        CommandReceipt, NodeSnapshot,
        client::AdminClient,
        routes::checks::{LoopCommand, plain_word},
    },
    terminal::{self, print},
};

use super::{
    DaemonTarget, ModuleArg, command::warn_if_unstored, complain, hosts, meant, state, with_client,
};

/// The exit code of `incloop` and `checkloop` if the restart limit is reached.
const REACHED: u8 = 1;
/// The exit code of `incloop`, `checkloop` and `resetloop` if the request to the daemon fails.
const NOT_KNOWN: u8 = 2;

pub(super) const GET_EXAMPLES: &str = "\
Prints init, up, down or unknown, or a bandwidth in KiB per second. Examples:
  havre get -m mymodule -r custom.disk
  havre get -m mymodule -r rfs.rep_bandwidth
  havre get -m mymodule -r remote.ping.gw      the state on the other node";

pub(super) const SET_EXAMPLES: &str = "\
Examples:
  havre set -m mymodule -r custom.disk -v down -i diskchecker
  havre set -m mymodule -r custom.disk -v up -n";

pub(super) const SWITCH_HELP: &str =
    "The setting applies only to this node (use -H \"*\" for every node) and survives restarts.";

#[derive(Debug, Args)]
pub(super) struct GetArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// The resource, such as `custom.disk`. Add the prefix `remote.` to get its state on the other
    /// node.
    #[arg(short = 'r', value_name = "RESOURCE")]
    resource: ResourceSelector,
}

#[derive(Debug, Args)]
pub(super) struct SetArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// The resource, such as `custom.disk`.
    #[arg(short = 'r', value_name = "RESOURCE")]
    resource: ResourceName,
    /// The new state: up, down, init or unknown.
    #[arg(short = 'v', value_name = "STATE")]
    value: ResourceState,
    /// Do not record the change in the resource's history.
    #[arg(short = 'n', conflicts_with = "history")]
    no_history: bool,
    /// Record the change in the resource's history. This is the default.
    #[arg(short = 'l')]
    history: bool,
    /// The name to record as the author of the change. The default is the calling user.
    #[arg(short = 'i', value_name = "ID", value_parser = plain_word)]
    identity: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(super) enum ErrdCommand {
    /// Resume monitoring processes and services.
    #[command(after_help = "Example: havre errd on -m mymodule")]
    On(ModuleArg),
    /// Stop monitoring processes and services until `errd on`.
    #[command(
        after_help = "Example: havre errd off -m mymodule\nThe setting applies only to this \
        node (use -H \"*\" for every node) and survives restarts."
    )]
    Off(ModuleArg),
    /// Enable a class of checkers until the module is stopped.
    #[command(after_help = "Example: havre errd enable myclass -m mymodule")]
    Enable(ClassArgs),
    /// Disable a class of checkers until the module is stopped.
    #[command(after_help = "Example: havre errd disable myclass -m mymodule")]
    Disable(ClassArgs),
    /// List the monitored processes and services with their states.
    #[command(after_help = "Example: havre errd list -m mymodule")]
    List(ModuleArg),
}

#[derive(Debug, Args)]
pub(super) struct ClassArgs {
    /// The class, as named in `<proc class="...">` or `when="..."`.
    #[arg(value_parser = plain_word)]
    class: String,
    #[command(flatten)]
    module: ModuleArg,
}

#[derive(Debug, Args)]
pub(super) struct SwitchArgs {
    /// Whether to turn the setting on or off, or to show it.
    position: SwitchPosition,
    #[command(flatten)]
    pub(super) module: ModuleArg,
}

impl SwitchArgs {
    /// Returns `None` if the setting is only to be shown.
    pub(super) const fn is_on(&self) -> Option<bool> {
        match self.position {
            SwitchPosition::On => Some(true),
            SwitchPosition::Off => Some(false),
            SwitchPosition::Status => None,
        }
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SwitchPosition {
    /// Turn the setting on.
    On,
    /// Turn the setting off.
    Off,
    /// Show the current setting.
    Status,
}

#[derive(Debug, Args)]
pub(super) struct LoopArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// The name of the checker or handler that detected the failure. The default is the calling
    /// user.
    #[arg(short = 'i', value_name = "ID", value_parser = plain_word)]
    identity: Option<String>,
}

/// Selects a resource's state on this node or on the other node.
#[derive(Debug, Clone)]
struct ResourceSelector {
    name: ResourceName,
    remote: bool,
}

impl FromStr for ResourceSelector {
    type Err = ResourceError;

    fn from_str(text: &str) -> Result<Self, ResourceError> {
        let remote = text.strip_prefix("remote.");
        Ok(Self { name: remote.unwrap_or(text).parse()?, remote: remote.is_some() })
    }
}

/// Prints the state of a resource.
pub(super) fn get(target: &DaemonTarget, args: &GetArgs) -> Result<ExitCode> {
    with_client(target, async |client| {
        let (snapshot, module) = module_of(&client, &args.module).await?;
        let ResourceSelector { name, remote } = &args.resource;
        let figures = snapshot.bandwidth.get(&module.name).map(|it| it.resources());
        let value = match figures.iter().flatten().find(|(known, _)| *known == name.as_str()) {
            Some(_) if *remote => bail!("ask the other node: havre -H NODE get -r {name}"),
            Some((_, kib)) => kib.to_string(),
            None => state_in(&module, &args.resource)?.to_string(),
        };
        print(&format!("{value}\n"))?;
        Ok(ExitCode::SUCCESS)
    })
}

pub(super) fn set(target: &DaemonTarget, args: &SetArgs) -> Result<ExitCode> {
    with_client(target, async |client| {
        let name = meant(&client, &args.module).await?;
        let how = (args.identity.as_deref(), !args.no_history);
        client.set_resource(&name, &args.resource, args.value, how).await?;
        Ok(ExitCode::SUCCESS)
    })
}

/// Runs `havre errd`, which controls or shows the monitoring of processes and services.
pub(super) fn errd(target: &DaemonTarget, command: &ErrdCommand) -> Result<ExitCode> {
    match command {
        ErrdCommand::On(module) => turn(target, module, MaintenanceSwitch::Errd, true),
        ErrdCommand::Off(module) => turn(target, module, MaintenanceSwitch::Errd, false),
        ErrdCommand::Enable(args) => class(target, args, true),
        ErrdCommand::Disable(args) => class(target, args, false),
        ErrdCommand::List(module) => with_client(target, async |client| {
            let (snapshot, module) = module_of(&client, module).await?;
            print(&watched(&module, snapshot.now))?;
            Ok(ExitCode::SUCCESS)
        }),
    }
}

/// Turns a maintenance switch on or off, or shows its position.
pub(super) fn switch(
    target: &DaemonTarget,
    args: &SwitchArgs,
    switch: MaintenanceSwitch,
) -> Result<ExitCode> {
    match args.is_on() {
        Some(on) => turn(target, &args.module, switch, on),
        None => with_client(target, async |client| {
            let (_, module) = module_of(&client, &args.module).await?;
            print(&format!("{} {}\n", switch.word(), position(module.checks.switches, switch)))?;
            Ok(ExitCode::SUCCESS)
        }),
    }
}

/// Reads or changes the count of the restart limit. The exit code says whether the limit is
/// reached.
pub(super) fn restart_limit(
    target: &DaemonTarget,
    args: &LoopArgs,
    verb: LoopCommand,
) -> Result<ExitCode> {
    let asked = with_client(target, async |client| {
        let name = meant(&client, &args.module).await?;
        Ok((
            client.restart_limit(&name, verb, args.identity.as_deref()).await?,
            client.status().await?.now,
        ))
    });
    match asked {
        Ok((restart_limit, now)) => {
            print(&format!("{}\n", detections(&restart_limit, now)))?;
            let reached = restart_limit.reached && verb != LoopCommand::ResetLoop;
            Ok(ExitCode::from(if reached { REACHED } else { 0 }))
        }
        // Errors usually exit with 1, but for these commands 1 means that the limit is reached.
        Err(error) => {
            complain(&terminal::describe(&error));
            Ok(ExitCode::from(NOT_KNOWN))
        }
    }
}

/// Formats the count of the restart limit, as in
/// `2 failures counted, the limit is 3; the counting period ends in 23 h`.
pub(super) fn detections(restart_limit: &LoopStatus, now: Instant) -> String {
    let LoopStatus { count, max, reached, until, retry_at } = *restart_limit;
    let failures = if count == 1 { "failure" } else { "failures" };
    let limit = if reached { "which exceeds the limit of" } else { "the limit is" };
    let mut text = format!("{count} {failures} counted, {limit} {max}");
    if let Some(until) = until {
        text += &format!("; the counting period ends in {}", state::span(until.since(now)));
    }
    if let Some(at) = retry_at {
        text += &format!("; the module will start again in {}", state::span(at.since(now)));
    }
    text
}

fn turn(
    target: &DaemonTarget,
    module: &ModuleArg,
    switch: MaintenanceSwitch,
    on: bool,
) -> Result<ExitCode> {
    warn_if_unstored(&send_switch(target, module, switch, on)?);
    Ok(ExitCode::SUCCESS)
}

/// Turns a switch on several nodes at once. A node with a broken state disk replies late, and the
/// others may act on its failure in the meantime.
pub(super) fn turn_on_all(
    here: &DaemonTarget,
    nodes: &[String],
    module: &ModuleArg,
    switch: MaintenanceSwitch,
    on: bool,
) -> Result<ExitCode> {
    thread::scope(|scope| {
        let send = |target| scope.spawn(move || send_switch(&target, module, switch, on));
        let mut requests = Vec::from_iter(here.on_each(nodes).into_iter().map(send)).into_iter();
        hosts::on_each(nodes, |_| {
            let request = requests.next().expect("each node has a request");
            warn_if_unstored(&request.join().unwrap_or_else(|panic| resume_unwind(panic))?);
            Ok(ExitCode::SUCCESS)
        })
    })
}

fn send_switch(
    target: &DaemonTarget,
    module: &ModuleArg,
    switch: MaintenanceSwitch,
    on: bool,
) -> Result<CommandReceipt> {
    with_client(target, async |client| {
        let name = meant(&client, module).await?;
        Ok(client.switch(&name, switch, on).await?)
    })
}

fn class(target: &DaemonTarget, args: &ClassArgs, on: bool) -> Result<ExitCode> {
    with_client(target, async |client| {
        let name = meant(&client, &args.module).await?;
        warn_if_unstored(&client.class(&name, &args.class, on).await?);
        Ok(ExitCode::SUCCESS)
    })
}

/// Returns the state of the node, and the status of the module.
async fn module_of(
    client: &AdminClient,
    module: &ModuleArg,
) -> Result<(NodeSnapshot, ModuleStatus)> {
    let name = meant(client, module).await?;
    let snapshot = client.status().await?;
    let found = snapshot.node.modules.iter().find(|module| module.name == name).cloned();
    let found = found.with_context(|| format!("module \"{name}\" is not configured here"))?;
    Ok((snapshot, found))
}

fn state_in(module: &ModuleStatus, wanted: &ResourceSelector) -> Result<ResourceState> {
    let name = &wanted.name;
    let found = module.checks.resources.iter().find(|resource| resource.name == *name);
    let found = found.with_context(|| {
        format!("module \"{}\" has no resource {name}: `havre state -v` lists them", module.name)
    })?;
    if wanted.remote {
        return found.remote.with_context(|| {
            format!(
                "{name} is not exchanged with the other node, because no rule names remote.{name}"
            )
        });
    }
    Ok(found.state)
}

fn position(switches: SwitchPositions, switch: MaintenanceSwitch) -> &'static str {
    let position = match switch {
        MaintenanceSwitch::Errd => Some(switches.errd),
        MaintenanceSwitch::Checker => Some(switches.checker),
        MaintenanceSwitch::Failover => switches.failover,
        MaintenanceSwitch::Boot => switches.boot,
    };
    match position {
        Some(true) => "on",
        Some(false) => "off",
        None => "as configured",
    }
}

/// Lists the monitored processes and services of a module, one on each line.
fn watched(module: &ModuleStatus, now: Instant) -> String {
    let mut text = format!("errd {}\n", position(module.checks.switches, MaintenanceSwitch::Errd));
    for resource in &module.checks.resources {
        if matches!(resource.name.class(), "proc" | "service") {
            text += &format!("{}\n", described(resource, now));
        }
    }
    text
}

/// Formats a resource, as in
/// `custom.disk has been down for 60 s (3 % free); on the other node it is up`.
pub(super) fn described(resource: &ResourceStatus, now: Instant) -> String {
    let words = |state: ResourceState| match state {
        ResourceState::Up | ResourceState::Down => state.to_string(),
        ResourceState::Init | ResourceState::Unknown => format!("in state {state}"),
    };
    let since = state::span(now.since(resource.since));
    let mut text = format!("{} has been {} for {since}", resource.name, words(resource.state));
    if !resource.detail.is_empty() {
        text += &format!(" ({})", resource.detail);
    }
    if let Some(remote) = resource.remote {
        text += &format!("; on the other node it is {}", words(remote));
    }
    text
}

#[cfg(test)]
mod tests;
