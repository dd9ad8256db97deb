//! Follows another node. One question is always open there, which it answers when its state
//! changes, or after a while as a sign of life. A release without that route is asked now and then.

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

/// Each question costs a TLS handshake: the more nodes there are, the longer it is held.
const HOLD_PER_NODE: Duration = Duration::from_secs(1);
const CALM_HOLD: Duration = Duration::from_secs(6);
/// Time for an answer that is due. It covers a first address of the node that does not answer.
const WAIT_LIMIT: Duration = Duration::from_secs(4);
/// Least time between two questions.
const GAP: Duration = Duration::from_millis(50);
/// Pauses after failures: the first, doubled up to the time for which a question is held.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// A node of an earlier release may have been updated after this time.
const RELEASE_BELIEVED: Duration = Duration::from_secs(30);

#[derive(Debug, Error)]
enum Unanswered {
    #[error("this node runs with `--admin-port off`, and asks no other")]
    NoPort,
    #[error(transparent)]
    Remote(#[from] RemoteError),
    #[error("its answer is {} s overdue", WAIT_LIMIT.as_secs())]
    Late,
    #[error("its release does not know the question")]
    NoRoute,
    #[error("{0}")]
    Refused(String),
    #[error("its answer cannot be read ({0}): are both of the same release?")]
    Unreadable(#[from] serde_json::Error),
    #[error("it answers under another name: is cluster.xml the same on both?")]
    OtherName,
}

/// How the node is asked next.
enum Contact {
    Unknown,
    /// It told this edition of its state.
    Watched(u64),
    /// It was found at that moment to be of an earlier release.
    Polled(Instant, NodeDescription),
}

struct Peer<'a> {
    neighbours: &'a RemoteNodes,
    name: &'a str,
    hold: Duration,
    contact: Contact,
}

pub(super) async fn follow(console: Arc<Console>, name: String, event: EventSender) -> Option<()> {
    let tell = |heard: Result<NodeAnswer, Unanswered>| {
        event.send(ClusterStatusEvent::Node(name.clone(), heard.map_err(|why| why.to_string())))
    };
    let Some(neighbours) = console.api.neighbours.as_deref() else {
        return tell(Err(Unanswered::NoPort)).await.ok();
    };
    let hold = HOLD_MAX.min(HOLD_PER_NODE * console.nodes().len() as u32);
    let mut peer = Peer { neighbours, name: &name, hold, contact: Contact::Unknown };
    let mut pause = PAUSE_MIN;
    loop {
        let before = heartbeats(&console.cluster_status(), console.own_name(), &name);
        let held = if console.cluster_status().is_calm() { hold.max(CALM_HOLD) } else { hold };
        peer.hold = held;
        let overdue = async {
            // Heartbeats that end or tell of a change make the answer due at once.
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
        tell(heard).await.ok()?;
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

/// What this node hears of a peer, for each module that they share.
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
            Contact::Polled(found, about) if found.elapsed() < RELEASE_BELIEVED => {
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
        // Counted from the question, so that an answer that was delayed never passes for new.
        let sent = asked + Duration::from_millis(reply.held_ms).min(asked.elapsed());
        Ok(NodeAnswer {
            snapshot: Arc::new(reply.snapshot),
            about: reply.about,
            confirmed: sent.checked_sub(Duration::from_millis(reply.age_ms)).unwrap_or(asked),
            taken_ms: now_ms().saturating_sub(reply.age_ms),
            // Too small by the time that the answer travelled. Half the round trip would be worse:
            // the way there includes the handshakes.
            clock_offset_ms: Some(reply.wall_ms.wrapping_sub(now_ms()) as i64),
        })
    }

    async fn poll(&mut self, about: NodeDescription) -> Result<NodeAnswer, Unanswered> {
        let confirmed = Instant::now();
        let mut snapshot: NodeSnapshot = self.get("/api/v1/status").await?;
        if snapshot.node.modules.iter().any(|module| !module.commands.is_empty()) {
            // It has been updated.
            self.contact = Contact::Unknown;
        }
        let states = snapshot.node.modules.iter().map(|module| module.state);
        snapshot.node.witness = witness_of_first_release(snapshot.node.witness, states);
        let snapshot = Arc::new(snapshot);
        Ok(NodeAnswer { snapshot, about, confirmed, taken_ms: now_ms(), clock_offset_ms: None })
    }

    /// Not by way of the own daemon's socket: its thread may be the one that hangs.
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

/// Release 0.1.0 asks the witness only for the right to run, and otherwise calls it silent.
fn witness_of_first_release(
    said: Option<bool>,
    mut states: impl Iterator<Item = State>,
) -> Option<bool> {
    said.filter(|answers| {
        *answers || states.any(|state| matches!(state, State::Prim | State::Alone))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secondary_of_the_first_release_knows_nothing_of_the_witness() {
        let believed = |said, state| witness_of_first_release(Some(said), [state].into_iter());
        assert_eq!(believed(false, State::Second), None);
        assert_eq!(believed(false, State::Prim), Some(false));
        assert_eq!(believed(true, State::Second), Some(true));
    }
}
