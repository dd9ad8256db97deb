//! A ready-made [`Cluster`] for demos and tests: two nodes, a witness, and one mirror module that
//! uses the laboratory's virtual IP address.

use std::{
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use havre_core::{
    config::module::BarrierAcknowledgement,
    effect::ModuleCommand,
    event::EventKind,
    status::{ModuleStatus, State},
};

use super::{
    Lab,
    cluster::{Cluster, ClusterSpec, ModuleSpec},
    disks::Disks,
    holder_probe::HolderProbe,
};

pub const MODULE: &str = "demo";
/// The number of the witness's machine, if there is a witness.
pub const WITNESS: usize = 2;
/// How long a node may take from its start until it is ready.
const START_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub struct PairSpec {
    /// A node counts as dead if it sends no heartbeat for this long.
    pub timeout: Duration,
    /// The interval between heartbeats.
    pub pulse: Duration,
    /// The replicated directory, which has the same path on both nodes. It must exist.
    pub replicated: Option<PathBuf>,
    /// A path under the replicated directory that is excluded from replication.
    pub excluded: Option<&'static str>,
    /// The name and the text of each of the module's scripts.
    pub scripts: Vec<(String, String)>,
    /// The module's `<var>` elements, as name and value.
    pub variables: Vec<(String, String)>,
}

/// The replication contract, witness and disks of a pair. The default suits most tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PairSetup {
    /// What a barrier (such as `fsync`) waits for.
    pub contract: BarrierAcknowledgement,
    /// Whether there is a witness.
    pub witness: bool,
    /// Where the files of the nodes are kept.
    pub disks: Disks,
}

impl Default for PairSetup {
    fn default() -> Self {
        Self { contract: BarrierAcknowledgement::Durable, witness: true, disks: Disks::Directories }
    }
}

/// Returns the value of `async=` in `<rfs>` that selects a contract.
pub(crate) const fn contract_word(contract: BarrierAcknowledgement) -> &'static str {
    match contract {
        BarrierAcknowledgement::Received => "second",
        BarrierAcknowledgement::Durable => "none",
    }
}

impl PairSpec {
    fn userconfig(&self, contract: BarrierAcknowledgement) -> String {
        let contract = contract_word(contract);
        let rfs = self.replicated.as_ref().map_or_else(String::new, |path| {
            let path = path.display();
            let Some(excluded) = self.excluded else {
                return format!("<rfs async=\"{contract}\"><replicated dir=\"{path}\"/></rfs>");
            };
            format!(
                "<rfs async=\"{contract}\"><replicated dir=\"{path}\">\
                 <notreplicated path=\"{excluded}\"/></replicated></rfs>"
            )
        });
        let variables: String = (self.variables.iter())
            .map(|(name, value)| format!("<var name=\"{name}\" value=\"{value}\"/>"))
            .collect();
        format!(
            "<!DOCTYPE safe>\n<safe><service mode=\"mirror\" boot=\"auto\">\
             <heart pulse=\"{}ms\" timeout=\"{}ms\"><heartbeat name=\"net0\" ident=\"flow\"/>\
             </heart><vip><interface_list><interface check=\"off\"><real_interface>\
             <virtual_addr addr=\"{}\" where=\"one_side_alias\" check=\"off\"/></real_interface>\
             </interface></interface_list></vip>{rfs}<user>{variables}</user></service></safe>",
            self.pulse.as_millis(),
            self.timeout.as_millis(),
            Lab::virtual_v4(0),
        )
    }
}

/// Returns the directories that have separate contents on each node. If they are on disks, the
/// second result names the one that holds the daemon's state. The data disk is mounted at the
/// parent of the replicated directory.
fn disks_of(
    disks: Disks,
    replicated: Option<&Path>,
    directory: &Path,
) -> io::Result<(Vec<PathBuf>, Option<PathBuf>)> {
    let Some(replicated) = replicated else { return Ok((Vec::new(), None)) };
    let data = replicated.parent().unwrap_or(replicated).to_owned();
    let own = match disks {
        Disks::Directories => return Ok((vec![replicated.to_owned()], None)),
        Disks::One => vec![data],
        Disks::Two => vec![directory.join("system"), data],
    };
    own.iter().try_for_each(fs::create_dir_all)?;
    let state_on = own.first().cloned();
    Ok((own, state_on))
}

