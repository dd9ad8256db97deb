//! Probes whether a module is Ready on another node of the cluster, by querying that node's API
//! over mutual TLS.

use std::time::Duration;

use havre_core::probe::Finding;
use hyper::{Method, StatusCode, body::Bytes};
use tokio::time::timeout;

use super::{LIMIT_DEFAULT, ProbeError};
use crate::api::{NodeSnapshot, health, remote::RemoteNodes};

/// Queries a node for the state of a module, and for the number of times that the module's
/// application was started. `addr` is the node's name or address.
pub async fn module_of_node(
    neighbours: &RemoteNodes,
    name: &str,
    addr: &str,
    limit: Option<Duration>,
) -> Finding {
    let Some(node) = neighbours.node_at(addr) else {
        return Finding::Unable(format!(
            "{addr} is not a node of this cluster ({}): secure=\"on\" works only with nodes of \
             the same cluster",
            neighbours.names().join(", ")
        ));
    };
    let limit = limit.unwrap_or(LIMIT_DEFAULT);
    match timeout(limit, ask(neighbours, node, name)).await {
        Ok(Ok((ready, starts))) => Finding::Module { ready, starts },
        Ok(Err(error)) => Finding::Down(error.to_string()),
        Err(_) => Finding::Down(format!("no answer within {} ms", limit.as_millis())),
    }
}

async fn ask(neighbours: &RemoteNodes, node: &str, name: &str) -> Result<(bool, u64), ProbeError> {
    let answer = neighbours.ask(node, Method::GET, "/api/v1/status", None, Bytes::new()).await?;
    if answer.status != StatusCode::OK {
        return Err(ProbeError::Status { host: node.to_owned(), status: answer.status });
    }
    let snapshot: NodeSnapshot = serde_json::from_slice(&answer.body)
        .map_err(|error| ProbeError::Undecodable { node: node.to_owned(), error })?;
    let module = snapshot.node.modules.iter().find(|module| module.name == name);
    let module = module
        .ok_or_else(|| ProbeError::NoModule { module: name.to_owned(), node: node.to_owned() })?;
    Ok((health::takes_clients(module.state, module.phase), module.starts))
}
