//! Keeps the notes of a restore, and carries out what [`havre_core::restoration::recovery`] decides
//! from them when the restore has failed or was interrupted.
//!
//! The notes are shared settings, and each node acts on its own notes. They thus outlive the job,
//! its daemon and its node.

use std::{collections::BTreeMap, sync::Arc};

use anyhow::{Context as _, Result};
use havre_core::{
    restoration::{
        PairView,
        recovery::{RecoveryAction, RecoveryFacts, RestoreRecovery},
    },
    time::Instant,
};
use havre_runtime::api::routes::Caller;
use serde::{Deserialize, Serialize, de::IgnoredAny};

use super::{BackupJobStatus, BackupRequest, api, jobs};
use crate::{context::Console, exchange};

const RESTART: &str = "backup/restart";
const RESUME: &str = "backup/resume";
/// The name under which the recovery gives its commands.
const RECOVERY_CALLER: &str = "interrupted restore";

/// Tells the administrator what follows an interruption.
pub const PROMISE: &str = "Unless the module already runs on the restored data, it starts again on \
    the former data where it was running. If no node has those any more, Havre resumes the restore \
    while the module is started";

#[derive(Debug, Serialize, Deserialize)]
pub enum RestoreNote {
    /// The module must start on the node with this name if the job ends.
    Restart(String),
    NoRestart(String),
    /// The job that resumes the restore on this node, if there is anything to resume.
    Resumption(Option<Box<BackupRequest>>),
}

pub(super) async fn store(console: &Console, module: &str, note: RestoreNote) -> Result<()> {
    let (shared, own) = (&console.shared, console.own_name());
    let removed = match note {
        RestoreNote::Restart(node) => {
            let failure = || format!("{node} cannot record the restore, so nothing was changed");
            shared.set(&format!("{RESTART}/{node}/{module}"), &true).await.with_context(failure)?;
            // The other node needs its note at once, because this node may fail at any time.
            if node != own {
                exchange::with(console, &node).await.with_context(failure)?;
            }
            return Ok(());
        }
        RestoreNote::Resumption(Some(request)) => {
            let stored = shared.set(&format!("{RESUME}/{own}/{module}"), &request).await;
            return stored.context("this node cannot record the restore, so nothing was changed");
        }
        RestoreNote::NoRestart(node) => shared.remove(&format!("{RESTART}/{node}/{module}")).await,
        RestoreNote::Resumption(None) => shared.remove(&format!("{RESUME}/{own}/{module}")).await,
    };
    // The restore has taken effect by now, and the recovery removes a note that is left.
    if let Err(error) = removed {
        tracing::warn!(%error, module, "cannot remove the note of a restore");
    }
    Ok(())
}

/// The recovery of each module that has a note on this node.
pub(super) struct Recoveries {
    begun: tokio::time::Instant,
    modules: BTreeMap<String, RestoreRecovery>,
}

impl Recoveries {
    pub(super) fn new() -> Self {
        Self { begun: tokio::time::Instant::now(), modules: BTreeMap::new() }
    }

    /// Takes the next step for each module. Returns whether any note is left.
    pub(super) async fn advance(&mut self, console: &Arc<Console>) -> bool {
        let own = console.own_name();
        let notes = |kind| console.shared.under::<IgnoredAny>(&format!("{kind}/{own}/"));
        let noted = [RESTART, RESUME].into_iter().flat_map(|kind| notes(kind).into_keys());
        let mut before = std::mem::take(&mut self.modules);
        for module in noted {
            let recovery = before.remove(&module).unwrap_or_default();
            self.modules.entry(module).or_insert(recovery);
        }
        for (module, recovery) in &mut self.modules {
            let now = Instant::ZERO + self.begun.elapsed();
            if let Err(error) = advance(console, module, recovery, now).await {
                tracing::warn!(%error, module, "cannot recover from an interrupted restore");
                *recovery = RestoreRecovery::default();
            }
        }
        !self.modules.is_empty()
    }
}

async fn advance(
    console: &Arc<Console>,
    module: &str,
    recovery: &mut RestoreRecovery,
    now: Instant,
) -> Result<()> {
    let name = console.own_name();
    let [restart, resume] = [RESTART, RESUME].map(|kind| format!("{kind}/{name}/{module}"));
    let client = console.client(name).on_behalf(RECOVERY_CALLER);
    // The job is asked first, because it changes the notes and the status until it has ended.
    let version = jobs::activity_version(console, module);
    let job_node = jobs::activity(console, module).map_or_else(|| name.to_owned(), |it| it.node);
    let job =
        console.client(&job_node).get::<Option<BackupJobStatus>>(&api::job_path(module)).await;
    let Some(own) = client.status().await?.node.modules.into_iter().find(|it| it.name == module)
    else {
        console.shared.remove(&restart).await?;
        return Ok(console.shared.remove(&resume).await?);
    };
    let peer = match own.peers.iter().find(|peer| peer.alive) {
        Some(peer) => console.client(&peer.name).module_status(module).await.ok(),
        None => None,
    };
    if version != jobs::activity_version(console, module) {
        return Ok(());
    }
    let request = console.shared.get::<BackupRequest>(&resume);
    let facts = RecoveryFacts {
        pair: PairView { own: &own, peer: peer.as_ref() },
        is_job_running: job.ok().map(|job| job.is_some_and(|it| it.running)),
        restart_note: console
            .shared
            .get::<bool>(&restart)
            .map(|_| console.shared.version(&restart)),
        may_resume: request.is_some(),
    };
    match (recovery.next(now, facts), request) {
        (Some(RecoveryAction::Give(command)), _) => client.give(module, command, None).await?,
        (Some(RecoveryAction::ForgetRestart), _) => console.shared.remove(&restart).await?,
        (Some(RecoveryAction::ForgetResumption), _) => console.shared.remove(&resume).await?,
        (Some(RecoveryAction::Resume), Some(request)) => {
            jobs::begin_here(console, &Caller(RECOVERY_CALLER.to_owned()), module, request).await?;
        }
        _ => {}
    }
    Ok(())
}