/// A running pair with its witness.
#[derive(Debug)]
pub struct LaboratoryPair {
    /// The pair's machines and daemons, through which tests inject faults.
    pub cluster: Cluster,
}

impl LaboratoryPair {
    /// Builds the machines and installs everything, but starts nothing. The files go under
    /// `directory`, which must exist and must not be used for anything else.
    ///
    /// # Errors
    /// Fails if the laboratory cannot be built (it needs root), or if the module is invalid.
    pub fn build(directory: &Path, program: &Path, spec: PairSpec) -> Result<Self> {
        Self::build_on(PairSetup::default(), directory, program, spec)
    }

    /// Like [`build`](Self::build), but the caller chooses the contract, the witness and the disks.
    ///
    /// # Errors
    /// See [`build`](Self::build).
    pub fn build_on(
        setup: PairSetup,
        directory: &Path,
        program: &Path,
        spec: PairSpec,
    ) -> Result<Self> {
        let pair = Self::prepare(setup, directory, program, spec)?;
        pair.cluster.install().context("cannot install the cluster and its module")?;
        Ok(pair)
    }

    /// Builds the machines with an empty replicated directory, and installs nothing.
    ///
    /// # Errors
    /// See [`build`](Self::build).
    pub fn prepare(
        setup: PairSetup,
        directory: &Path,
        program: &Path,
        spec: PairSpec,
    ) -> Result<Self> {
        let userconfig = spec.userconfig(setup.contract);
        let module = ModuleSpec { name: MODULE.to_owned(), userconfig, scripts: spec.scripts };
        let replicated = spec.replicated;
        let (own, state_on) = disks_of(setup.disks, replicated.as_deref(), directory)?;
        let cluster = ClusterSpec {
            nodes: vec!["node1".to_owned(), "node2".to_owned()],
            witness: setup.witness,
            others: Vec::new(),
            networks: 1,
            own_directories: own,
            modules: vec![module],
        };
        let cluster = Cluster::prepare(directory, program, cluster, state_on)?;
        for (node, path) in
            [0, 1].into_iter().flat_map(|node| replicated.iter().map(move |p| (node, p)))
        {
            cluster.lab().machine(node).enter(|| fs::create_dir_all(path))?;
        }
        Ok(Self { cluster })
    }

    /// Returns the module's virtual IP.
    pub fn virtual_address(&self) -> IpAddr {
        Lab::virtual_v4(0).into()
    }

    /// Returns the path on the host that holds a node's copy of the replicated directory. The nodes
    /// do not use this path: each node sees its own copy at [`PairSpec::replicated`].
    pub fn disk(&self, number: usize) -> PathBuf {
        self.cluster.lab().machine(number).disk(0)
    }

    /// Starts the daemons, then starts the module as primary on the first node and as secondary on
    /// the second. Returns when the pair is in sync.
    ///
    /// # Errors
    /// Fails if a daemon or the module does not start in time.
    pub fn start_all(&mut self) -> Result<()> {
        for number in self.cluster.witness().into_iter().chain([0, 1]) {
            self.cluster.start(number)?;
        }
        for number in [0, 1] {
            self.wait_for(number, State::Stop, START_LIMIT)?;
        }
        self.bring_to(0, State::Alone, ModuleCommand::Prim { full_resync: false, force: false })?;
        self.bring_to(1, State::Second, ModuleCommand::Second { full_resync: false })?;
        // On a busy host, the second node may miss the heartbeats and take over. Switch back in
        // that case.
        if self.wait_until_whole(START_LIMIT)? != 0 {
            self.command(1, ModuleCommand::Swap)?;
        }
        self.wait_for(0, State::Prim, START_LIMIT)
    }

