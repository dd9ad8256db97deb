//! The daemon. It locks the state directory, opens the networks, runs the agent (the node's event
//! loop) and serves the API until it is asked to stop.
//!
//! A [`Platform`] supplies the parts that depend on the operating system. Modules can be added,
//! removed and reconfigured while the daemon runs ([`live`]). On shutdown, the daemon either stops
//! its modules or leaves them running for the next daemon ([`end`]).

mod end;
pub mod layout;
mod live;
pub mod precopy;
mod recheck;
mod services;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result};
use axum::Router;
use havre_core::{
    config::module::ModuleConfig,
    event::{Event, EventKind},
    ids::{Incarnation, ModuleId},
    node::{Node, NodeConfig},
    rng::Rng,
    time::Instant,
};
use tokio::{runtime::LocalOptions, sync::mpsc};
use tracing::{error, info};

pub use self::end::{ExitPurpose, STOP_TIMEOUT};
use self::{
    layout::{LayoutDesk, LayoutDriver, MembersRequest},
    live::RunningModules,
    services::DaemonServices,
};
use crate::{
    api::{
        health::{self, HealthBoard},
        remote::RemoteNodes,
        routes::{Api, Reload},
        thread::ServiceThread,
    },
    events::{
        report::{LogHandle, Reporter},
        text::EventNames,
    },
    network::{
        cluster::{self, ClusterMembership},
        expiry,
        seal::Sealer,
        transport::{names::HostNames, udp::UdpNet},
    },
    node::{
        agent::{self, AgentConfig, Inbox, InboxReceiver},
        journal::InputJournal,
        net::Peers,
        os::Os,
    },
    packages::{InstalledModule, ModuleFolders, lacking},
    system::store::{ModuleRecords, StateLock, next_run},
    volume::{bandwidth, link::PeerLinks},
};

/// The interval between keep-alive notifications to the service manager.
const ALIVE_PERIOD: Duration = Duration::from_secs(1);

/// The parts of the daemon that depend on the operating system.
#[expect(async_fn_in_trait, reason = "daemons are single-threaded: futures need not be Send")]
pub trait Platform {
    type Os: Os;

    /// Creates the named pipe for the API. The default uses Windows' default permissions, under
    /// which any user may open the pipe, but only for reading.
    #[cfg(windows)]
    const PIPES: crate::api::PipeMaker = |options, name| options.create(name);

    /// Returns the clock that counts from the machine's boot.
    fn clock(&self) -> fn() -> Instant;

    async fn os(&self, context: DaemonContext) -> Result<Rc<Self::Os>>;

    /// Starts the web console, which lives in another crate. Returns `None` if this program has no
    /// console.
    fn console(&self, _context: ConsoleContext) -> Result<Option<RunningConsole>> {
        Ok(None)
    }

    /// Runs the initial setup on a machine that belongs to no cluster. Returns when the machine has
    /// joined a cluster, or immediately if this platform offers no setup from a running daemon.
    async fn set_up(&self, _state_dir: &Path, _ports: Ports) -> Result<()> {
        Ok(())
    }

    /// Notifies the service manager that the daemon is ready.
    fn ready(&self) {}

    /// Notifies the service manager that the daemon is still alive. Called every second.
    fn alive(&self) {}

    /// Completes when a signal or the service manager asks the daemon to stop. The future may be
    /// dropped and created again, and a request that arrived earlier must not be lost.
    async fn stop_requested(&self);

    /// Returns why the daemon has been asked to stop.
    async fn exit_purpose(&self) -> ExitPurpose {
        ExitPurpose::Stop
    }

    /// Returns whether a module's application can keep running briefly without a daemon, until the
    /// next daemon takes it over.
    fn outlives(&self, _config: &ModuleConfig) -> bool {
        false
    }

    /// Exits this process immediately, without closing anything that applications use. Returns only
    /// on platforms where that is not possible.
    fn leave(&self) {}

    /// Returns an identifier of the machine's current boot, or `None` if there is none. Without an
    /// identifier, a restarted daemon behaves as it does after a reboot: it starts only the modules
    /// that `boot=` names.
    fn machine_start(&self) -> Option<String> {
        None
    }
}

