//! The API route that returns the history of a module.

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
    routing::get,
};
use havre_runtime::api::routes::RefusedRequest;
use schemars::JsonSchema;
use serde::Serialize;

use super::{incident::Incident, story, telling};
use crate::{
    context::ConsoleState,
    page::words::not_found,
    routes::{ApiOperation, RouteTable},
    visit::AccountRole,
    words::Language,
};

#[derive(Serialize, JsonSchema)]
struct HistoryReply {
    nodes: Vec<HistorySource>,
    /// Nothing has failed since this time. Absent while a log is missing or an incident is in
    /// progress.
    no_failure_since_ms: Option<u64>,
    /// Newest first.
    incidents: Vec<DescribedIncident>,
}

#[derive(Serialize, JsonSchema)]
struct HistorySource {
    name: String,
    /// Whether the node failed to reply in time, so that its events may be missing.
    missing: bool,
    /// How far the node's clock is ahead. The times of its events are corrected by this amount.
    clock_offset_ms: Option<i64>,
}

#[derive(Serialize, JsonSchema)]
struct DescribedIncident {
    #[serde(flatten)]
    incident: Incident,
    summary: String,
    steps: Vec<DescribedStep>,
}

#[derive(Serialize, JsonSchema)]
struct DescribedStep {
    at_ms: u64,
    node: String,
    text: String,
}

pub(super) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::get(
        "/api/v1/cluster/modules/{name}/history",
        "The incidents of a module, from the logs of all nodes; texts follow Accept-Language.",
    );
    table.api(operation.open_to(AccountRole::Monitor).answers::<HistoryReply>(), get(history));
}

async fn history(
    State(console): ConsoleState,
    l: Language,
    Path(name): Path<String>,
) -> Result<Json<HistoryReply>, RefusedRequest> {
    let story = story::of(&console, &name).await;
    let story =
        story.ok_or_else(|| RefusedRequest::new(StatusCode::NOT_FOUND, not_found(l, &name)))?;
    let nodes = story.evidence.members.iter().zip(&story.logs).map(|(member, log)| HistorySource {
        name: member.name.clone(),
        missing: log.is_missing(),
        clock_offset_ms: log.offset_ms,
    });
    let incidents = story.incidents.iter().enumerate().rev().map(|(place, incident)| {
        let steps = telling::steps(l, &story, place).into_iter().map(|step| DescribedStep {
            at_ms: step.event.at_ms,
            node: story.evidence.name(step.event.node).to_owned(),
            text: step.text,
        });
        let summary = telling::summary(l, incident);
        DescribedIncident { incident: incident.clone(), summary, steps: steps.collect() }
    });
    Ok(Json(HistoryReply {
        nodes: nodes.collect(),
        no_failure_since_ms: story.calm_since_ms(),
        incidents: incidents.collect(),
    }))
}
