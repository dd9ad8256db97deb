//! `havre farm` shows which node of a farm serves a client, and drains a node of its clients.

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use havre_core::{
    effect::ModuleCommand,
    status::{DrainState, FarmStatus},
};
use havre_runtime::{api::client::AdminClient, terminal::print};

use super::{DaemonTarget, ModuleArg, meant, with_client};

mod explain;

/// The exit code of `drain --wait` if connections remain.
const NOT_EMPTY: u8 = 2;
/// The interval at which the number of connections is polled.
const POLL: Duration = Duration::from_millis(250);

#[derive(Debug, Subcommand)]
pub(super) enum FarmCommand {
    /// Show which node gets a client's new connections, and why.
    #[command(after_help = "Examples:\n  havre farm explain -m myfarm 192.0.2.7\n  havre farm \
        explain -m myfarm 192.0.2.7:51324     for rules that use the client's port\n  havre \
        farm explain -m myfarm [2001:db8::7]:51324 --json")]
    Explain(explain::ExplainArgs),
    /// Stop giving new clients to a node. Existing connections continue.
    #[command(after_help = "Example: havre farm drain -m myfarm node2 --wait 600")]
    Drain(DrainArgs),
    /// Give new clients to a drained node again.
    #[command(after_help = "Example: havre farm undrain -m myfarm node2")]
    Undrain(UndrainArgs),
}

#[derive(Debug, Args)]
pub(super) struct DrainArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// The node to drain. The default is this node.
    node: Option<String>,
    /// Stop the module on that node when its last connection has ended.
    #[arg(long)]
    stop: bool,
    /// Wait at most this many seconds for all connections to end. The exit code is 2 if some
    /// remain.
    #[arg(long, value_name = "SECONDS")]
    #[arg(value_parser = crate::arguments::seconds::<u64>)]
    wait: Option<u64>,
}

#[derive(Debug, Args)]
pub(super) struct UndrainArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// The drained node. The default is this node.
    node: Option<String>,
}

pub(super) fn run(target: &DaemonTarget, command: &FarmCommand) -> Result<ExitCode> {
    match command {
        FarmCommand::Explain(args) => explain::run(target, args),
        FarmCommand::Drain(args) => on(target, args.node.as_deref(), async |client| {
            let name = meant(&client, &args.module).await?;
            client.give(&name, ModuleCommand::Drain { stop: args.stop }, None).await?;
            match args.wait {
                Some(seconds) => until_empty(&client, &name, seconds).await,
                None => {
                    print(&format!("{name} is being drained; follow it with `havre state`\n"))?;
                    Ok(ExitCode::SUCCESS)
                }
            }
        }),
        FarmCommand::Undrain(args) => on(target, args.node.as_deref(), async |client| {
            let name = meant(&client, &args.module).await?;
            client.give(&name, ModuleCommand::Undrain, None).await?;
            Ok(ExitCode::SUCCESS)
        }),
    }
}

/// Runs `exchange` with the daemon of `node`. If no node is given, it uses the daemon that `target`
/// selects.
fn on<T>(
    target: &DaemonTarget,
    node: Option<&str>,
    exchange: impl AsyncFnOnce(AdminClient) -> Result<T>,
) -> Result<T> {
    let Some(node) = node else { return with_client(target, exchange) };
    let names = with_client(target, async |client| Ok(client.nodes().await?))?;
    if !names.nodes.iter().any(|known| known == node) {
        bail!("\"{node}\" is not a node of this cluster ({})", names.nodes.join(", "));
    }
    with_client(&target.on(node), exchange)
}

/// Returns the status of the named farm, as reported by the daemon that `client` talks to.
async fn farm_of(client: &AdminClient, name: &str) -> Result<FarmStatus> {
    let module = client.module_status(name).await?;
    module.farm.with_context(|| format!("module \"{name}\" is not a farm"))
}

async fn until_empty(client: &AdminClient, name: &str, seconds: u64) -> Result<ExitCode> {
    let begun = Instant::now();
    loop {
        let farm = farm_of(client, name).await?;
        // With `--stop`, the stop ends the drain at once.
        if farm.drain == DrainState::Done || client.module_status(name).await?.stays_stopped() {
            print("no connection is left\n")?;
            return Ok(ExitCode::SUCCESS);
        }
        if begun.elapsed() >= Duration::from_secs(seconds) {
            print(&format!("{} connections are left\n", farm.connections))?;
            return Ok(ExitCode::from(NOT_EMPTY));
        }
        tokio::time::sleep(POLL).await;
    }
}
