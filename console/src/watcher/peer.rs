//! Follows the state of another node by long polling.
//!
//! One request is always pending on that node. The node replies when its state changes. If nothing
//! changes during the *hold time*, the node replies anyway, to show that it is alive. A node with
//! an old release does not support long polling, and is polled periodically instead.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use havre_core::status::{Phase, State};
use havre_runtime::{
    api::{
        ErrorReply, NodeDescription, NodeSnapshot,
        remote::{RemoteError, RemoteNodes},
    },
    events::time::now_ms,
};
use hyper::{Method, StatusCode, body::Bytes};
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::time::{sleep, timeout};

use super::{
    ClusterStatusEvent, EventSender,
    api::{HOLD_MAX, WATCH_PATH, WatchReply},
};
use crate::{
    cluster_status::{ClusterStatus, NodeAnswer, NodeOverview},
    context::Console,
};

/// Every node polls every other node, and each request costs a TLS handshake. Larger clusters
/// therefore hold a request for longer.
const HOLD_PER_NODE: Duration = Duration::from_secs(1);
const CALM_HOLD: Duration = Duration::from_secs(6);
/// How long to wait for a reply that is due. The limit leaves time to try another address if the
/// node's first address is unreachable.
const WAIT_LIMIT: Duration = Duration::from_secs(4);
/// The minimum time between two requests.
const GAP: Duration = Duration::from_millis(50);
/// The first pause after a failure. It doubles with each further failure, up to the hold time.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// If a node runs an earlier release, its release is checked again after this time, because the
/// node may have been updated.
const RELEASE_RECHECK_PERIOD: Duration = Duration::from_secs(30);

#[derive(Debug, Error)]
pub(super) enum Unanswered {
    #[error(transparent)]
    AgentGone(#[from] havre_runtime::node::agent::AgentGone),
    #[error("the daemon is hanging: see `{}`", havre_runtime::system::host::SHOW_TRACE)]
    Hanging,
    #[error("this node runs with `--admin-port off`, so it does not query other nodes")]
    NoPort,
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("the reply is {} s overdue", WAIT_LIMIT.as_secs())]
    Late,
    #[error("the node's release does not support this request")]
    NoRoute,
    #[error("{0}")]
    Refused(String),
    #[error("the reply cannot be parsed ({0}): do both nodes run the same release?")]
    Unreadable(#[from] serde_json::Error),
    #[error("the node replies under a different name: is cluster.xml the same on both nodes?")]
    OtherName,
}

/// Determines how the next request to the node is made.
enum Contact {
    Unknown,
    /// The node supports long polling. The number identifies the last state that it reported.
    Watched(u64),
    /// At this instant, the node was found to run an earlier release.
    Polled(Instant, NodeDescription),
}

struct Peer<'a> {
    neighbours: &'a RemoteNodes,
    name: &'a str,
    hold: Duration,
    contact: Contact,
}

pub(super) async fn follow(console: Arc<Console>, name: String, sender: EventSender) -> Option<()> {
    let report = |heard: Result<NodeAnswer, Unanswered>| {
        sender.send(ClusterStatusEvent::Node(name.clone(), heard))
    };
    let Some(neighbours) = console.api.neighbours.as_deref() else {
        return report(Err(Unanswered::NoPort)).await.ok();
    };
    let hold = HOLD_MAX.min(HOLD_PER_NODE * console.nodes().len() as u32);
    let mut peer = Peer { neighbours, name: &name, hold, contact: Contact::Unknown };
    let mut pause = PAUSE_MIN;
    loop {
        let before = heartbeats(&console.cluster_status(), console.own_name(), &name);
        let held = if console.cluster_status().is_calm() { hold.max(CALM_HOLD) } else { hold };
        peer.hold = held;
        let overdue = async {
            // If the node's heartbeats stop or show a change, do not wait out the hold time. The
            // reply is then due immediately.
            let _ = timeout(held, heartbeats_differ(&console, &name, &before)).await;
            sleep(WAIT_LIMIT).await;
        };
        let heard = tokio::select! {
            biased;
            heard = peer.ask() => heard,
            () = overdue => Err(Unanswered::Late),
        };
        if heard.is_err() {
            peer.contact = Contact::Unknown;
        }
        report(heard).await.ok()?;
        sleep(GAP).await;
        pause = match peer.contact {
            Contact::Watched(_) => Duration::ZERO,
            Contact::Polled(..) => hold,
            Contact::Unknown => (pause * 2).clamp(PAUSE_MIN, hold),
        };
        let _ = timeout(pause, heartbeats_differ(&console, &name, &before)).await;
    }
}

type Heartbeats = Vec<Option<(State, Phase)>>;

