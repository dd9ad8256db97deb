//! The picture for other nodes and for programs. Both routes answer from memory, and can wait for
//! a change.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
    extract::{Query, State},
    http::StatusCode,
    routing::get,
};
use havre_core::verdict::Protection;
use havre_runtime::{
    api::{ModuleVerdict, NodeDescription, NodeSnapshot, routes::RefusedRequest},
    events::time::now_ms,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    cluster_status::{ClusterStatus, ModuleOverview, NodeOverview, sentences},
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
    visit::AccountRole,
    words::Language,
};

pub(super) const WATCH_PATH: &str = "/api/v1/watch";
/// Longest wait for a change; requests between nodes end after 15 s.
pub(super) const HOLD_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Deserialize, JsonSchema)]
struct ChangeQuery {
    /// Waits while the answer would have this revision or edition.
    after: Option<u64>,
    /// Waits this long at most; default and limit 10,000.
    wait_ms: Option<u64>,
}

/// The state of one node.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct WatchReply {
    /// Changes with the state.
    pub(super) edition: u64,
    pub(super) snapshot: NodeSnapshot,
    pub(super) about: NodeDescription,
    /// Age of the snapshot.
    pub(super) age_ms: u64,
    /// Time from the question to this answer.
    pub(super) held_ms: u64,
    /// The node's wall clock, in milliseconds since 1970.
    pub(super) wall_ms: u64,
}

/// The cluster as the answering node knows it.
#[derive(Debug, Serialize, JsonSchema)]
struct ClusterReply {
    /// Changes with anything but ages and renewed leases.
    revision: u64,
    /// The node that answers.
    own: String,
    /// The worst of all modules; null if there is none.
    protection: Option<Protection>,
    /// Worst first, with sentences in the language of `Accept-Language`.
    modules: Vec<ModuleVerdict>,
    nodes: Vec<ClusterNode>,
}

/// What a node said last; the fields of one that never answered are null.
#[derive(Debug, Serialize, JsonSchema)]
struct ClusterNode {
    name: String,
    /// Why it does not answer now; null if it does.
    silence: Option<String>,
    /// Age of the snapshot.
    age_ms: Option<u64>,
    /// How far its wall clock is ahead of the answering node's.
    clock_offset_ms: Option<i64>,
    about: Option<NodeDescription>,
    /// Without the counters of packet filters.
    snapshot: Option<NodeSnapshot>,
}

pub(crate) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::get(WATCH_PATH, "The state of this node, once it has changed.");
    table.api(operation.query::<ChangeQuery>().answers::<WatchReply>(), get(watch));
    let summary = "The verdict of every module, and what every node says, with its age.";
    let operation = ApiOperation::get("/api/v1/cluster", summary).open_to(AccountRole::Monitor);
    table.api(operation.query::<ChangeQuery>().answers::<ClusterReply>(), get(cluster));
}

impl ChangeQuery {
    /// The picture, once its `number` is another than the asker's, or the time is up.
    async fn cluster_status(
        &self,
        console: &Console,
        number: impl Fn(&ClusterStatus) -> Option<u64>,
    ) -> Arc<ClusterStatus> {
        let limit = self.wait_ms.map_or(HOLD_MAX, Duration::from_millis).min(HOLD_MAX);
        let mut status_updates = console.status_updates.subscribe();
        let event =
            status_updates.wait_for(|now| self.after.is_none() || number(now) != self.after);
        drop(tokio::time::timeout(limit, event).await);
        console.cluster_status()
    }
}

async fn watch(
    State(console): ConsoleState,
    Query(query): Query<ChangeQuery>,
) -> Result<Json<WatchReply>, RefusedRequest> {
    let (asked, name) = (Instant::now(), console.own_name());
    let cluster_status = query.cluster_status(&console, |now| Some(now.node(name)?.edition)).await;
    let own = cluster_status.node(name);
    let Some((own, answer)) = own.zip(own.and_then(NodeOverview::current)) else {
        let why = own.and_then(|own| own.silence.as_deref()).unwrap_or("its daemon is starting");
        return Err(RefusedRequest::new(StatusCode::SERVICE_UNAVAILABLE, why.to_owned()));
    };
    Ok(Json(WatchReply {
        edition: own.edition,
        snapshot: NodeSnapshot::clone(&answer.snapshot),
        about: answer.about.clone(),
        age_ms: ms_since(answer.confirmed),
        held_ms: ms_since(asked),
        wall_ms: now_ms(),
    }))
}

async fn cluster(
    State(console): ConsoleState,
    language: Language,
    Query(query): Query<ChangeQuery>,
) -> Json<ClusterReply> {
    let cluster_status = query.cluster_status(&console, |now| Some(now.revision)).await;
    let module = |module: &ModuleOverview| ModuleVerdict {
        name: module.name.clone(),
        members: module.members.clone(),
        addresses: module.addresses(),
        verdict: module.verdict.clone(),
        since_ms: module.since_ms,
        sentences: sentences::of(language, &cluster_status, module),
        advice: module.verdict.advice.iter().map(|one| sentences::advice(language, one)).collect(),
    };
    let node = |node: &NodeOverview| {
        let answer = node.answer.as_ref();
        ClusterNode {
            name: node.name.clone(),
            silence: node.silence.clone(),
            age_ms: answer.map(|answer| ms_since(answer.confirmed)),
            clock_offset_ms: answer.and_then(|answer| answer.clock_offset_ms),
            about: answer.map(|answer| answer.about.clone()),
            snapshot: answer.map(|answer| NodeSnapshot::clone(&answer.snapshot)),
        }
    };
    Json(ClusterReply {
        revision: cluster_status.revision,
        own: console.own_name().to_owned(),
        protection: cluster_status.protection(),
        modules: cluster_status.modules.iter().map(module).collect(),
        nodes: cluster_status.nodes.iter().map(node).collect(),
    })
}

fn ms_since(moment: Instant) -> u64 {
    u64::try_from(moment.elapsed().as_millis()).unwrap_or(u64::MAX)
}
