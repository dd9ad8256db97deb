//! A farm in the laboratory: real daemons on several nodes that share one virtual IP address. Each
//! node runs a small web server that replies with the node's name. One more machine runs any number
//! of clients.

pub mod clients;
pub mod crowd;
pub mod server;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use havre_core::{
    config::module::RuleProtocol,
    effect::ModuleCommand,
    filter::{
        explain::{Explanation, PacketQuestion},
        hash::PacketSource,
    },
    status::{MemberStanding, ModuleStatus, Phase, State},
};

use super::{
    Lab,
    cluster::{Cluster, ClusterSpec, ModuleSpec},
};

pub use clients::WebConnection;
use crowd::{Crowd, CrowdSpec, RequestLedger};

pub const MODULE: &str = "web";
/// Port of the web servers.
pub const PORT: u16 = 80;
/// The name of a server's request log. The file is in the module's `var` directory.
const NOTES: &str = "requests";
const CLIENT: &str = "client";
/// How long the nodes may take until all of them share the clients.
const START_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(10);

#[derive(Debug, Clone)]
pub struct FarmSpec {
    pub nodes: usize,
    /// The number of networks. The virtual IP is on the first network.
    pub networks: u8,
    /// The `power` (relative weight) of nodes, by name. Nodes that are not listed have the power 1.
    pub powers: Vec<(String, u32)>,
    /// `vmac_invisible` or `vmac_directed`. With `None`, the farm has no virtual IP and no packet
    /// filter.
    pub interface: Option<&'static str>,
    /// `on_addr` or `on_port`.
    pub filter: &'static str,
    /// The interval between heartbeats.
    pub pulse: Duration,
    /// How many missed heartbeats make a node count as lost. The first number applies to a
    /// follower, and the second to the leader.
    pub lost_counts: (u32, u32),
    /// The name and the text of each of the module's scripts.
    pub scripts: Vec<(String, String)>,
    /// The names of additional machines without a daemon.
    pub others: Vec<String>,
}

impl FarmSpec {
    /// Returns a farm that runs the given web server and distributes clients by their address.
    pub fn of(nodes: usize, interface: Option<&'static str>, server: &WebServer) -> Self {
        Self {
            nodes,
            networks: 1,
            powers: Vec::new(),
            interface,
            filter: "on_addr",
            pulse: Duration::from_millis(100),
            lost_counts: (10, 20),
            scripts: server.scripts(false),
            others: Vec::new(),
        }
    }

    pub fn module(&self) -> ModuleSpec {
        ModuleSpec {
            name: MODULE.to_owned(),
            userconfig: self.userconfig(),
            scripts: self.scripts.clone(),
        }
    }

    /// Makes the servers log each request, for [`LaboratoryFarm::ledger`].
    #[must_use]
    pub fn noting(mut self, server: &WebServer) -> Self {
        self.scripts = server.scripts(true);
        self
    }

    fn userconfig(&self) -> String {
        let host = |(name, power)| format!("<host name=\"{name}\" power=\"{power}\"/>");
        let hosts: String = self.powers.iter().map(|(name, power)| host((name, power))).collect();
        let hosts = if hosts.is_empty() { hosts } else { format!("<cluster>{hosts}</cluster>") };
        let lans: String =
            (0..self.networks).map(|net| format!("<lan name=\"net{net}\"/>")).collect();
        let vip = self.interface.map_or_else(String::new, |interface| {
            format!(
                "<vip><interface_list><interface check=\"off\">\
                 <virtual_interface type=\"{interface}\">\
                 <virtual_addr addr=\"{}\" where=\"alias\" check=\"off\"/></virtual_interface>\
                 </interface></interface_list><loadbalancing_list><group name=\"web\">\
                 {hosts}<rule port=\"{PORT}\" proto=\"tcp\" filter=\"{}\"/></group>\
                 </loadbalancing_list></vip>",
                Lab::virtual_v4(0),
                self.filter
            )
        });
        let (follower, leader) = self.lost_counts;
        format!(
            "<!DOCTYPE safe>\n<safe><service mode=\"farm\" boot=\"auto\">\
             <farm pulse=\"{}ms\" slost_count=\"{follower}\" mlost_count=\"{leader}\">\
             {lans}</farm>{vip}\
             <user nicestoptimeout=\"5\" forcestoptimeout=\"5\"/></service></safe>",
            self.pulse.as_millis()
        )
    }

    /// Returns the heartbeat timeout. If any node, even the leader, sends no heartbeat for this
    /// long, it counts as lost.
    pub fn timeout(&self) -> Duration {
        self.pulse * self.lost_counts.0.max(self.lost_counts.1)
    }
}

