//! The daemon: takes the state directory, opens the networks, runs the agent and serves the
//! interface, until it is told to stop.
//!
//! The operating system's half comes from a [`Platform`]. Modules come, go and change while it
//! runs ([`live`]). Asked to stop, it stops its modules, or leaves them to the daemon that follows
//! ([`end`]).

mod end;
mod live;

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

pub use self::end::STOP_TIMEOUT;
use self::live::RunningModules;
use crate::{
    api::{
        health::{self, HealthBoard},
        local,
        remote::{self, RemoteNodes},
        routes::{self, Api, Reload},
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
        transport::{names::HostNames, tls::StreamSecurity, udp::UdpNet},
    },
    node::{
        agent::{self, AgentConfig, Inbox, InboxReceiver},
        journal::InputJournal,
        net::Peers,
        os::Os,
    },
    packages::{InstalledModule, ModuleFolders},
    system::store::{ModuleRecords, StateLock, next_run},
};

/// Pause between two signs of life to the service manager.
const ALIVE_PERIOD: Duration = Duration::from_secs(1);

/// The operating system's half of the daemon.
#[expect(async_fn_in_trait, reason = "daemons are single-threaded: futures need not be Send")]
pub trait Platform {
    type Os: Os;

    /// Makes the pipe for commands. By Windows' default everybody may open it, but only to read.
    #[cfg(windows)]
    const PIPES: crate::api::PipeMaker = |options, name| options.create(name);

    /// The clock that counts from the machine's boot.
    fn clock(&self) -> fn() -> Instant;

    async fn os(&self, context: DaemonContext) -> Result<Rc<Self::Os>>;

    /// Starts the console, which this crate does not know; `None`: this program has none.
    fn console(&self, _context: ConsoleContext) -> Result<Option<RunningConsole>> {
        Ok(None)
    }

    /// Called on a machine that belongs to no cluster; returns when it has joined one, or when it
    /// cannot be set up while the daemon runs.
    async fn set_up(&self, _state_dir: &Path, _ports: Ports) -> Result<()> {
        Ok(())
    }

    /// Tells the service manager that the daemon works.
    fn ready(&self) {}

    /// Tells the service manager that the daemon still works. Called every second.
    fn alive(&self) {}

    /// Returns when the daemon is told to stop (a signal, the service manager). The future may be
    /// dropped and made again: a request that came before must not be lost.
    async fn stop_requested(&self);

    /// After a request to stop: whether another daemon starts at once, so that applications may go
    /// on.
    async fn is_replaced(&self) -> bool {
        false
    }

    /// Whether a module's application survives a moment without a daemon, and the next daemon can
    /// take it over.
    fn outlives(&self, _config: &ModuleConfig) -> bool {
        false
    }

    /// Ends this process at once, without closing anything that applications use. Returns only
    /// where that is not possible.
    fn leave(&self) {}

    /// Identifies this boot of the machine. `None` where that is unknown: then a restarted daemon,
    /// too, starts only the modules that `boot=` names.
    fn machine_start(&self) -> Option<String> {
        None
    }
}

/// What the operating system's half may need of the daemon.
#[derive(Debug)]
pub struct DaemonContext {
    /// The state directory, locked by this daemon.
    pub state_dir: PathBuf,
    pub membership: ClusterMembership,
    /// The modules at the start, with the folders of their scripts.
    pub modules: BTreeMap<ModuleId, InstalledModule>,
    pub security: StreamSecurity,
    /// `None` if the daemon runs with `--admin-port off`.
    pub neighbours: Option<Arc<RemoteNodes>>,
    /// Where the members of the cluster are, this node included.
    pub peers: Peers,
    /// Tells this run of the daemon from earlier ones.
    pub incarnation: Incarnation,
    pub records: ModuleRecords,
    /// Takes news, for [`Os::notify`].
    pub reporter: Arc<Reporter>,
    /// Takes news of data paths.
    pub inbox: Inbox,
}

/// What the console needs of the daemon.
pub struct ConsoleContext {
    pub api: Api,
    pub membership: ClusterMembership,
    pub ports: Ports,
}

/// A console under way; it ends when its thread is dropped.
pub struct RunningConsole {
    /// What it adds to the interface for root and the other nodes.
    pub routes: Router,
    pub thread: ServiceThread,
}

/// TCP port of the console unless the daemon is told otherwise.
pub const CONSOLE_PORT_DEFAULT: u16 = 9452;

/// TCP ports of the daemon, besides those of the modules. `None`: not served.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    /// Where load balancers ask for the modules' state.
    pub health: Option<u16>,
    /// Where the other nodes give commands; the same on every node.
    pub admin: Option<u16>,
    /// Where browsers find the console.
    pub console: Option<u16>,
}

/// The sending and the receiving end of the agent's inbox.
struct InboxEnds<'a> {
    inbox: &'a Inbox,
    letters: InboxReceiver,
}

