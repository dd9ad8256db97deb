//! What all parts of the console share, and the thread on which they run.

use std::{path::Path, sync::Arc, time::SystemTime};

use anyhow::Result;
use axum::extract::State;
use havre_runtime::{
    api::{
        client::AdminClient,
        routes::{Api, Caller},
        thread::ServiceThread,
    },
    events::time::unix_ms,
    network::cluster::ClusterMembership,
    node::daemon::{ConsoleContext, Ports, RunningConsole},
};
use tokio::sync::watch;

use crate::{
    picture::ClusterPicture, routes::RouteTable, setup::machine::SetupMachine,
    shared::SharedSettings,
};

pub(crate) struct Console {
    /// The daemon's inbox, clock, log and neighbours.
    pub(crate) api: Api,
    pub(crate) membership: ClusterMembership,
    pub(crate) machine: &'static dyn SetupMachine,
    pub(crate) ports: Ports,
    pub(crate) pictures: watch::Sender<Arc<ClusterPicture>>,
    pub(crate) machines: crate::servers::facts::MachineCache,
    pub(crate) claims: crate::settings::claim::SettingsClaims,
    pub(crate) shared: SharedSettings,
    pub(crate) access: crate::access::AccessState,
    pub(crate) alarms: crate::alarms::AlarmState,
    pub(crate) history: crate::history::HistoryState,
}

/// The first parameter of a handler: `State(console): ConsoleState`.
pub(crate) type ConsoleState = State<Arc<Console>>;

/// Starts the console of a daemon. Verdicts and alarms work without a port for browsers, too.
///
/// # Errors
/// The shared settings cannot be read, or no thread can be started.
pub fn start(
    context: ConsoleContext,
    machine: &'static dyn SetupMachine,
) -> Result<RunningConsole> {
    let ConsoleContext { api, membership, ports } = context;
    let console = Arc::new(Console {
        shared: SharedSettings::open(&api.state_dir, &membership)?,
        machines: Default::default(),
        claims: Default::default(),
        pictures: watch::Sender::default(),
        access: Default::default(),
        alarms: Default::default(),
        history: Default::default(),
        api,
        membership,
        machine,
        ports,
    });
    let table = RouteTable::whole();
    let routes = table.for_members().with_state(Arc::clone(&console));
    let thread = ServiceThread::start("console", async move {
        tokio::spawn(crate::application::maintenance::keep(Arc::clone(&console)));
        tokio::spawn(crate::picture::watcher::keep(Arc::clone(&console)));
        tokio::spawn(crate::alarms::keep(Arc::clone(&console)));
        tokio::spawn(crate::shared::exchange::keep(Arc::clone(&console)));
        tokio::spawn(crate::access::serve(console, table));
        std::future::pending().await
    })?;
    Ok(RunningConsole { routes, thread })
}

impl Console {
    pub(crate) fn own_name(&self) -> &str {
        self.membership.name()
    }

    /// All nodes, this one included.
    pub(crate) fn nodes(&self) -> &[String] {
        &self.membership.config().nodes
    }

    pub(crate) fn state_dir(&self) -> &Path {
        &self.api.state_dir
    }

    pub(crate) fn picture(&self) -> Arc<ClusterPicture> {
        Arc::clone(&self.pictures.borrow())
    }

    /// The interface of a node, which may be this one.
    pub(crate) fn client(&self, node: &str) -> AdminClient {
        let own = AdminClient::of(self.state_dir());
        if node == self.own_name() { own } else { own.on_node(node) }
    }

    /// Writes into the command log who did what, and with what outcome.
    pub(crate) fn note(&self, caller: &Caller, what: &str, outcome: &str) {
        caller.note(&self.api.log, what, outcome);
    }
}

/// The wall clock, in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}