/// The web server on each node. It replies to every request with the node's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WebServer {
    /// The distribution's nginx.
    Nginx,
    /// The server that is built into this program ([`server`]), for hosts without nginx.
    Own(PathBuf),
}

impl WebServer {
    /// Chooses nginx if it is installed, and otherwise the built-in server.
    pub fn choose(program: &Path) -> Self {
        if super::is_installed("nginx") { Self::Nginx } else { Self::Own(program.to_owned()) }
    }

    /// Returns the name and the text of each of the module's scripts. If `notes` is set, the server
    /// logs each request in a file.
    pub fn scripts(&self, notes: bool) -> Vec<(String, String)> {
        // `$SAFEUSERVAR` has the form .../NAME-OF-MACHINE/state/var/MODULE.
        let head = "#!/bin/sh\nnode=$(basename \"${SAFEUSERVAR%/state/var/*}\")\n\
             cd \"$SAFEUSERVAR\" || exit 1\n";
        let log = match (self, notes) {
            (Self::Nginx, true) => {
                format!("log_format plain '\\$request_uri'; access_log {NOTES} plain;")
            }
            (Self::Nginx, false) => "access_log off;".to_owned(),
            (Self::Own(_), true) => NOTES.to_owned(),
            (Self::Own(_), false) => String::new(),
        };
        let start = match self {
            Self::Nginx => format!(
                "{head}cat >nginx.conf <<END\nworker_processes 1;\npid $SAFEUSERVAR/pid;\n\
                 error_log $SAFEUSERVAR/error.log;\n\
                 events {{ worker_connections 4096; }}\n\
                 http {{ {log} keepalive_timeout 600; keepalive_requests 1000000; \
                 server {{ listen {PORT}; location / {{ return 200 \"$node\\n\"; }} }} }}\nEND\n\
                 nginx -p \"$SAFEUSERVAR\" -c nginx.conf\n"
            ),
            Self::Own(program) => format!(
                // Wait until the server listens, because the node gets clients as soon as this
                // script exits.
                "{head}{} {} \"$node\" 0.0.0.0:{PORT} {log} &\necho $! >pid\n\
                 until grep -q ':{PORT:04X} 00000000:0000 0A' /proc/net/tcp; do\n\
                 kill -0 \"$!\" || exit 1; sleep 0.02\ndone\n",
                program.display(),
                server::COMMAND
            ),
        };
        let stop = format!(
            "{head}[ -r pid ] || exit 0\npid=$(cat pid)\nkill \"$pid\" 2>/dev/null\n\
             while kill -0 \"$pid\" 2>/dev/null; do sleep 0.02; done\nrm -f pid\n"
        );
        vec![("start_both".to_owned(), start), ("stop_both".to_owned(), stop)]
    }
}

/// A running farm.
#[derive(Debug)]
pub struct LaboratoryFarm {
    /// The farm's machines and daemons, through which tests inject faults.
    pub cluster: Cluster,
    spec: FarmSpec,
}

impl LaboratoryFarm {
    /// Builds the machines and installs everything, but starts nothing. The files go under
    /// `directory`, which must exist and must not be used for anything else.
    ///
    /// # Errors
    /// Fails if the laboratory cannot be built (it needs root), or if the module is invalid.
    pub fn build(directory: &Path, program: &Path, spec: FarmSpec) -> Result<Self> {
        let cluster = ClusterSpec {
            nodes: (1..=spec.nodes).map(|number| format!("node{number}")).collect(),
            witness: false,
            others: [CLIENT.to_owned()].into_iter().chain(spec.others.clone()).collect(),
            networks: spec.networks,
            own_directories: Vec::new(),
            modules: vec![spec.module()],
        };
        let mut cluster = Cluster::build(directory, program, cluster)?;
        if spec.interface.is_some() {
            cluster.lab_mut().carry_whole_frames()?;
        }
        Ok(Self { cluster, spec })
    }

    pub const fn spec(&self) -> &FarmSpec {
        &self.spec
    }

    pub fn client(&self) -> usize {
        self.cluster.machine_named(CLIENT).expect("built above")
    }

    /// Returns the virtual IP and the port of the web servers.
    pub fn address(&self) -> SocketAddr {
        (Lab::virtual_v4(0), PORT).into()
    }

    /// Starts every daemon and the module, and waits until all nodes share the clients.
    ///
    /// # Errors
    /// Fails if that takes too long.
    pub fn start_all(&mut self) -> Result<()> {
        for node in 0..self.spec.nodes {
            self.cluster.start(node)?;
        }
        for node in 0..self.spec.nodes {
            self.cluster.wait_for(node, MODULE, &[State::Stop], START_LIMIT)?;
            self.cluster.command(node, MODULE, ModuleCommand::Start)?;
        }
        self.wait_shared(&(0..self.spec.nodes).collect::<Vec<_>>(), START_LIMIT)
    }

