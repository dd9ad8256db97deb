//! `GET /api/v1/renewal` finds the members that the end of a renewal would lock out although they
//! are running. A node shows its newest certificate in a TLS handshake, and the witness shows its
//! newest key in its replies.

use std::{sync::Arc, time::Duration};

use axum::{Json, Router, extract::State, http::StatusCode, routing::get};
use havre_core::{
    ids::{Incarnation, ModuleId, NodeId},
    quorum::monitor::NO_MODULE,
    wire::message::{Message, WitnessRequest, WitnessVerb},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{Api, RefusedRequest};
use crate::{
    network::cluster::{self, ClusterError, ClusterMembership},
    node::{agent::AgentGone, server::on_a_thread},
    system::tasks,
};

pub const PATH: &str = "/api/v1/renewal";

/// No real module has this id. It differs from that of the node's own test requests, because the
/// witness ignores a request whose number is not new for its module.
const PROBED_MODULE: ModuleId = ModuleId(NO_MODULE.0 - 1);
/// Only every third request to the witness tries the new key, and datagrams may be lost.
const PROBES: u64 = 12;
const PROBE_PERIOD: Duration = Duration::from_millis(80);
const LOAD_LIMIT: Duration = Duration::from_secs(10);

/// The state of a renewal of the keys or certificates, as one node sees it.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RenewalProgress {
    /// The members that answer, but only with the keys or certificates from before the renewal.
    pub not_joined: Vec<String>,
    /// The nodes whose heartbeats arrive, but whose admin port does not answer.
    pub unchecked: Vec<String>,
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route(PATH, get(progress))
}

async fn progress(State(api): State<Arc<Api>>) -> Result<Json<RenewalProgress>, RefusedRequest> {
    // The installed bundle counts, even if the daemon has not noticed it yet.
    let state_dir = api.state_dir.clone();
    let own = timeout(LOAD_LIMIT, on_a_thread(move || ClusterMembership::load(&state_dir))).await;
    let hangs = |_| RefusedRequest::new(StatusCode::SERVICE_UNAVAILABLE, "the state disk hangs");
    let own = own.map_err(hangs)?.map_err(unusable)?;
    let mut progress = RenewalProgress::default();
    if !own.changes() {
        return Ok(Json(progress));
    }
    let security = own.stream_security().map_err(unusable)?;
    let handshake = |node| {
        let (neighbours, security) = (api.neighbours.clone(), security.clone());
        (node, tasks::spawn(async move { neighbours?.is_renewed(node, &security).await }))
    };
    let peers = own.config().node_ids().filter(|node| *node != own.node());
    let handshakes = Vec::from_iter(peers.map(handshake));
    let incarnation = Incarnation(u64::from_be_bytes(cluster::random().map_err(unusable)?));
    let has_outdated_witness = is_witness_outdated(&api, &own, incarnation).await?;
    let modules = api.inbox.status().await?.modules;
    let is_heard =
        |node| modules.iter().flat_map(|it| &it.peers).any(|it| it.node == node && it.alive);
    for (node, is_renewed) in handshakes {
        let name = own.config().name_of(node).to_owned();
        match is_renewed.await.ok().flatten() {
            Some(false) => progress.not_joined.push(name),
            None if is_heard(node) => progress.unchecked.push(name),
            _ => {}
        }
    }
    let witness = || own.config().name_of(NodeId::WITNESS).to_owned();
    progress.not_joined.extend(has_outdated_witness.then(witness));
    Ok(Json(progress))
}

/// Returns whether the witness replies, but not with the installed key.
async fn is_witness_outdated(
    api: &Api,
    own: &ClusterMembership,
    incarnation: Incarnation,
) -> Result<bool, AgentGone> {
    if own.config().witness.is_none() {
        return Ok(false);
    }
    let installed = own.identity().witness_key;
    let before = api.inbox.witness_heard().await?;
    let mut has_replied = false;
    for nonce in 1..=PROBES {
        let request = WitnessRequest { nonce, incarnation, verb: WitnessVerb::TEST };
        api.inbox.send(NodeId::WITNESS, Message::Witness { module: PROBED_MODULE, request });
        tokio::time::sleep(PROBE_PERIOD).await;
        let heard = api.inbox.witness_heard().await?;
        if heard.as_ref().is_some_and(|heard| heard.key == installed) {
            return Ok(false);
        }
        has_replied = heard != before;
    }
    Ok(has_replied)
}

fn unusable(error: ClusterError) -> RefusedRequest {
    RefusedRequest::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}