/// The resources that the daemon passes to [`Platform::os`].
#[derive(Debug)]
pub struct DaemonContext {
    /// The state directory, locked by this daemon.
    pub state_dir: PathBuf,
    pub membership: ClusterMembership,
    /// The modules that are active at startup, with their script folders.
    pub modules: BTreeMap<ModuleId, InstalledModule>,
    pub links: PeerLinks,
    /// The client for the other nodes. It is `None` if the daemon runs with `--admin-port off`.
    pub neighbours: Option<Arc<RemoteNodes>>,
    /// The addresses of the cluster's members, including this node.
    pub peers: Peers,
    /// Distinguishes this run of the daemon from earlier runs.
    pub incarnation: Incarnation,
    pub records: ModuleRecords,
    /// Logs the events that are passed to [`Os::notify`].
    pub reporter: Arc<Reporter>,
    /// Receives the events of the data paths.
    pub inbox: Inbox,
}

/// The resources that the daemon passes to the console.
pub struct ConsoleContext {
    pub api: Api,
    pub membership: ClusterMembership,
    pub ports: Ports,
    pub layouts: LayoutDesk,
}

/// A running console, which stops when `thread` is dropped.
pub struct RunningConsole {
    /// The routes that the console adds to the API for root and for the other nodes.
    pub routes: Router,
    pub thread: ServiceThread,
    /// Returns whether a restart of the console would interrupt a change of an application.
    pub is_busy: Box<dyn Fn() -> bool + Send>,
}

/// The console's default TCP port.
pub const CONSOLE_PORT_DEFAULT: u16 = 9452;

/// The daemon's TCP ports, apart from those of the modules. `None` disables a port.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    /// The port of the health check for load balancers.
    pub health: Option<u16>,
    /// The port of the API for the other nodes. It must be the same on every node.
    pub admin: Option<u16>,
    /// The port of the web console.
    pub console: Option<u16>,
}

/// The sending and the receiving end of the agent's inbox.
struct InboxEnds<'a> {
    inbox: &'a Inbox,
    letters: InboxReceiver,
}

/// Creates a tokio runtime and runs the daemon for `state_dir` on it.
///
/// # Errors
/// The daemon cannot start, or its agent failed.
pub fn run<P: Platform>(platform: &P, state_dir: &Path, ports: Ports) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())
        .context("cannot start the event loop")?;
    runtime.block_on(serve(platform, state_dir, ports))
}

async fn serve<P: Platform>(platform: &P, state_dir: &Path, ports: Ports) -> Result<()> {
    let _lock = StateLock::take(state_dir)?;
    let Some(membership) = membership(platform, state_dir, ports).await? else { return Ok(()) };
    let cluster = format!("{:016x}", membership.cluster().0);
    info!(node = membership.name(), cluster, "havre starts");
    let board = HealthBoard::beside(ports.console);
    let serving = ports.health.map(|port| health::start(port, board.clone()));
    let _serving = serving.transpose().context("cannot start the health check")?;
    let (inbox, letters) = agent::inbox();
    let neighbours = services::neighbours(&membership, ports)?;
    layout::retire_moved_modules(state_dir, &membership)?;

    let started = start_agent(
        platform,
        state_dir,
        &membership,
        neighbours.clone(),
        InboxEnds { inbox: &inbox, letters },
    );
    let StartedAgent { mut agent, log, mut live } = started.await?;
    platform.machine_start().iter().for_each(|machine| end::begin(state_dir, machine));
    tokio::task::spawn_local(health::keep(board, inbox.clone()));
    let reporter = live.reporter.clone();
    tokio::task::spawn_local(recheck::keep(state_dir.to_owned(), inbox.clone(), reporter));
    let (reload, reloads) = mpsc::unbounded_channel();
    let api = Api {
        inbox: inbox.clone(),
        state_dir: state_dir.to_owned(),
        clock: platform.clock(),
        reload,
        log: log.clone(),
        filters: live.os.filters(),
        neighbours,
        restores: Default::default(),
        owed_starts: crate::api::owed_starts::OwedStarts::load(state_dir),
        console: Router::new(),
    };
    let (request, requests) = mpsc::unbounded_channel();
    let record = membership.layout_record();
    let restraint = record.boot_restraint(live.modules.keys().copied());
    let driver = LayoutDriver {
        state_dir: state_dir.to_owned(),
        clock: platform.clock(),
        inbox: inbox.clone(),
        log: log.clone(),
        peers: live.links.peers(),
        requests: request,
        node: membership.node(),
        running: membership.config().clone(),
    };
    let mut services = DaemonServices::new(api, driver.start(record, restraint), ports);
    services.start(platform, &membership)?;
    platform.ready();
    tokio::select! {
        biased;
        ended = &mut agent => return agent_ended(ended),
        () = attend(platform, reloads, requests, &mut live, &mut services) => {}
    }
    let end = end::end(platform, &inbox, &live.modules, &log).await;
    if !end.left.is_empty() {
        end::note(platform, state_dir, &end).await;
        platform.leave();
    }
    inbox.stop();
    let ended = agent.await;
    drop(services);
    // Mark the stopped modules as started, so that a restarted daemon resumes them. Stopping a
    // module clears that mark, so this must run after the agent has exited.
    end::note(platform, state_dir, &end).await;
    agent_ended(ended)
}

