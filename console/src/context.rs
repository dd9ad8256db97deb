//! The [`Console`] value that every request handler and background task receives.

use std::{path::Path, sync::Arc};

use axum::{extract::State, http::Extensions};
use havre_runtime::{
    api::{
        client::AdminClient,
        routes::{Api, Caller},
    },
    network::cluster::ClusterMembership,
    node::daemon::Ports,
};
use tokio::sync::watch;

use crate::{cluster_status::ClusterStatus, machine::SetupMachine, shared::SharedSettings};

pub(crate) struct Console {
    /// The daemon's inbox, clock and log, and its connections to the other nodes.
    pub(crate) api: Api,
    pub(crate) membership: ClusterMembership,
    pub(crate) machine: &'static dyn SetupMachine,
    pub(crate) ports: Ports,
    pub(crate) status_updates: watch::Sender<Arc<ClusterStatus>>,
    pub(crate) shared: SharedSettings,
    /// The in-memory state of each part of the console, by type. See [`Self::state`].
    pub(crate) states: Extensions,
}

/// The first parameter of a handler: `State(console): ConsoleState`.
pub(crate) type ConsoleState = State<Arc<Console>>;

impl Console {
    /// Returns the state of one part of the console. Each state is looked up by its Rust type, so
    /// that this file does not have to import the parts.
    pub(crate) fn state<T: Send + Sync + 'static>(&self) -> &T {
        self.states.get::<Arc<T>>().expect("`service::start` adds the state of every part")
    }

    pub(crate) fn own_name(&self) -> &str {
        self.membership.name()
    }

    /// Returns the names of all nodes, including this one.
    pub(crate) fn nodes(&self) -> &[String] {
        self.membership.node_names()
    }

    pub(crate) fn state_dir(&self) -> &Path {
        &self.api.state_dir
    }

    pub(crate) fn cluster_status(&self) -> Arc<ClusterStatus> {
        Arc::clone(&self.status_updates.borrow())
    }

    /// Returns an API client for a node, which may be the local node.
    pub(crate) fn client(&self, node: &str) -> AdminClient {
        let own = AdminClient::of(self.state_dir());
        if node == self.own_name() { own } else { own.on_node(node) }
    }

    /// Writes the caller, the action and its outcome to the command log.
    pub(crate) fn note(&self, caller: &Caller, what: &str, outcome: &str) {
        caller.note(&self.api.log, what, outcome);
    }
}
