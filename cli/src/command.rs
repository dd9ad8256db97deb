//! Orders to modules: their arguments, giving one to one module, and `shutdown` of several. Orders
//! to several modules are otherwise in [`together`].

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use clap::Args;
use havre_core::{
    effect::ModuleCommand,
    status::{ModuleStatus, RefusalCode, State},
};
use havre_runtime::{
    api::{command::word_of, health::serves, routes::checks::plain_word},
    terminal::print,
};

use super::{
    DaemonTarget, ModuleArg, complain, meant,
    together::{self, ModuleOnNode},
    wait::{NOT_REACHED, POLL, has_reached},
    with_client,
};

/// Longest time until this node has heard of an order that the other node got.
const EVENT_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(super) struct ModuleCommandArgs {
    #[command(flatten)]
    pub(super) module: ModuleArg,
    /// Every module of the node instead of one: those that the order can change.
    #[arg(long)]
    all: bool,
    /// Give the order in the name of a detector: the loop guard counts it. An administrator's order
    /// resets the count. With restart, stopstart, stop and swap.
    #[arg(short = 'i', value_name = "ID", value_parser = plain_word)]
    pub(super) identity: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct FullArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Copy everything, not only what may differ.
    #[arg(long)]
    fullsync: bool,
}

#[derive(Debug, Args)]
pub(super) struct PrimArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Copy everything to the secondary when it comes.
    #[arg(long)]
    fullsync: bool,
    /// Accept a half-copied copy too.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
pub(super) struct ShutdownArgs {
    /// Only this module.
    #[arg(short = 'm', long = "module", value_name = "AM")]
    module: Option<String>,
    /// Give up after this many seconds.
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u64>,
}

impl ModuleCommandArgs {
    /// Whether `--all` was given; an error if a module is named as well.
    pub(super) fn is_for_all(&self) -> Result<bool> {
        are_all(self.all, &self.module)
    }
}

/// Whether `--all` was given; an error if a module is named as well.
pub(super) fn are_all(all: bool, module: &ModuleArg) -> Result<bool> {
    // A module's scripts have its name in SAFEMODULE: that does not contradict `--all`.
    let named = module
        .module
        .as_deref()
        .filter(|name| std::env::var_os("SAFEMODULE").is_none_or(|variable| variable != *name));
    match named {
        Some(name) if all => {
            bail!("-m {name} is one module, --all means every one: give one of them")
        }
        _ => Ok(all),
    }
}

pub(super) fn under_way(command: ModuleCommand, name: &str) -> Result<()> {
    let command = word_of(command);
    print(&format!("{command} of {name} is under way; follow it with `havre state`\n"))
}

/// `havre prim`.
pub(super) fn prim(target: &DaemonTarget, args: &PrimArgs) -> Result<ExitCode> {
    let command = ModuleCommand::Prim { full_resync: args.fullsync, force: args.force };
    run(target, &args.module, command)
}

/// `havre second`.
pub(super) fn second(target: &DaemonTarget, args: &FullArgs) -> Result<ExitCode> {
    run(target, &args.module, ModuleCommand::Second { full_resync: args.fullsync })
}

fn run(target: &DaemonTarget, module: &ModuleArg, command: ModuleCommand) -> Result<ExitCode> {
    with_client(target, async |client| {
        let name = meant(&client, module).await?;
        let begun = Instant::now();
        loop {
            match client.give(&name, command, None).await {
                // The other node was made primary a moment ago, and this one has not heard of it
                // yet.
                Err(error)
                    if error.code() == Some(RefusalCode::NoPrimaryYet)
                        && begun.elapsed() < EVENT_LIMIT =>
                {
                    tokio::time::sleep(POLL * 5).await;
                }
                given => break given?,
            }
        }
        under_way(command, &name)?;
        if matches!(command, ModuleCommand::Second { .. }) {
            let snapshot = client.status().await?;
            let module = snapshot.node.modules.iter().find(|module| module.name == name);
            let primary = module
                .and_then(|module| module.peers.first())
                .filter(|peer| !peer.state.is_some_and(|(state, _)| serves(state)));
            if let Some(peer) = primary {
                print(&format!("  it waits until {} is primary of {name}\n", peer.name))?;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Stops all modules of these nodes, or of this node if `nodes` is empty, and waits until every one
/// is stopped.
pub(super) fn shutdown(
    here: &DaemonTarget,
    nodes: &[String],
    args: &ShutdownArgs,
) -> Result<ExitCode> {
    let end = args.timeout.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let targets = here.on_each(nodes);
    let is_meant =
        |module: &ModuleStatus| args.module.as_ref().is_none_or(|name| *name == module.name);
    let mut places = Vec::new();
    for target in &targets {
        let modules = with_client(target, async |client| Ok(client.status().await?.node.modules))?;
        let place = |module| ModuleOnNode { target: target.clone(), module };
        places.extend(modules.into_iter().filter(is_meant).map(place));
    }
    if let (Some(name), true) = (&args.module, places.is_empty()) {
        bail!("module \"{name}\" is not configured here");
    }
    places.retain(|place| place.module.state != State::Stop);
    let mut refused = String::new();
    for ModuleOnNode { target, module } in together::sorted(ModuleCommand::Shutdown, places) {
        let name = &module.name;
        let given =
            with_client(&target, async |client| Ok(together::shut_down(&client, name).await?));
        if let Err(error) = given {
            refused += &format!("\n  {name}: {error}");
        }
    }
    if !refused.is_empty() {
        bail!("not every module can be stopped:{refused}");
    }
    for target in &targets {
        if let (Some(node), true) = (&target.node, targets.len() > 1) {
            print(&format!("-- {node}\n"))?;
        }
        let left = with_client(target, async |client| {
            loop {
                let modules = client.status().await?.node.modules;
                let left =
                    modules.iter().filter(|m| is_meant(m) && !has_reached(m, &[State::Stop]));
                let left: Vec<&str> = left.map(|module| module.name.as_str()).collect();
                if left.is_empty() || end.is_some_and(|end| Instant::now() >= end) {
                    return Ok(left.join(", "));
                }
                tokio::time::sleep(POLL).await;
            }
        })?;
        if !left.is_empty() {
            complain(&format!("not stopped yet: {left}"));
            return Ok(ExitCode::from(NOT_REACHED));
        }
        print("every module is stopped\n")?;
    }
    Ok(ExitCode::SUCCESS)
}
