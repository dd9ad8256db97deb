//! Obtains a frozen copy that holds every write that was acknowledged before its time.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use havre_core::status::{ModuleStatus, State};
use havre_runtime::{
    api::client::AdminClient,
    terminal::bytes,
    volume::frozen::{FrozenMoment, FrozenRequest, FrozenState},
};

const ATTEMPTS: u32 = 3;
const PAUSE: Duration = Duration::from_secs(2);

/// Refreshes this node's frozen copy. Returns its facts and the module's status before the refresh.
pub(super) async fn freeze(
    client: &AdminClient,
    module: &str,
    skipped: &[PathBuf],
    progress: &dyn Fn(String),
) -> Result<(FrozenMoment, ModuleStatus)> {
    let (path, mut attempt) = (format!("/api/v1/modules/{module}/frozen"), 0);
    loop {
        let before = client.module_status(module).await?;
        client.post::<()>(&path, &FrozenRequest { skipped: skipped.to_vec() }).await?;
        let obstacle = loop {
            // The daemon delays its reply while the refresh is running.
            match client.get(&path).await? {
                FrozenState::Refreshing { copied_bytes } => {
                    progress(format!("Refreshing the frozen copy: {}.", bytes(copied_bytes)));
                }
                FrozenState::Complete(moment) => match confirm(client, &before).await {
                    Ok(()) => return Ok((moment, before)),
                    Err(error) => break format!("{error:#}"),
                },
                FrozenState::Idle => break "the node's role has changed".to_owned(),
                FrozenState::Postponed { reason } => break reason,
                FrozenState::Failed { reason } => bail!("the frozen copy has failed: {reason}"),
            }
        };
        attempt += 1;
        ensure!(attempt < ATTEMPTS, "no frozen copy can be made now: {obstacle}");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Asks the primary whether it has kept this secondary in sync all the time. A secondary learns
/// only after a timeout that the primary has continued without it.
async fn confirm(client: &AdminClient, before: &ModuleStatus) -> Result<()> {
    if matches!(before.state, State::Prim | State::Alone) {
        return Ok(());
    }
    let peer = &before.peers.first().context("the module has no other node")?.name;
    let primary = client.clone().on_node(peer);
    let status = primary.module_status(&before.name).await;
    let status =
        status.with_context(|| format!("{peer} cannot confirm that this copy is current"))?;
    ensure!(
        status.state == State::Prim && status.lineage.current == before.lineage.current,
        "{peer} has continued without this node"
    );
    ensure!(
        primary.verification(&before.name).await?.differences.is_empty(),
        "the two copies differ: see `havre verify --status`"
    );
    Ok(())
}
