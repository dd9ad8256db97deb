//! Two nodes and a witness with one mirror module, whose virtual address is that of the laboratory:
//! a [`Cluster`] for demonstrations and tests.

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
/// Number of the witness's machine, if there is one.
pub const WITNESS: usize = 2;
/// How long a node may take to serve after its start.
const START_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub struct PairSpec {
    /// Silence after which a node is given up.
    pub timeout: Duration,
    /// Period of heartbeats.
    pub pulse: Duration,
    /// A directory that is replicated, at the same path on both nodes; it must exist.
    pub replicated: Option<PathBuf>,
    /// A path below it that is not replicated.
    pub excluded: Option<&'static str>,
    /// Scripts of the module: name and text.
    pub scripts: Vec<(String, String)>,
    /// `<var>`s of the module.
    pub variables: Vec<(String, String)>,
}

/// Replication contract, witness and disks of a pair; the default is what most tests need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PairSetup {
    /// What a barrier waits for.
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

/// The word for a contract in `async=` of `<rfs>`.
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

/// The nodes' own directories, and which of them holds the state directories if they are on disks.
/// The disk with the data is mounted at the parent of the replicated directory.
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
    /// Its machines and daemons, and what can be done to them.
    pub cluster: Cluster,
}

impl LaboratoryPair {
    /// Builds the machines and installs everything; nothing runs yet. Files are kept under
    /// `directory`, which must exist and belong to this pair alone.
    ///
    /// # Errors
    /// The laboratory cannot be built (needs root), or the module is wrong.
    pub fn build(directory: &Path, program: &Path, spec: PairSpec) -> Result<Self> {
        Self::build_on(PairSetup::default(), directory, program, spec)
    }

    /// As [`build`](Self::build), with a contract, witness and disks of the caller's choice.
    ///
    /// # Errors
    /// As there.
    pub fn build_on(
        ground: PairSetup,
        directory: &Path,
        program: &Path,
        spec: PairSpec,
    ) -> Result<Self> {
        let pair = Self::prepare(ground, directory, program, spec)?;
        pair.cluster.install().context("installing the cluster and its module")?;
        Ok(pair)
    }

    /// Builds the machines alone, with an empty replicated directory.
    ///
    /// # Errors
    /// As [`build`](Self::build).
    pub fn prepare(
        ground: PairSetup,
        directory: &Path,
        program: &Path,
        spec: PairSpec,
    ) -> Result<Self> {
        let userconfig = spec.userconfig(ground.contract);
        let module = ModuleSpec { name: MODULE.to_owned(), userconfig, scripts: spec.scripts };
        let replicated = spec.replicated;
        let (own, state_on) = disks_of(ground.disks, replicated.as_deref(), directory)?;
        let cluster = ClusterSpec {
            nodes: vec!["node1".to_owned(), "node2".to_owned()],
            witness: ground.witness,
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

    /// The virtual address of the module.
    pub fn virtual_address(&self) -> IpAddr {
        Lab::virtual_v4(0).into()
    }

    /// Where this machine keeps the replicated directory of a node. The nodes themselves see it at
    /// the path that both have in common.
    pub fn disk(&self, number: usize) -> PathBuf {
        self.cluster.lab().machine(number).disk(0)
    }

    /// Starts everything, and the module: as primary on node 1, as secondary on node 2; returns
    /// when both serve.
    ///
    /// # Errors
    /// A daemon does not come up in time.
    pub fn start_all(&mut self) -> Result<()> {
        for number in self.cluster.witness().into_iter().chain([0, 1]) {
            self.cluster.start(number)?;
        }
        for number in [0, 1] {
            self.wait_for(number, State::Stop, START_LIMIT)?;
        }
        self.bring_to(0, State::Alone, ModuleCommand::Prim { full_resync: false, force: false })?;
        self.bring_to(1, State::Second, ModuleCommand::Second { full_resync: false })?;
        // Node 2 takes over if the machine is so busy that it hears nothing for a time-out.
        if self.wait_until_whole(START_LIMIT)? != 0 {
            self.command(1, ModuleCommand::Swap)?;
        }
        self.wait_for(0, State::Prim, START_LIMIT)
    }

    /// Waits until a node that has just been started is in a state, and gives it the order that
    /// leads there if it does not go there by itself.
    ///
    /// # Errors
    /// It does not get there in time.
    pub fn bring_to(&self, number: usize, state: State, command: ModuleCommand) -> Result<()> {
        let begun = Instant::now();
        loop {
            if self.wait_for_one_of(number, &[State::Stop, state], START_LIMIT)? == state {
                return Ok(());
            }
            // Refused while the other node is not heard yet, or if it has started by itself.
            let commanded = self.command(number, command);
            let arrived = self.wait_for(number, state, Duration::from_secs(1));
            if arrived.is_ok() {
                return Ok(());
            }
            if begun.elapsed() > START_LIMIT {
                return commanded.and(arrived);
            }
        }
    }

    /// The module on a node, as its daemon says; `None` if it does not answer.
    pub fn status(&self, number: usize) -> Option<ModuleStatus> {
        self.cluster.status(number, MODULE)
    }

    /// Gives an order to the module on a node.
    ///
    /// # Errors
    /// The daemon refuses, or does not answer.
    pub fn command(&self, number: usize, command: ModuleCommand) -> Result<()> {
        self.cluster.command(number, MODULE, command)
    }

    /// Waits until the module on a node is in a state and ready (STOP: stopped).
    ///
    /// # Errors
    /// It is not within `limit`; the text says what it is instead.
    pub fn wait_for(&self, number: usize, state: State, limit: Duration) -> Result<()> {
        self.wait_for_one_of(number, &[state], limit).map(drop)
    }

    /// Waits until the module on a node is in one of some states and ready.
    ///
    /// # Errors
    /// As [`wait_for`](Self::wait_for).
    pub fn wait_for_one_of(
        &self,
        number: usize,
        states: &[State],
        limit: Duration,
    ) -> Result<State> {
        self.cluster.wait_for(number, MODULE, states, limit)
    }

    /// The node that serves as primary, if exactly one says so.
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

    /// Waits until one node is primary and the other one follows; returns the primary.
    ///
    /// # Errors
    /// It takes longer than `limit`; the text says what they are instead.
    pub fn wait_until_whole(&self, limit: Duration) -> Result<usize> {
        self.cluster.wait_until_whole(MODULE, limit)
    }

    /// Bytes that the last resynchronisation of a node copied to it, as its log says; 0 if none
    /// has ended.
    ///
    /// # Errors
    /// The daemon does not answer.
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

    /// A probe that tells from any thread whether a node holds the virtual address.
    ///
    /// # Errors
    /// This process has no descriptors left.
    pub fn holder_probe(&self, number: usize) -> Result<HolderProbe> {
        self.cluster.holder_probe(number, self.virtual_address())
    }
}
