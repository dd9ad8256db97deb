//! `havre evacuate` moves all applications off a node, so that the node can be rebooted or
//! repaired.
//!
//! A primary is stopped instead of switched over. Its secondary takes over in both cases. But a
//! switchover would leave the module running here, and with `defaultprim` it could then take the
//! application back.
//!
//! The modules leave one at a time. If the other node turns out to be unable to start applications,
//! only one application is affected.

mod plan;

use std::{
    collections::BTreeSet,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use havre_core::{
    config::module::BootPolicy,
    effect::ModuleCommand,
    status::{DrainState, ModuleStatus, NodeStatus, State},
};
use havre_runtime::{
    api::client::AdminClient, network::cluster::ClusterMembership, packages::ModuleFolders,
    terminal::print,
};

use self::plan::{Departure, EvacuationSurvey};
use super::{DaemonTarget, wait::has_reached, with_client};

pub(super) const EXAMPLES: &str = "\
Nothing is changed unless every application can continue on another node.
To put the node back into service afterwards, run `havre start --all`.
Examples:
  havre evacuate && reboot
  havre -H node2 evacuate --check
Exit code 0: the machine may be rebooted (with --check: it can be evacuated), 1: it may not.";

const POLL: Duration = Duration::from_millis(100);
/// If the node cannot be evacuated yet, keep trying for this long. A module may have only just
/// started, and the nodes need a moment to learn each other's state.
const SETTLING_LIMIT: Duration = Duration::from_secs(3);
/// The interval between two progress lines.
const PROGRESS_PERIOD: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(super) struct EvacuateArgs {
    /// Show what would be done, without changing anything.
    #[arg(long)]
    check: bool,
    /// How long to wait for a farm's connections to end. Any remaining connections are then cut.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    drain: u64,
    /// Fail if one module needs longer than this to stop here or to start on the other node.
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    timeout: u64,
}

pub(super) fn run(target: &DaemonTarget, args: &EvacuateArgs) -> Result<ExitCode> {
    with_client(target, async |client| {
        let before = settled_survey(&client).await?;
        let node = &before.own.name;
        let refused = || format!("{node} cannot be evacuated, and nothing was changed");
        let departures = before.departures().with_context(refused)?;
        if args.check {
            let lines = departures.iter().map(|(name, how)| format!("{name}: {how}\n"));
            let lines: String = lines.collect();
            return print(&format!("{lines}{node} can be evacuated; nothing was changed\n"));
        }
        let emptied = async {
            for (name, _) in &departures {
                leave(&client, name, args).await?;
            }
            let left = settled_survey(&client).await?.departures()?;
            left.first().map_or(Ok(()), |(name, _)| bail!("{name} was started meanwhile"))
        };
        emptied.await.with_context(|| format!("do not reboot {node} yet"))?;
        print(&next_steps(target, &before.own))
    })?;
    Ok(ExitCode::SUCCESS)
}

async fn settled_survey(client: &AdminClient) -> Result<EvacuationSurvey> {
    let begun = Instant::now();
    loop {
        let survey = survey(client).await?;
        if survey.departures().is_ok() || begun.elapsed() >= SETTLING_LIMIT {
            return Ok(survey);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Fetches the status of the node and of each peer that is alive.
async fn survey(client: &AdminClient) -> Result<EvacuationSurvey> {
    let own = client.status().await?.node;
    let peers = own.modules.iter().flat_map(|module| &module.peers).filter(|peer| peer.alive);
    let mut others = Vec::new();
    for name in peers.map(|peer| &peer.name).collect::<BTreeSet<_>>() {
        let answer = client.clone().on_node(name).status().await;
        others.push(answer.with_context(|| format!("cannot get the status of {name}"))?.node);
    }
    Ok(EvacuationSurvey { own, others })
}

/// Moves one module off the node.
async fn leave(client: &AdminClient, name: &str, args: &EvacuateArgs) -> Result<()> {
    // Check again that the module can leave, because moving the previous modules may have taken
    // minutes.
    let Some(departure) = settled_survey(client).await?.departure_of(name)? else { return Ok(()) };
    print(&format!("{name}: {departure}\n"))?;
    if departure == Departure::Drain {
        drain(client, name, args.drain).await?;
        // Check again, because the farm's other members may have left in the meantime.
        survey(client).await?.departure_of(name)?;
    }
    client.give(name, ModuleCommand::Stop, None).await?;
    let stopped = |module: &ModuleStatus| has_reached(module, &[State::Stop]);
    let here = watch(client, name, args.timeout, stopped).await?;
    ensure!(stopped(&here), "{name} is still stopping: see `havre log -m {name}` there");
    let Departure::HandOver { to } = departure else { return Ok(()) };

    let serves = |module: &ModuleStatus| has_reached(module, &[State::Alone]);
    let ended = |module: &ModuleStatus| serves(module) || stopped(module);
    let there = watch(&client.clone().on_node(&to), name, args.timeout, ended).await?;
    if serves(&there) && there.failed_script.is_none() {
        return print(&format!("{name}: runs on {to}\n"));
    }
    let from = client.nodes().await?.own;
    bail!(
        "{name} does not run on {to}, where it is {} {}: {}\n  see why: havre -H {to} log -m \
         {name}\n  to fail back, wait until the module is stopped on {to}, then run: havre -H \
         {from} prim -m {name}",
        there.state,
        there.phase,
        there.problem.unwrap_or_else(|| there.reason.to_string())
    )
}

async fn drain(client: &AdminClient, name: &str, seconds: u64) -> Result<()> {
    let state = |module: &ModuleStatus| module.farm.as_ref().map(|farm| farm.drain);
    if state(&client.module_status(name).await?) == Some(DrainState::No) {
        client.give(name, ModuleCommand::Drain { stop: false }, None).await?;
    }
    let last = watch(client, name, seconds, |now| state(now) != Some(DrainState::Under)).await?;
    match last.farm.filter(|farm| farm.drain == DrainState::Under && farm.connections > 0) {
        Some(farm) => print(&format!(
            "{name}: remaining connections that will be cut: {}\n",
            farm.connections
        )),
        None => Ok(()),
    }
}

/// Polls a module until `wanted` accepts its status or the timeout expires, and returns the last
/// status.
async fn watch(
    client: &AdminClient,
    name: &str,
    seconds: u64,
    wanted: impl Fn(&ModuleStatus) -> bool,
) -> Result<ModuleStatus> {
    let (begun, mut printed_at) = (Instant::now(), Instant::now());
    loop {
        let module = client.module_status(name).await?;
        let waited = begun.elapsed().as_secs();
        if wanted(&module) || waited >= seconds {
            return Ok(module);
        }
        if printed_at.elapsed() >= PROGRESS_PERIOD {
            printed_at = Instant::now();
            let detail = match (&module.wait, &module.farm) {
                (Some(why), _) => format!(", {why}"),
                (None, Some(farm)) => format!(", connections: {}", farm.connections),
                (None, None) => String::new(),
            };
            print(&format!("  after {waited} s: {} {}{detail}\n", module.state, module.phase))?;
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the advice to print after an evacuation. `before` is the node's status before the
/// evacuation.
fn next_steps(target: &DaemonTarget, before: &NodeStatus) -> String {
    let node = &before.name;
    let there = if target.node.is_some() { format!("-H {node} ") } else { String::new() };
    let mut text = format!(
        "{node} is empty and may be rebooted\n  \
         take it back into service with: havre {there}start --all\n"
    );
    for module in &before.modules {
        let name = &module.name;
        if starts_at_boot(target, module) {
            text += &format!(
                "  {name} starts automatically after a reboot, because its boot setting is on\n"
            );
        } else if module.state == State::Stop {
            text += &format!(
                "  `start --all` also starts {name}, which was already stopped \
                before the evacuation\n"
            );
        }
    }
    text
}

/// Returns whether a module starts with the daemon. The function reads this machine's copy of the
/// configuration, because the configuration is the same on all nodes of the module.
fn starts_at_boot(target: &DaemonTarget, module: &ModuleStatus) -> bool {
    let folders = ModuleFolders::of(&target.state_dir);
    let membership = ClusterMembership::load(&target.state_dir).ok();
    let active = membership.and_then(|own| folders.active_named(&module.name, own.config()));
    match active.map(|active| active.config.service.boot) {
        None | Some(BootPolicy::Ignore) => module.checks.switches.boot == Some(true),
        Some(policy) => policy == BootPolicy::On,
    }
}
