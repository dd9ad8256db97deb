//! The set-up's access to the servers of the cluster. Requests go through this node's daemon, on
//! behalf of one user.

use std::{fmt::Display, path::PathBuf, time::Duration};

use futures_util::future::join_all;
use havre_runtime::{
    api::client::{AdminClient, ClientError},
    network::cluster::ClusterMembership,
};
use tokio::time::{Instant, sleep};

use super::{SetupRefusal, SetupResult, words};
use crate::{visit::Visit, words::Language};

pub(super) const POLL: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub struct SetupSite {
    pub state_dir: PathBuf,
    pub membership: ClusterMembership,
    pub language: Language,
    /// The user, as named in the command log.
    pub person: String,
}

impl SetupSite {
    pub(super) fn of(visit: &Visit) -> Self {
        Self {
            state_dir: visit.console.state_dir().to_owned(),
            membership: visit.console.membership.clone(),
            language: visit.language,
            person: visit.caller().0,
        }
    }

    pub(super) fn nodes(&self) -> &[String] {
        self.membership.node_names()
    }

    /// Returns a node's address. The address helps users to recognise a server whose name tells
    /// them nothing.
    pub fn address_of(&self, node: &str) -> &str {
        let cluster = self.membership.config();
        let mut all = cluster.lans.iter().flat_map(|lan| &lan.nodes);
        all.find(|one| cluster.name_of(one.node) == node).map_or("", |one| &one.addr)
    }

    pub fn client(&self, node: &str) -> AdminClient {
        let own = AdminClient::of(&self.state_dir).on_behalf(&self.person);
        if node == self.membership.name() { own } else { own.on_node(node) }
    }

    /// Sends a request to these nodes concurrently. Fails unless all of them reply.
    pub(super) async fn ask<T, A: Future<Output = Result<T, ClientError>>>(
        &self,
        nodes: &[String],
        question: impl Fn(AdminClient) -> A,
    ) -> SetupResult<Vec<(String, T)>> {
        let asked: Vec<A> = nodes.iter().map(|node| question(self.client(node))).collect();
        let answers = join_all(asked).await.into_iter().zip(nodes);
        let named = answers.map(|(answer, node)| match answer {
            Ok(answer) => Ok((node.clone(), answer)),
            Err(error) => Err(self.failed_on(node, error)),
        });
        named.collect()
    }

    pub(super) fn failed_on(&self, node: &str, error: impl Display) -> SetupRefusal {
        words::failed_on(self.language, node, error).into()
    }
}

/// Retries `attempt` until it succeeds or `grace_period` has passed. This gives the daemons time to
/// start and to receive each other's heartbeats.
pub async fn retry_for<T, E, A: Future<Output = Result<T, E>>>(
    grace_period: Duration,
    attempt: impl Fn() -> A,
) -> Result<T, E> {
    let end = Instant::now() + grace_period;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < end => sleep(POLL).await,
            done => return done,
        }
    }
}
