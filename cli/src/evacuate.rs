//! `havre evacuate` moves all applications off a node, so that the node can be rebooted or
//! repaired. The steps are in [`havre_console::setup::evacuation`].

use std::{io, process::ExitCode, time::Duration};

use anyhow::{Result, bail};
use clap::Args;
use havre_console::setup::evacuation::{
    DRAIN_SECONDS_DEFAULT, NodeEvacuation, TIMEOUT_SECONDS_DEFAULT,
};
use havre_core::{
    config::module::BootPolicy,
    status::{ModuleStatus, NodeStatus},
};
use havre_runtime::{
    network::cluster::ClusterMembership, packages::ModuleFolders, terminal::print,
};

use super::{DaemonTarget, with_client};

pub(super) const EXAMPLES: &str = "\
Nothing is changed unless every application can continue on another node.
To put the node back into service afterwards, run `havre start --all`.
Examples:
  havre evacuate && reboot
  havre -H node2 evacuate --check
Exit code 0: the machine may be rebooted (with --check: it can be evacuated), 1: it may not.";

#[derive(Debug, Args)]
pub(super) struct EvacuateArgs {
    /// Show what would be done, without changing anything.
    #[arg(long)]
    check: bool,
    /// How long to wait for a farm's connections to end. Any remaining connections are then cut.
    #[arg(long, value_name = "SECONDS", default_value_t = DRAIN_SECONDS_DEFAULT)]
    #[arg(value_parser = crate::arguments::seconds::<u64>)]
    drain: u64,
    /// Fail if one module needs longer than this to stop here or to start on the other node.
    #[arg(long, value_name = "SECONDS", default_value_t = TIMEOUT_SECONDS_DEFAULT)]
    #[arg(value_parser = crate::arguments::seconds::<u64>)]
    timeout: u64,
}

pub(super) fn run(target: &DaemonTarget, args: &EvacuateArgs) -> Result<ExitCode> {
    with_client(target, async |client| {
        let (drain_seconds, timeout_seconds) = (args.drain, args.timeout);
        let evacuation = NodeEvacuation { client, drain_seconds, timeout_seconds, report: print };
        let plan = evacuation.plan().await?;
        if args.check {
            let lines = plan.departures.iter().map(|(name, how)| format!("{name}: {how}\n"));
            let (lines, node): (String, _) = (lines.collect(), &plan.before.name);
            return print(&format!("{lines}{node} can be evacuated; nothing was changed\n"));
        }
        tokio::select! {
            biased;
            Ok(()) = interruption() => {}
            done = evacuation.run(&plan) => {
                return done.and_then(|()| print(&next_steps(target, &plan.before)));
            }
        }
        // Programs such as `timeout` send their signal twice.
        let insistence = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            interruption().await
        };
        let undone = tokio::select! {
            undone = evacuation.undo(&plan) => undone,
            Ok(()) = insistence => String::new(),
        };
        bail!("do not reboot {} yet: the evacuation was interrupted{undone}", plan.before.name)
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Returns when this command is told to end, or loses its terminal.
#[cfg(unix)]
async fn interruption() -> io::Result<()> {
    use std::io::IsTerminal;

    use tokio::signal::unix::{SignalKind, signal};
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::select! {
        pressed = tokio::signal::ctrl_c() => pressed,
        _ = terminate.recv() => Ok(()),
        // Under `nohup`, the evacuation continues.
        _ = hangup.recv(), if io::stdout().is_terminal() => Ok(()),
    }
}

#[cfg(not(unix))]
async fn interruption() -> io::Result<()> {
    tokio::signal::ctrl_c().await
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
        } else if module.stays_stopped() {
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
