//! Replicates the shared settings (accounts, alarm receivers and so on) to the other nodes.
//!
//! The settings are sent at start-up and after each change. The request is retried until the other
//! node has stored them. The reply contains that node's settings, and this node merges them into
//! its own.

use std::{sync::Arc, time::Duration};

use axum::{Json, extract::State, http::StatusCode, routing::post};
use havre_runtime::{api::routes::RefusedRequest, system::tasks};
use tracing::debug;

use crate::{
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
    shared::SharedEntries,
};

const PATH: &str = "/api/v1/shared";
/// The first and the longest pause after a failed exchange. The pause doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(10);

pub(crate) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::post(PATH, "Exchanges the settings that all nodes share.");
    table.api(operation.takes::<SharedEntries>().answers::<SharedEntries>(), post(take));
}

async fn take(
    State(console): ConsoleState,
    Json(theirs): Json<SharedEntries>,
) -> Result<Json<SharedEntries>, RefusedRequest> {
    match console.shared.merge(theirs).await {
        Ok(()) => Ok(Json(console.shared.all())),
        Err(error) => Err(RefusedRequest::new(StatusCode::INSUFFICIENT_STORAGE, error.to_string())),
    }
}

pub(crate) async fn keep(console: Arc<Console>) {
    let others = console.nodes().iter().filter(|node| *node != console.own_name());
    for node in others.filter(|_| console.ports.admin.is_some()) {
        tasks::spawn(keep_with(Arc::clone(&console), node.clone()));
    }
}

async fn keep_with(console: Arc<Console>, node: String) {
    let mut changes = console.shared.changes();
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        let mut pause = PAUSE_MIN;
        while let Err(error) = with(&console, &node).await {
            debug!(peer = node, %error, "cannot exchange the console's settings");
            tokio::time::sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }
}

/// Exchanges the settings with one node. Afterwards both nodes have the same settings on disk.
pub(crate) async fn with(console: &Console, node: &str) -> anyhow::Result<()> {
    let theirs = console.client(node).post(PATH, &console.shared.all()).await?;
    Ok(console.shared.merge(theirs).await?)
}