/// Returns this machine's cluster membership, after waiting for the initial setup if necessary.
/// Returns `None` if the daemon is asked to stop first.
async fn membership<P: Platform>(
    platform: &P,
    state_dir: &Path,
    ports: Ports,
) -> Result<Option<ClusterMembership>> {
    if matches!(ClusterMembership::load(state_dir), Err(cluster::ClusterError::NotMember(_))) {
        tokio::select! {
            biased;
            joined = platform.set_up(state_dir, ports) => joined?,
            () = platform.stop_requested() => return Ok(None),
            () = watch(platform) => unreachable!("it never returns"),
        }
    }
    Ok(Some(ClusterMembership::load(state_dir)?))
}

/// A started agent, with its log and its modules.
struct StartedAgent<O> {
    agent: AgentTask,
    log: LogHandle,
    live: RunningModules<O>,
}

/// The task of a running agent.
type AgentTask = tokio::task::JoinHandle<anyhow::Result<()>>;

/// Reads the modules, opens the networks, and starts the agent.
async fn start_agent<P: Platform>(
    platform: &P,
    state_dir: &Path,
    membership: &ClusterMembership,
    neighbours: Option<Arc<RemoteNodes>>,
    InboxEnds { inbox, letters }: InboxEnds<'_>,
) -> Result<StartedAgent<P::Os>> {
    let config = membership.config();
    let modules = ModuleFolders::of(state_dir).active(config)?;
    let run = next_run(state_dir, membership.run_floor())?;
    let origin = end::origin(state_dir, platform.machine_start().as_deref())?;
    let seed = u64::from_be_bytes(cluster::random()?);
    let incarnation = Incarnation(u64::from_be_bytes(cluster::random()?));
    let hosts = HostNames::remembered(&state_dir.join("names"));
    let net = UdpNet::open(config, membership.node(), &hosts);
    let peers = net.peers();
    let names = modules.iter().map(|(id, module)| (*id, module.name.clone())).collect();
    let nodes = EventNames { nodes: config.nodes.clone() };
    let node_config = NodeConfig {
        cluster: config.clone(),
        node: membership.node(),
        modules: modules.iter().map(|(id, module)| (*id, module.setup())).collect(),
    };
    let reporter = Arc::new(Reporter::start(state_dir, nodes, names)?);
    report_ignored_settings(&reporter, &modules);
    let (log, weak_reporter) = (reporter.handle(), Arc::downgrade(&reporter));
    let problem_reporter = Arc::downgrade(&reporter);
    let net = net.telling(move |problem| {
        if let Some(reporter) = problem_reporter.upgrade() {
            let kind = EventKind::Failure(problem.to_owned());
            reporter.report(&Event { module: None, kind });
        }
    });
    tokio::task::spawn_local(bandwidth::keep());
    let links = PeerLinks::start(membership.clone(), peers.clone(), membership.stream_security()?);
    tokio::task::spawn_local(expiry::keep(links.certificates(), Arc::downgrade(&reporter)));
    let context = DaemonContext {
        state_dir: state_dir.to_owned(),
        membership: membership.clone(),
        modules: modules.clone(),
        links: links.clone(),
        neighbours,
        peers: peers.clone(),
        incarnation,
        records: ModuleRecords::open(state_dir)?,
        reporter,
        inbox: inbox.clone(),
    };
    let os = platform.os(context).await?;
    let sealer = Sealer::new(membership.identity(), run);
    let journal = Some(InputJournal::begin(state_dir)?);
    let agent_config = AgentConfig { incarnation, peers, sealer, journal };
    let restraint = membership.layout_record().boot_restraint(modules.keys().copied());
    let node = Node::new(node_config, Rng::new(seed)).restrained(restraint).after(origin);
    let agent =
        tokio::task::spawn_local(agent::run(node, net, Rc::clone(&os), agent_config, letters));
    let live = RunningModules {
        state_dir: state_dir.to_owned(),
        membership: membership.clone(),
        modules,
        os,
        inbox: inbox.clone(),
        reporter: weak_reporter,
        links,
        incoming: BTreeMap::new(),
    };
    Ok(StartedAgent { agent, log, live })
}

