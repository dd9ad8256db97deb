//! `havre evacuate`: empties a node, so that it can be rebooted or repaired.
//!
//! A primary is stopped, not swapped: its secondary takes over in the same way, and a stopped
//! module does not take the application back, as a secondary with `defaultprim` would. Modules
//! leave one after the other, so that a node that cannot start applications is given only one.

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
Nothing is changed unless every application can go on elsewhere. Afterwards: havre start --all
Examples:
  havre evacuate && reboot
  havre -H node2 evacuate --check
Exit code 0: the machine may be rebooted (with --check: it can be emptied), 1: not.";

const POLL: Duration = Duration::from_millis(100);
/// Time for the nodes to hear of each other after a start that has just ended.
const SETTLING_LIMIT: Duration = Duration::from_secs(3);
/// Pause between two lines about what is waited for.
const PROGRESS_PERIOD: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(super) struct EvacuateArgs {
    /// Say what would be done, and change nothing.
    #[arg(long)]
    check: bool,
    /// Time that connections to a farm get to end; those that are left are cut.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    drain: u64,
    /// Give up when one stop here, or one start on the other node, takes longer.
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    timeout: u64,
}

pub(super) fn run(target: &DaemonTarget, args: &EvacuateArgs) -> Result<ExitCode> {
    with_client(target, async |client| {
        let before = settled_survey(&client).await?;
        let node = &before.own.name;
        let refused = || format!("{node} cannot be emptied, and nothing was changed");
        let departures = before.departures().with_context(refused)?;
        if args.check {
            let lines = departures.iter().map(|(name, how)| format!("{name}: {how}\n"));
            let lines: String = lines.collect();
            return print(&format!("{lines}{node} can be emptied; nothing was changed\n"));
        }
        let emptied = async {
            for (name, _) in &departures {
                leave(&client, name, args).await?;
            }
            let left = settled_survey(&client).await?.departures()?;
            left.first().map_or(Ok(()), |(name, _)| bail!("{name} was started meanwhile"))
        };
        emptied.await.with_context(|| format!("do not reboot {node} yet"))?;
        print(&farewell(target, &before.own))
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

/// Asks the node, and those of its peers that it hears.
async fn survey(client: &AdminClient) -> Result<EvacuationSurvey> {
    let own = client.status().await?.node;
    let peers = own.modules.iter().flat_map(|module| &module.peers).filter(|peer| peer.alive);
    let mut others = Vec::new();
    for name in peers.map(|peer| &peer.name).collect::<BTreeSet<_>>() {
        let answer = client.clone().on_node(name).status().await;
        others.push(answer.with_context(|| format!("cannot ask {name} what it runs"))?.node);
    }
    Ok(EvacuationSurvey { own, others })
}

/// Takes one module off the node.
async fn leave(client: &AdminClient, name: &str, args: &EvacuateArgs) -> Result<()> {
    // The modules before it may have taken minutes.
    let Some(departure) = settled_survey(client).await?.departure_of(name)? else { return Ok(()) };
    print(&format!("{name}: {departure}\n"))?;
    if departure == Departure::Drain {
        drain(client, name, args.drain).await?;
        // The other members may have left meanwhile.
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
        "{name} does not run on {to}, where it is {} {}: {}\n  \
         see why: havre -H {to} log -m {name}\n  \
         to go back, once it is stopped on {to}: havre -H {from} prim -m {name}",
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
        Some(farm) => print(&format!("{name}: connections that are cut: {}\n", farm.connections)),
        None => Ok(()),
    }
}

/// The status of a module when it is as wanted, or when the time is over.
async fn watch(
    client: &AdminClient,
    name: &str,
    seconds: u64,
    wanted: impl Fn(&ModuleStatus) -> bool,
) -> Result<ModuleStatus> {
    let (begun, mut told) = (Instant::now(), Instant::now());
    loop {
        let module = client.module_status(name).await?;
        let waited = begun.elapsed().as_secs();
        if wanted(&module) || waited >= seconds {
            return Ok(module);
        }
        if told.elapsed() >= PROGRESS_PERIOD {
            told = Instant::now();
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

/// What to do next; `before` is the node before it was emptied.
fn farewell(target: &DaemonTarget, before: &NodeStatus) -> String {
    let node = &before.name;
    let there = if target.node.is_some() { format!("-H {node} ") } else { String::new() };
    let mut text = format!(
        "{node} is empty and may be rebooted\n  \
         take it back into service with: havre {there}start --all\n"
    );
    for module in &before.modules {
        let name = &module.name;
        if starts_at_boot(target, module) {
            text += &format!("  {name} does not wait for that after a reboot: its boot is on\n");
        } else if module.state == State::Stop {
            text += &format!("  that also starts {name}, which was stopped before\n");
        }
    }
    text
}

/// Judges by this machine's copy of the configuration, which all nodes of a module share.
fn starts_at_boot(target: &DaemonTarget, module: &ModuleStatus) -> bool {
    let folders = ModuleFolders::of(&target.state_dir);
    let membership = ClusterMembership::load(&target.state_dir).ok();
    let active = membership.and_then(|own| folders.active_named(&module.name, own.config()));
    match active.map(|active| active.config.service.boot) {
        None | Some(BootPolicy::Ignore) => module.checks.switches.boot == Some(true),
        Some(policy) => policy == BootPolicy::On,
    }
}
