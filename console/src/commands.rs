//! Sends one command to several nodes in a safe order (see [`sequence`]), and returns one result
//! for each node.

use axum::{
    Extension, Json,
    extract::{Path, Query, State},
    http::StatusCode,
    routing::post,
};
use futures_util::future::join_all;
use havre_core::effect::ModuleCommand;
use havre_runtime::{
    api::{
        client::AdminClient,
        command::command_named,
        routes::{Caller, RefusedRequest},
        sequence,
    },
    system::tasks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
    visit::AccountRole,
};

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct NodeCommandOutcome {
    pub(crate) node: String,
    /// Why the node does not execute the command. Absent if the node has accepted it.
    pub(crate) error: Option<String>,
}

/// Sends `command` to the nodes, and returns when every node has accepted or refused it. The nodes
/// may still be carrying out the command at that point.
pub(crate) async fn give(
    console: &Console,
    caller: &Caller,
    module: &str,
    command: ModuleCommand,
    nodes: &[String],
) -> Vec<NodeCommandOutcome> {
    give_through(&|node| console.client(node).on_behalf(&caller.0), module, command, nodes).await
}

/// Like [`give`], with the client that `client_of` returns for each node.
pub(crate) async fn give_through(
    client_of: &(dyn Fn(&str) -> AdminClient + Sync),
    module: &str,
    command: ModuleCommand,
    nodes: &[String],
) -> Vec<NodeCommandOutcome> {
    let (mut outcomes, mut places) = (Vec::new(), Vec::new());
    let statuses =
        join_all(nodes.iter().map(async |node| client_of(node).module_status(module).await)).await;
    for (node, status) in nodes.iter().cloned().zip(statuses) {
        match status {
            Ok(status) => places.push((node, status)),
            Err(error) => {
                outcomes.push(NodeCommandOutcome { node, error: Some(error.to_string()) })
            }
        }
    }
    let places = sequence::sorted(command, places, |(_, status)| status);
    let (count, mut halt) = (places.len(), None);
    for (at, (node, status)) in places.into_iter().enumerate() {
        let client = client_of(&node);
        let mut error = match &halt {
            Some(why) => Some(format!("skipped: {why}")),
            None => match sequence::command_in_turn(&client, command, &status, count).await {
                Ok(own) => client.give(module, own, None).await.err().map(|it| it.to_string()),
                Err(why) => {
                    halt = Some(format!("{node}: {why}"));
                    Some(why.to_string())
                }
            },
        };
        if error.is_none() && sequence::is_awaited(command, &status, at, count) {
            error = sequence::back(&client, &status).await.err().map(|why| why.to_string());
            halt = error.as_ref().map(|why| format!("{node}: {why}"));
        }
        outcomes.push(NodeCommandOutcome { node, error });
    }
    outcomes
}

/// The query parameters of a command to the cluster.
#[derive(Deserialize, JsonSchema)]
struct ClusterCommandQuery {
    /// Send the command to this node only. Required for `prim`, `second` and `drain`.
    node: Option<String>,
    /// For `prim` and `second`: run a full resync.
    #[serde(default)]
    full: bool,
    /// For `prim`: accept an inconsistent copy.
    #[serde(default)]
    force: bool,
}

pub(crate) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::post(
        "/api/v1/cluster/modules/{name}/orders/{order}", // Stored name.
        "Sends a command (start, stop, swap, restart ...) to the module's nodes in a safe \
         sequence.",
    );
    let operation = operation.query::<ClusterCommandQuery>().answers::<Vec<NodeCommandOutcome>>();
    table.api(operation.open_to(AccountRole::Control), post(run_command));
}

async fn run_command(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Path((name, word)): Path<(String, String)>,
    Query(query): Query<ClusterCommandQuery>,
) -> Result<Json<Vec<NodeCommandOutcome>>, RefusedRequest> {
    let unknown = |name: &str, what: &str| {
        RefusedRequest::new(StatusCode::NOT_FOUND, format!("\"{name}\" is not {what}"))
    };
    let command = command_named(&word, query.full, query.force);
    let command = command.ok_or_else(|| unknown(&word, "a command"))?;
    let cluster_status = console.cluster_status();
    let module = cluster_status.module(&name).ok_or_else(|| unknown(&name, "a module"))?;
    let nodes = match (query.node, command) {
        (Some(node), _) if module.members.contains(&node) => vec![node],
        (Some(node), _) => return Err(unknown(&node, "a node of this module")),
        (
            None,
            ModuleCommand::Prim { .. }
            | ModuleCommand::PrimRestored { .. }
            | ModuleCommand::Second { .. }
            | ModuleCommand::Drain { .. },
        ) => {
            let text = format!("{word} applies to one node: specify the node with ?node=");
            return Err(RefusedRequest::new(StatusCode::BAD_REQUEST, text));
        }
        (None, _) => module.members.clone(),
    };
    // Use a separate task, so that the work continues if the client disconnects. Otherwise only
    // some of the nodes might be stopped.
    let given = tasks::spawn(async move { give(&console, &caller, &name, command, &nodes).await });
    let outcomes = given.await.expect("the task is never aborted");
    let refusal = |one: &NodeCommandOutcome| Some(format!("{}: {}", one.node, one.error.as_ref()?));
    match outcomes.iter().map(refusal).collect::<Option<Vec<_>>>() {
        Some(of_all) => Err(RefusedRequest::new(StatusCode::CONFLICT, of_all.join("; "))),
        None => Ok(Json(outcomes)),
    }
}
