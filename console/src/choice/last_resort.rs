//! The API of `havre prim --without-witness`, with which a node runs although its peer and the
//! witness are both lost, and of `havre prim --with-witness`, which undoes that.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    routing::post,
};
use havre_core::status::{Arbiter, WaitReason};
use havre_runtime::{
    api::routes::{Caller, RefusedRequest},
    system::tasks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{procedure::ChosenData, witness};
use crate::{
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
    visit::AccountRole,
    words::Language,
};

/// After this time the client gets its reply, and the steps continue in the background.
const ANSWER_LIMIT: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WitnessUse {
    /// This node becomes primary without the witness. The other node must be off.
    Disable {
        /// Whether an inconsistent copy is accepted.
        force: bool,
    },
    /// Both nodes use the witness again, which restarts the application on this node.
    Enable,
}

pub(super) fn routes(table: &mut RouteTable) {
    let summary = "Makes this node primary without the witness, or with the witness again.";
    let operation = ApiOperation::post("/api/v1/settings/{name}/witness", summary);
    let operation = operation.open_to(AccountRole::Admin).takes::<WitnessUse>();
    table.api(operation.answers::<()>(), post(change));
}

async fn change(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Json(wanted): Json<WitnessUse>,
) -> Result<Json<()>, RefusedRequest> {
    // A task of its own finishes the steps even if the client hangs up.
    let work = tasks::spawn(async move {
        let steps = match wanted {
            WitnessUse::Disable { force } => disabling(&console, &name, force).await?,
            WitnessUse::Enable => enabling(&console, &name)?,
        };
        anyhow::Ok(steps.carry_out(&console, &caller).await?)
    });
    let done = tokio::time::timeout(ANSWER_LIMIT, async { work.await? }).await.unwrap_or(Ok(()));
    done.map(Json).map_err(|error| RefusedRequest::new(StatusCode::CONFLICT, error.to_string()))
}

async fn disabling(console: &Console, name: &str, force: bool) -> Result<ChosenData> {
    let node = console.api.inbox.status().await?;
    let status = node.modules.iter().find(|it| it.name == name);
    let status = status.with_context(|| format!("{name} is not configured on this node"))?;
    let safeguards = status.safeguards.as_ref().filter(|it| it.arbiter == Arbiter::Witness);
    let (safeguards, peer) = safeguards
        .zip(status.peers.first())
        .with_context(|| format!("{name} uses no witness: run `havre prim` without this option"))?;
    ensure!(!peer.alive, "{} still responds: run `havre prim` without this option", peer.name);
    // A witness that is being replaced may respond without being of use.
    let is_useful =
        !safeguards.awaits_members || matches!(status.wait, Some(WaitReason::LeaseHeld(_)));
    ensure!(
        !(node.witness == Some(true) && is_useful),
        "the witness has responded in the last 15 s: if it has just failed, try again \
         shortly; otherwise run `havre prim` without this option"
    );
    ensure!(
        force || status.wait != Some(WaitReason::InconsistentCopy),
        "a resync of this copy was interrupted: add --force to use the copy all the same"
    );
    Ok(ChosenData::without_witness(name, console.own_name(), &peer.name, force))
}

fn enabling(console: &Console, name: &str) -> Result<ChosenData> {
    let cluster_status = console.cluster_status();
    let module =
        cluster_status.module(name).with_context(|| format!("{name} is not configured"))?;
    let steps = witness::steps(&cluster_status, module)
        .map_err(|obstacle| anyhow!(obstacle.sentence(Language::En)))?;
    ensure!(
        steps.keep == console.own_name(),
        "run this command on {}, which is primary",
        steps.keep
    );
    Ok(steps)
}