    pub fn status(&self, node: usize) -> Option<ModuleStatus> {
        self.cluster.status(node, MODULE)
    }

    /// Returns the leader, as reported by the node `asked`.
    pub fn leader(&self, asked: usize) -> Option<usize> {
        let seen = self.status(asked)?.farm?;
        let leader = seen.members.iter().find(|member| Some(member.node) == seen.leader)?;
        self.cluster.machine_named(&leader.name)
    }

    /// Waits until exactly these nodes share the clients, according to the status of each node.
    ///
    /// Also waits until every handover of a bucket (a group of clients) is complete. The new owner
    /// serves a bucket only after the previous owner has released it.
    ///
    /// # Errors
    /// Fails if that takes longer than `limit`. The error shows the nodes' actual status.
    pub fn wait_shared(&self, nodes: &[usize], limit: Duration) -> Result<()> {
        let begun = Instant::now();
        loop {
            let statuses: Vec<_> = nodes.iter().map(|node| self.status(*node)).collect();
            if statuses.iter().all(|status| status.as_ref().is_some_and(|s| shared(s, nodes.len())))
            {
                return Ok(());
            }
            if begun.elapsed() > limit {
                bail!("nodes {nodes:?} do not share the clients after {limit:?}: {statuses:#?}");
            }
            std::thread::sleep(POLL);
        }
    }

    /// Adds client addresses to the client machine.
    ///
    /// # Errors
    /// See [`clients::add_addresses`].
    pub fn add_clients(&self, count: usize) -> Result<Vec<Ipv4Addr>> {
        clients::add_addresses(&self.cluster, self.client(), count)
    }

    /// Starts many clients, at addresses from [`add_clients`](Self::add_clients).
    ///
    /// # Errors
    /// Fails if a thread or a file descriptor cannot be created.
    pub fn crowd(&self, spec: CrowdSpec) -> Result<Crowd> {
        Crowd::start(self.cluster.place(self.client())?, self.address(), spec)
    }

    /// Sends one request for every client, on new connections. Returns, for each client, the node
    /// that replied and the request's number.
    ///
    /// # Errors
    /// Fails if a file descriptor cannot be created.
    pub fn ask_each(&self, clients: &[IpAddr]) -> Result<Vec<io::Result<(String, u64)>>> {
        let (machine, to) = (self.cluster.lab().machine(self.client()), self.address());
        Ok(machine.in_network(|| crowd::ask_each(clients, to))?)
    }

    /// Returns the requests that the servers have logged ([`FarmSpec::noting`]).
    ///
    /// # Errors
    /// Fails if a log file cannot be read.
    pub fn ledger(&self) -> io::Result<RequestLedger> {
        let nodes = (0..self.spec.nodes).map(|node| self.cluster.state_dir(node));
        let files: Vec<PathBuf> =
            nodes.map(|state| state.join("var").join(MODULE).join(NOTES)).collect();
        RequestLedger::read(files.iter().map(PathBuf::as_path))
    }

    /// Asks the daemon of node `asked` which node takes a client's new connections.
    ///
    /// # Errors
    /// Fails if the daemon does not reply, or if no node takes the connections.
    pub fn owner(&self, asked: usize, client: SocketAddr) -> Result<usize> {
        let question = PacketQuestion {
            client: PacketSource { addr: client.ip(), port: client.port(), ipid: 0 },
            addr: self.address().ip(),
            protocol: RuleProtocol::Tcp,
            port: PORT,
        };
        let explained =
            self.cluster.ask(asked, async |daemon| daemon.explain(MODULE, question).await)?;
        match explained.explanation {
            Explanation::Shared { owner: Some(slot), .. } => Ok(usize::from(slot.0)),
            _ => bail!("no node accepts the client {client}: {}", explained.words),
        }
    }
}

/// Returns whether a node is up and reports that `count` nodes together own all buckets. Returns
/// false while buckets still belong to a lost node. For example, a lost leader keeps its buckets
/// until a new leader has replaced it.
fn shared(status: &ModuleStatus, count: usize) -> bool {
    let Some(farm) = &status.farm else { return false };
    let sharing: Vec<_> = (farm.members.iter())
        .filter(|member| member.standing == MemberStanding::Sharing)
        .map(|member| member.node)
        .collect();
    let settled = farm.groups.iter().all(|group| {
        let owned = |owner: &Option<_>| owner.is_some_and(|node| sharing.contains(&node));
        group.withheld == 0 && group.owners.iter().all(owned)
    });
    (status.state, status.phase) == (State::Up, Phase::Ready) && sharing.len() == count && settled
}