/// Returns the state in the peer's heartbeats, for each module that the two nodes share.
fn heartbeats(cluster_status: &ClusterStatus, own: &str, peer: &str) -> Heartbeats {
    let own = cluster_status.node(own).and_then(NodeOverview::current);
    let modules = own.into_iter().flat_map(|own| &own.snapshot.node.modules);
    let peers = modules.flat_map(|module| &module.peers);
    peers.filter(|heard| heard.name == peer).map(|heard| heard.state).collect()
}

async fn heartbeats_differ(console: &Console, peer: &str, before: &Heartbeats) {
    let mut status_updates = console.status_updates.subscribe();
    drop(status_updates.wait_for(|now| heartbeats(now, console.own_name(), peer) != *before).await);
}

impl Peer<'_> {
    async fn ask(&mut self) -> Result<NodeAnswer, Unanswered> {
        let answer = match &self.contact {
            Contact::Polled(found, about) if found.elapsed() < RELEASE_RECHECK_PERIOD => {
                self.poll(about.clone()).await?
            }
            _ => match self.watch().await {
                Err(Unanswered::NoRoute) => {
                    let about: NodeDescription = self.get("/api/v1/about").await?;
                    self.contact = Contact::Polled(Instant::now(), about.clone());
                    self.poll(about).await?
                }
                answer => answer?,
            },
        };
        if answer.snapshot.node.name == self.name { Ok(answer) } else { Err(Unanswered::OtherName) }
    }

    async fn watch(&mut self) -> Result<NodeAnswer, Unanswered> {
        let path = match self.contact {
            Contact::Watched(edition) => {
                format!("{WATCH_PATH}?after={edition}&wait_ms={}", self.hold.as_millis())
            }
            _ => WATCH_PATH.to_owned(),
        };
        let asked = Instant::now();
        let reply: WatchReply = self.get(&path).await?;
        self.contact = Contact::Watched(reply.edition);
        // Estimate when the reply was sent, from the time of the request plus the time that the
        // node held it. Time spent in transit thus counts towards the reply's age.
        let sent = asked + Duration::from_millis(reply.held_ms).min(asked.elapsed());
        Ok(NodeAnswer {
            snapshot: Arc::new(reply.snapshot),
            about: reply.about,
            confirmed: sent.checked_sub(Duration::from_millis(reply.age_ms)).unwrap_or(asked),
            taken_ms: now_ms().saturating_sub(reply.age_ms),
            // This offset is too small, because it ignores how long the reply took to arrive.
            // Adding half the round trip would be worse, because the outbound trip includes the
            // handshakes.
            clock_offset_ms: Some(reply.wall_ms.wrapping_sub(now_ms()) as i64),
        })
    }

    async fn poll(&mut self, about: NodeDescription) -> Result<NodeAnswer, Unanswered> {
        let confirmed = Instant::now();
        let mut snapshot: NodeSnapshot = self.get("/api/v1/status").await?;
        if snapshot.node.modules.iter().any(|module| !module.commands.is_empty()) {
            // Only newer releases report `commands`, so the node has been updated. Check again
            // whether it supports long polling.
            self.contact = Contact::Unknown;
        }
        let states = snapshot.node.modules.iter().map(|module| module.state);
        snapshot.node.witness = witness_of_first_release(snapshot.node.witness, states);
        let snapshot = Arc::new(snapshot);
        Ok(NodeAnswer { snapshot, about, confirmed, taken_ms: now_ms(), clock_offset_ms: None })
    }

    /// Sends a request directly to the node. It bypasses the local daemon's socket, because the
    /// thread that serves that socket may be hanging.
    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Unanswered> {
        let answer = self.neighbours.ask(self.name, Method::GET, path, None, Bytes::new()).await?;
        match answer.status {
            StatusCode::OK => Ok(serde_json::from_slice(&answer.body)?),
            StatusCode::NOT_FOUND => Err(Unanswered::NoRoute),
            _ => {
                Err(Unanswered::Refused(serde_json::from_slice::<ErrorReply>(&answer.body)?.error))
            }
        }
    }
}

/// Corrects the witness state that release 0.1.0 reports. That release contacts the witness only to
/// obtain a lease, so a node that is not primary always reports the witness as not responding.
fn witness_of_first_release(
    reported: Option<bool>,
    mut states: impl Iterator<Item = State>,
) -> Option<bool> {
    reported.filter(|answers| {
        *answers || states.any(|state| matches!(state, State::Prim | State::Alone))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secondary_of_the_first_release_knows_nothing_of_the_witness() {
        let believed =
            |reported, state| witness_of_first_release(Some(reported), [state].into_iter());
        assert_eq!(believed(false, State::Second), None);
        assert_eq!(believed(false, State::Prim), Some(false));
        assert_eq!(believed(true, State::Second), Some(true));
    }
}