/// Runs the daemon of a state directory on a runtime of its own.
///
/// # Errors
/// It cannot start, or its agent failed.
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
    let neighbours = neighbours(&membership, ports)?.map(Arc::new);

    let machine = platform.machine_start();
    let left = machine.as_ref().map(|machine| end::left_by_earlier(state_dir, machine));
    let left = left.transpose()?.unwrap_or_default();
    let started = start_agent(
        platform,
        state_dir,
        &membership,
        neighbours.clone(),
        InboxEnds { inbox: &inbox, letters },
    );
    let StartedAgent { mut agent, log, mut live } = started.await?;
    machine.iter().for_each(|machine| end::begin(state_dir, machine));
    tokio::task::spawn_local(end::go_on(inbox.clone(), left));
    tokio::task::spawn_local(health::keep(board, inbox.clone()));
    let (reload, reloads) = mpsc::unbounded_channel();
    let mut api = Api {
        inbox: inbox.clone(),
        state_dir: state_dir.to_owned(),
        clock: platform.clock(),
        reload,
        log: log.clone(),
        filters: live.os.filters(),
        neighbours,
        console: Router::new(),
    };
    let console = start_console(platform, &mut api, &membership, ports);
    let serving = (serve_api::<P>(api, membership.stream_security()?, ports)?, console);
    platform.ready();
    tokio::select! {
        biased;
        ended = &mut agent => return agent_ended(ended),
        () = attend(platform, reloads, &mut live) => {}
    }
    let end = end::end(platform, &inbox, &live.modules, &log).await;
    if !end.left.is_empty() {
        end::note(platform, state_dir, &end).await;
        platform.leave();
    }
    inbox.stop();
    let ended = agent.await;
    drop(serving);
    // Only after the agent has ended: it recorded the modules as stopped, and this corrects it.
    end::note(platform, state_dir, &end).await;
    agent_ended(ended)
}

/// The membership of this machine, once it has one; `None` if the daemon is told to stop before.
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

/// A console that cannot start must not keep the applications from being protected.
fn start_console<P: Platform>(
    platform: &P,
    api: &mut Api,
    membership: &ClusterMembership,
    ports: Ports,
) -> Option<ServiceThread> {
    let context = ConsoleContext { api: api.clone(), membership: membership.clone(), ports };
    let started = platform.console(context).inspect_err(|error| {
        error!("no console and no alarms until the daemon is restarted: {error:#}");
    });
    let RunningConsole { routes, thread } = started.ok()??;
    api.console = routes;
    Some(thread)
}

/// What the daemon begins with.
struct StartedAgent<O> {
    agent: AgentTask,
    log: LogHandle,
    live: RunningModules<O>,
}

/// An agent under way.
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
    let seed = u64::from_be_bytes(cluster::random()?);
    let incarnation = Incarnation(u64::from_be_bytes(cluster::random()?));
    let security = membership.stream_security()?;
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
    let (log, names_of_logs) = (reporter.handle(), Arc::downgrade(&reporter));
    let teller = Arc::downgrade(&reporter);
    let net = net.telling(move |problem| {
        if let Some(reporter) = teller.upgrade() {
            let kind = EventKind::Failure(problem.to_owned());
            reporter.report(&Event { module: None, kind });
        }
    });
    let watched = Rc::new(membership.stream_security()?);
    tokio::task::spawn_local(expiry::keep(watched, Arc::downgrade(&reporter)));
    let context = DaemonContext {
        state_dir: state_dir.to_owned(),
        membership: membership.clone(),
        modules: modules.clone(),
        security,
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
    let node = Node::new(node_config, Rng::new(seed));
    let agent =
        tokio::task::spawn_local(agent::run(node, net, Rc::clone(&os), agent_config, letters));
    let live = RunningModules {
        state_dir: state_dir.to_owned(),
        membership: membership.clone(),
        modules,
        os,
        inbox: inbox.clone(),
        reporter: names_of_logs,
    };
    Ok(StartedAgent { agent, log, live })
}

/// Changes modules as asked, until the daemon is told to stop.
async fn attend<P: Platform>(
    platform: &P,
    mut reloads: mpsc::UnboundedReceiver<Reload>,
    live: &mut RunningModules<P::Os>,
) {
    loop {
        let asked = tokio::select! {
            biased;
            () = platform.stop_requested() => None,
            reload = reloads.recv() => reload,
            () = watch(platform) => None,
        };
        let Some(reply) = asked else { return };
        let changed = tokio::select! {
            biased;
            changed = live.change() => changed,
            () = watch(platform) => unreachable!("it never returns"),
        };
        // The asker may have gone away.
        let _ = reply.send(changed);
    }
}

/// Never returns: tells the service manager that the daemon still works.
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

fn neighbours(membership: &ClusterMembership, ports: Ports) -> Result<Option<RemoteNodes>> {
    let Some(port) = ports.admin else { return Ok(None) };
    let security = membership.stream_security()?;
    let (config, node) = (membership.config().clone(), membership.node());
    Ok(Some(RemoteNodes::new(config, node, security, port)))
}

/// On a thread of its own: handshakes and long answers must not hold up the agent.
#[cfg_attr(unix, expect(clippy::extra_unused_type_parameters, reason = "it makes pipes"))]
fn serve_api<P: Platform>(
    api: Api,
    security: StreamSecurity,
    ports: Ports,
) -> Result<ServiceThread> {
    let socket = local::socket(&api.state_dir);
    let runtime = ServiceThread::runtime()?;
    let listener = {
        let _inside = runtime.enter();
        local::listen(
            &socket,
            #[cfg(windows)]
            P::PIPES,
        )
    };
    let listener = match listener {
        Ok(listener) => listener,
        Err(error) => {
            // A runtime that is merely dropped inside another one panics.
            runtime.shutdown_background();
            return Err(error).with_context(|| format!("cannot open {}", socket.display()));
        }
    };
    Ok(ServiceThread::start_on(runtime, "interface", async move {
        let for_nodes = async {
            match ports.admin {
                Some(port) => remote::serve(port, security, routes::node_routes(api.clone())).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            served = axum::serve(listener, routes::routes(api.clone())) => {
                if let Err(error) = served {
                    error!(%error, "the interface ended");
                }
            }
            () = for_nodes => error!("commands of other nodes are served no more"),
        }
    })?)
}
