//! Starts a module again if a restore has stopped it, and has ended before any file was replaced.
//!
//! The nodes that must start are noted in the shared settings, and each of them starts its own
//! module. The note thus outlives the job, its daemon and its node.

use anyhow::Result;
use havre_core::{
    effect::ModuleCommand,
    status::{Phase, State},
};

use super::{BackupJobStatus, api, jobs};
use crate::{context::Console, exchange};

const PREFIX: &str = "backup/restart/";

/// Notes that the module must start on exactly these nodes if its job ends now.
pub(super) async fn note(console: &Console, module: &str, stopped: &[String]) -> Result<()> {
    for node in console.nodes() {
        let key = format!("{PREFIX}{node}/{module}");
        if stopped.contains(node) {
            console.shared.set(&key, &true).await?;
        } else if console.shared.get::<bool>(&key).is_some() {
            console.shared.remove(&key).await?;
        }
    }
    // The other node needs its note at once, because this node may fail at any time.
    for node in stopped.iter().filter(|node| *node != console.own_name()) {
        exchange::with(console, node).await?;
    }
    Ok(())
}

/// Starts the modules on this node whose job has ended. Returns whether any note is left.
pub(super) async fn start_due(console: &Console) -> bool {
    let prefix = format!("{PREFIX}{}/", console.own_name());
    for module in console.shared.under::<bool>(&prefix).keys() {
        if let Some(job) = jobs::activity(console, module).filter(|it| !it.is_running)
            && let Err(error) =
                start(console, module, &job.node, &format!("{prefix}{module}")).await
        {
            tracing::warn!(%error, module, "cannot start the module after an interrupted restore");
        }
    }
    !console.shared.under::<bool>(&prefix).is_empty()
}

async fn start(console: &Console, module: &str, job_node: &str, key: &str) -> Result<()> {
    let client = console.client(console.own_name()).on_behalf("interrupted restore");
    let status = client.status().await?.node.modules.into_iter().find(|it| it.name == module);
    // A job also counts as ended if its node has responded late, so ask that node again.
    let mut peers = status.iter().flat_map(|it| &it.peers);
    let is_gone = peers.any(|peer| peer.name == job_node && !peer.alive);
    let path = api::job_path(module);
    if !is_gone
        && let Some(BackupJobStatus { running: true, .. }) =
            console.client(job_node).get(&path).await?
    {
        return Ok(());
    }
    match status.map(|it| (it.state, it.phase)) {
        // The module may still be stopping.
        Some((_, Phase::Transient)) => return Ok(()),
        Some((State::Stop, _)) => client.give(module, ModuleCommand::Start, None).await?,
        _ => {}
    }
    Ok(console.shared.remove(key).await?)
}