    /// Waits until a newly started node reaches `state`. Sends `command` if the node does not get
    /// there automatically.
    ///
    /// # Errors
    /// Fails if the node does not reach the state in time.
    pub fn bring_to(&self, number: usize, state: State, command: ModuleCommand) -> Result<()> {
        let begun = Instant::now();
        loop {
            if self.wait_for_one_of(number, &[State::Stop, state], START_LIMIT)? == state {
                return Ok(());
            }
            // The command is refused if no heartbeat has arrived from the other node yet, or if the
            // module has already started automatically.
            let command_result = self.command(number, command);
            let arrived = self.wait_for(number, state, Duration::from_secs(1));
            if arrived.is_ok() {
                return Ok(());
            }
            if begun.elapsed() > START_LIMIT {
                return command_result.and(arrived);
            }
        }
    }

    /// Returns the status of the module on a node, or `None` if the daemon does not reply.
    pub fn status(&self, number: usize) -> Option<ModuleStatus> {
        self.cluster.status(number, MODULE)
    }

    /// Sends a command to the module on a node.
    ///
    /// # Errors
    /// Fails if the daemon refuses or does not reply.
    pub fn command(&self, number: usize, command: ModuleCommand) -> Result<()> {
        self.cluster.command(number, MODULE, command)
    }

    /// Waits until the module on a node is in `state` and is Ready. In STOP it need not be Ready.
    ///
    /// # Errors
    /// Fails if that takes longer than `limit`. The error gives the module's actual state.
    pub fn wait_for(&self, number: usize, state: State, limit: Duration) -> Result<()> {
        self.wait_for_one_of(number, &[state], limit).map(drop)
    }

    /// Waits until the module on a node is in one of `states` and is Ready.
    ///
    /// # Errors
    /// See [`wait_for`](Self::wait_for).
    pub fn wait_for_one_of(
        &self,
        number: usize,
        states: &[State],
        limit: Duration,
    ) -> Result<State> {
        self.cluster.wait_for(number, MODULE, states, limit)
    }

    /// Returns the primary. Returns `None` if neither node, or both nodes, report being primary.
    pub fn primary(&self) -> Option<usize> {
        let serves = |number: &usize| {
            self.status(*number).is_some_and(|s| matches!(s.state, State::Prim | State::Alone))
        };
        let primaries: Vec<usize> = (0..2).filter(serves).collect();
        match primaries[..] {
            [only] => Some(only),
            _ => None,
        }
    }

    /// Waits until one node is primary and the other is secondary, and returns the primary.
    ///
    /// # Errors
    /// Fails if that takes longer than `limit`. The error gives the nodes' actual states.
    pub fn wait_until_whole(&self, limit: Duration) -> Result<usize> {
        self.cluster.wait_until_whole(MODULE, limit)
    }

    /// Returns the number of bytes that the latest resync copied to a node, according to the node's
    /// log. Returns 0 if no resync has finished.
    ///
    /// # Errors
    /// Fails if the daemon does not reply.
    pub fn bytes_resynchronised(&self, number: usize) -> Result<u64> {
        let read = async |client: havre_runtime::api::client::AdminClient| {
            client.log(Some(MODULE), 1_000, true).await
        };
        let log = self.cluster.ask(number, read)?;
        let copied = log.entries.iter().rev().find_map(|entry| match entry.event.as_ref()?.kind {
            EventKind::ResyncEnded { target: true, bytes_copied } => Some(bytes_copied),
            _ => None,
        });
        Ok(copied.unwrap_or(0))
    }

    /// Returns a probe with which any thread can check whether a node holds the virtual IP.
    ///
    /// # Errors
    /// Fails if this process has no file descriptors left.
    pub fn holder_probe(&self, number: usize) -> Result<HolderProbe> {
        self.cluster.holder_probe(number, self.virtual_address())
    }
}
