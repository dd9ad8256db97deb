//! The API routes that serve the cluster status to other nodes and to programs. Both routes reply
//! from memory, and support long polling: they can wait for a change before they reply.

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
/// The longest wait for a change. It must stay below the 15 s timeout of requests between nodes.
pub(super) const HOLD_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Deserialize, JsonSchema)]
struct ChangeQuery {
    /// Wait until the revision or edition differs from this value.
    after: Option<u64>,
    /// The maximum time to wait. The default and upper limit is 10,000.
    wait_ms: Option<u64>,
}

/// The state of one node.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct WatchReply {
    /// A counter that changes whenever the node's state changes.
    pub(super) edition: u64,
    pub(super) snapshot: NodeSnapshot,
    pub(super) about: NodeDescription,
    /// Age of the snapshot.
    pub(super) age_ms: u64,
    /// The time between the request and this reply.
    pub(super) held_ms: u64,
    /// The node's wall clock, in milliseconds since 1970.
    pub(super) wall_ms: u64,
}

/// The cluster as the replying node knows it.
#[derive(Debug, Serialize, JsonSchema)]
struct ClusterReply {
    /// A counter that changes whenever the status changes. It does not change when reports merely
    /// grow older or a lease is renewed.
    revision: u64,
    /// The name of the replying node.
    own: String,
    /// The worst protection of all modules, or null if there is no module.
    protection: Option<Protection>,
    /// The modules, worst first, with sentences in the language of `Accept-Language`.
    modules: Vec<ModuleVerdict>,
    nodes: Vec<ClusterNode>,
}

/// The last report of a node. If the node has never replied, the fields of the report are null.
#[derive(Debug, Serialize, JsonSchema)]
struct ClusterNode {
    name: String,
    /// Why the node is not responding, or null if it is responding.
    silence: Option<String>,
    /// Age of the snapshot.
    age_ms: Option<u64>,
    /// How far the node's wall clock is ahead of the replying node's clock.
    clock_offset_ms: Option<i64>,
    about: Option<NodeDescription>,
    /// The node's state, without the counters of packet filters.
    snapshot: Option<NodeSnapshot>,
}

pub(crate) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::get(
        WATCH_PATH,
        "Waits until the state of this node changes, then returns the state.",
    );
    table.api(operation.query::<ChangeQuery>().answers::<WatchReply>(), get(watch));
    let summary = "The verdict of every module, and the last report of every node with its age.";
    let operation = ApiOperation::get("/api/v1/cluster", summary).open_to(AccountRole::Monitor);
    table.api(operation.query::<ChangeQuery>().answers::<ClusterReply>(), get(cluster));
}

impl ChangeQuery {
    /// Waits for a change or for the timeout, and then returns the cluster status. `number`
    /// extracts a counter from the status. There is a change if that counter differs from `after`.
    async fn cluster_status(
        &self,
        console: &Console,
        number: impl Fn(&ClusterStatus) -> Option<u64>,
    ) -> Arc<ClusterStatus> {
        let limit = self.wait_ms.map_or(HOLD_MAX, Duration::from_millis).min(HOLD_MAX);
        let mut status_updates = console.status_updates.subscribe();
        let changed =
            status_updates.wait_for(|now| self.after.is_none() || number(now) != self.after);
        drop(tokio::time::timeout(limit, changed).await);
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
        let why = own.and_then(|own| own.silence.as_deref()).unwrap_or("the daemon is starting");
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
