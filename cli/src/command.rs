//! Implements `havre prim`, `second` and `shutdown`, and defines the arguments of all commands that
//! start and stop modules. The remaining commands may apply to several modules and are implemented
//! in [`together`].

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use clap::Args;
use havre_console::choice::last_resort::WitnessUse;
use havre_core::{
    effect::ModuleCommand,
    status::{Arbiter, ModuleStatus, Phase, RefusalCode, State},
};
use havre_runtime::{
    api::{
        CommandReceipt,
        client::{AdminClient, ClientError},
        command::word_of,
        health::serves,
        routes::checks::plain_word,
    },
    terminal::print,
};

use super::{
    DaemonTarget, ModuleArg, complain, meant,
    together::{self, ModuleOnNode},
    wait::{NOT_REACHED, POLL, has_reached},
    with_client,
};

/// The time that this node may need to learn of a command that was given to the other node.
const EVENT_LIMIT: Duration = Duration::from_secs(2);
/// How long `prim` waits to learn whether a silent node still serves.
const PROBES_LIMIT: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub(super) struct ModuleCommandArgs {
    #[command(flatten)]
    pub(super) module: ModuleArg,
    /// Apply the command to all of this node's modules. Modules that are in the wrong state for the
    /// command are skipped.
    #[arg(long)]
    all: bool,
    /// Give the command on behalf of the checker or handler ID. The command then counts towards the
    /// restart limit. Without this option, the command resets the count. The option applies to
    /// restart, stopstart, stop and swap.
    #[arg(short = 'i', value_name = "ID", value_parser = plain_word)]
    pub(super) identity: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct FullArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Resynchronise all data, and not only the parts that may differ.
    #[arg(long)]
    fullsync: bool,
}

#[derive(Debug, Args)]
pub(super) struct PrimArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Resynchronise all data when the secondary connects.
    #[arg(long)]
    fullsync: bool,
    /// Also accept an inconsistent copy, such as one whose resync was interrupted.
    #[arg(long)]
    force: bool,
    /// Disable the witness, because it and the other node are both lost. The other node must be off
    /// and stay off, or both nodes may run the application.
    #[arg(long, conflicts_with = "fullsync")]
    without_witness: bool,
    /// Enable the witness again on both nodes. This restarts the application on this node.
    #[arg(long, conflicts_with_all = ["fullsync", "force", "without_witness"])]
    with_witness: bool,
}

#[derive(Debug, Args)]
pub(super) struct ShutdownArgs {
    /// Stop only this module.
    #[arg(short = 'm', long = "module", value_name = "NAME")]
    module: Option<String>,
    /// Stop waiting after this many seconds.
    #[arg(long, value_name = "SECONDS")]
    #[arg(value_parser = crate::arguments::seconds::<u64>)]
    timeout: Option<u64>,
}

impl ModuleCommandArgs {
    /// Returns whether `--all` was given. Fails if a module was named as well.
    pub(super) fn is_for_all(&self) -> Result<bool> {
        are_all(self.all, &self.module)
    }
}

/// Returns whether `--all` was given. Fails if a module was named as well.
pub(super) fn are_all(all: bool, module: &ModuleArg) -> Result<bool> {
    // In a module's scripts, the name comes from the variable SAFEMODULE and not from `-m`. Such a
    // name does not conflict with `--all`.
    let named = module
        .module
        .as_deref()
        .filter(|name| std::env::var_os("SAFEMODULE").is_none_or(|variable| variable != *name));
    match named {
        Some(name) if all => {
            bail!(
                "-m {name} selects one module and --all selects every module: use only one of \
                these options"
            )
        }
        _ => Ok(all),
    }
}

pub(super) fn under_way(command: ModuleCommand, name: &str, reply: &CommandReceipt) -> Result<()> {
    let command = word_of(command);
    warn_if_unstored(reply);
    print(&format!("{command} of {name} is under way; follow it with `havre state`\n"))
}

pub(super) fn warn_if_unstored(reply: &CommandReceipt) {
    if reply.is_unstored {
        complain(
            "the state disk has not stored this command yet, so a restart of the daemon may forget \
             it: see `havre state`",
        );
    }
}

