//! Builds the support archive. It contains a snapshot of every node, as created by `havre
//! snapshot`. Snapshots contain no secrets. Nodes that do not deliver a snapshot are listed in
//! `missing.txt`.

use std::{collections::BTreeMap, io, sync::Arc};

use axum::{
    body::Bytes,
    extract::{Query, State},
    http::{Method, StatusCode},
    response::Response,
    routing::get,
};
use havre_core::status::{Refusal, RefusalCode};
use havre_runtime::{
    api::{
        NodeDescription,
        client::ClientError,
        routes::RefusedRequest,
        snapshot::{self, SnapshotOptions},
    },
    events::time::{date_of, now_ms},
    system::tasks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::{
    cluster_status::NodeOverview,
    context::{Console, ConsoleState},
    page::answer::{ZIP, archive},
    routes::{ApiOperation, RouteTable},
    visit::{AccountRole, Visit},
};

pub(super) const PATH: &str = "/servers/support.zip";
const OF_NODE: &str = "/api/v1/snapshot";
/// Once the archive has reached this size, the remaining nodes are asked to omit their input
/// journals.
const WITH_JOURNALS_BYTES_MAX: usize = 64 << 20;

/// Archives are built in memory, so only one cluster archive and one node archive are built at a
/// time.
static GATHERING: Mutex<()> = Mutex::const_new(());
static PACKING: Mutex<()> = Mutex::const_new(());

#[derive(Deserialize, JsonSchema)]
struct SnapshotQuery {
    /// Include the input journal.
    #[serde(default)]
    journal: bool,
}

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Admin, PATH, get(of_all));
    let operation =
        ApiOperation::get(OF_NODE, "This node's snapshot for support, without secrets.");
    let operation = operation.open_to(AccountRole::Admin).query::<SnapshotQuery>();
    table.api(operation.answers_media(ZIP), get(of_this_node));
}

async fn of_this_node(
    State(console): ConsoleState,
    Query(SnapshotQuery { journal }): Query<SnapshotQuery>,
) -> Result<Response, RefusedRequest> {
    let turn = PACKING.lock().await;
    let status = console.client(console.own_name()).status().await;
    let own = Arc::clone(&console);
    packed(&format!("{}.zip", console.own_name()), move || {
        let _turn = turn;
        let mut more = vec![("about.json".to_owned(), json(&NodeDescription::own()))];
        more.extend(status.map(|status| ("state.json".to_owned(), json(&status))));
        let wanted = SnapshotOptions { journal, ..SnapshotOptions::default() };
        snapshot::archive(&snapshot::collect(own.state_dir(), &wanted, more))
    })
    .await
}

async fn of_all(visit: Visit) -> Result<Response, RefusedRequest> {
    if visit.is_locked {
        return Err(RefusedRequest::new(StatusCode::LOCKED, "the session is locked"));
    }
    let turn = GATHERING.lock().await;
    let (console, cluster_status) = (&visit.console, visit.console.cluster_status());
    let (mut files, mut missing) = (BTreeMap::new(), String::new());
    for node in &cluster_status.nodes {
        let (name, bytes_so_far) = (&node.name, files.values().map(Vec::len).sum());
        match fetch(console, node, bytes_so_far).await {
            Ok(bytes) => drop(files.insert(format!("{name}.zip"), bytes.into())),
            Err(error) => {
                missing += &format!("{name}: {error}\n  run there: havre snapshot {name}.zip\n");
            }
        }
    }
    if !missing.is_empty() {
        files.insert("missing.txt".to_owned(), missing.into_bytes());
    }
    console.note(&visit.caller(), "snapshot", "accepted");
    packed(&format!("havre-support-{}.zip", date_of(now_ms() / 1_000)), move || {
        let _turn = turn;
        snapshot::archive(&files)
    })
    .await
}

async fn fetch(
    console: &Console,
    node: &NodeOverview,
    bytes_so_far: usize,
) -> Result<Bytes, ClientError> {
    if let Some(why) = node.silence.clone().filter(|_| node.name != console.own_name()) {
        return Err(ClientError::Refused(Refusal::new(RefusalCode::Other, why)));
    }
    let (client, whole) = (console.client(&node.name), format!("{OF_NODE}?journal=true"));
    // If this fails, retry without the journal. On a slow link, the journal may take longer than
    // the timeout for requests between nodes.
    if bytes_so_far < WITH_JOURNALS_BYTES_MAX
        && let Ok(bytes) = client.send(Method::GET, &whole, Bytes::new()).await
    {
        return Ok(bytes);
    }
    client.send(Method::GET, OF_NODE, Bytes::new()).await
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec_pretty(value).expect("answers are plain values")
}

async fn packed(
    name: &str,
    pack: impl FnOnce() -> io::Result<Vec<u8>> + Send + 'static,
) -> Result<Response, RefusedRequest> {
    match tasks::spawn_blocking(pack).await.unwrap_or_else(|error| Err(error.into())) {
        Ok(bytes) => Ok(archive(name, bytes)),
        Err(error) => {
            Err(RefusedRequest::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
        }
    }
}