fn report_ignored_settings(reporter: &Reporter, modules: &BTreeMap<ModuleId, InstalledModule>) {
    for (id, module) in modules {
        for text in lacking::warnings(module) {
            reporter.report(&Event { module: Some(*id), kind: EventKind::Warning(text) });
        }
    }
}

/// Handles reloads of the modules, membership changes and renewals, until the daemon is asked to
/// stop.
async fn attend<P: Platform>(
    platform: &P,
    mut reloads: mpsc::UnboundedReceiver<Reload>,
    mut requests: mpsc::UnboundedReceiver<MembersRequest>,
    live: &mut RunningModules<P::Os>,
    services: &mut DaemonServices,
) {
    let mut renewals = cluster::change::renewals(vec![cluster::path_in(&live.state_dir)]);
    // Errors of `send` are ignored, because the caller may no longer be waiting.
    let work = async {
        loop {
            tokio::select! {
                biased;
                () = platform.stop_requested() => return live.end_all_incoming().await,
                Some(request) = requests.recv() => match request {
                    MembersRequest::Switch(reply) => {
                        let switched = match live.switch_layout().await {
                            Ok(()) => services.restart(platform, &live.membership).await,
                            failed => failed,
                        };
                        drop(reply.send(switched));
                    }
                    MembersRequest::Precopy(module, command, reply) => {
                        drop(reply.send(live.precopy(module, command).await));
                    }
                },
                Some(installed) = renewals.recv() => {
                    if let Err(error) = renew(installed, live, services) {
                        error!("cannot use the renewed certificates: {error:#}");
                    }
                }
                () = services.restart_due() => {
                    match services.restart(platform, &live.membership).await {
                        Ok(()) => info!("the renewed certificates are in use"),
                        Err(error) => error!("cannot restart the API after a renewal: {error:#}"),
                    }
                }
                module = live.next_abandoned() => drop(live.end_incoming(module).await),
                Some(reply) = reloads.recv() => drop(reply.send(live.change().await)),
            }
        }
    };
    tokio::select! {
        biased;
        () = work => {}
        () = watch(platform) => unreachable!("it never returns"),
    }
}

fn renew<O: Os>(
    installed: ClusterMembership,
    live: &mut RunningModules<O>,
    services: &mut DaemonServices,
) -> Result<()> {
    if live.renew(installed)? {
        services.renew(&live.membership)?;
    }
    Ok(())
}

/// Sends keep-alive notifications to the service manager forever.
pub async fn watch<P: Platform>(platform: &P) {
    let mut alive = tokio::time::interval(ALIVE_PERIOD);
    loop {
        alive.tick().await;
        platform.alive();
    }
}

fn agent_ended(ended: Result<Result<()>, tokio::task::JoinError>) -> Result<()> {
    match ended {
        Ok(outcome) => outcome,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(error) => Err(error).context("the agent was cancelled"),
        },
    }
}
