//! Is a module Ready on another node of the cluster? Asks that node's daemon under TLS, where both
//! sides show who they are.

use std::time::Duration;

use havre_core::probe::Finding;
use hyper::{Method, StatusCode, body::Bytes};
use tokio::time::timeout;

use super::LIMIT_DEFAULT;
use crate::api::{NodeSnapshot, health, remote::RemoteNodes};

/// Asks the node with this name or address for the state of a module, and how often its application
/// was started.
pub async fn module_of_node(
    neighbours: &RemoteNodes,
    name: &str,
    addr: &str,
    limit: Option<Duration>,
) -> Finding {
    let Some(node) = neighbours.node_at(addr) else {
        return Finding::Unable(format!(
            "{addr} is no node of this cluster ({}): secure=\"on\" asks nodes of the own cluster",
            neighbours.names().join(", ")
        ));
    };
    let limit = limit.unwrap_or(LIMIT_DEFAULT);
    match timeout(limit, ask(neighbours, node, name)).await {
        Ok(Ok((ready, starts))) => Finding::Module { ready, starts },
        Ok(Err(error)) => Finding::Down(error),
        Err(_) => Finding::Down(format!("no answer within {} ms", limit.as_millis())),
    }
}

async fn ask(neighbours: &RemoteNodes, node: &str, name: &str) -> Result<(bool, u64), String> {
    let request = (Method::GET, "/api/v1/status");
    let answer = neighbours.ask(node, request, (None, Bytes::new())).await;
    let answer = answer.map_err(|error| error.to_string())?;
    if answer.status != StatusCode::OK {
        return Err(format!("{node} answered {}", answer.status));
    }
    let snapshot: NodeSnapshot = serde_json::from_slice(&answer.body)
        .map_err(|error| format!("{node} answers something else ({error})"))?;
    let module = snapshot.node.modules.iter().find(|module| module.name == name);
    let module = module.ok_or_else(|| format!("there is no module {name} on {node}"))?;
    Ok((health::takes_clients(module.state, module.phase), module.starts))
}