/// Runs `havre prim`.
pub(super) fn prim(target: &DaemonTarget, args: &PrimArgs) -> Result<ExitCode> {
    let command = ModuleCommand::Prim { full_resync: args.fullsync, force: args.force };
    let witness = match (args.without_witness, args.with_witness) {
        (true, _) => WitnessUse::Disable { force: args.force },
        (_, true) => WitnessUse::Enable,
        _ => return run(target, &args.module, command),
    };
    with_client(target, async |client| {
        let name = meant(&client, &args.module).await?;
        match client.post::<()>(&format!("/api/v1/settings/{name}/witness"), &witness).await {
            Err(ClientError::Silent) if is_started_with(&client, &name, witness).await => {}
            reply => reply?,
        }
        under_way(command, &name, &CommandReceipt::default()).map(|()| ExitCode::SUCCESS)
    })
}

/// Finds out whether a request has worked although its reply was lost. It can release a waiting
/// membership change, which restarts the API.
async fn is_started_with(client: &AdminClient, name: &str, wanted: WitnessUse) -> bool {
    let has_worked = |status: ModuleStatus| {
        let uses_witness = status.safeguards.is_some_and(|it| it.arbiter == Arbiter::Witness);
        status.state != State::Stop && uses_witness == matches!(wanted, WitnessUse::Enable)
    };
    let wait = async {
        while !client.module_status(name).await.is_ok_and(has_worked) {
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(15), wait).await.is_ok()
}

/// Fails if the node cancels `prim`, because its silent peer still has the virtual IP.
async fn await_address_probes(client: &AdminClient, name: &str) -> Result<()> {
    let begun = Instant::now();
    while begun.elapsed() < PROBES_LIMIT
        && let Ok(status) = client.module_status(name).await
        && let (Some(safeguards), [peer]) = (&status.safeguards, &status.peers[..])
        && !peer.alive
        && status.lineage.current.is_some()
    {
        ensure!(
            !safeguards.has_given_way(),
            "prim of {name} is cancelled, because the virtual IP still answers: repair the \
             heartbeat network, or switch {} off and repeat the command",
            peer.name
        );
        if (status.state, status.phase) != (State::Wait, Phase::Transient) {
            break;
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Runs `havre second`.
pub(super) fn second(target: &DaemonTarget, args: &FullArgs) -> Result<ExitCode> {
    run(target, &args.module, ModuleCommand::Second { full_resync: args.fullsync })
}

fn run(target: &DaemonTarget, module: &ModuleArg, command: ModuleCommand) -> Result<ExitCode> {
    with_client(target, async |client| {
        let name = meant(&client, module).await?;
        let begun = Instant::now();
        let reply = loop {
            match client.give_for_reply(&name, command, None).await {
                // Retry, because the other node may have just become primary and this node may not
                // know it yet.
                Err(error)
                    if error.code() == Some(RefusalCode::NoPrimaryYet)
                        && begun.elapsed() < EVENT_LIMIT =>
                {
                    tokio::time::sleep(POLL * 5).await;
                }
                given => break given?,
            }
        };
        if command.is_prim() {
            await_address_probes(&client, &name).await?;
        }
        under_way(command, &name, &reply)?;
        if matches!(command, ModuleCommand::Second { .. }) {
            let snapshot = client.status().await?;
            let module = snapshot.node.modules.iter().find(|module| module.name == name);
            let primary = module
                .and_then(|module| module.peers.first())
                .filter(|peer| !peer.state.is_some_and(|(state, _)| serves(state)));
            if let Some(peer) = primary {
                print(&format!("  this node waits until {} is primary of {name}\n", peer.name))?;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Stops all modules on the given nodes, or on this node if `nodes` is empty. Waits until every
/// module has stopped.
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
    places.retain(|place| !place.module.stays_stopped());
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
        print(&format!("{} is stopped\n", args.module.as_deref().unwrap_or("every module")))?;
    }
    Ok(ExitCode::SUCCESS)
}
