//! A pair of real daemons of any release, running in the laboratory. The caller chooses the file
//! system for each node's copy. The pair is set up with the commands that an administrator would
//! use.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use havre_core::{
    config::module::{BarrierAcknowledgement, DirectWrites, WriteMode},
    effect::ModuleCommand,
    status::{Phase, State},
};
use rustix::mount::MountFlags;

use super::interrupt;
use crate::machines::{
    LaboratoryMachine,
    cluster::{Cluster, ClusterSpec, ModuleSpec},
    directory::LaboratoryDirectory,
    pair::contract_word,
};

pub(super) const MODULE: &str = "havre-bench";
/// The timeout for a step that copies no data.
pub(super) const LIMIT: Duration = Duration::from_secs(120);
const NODES: [&str; 2] = ["node1", "node2"];

/// The settings of a replicated directory that affect performance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MeasuredSettings {
    pub(super) contract: BarrierAcknowledgement,
    pub(super) write: WriteMode,
    pub(super) direct: DirectWrites,
}

impl MeasuredSettings {
    pub(super) const DEFAULT: Self = Self {
        contract: BarrierAcknowledgement::Received,
        write: WriteMode::Back,
        direct: DirectWrites::Serial,
    };

    /// Returns the `userconfig.xml` of a mirror that only replicates `directory`.
    ///
    /// Newer attributes appear only if the settings need them, so that every release accepts the
    /// file. The module does not start at boot and uses no witness. Its heartbeat timeout is long
    /// enough that load cannot cause a failover.
    pub(super) fn userconfig(self, lan: &str, directory: &Path) -> Result<String> {
        let path = directory.to_str().context("the directory's name is not UTF-8")?;
        let [lan, path] = [lan, path].map(quick_xml::escape::escape);
        let write = if self.write == WriteMode::Through { "through" } else { "back" };
        let direct =
            if self.direct == DirectWrites::Parallel { " directwrites=\"parallel\"" } else { "" };
        Ok(format!(
            "<!DOCTYPE safe>\n<safe><service mode=\"mirror\" boot=\"off\" quorum=\"none\">\
             <heart timeout=\"30000\"><heartbeat name=\"{lan}\" ident=\"flow\"/></heart>\
             <rfs async=\"{}\" write=\"{write}\"><replicated dir=\"{path}\"{direct}/></rfs>\
             <user/></service></safe>\n",
            contract_word(self.contract),
        ))
    }
}

pub(super) struct DaemonPair {
    /// This field is declared first, so that the machines stop before their files are removed.
    pub(super) cluster: Cluster,
    /// The replicated directory, as both machines see it.
    pub(super) directory: PathBuf,
    _files: [LaboratoryDirectory; 2],
}

impl DaemonPair {
    /// Starts two daemons. The module is stopped on both, and its directory is empty.
    pub(super) fn new(
        [here, there]: &[PathBuf; 2],
        program: &Path,
        settings: MeasuredSettings,
    ) -> Result<Self> {
        let make = |within| LaboratoryDirectory::swept_in(within, "bench");
        let files = [make(here)?, make(there)?];
        let (lab, directory) = (files[0].path(), files[0].path().join("data"));
        fs::create_dir(&directory)?;
        symlink(files[1].path(), lab.join(NODES[1]))?;
        let userconfig = settings.userconfig("net0", &directory)?;
        let spec = ClusterSpec {
            nodes: NODES.map(str::to_owned).into(),
            networks: 1,
            own_directories: vec![directory.clone()],
            modules: vec![ModuleSpec { name: MODULE.into(), userconfig, scripts: Vec::new() }],
            ..ClusterSpec::default()
        };
        let own = std::env::current_exe().context("this program")?;
        let mut cluster = Cluster::prepare(lab, &own, spec, None)?;
        (0..2).for_each(|node| cluster.set_program(node, program));
        for machine in (0..2).map(|node| cluster.lab().machine(node)) {
            // Hide the laboratory's own path to the node's copy. That path bypasses Havre's mount,
            // so a daemon that saw it would scan all files for offline changes.
            let hide =
                || rustix::mount::mount("none", machine.disk(0), "tmpfs", MountFlags::RDONLY, None);
            machine.enter(|| Ok(hide()?)).context("tmpfs")?;
        }
        cluster.install_by_commands()?;
        (0..2).try_for_each(|node| cluster.start(node))?;
        let pair = Self { cluster, directory, _files: files };
        (0..2).try_for_each(|node| pair.wait_for(node, State::Stop))?;
        Ok(pair)
    }

    pub(super) fn machine(&self, node: usize) -> &LaboratoryMachine {
        self.cluster.lab().machine(node)
    }

    /// Runs `job` on a thread that sees the primary's mounts.
    pub(super) fn on_primary<T: Send>(&self, job: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        self.machine(0).enter(|| Ok(job()))?
    }

    /// Makes the first node the primary.
    pub(super) fn serve(&self) -> Result<()> {
        self.cluster.havre(0, &["prim", "-m", MODULE])?;
        self.wait_for(0, State::Alone)
    }

    /// Starts the secondary and returns how long it took to get in sync. Returns `None` if that
    /// takes longer than `limit`.
    pub(super) fn follow(&self, limit: Duration) -> Result<Option<Duration>> {
        let begun = Instant::now();
        self.cluster.command(1, MODULE, ModuleCommand::Second { full_resync: false })?;
        Ok(self.reaches(1, State::Second, limit)?.then(|| begun.elapsed()))
    }

    pub(super) fn stop_secondary(&self) -> Result<()> {
        self.cluster.command(1, MODULE, ModuleCommand::Stop)?;
        self.wait_for(1, State::Stop)?;
        self.wait_for(0, State::Alone)
    }

    pub(super) fn wait_for(&self, node: usize, state: State) -> Result<()> {
        if self.reaches(node, state, LIMIT)? {
            return Ok(());
        }
        self.cluster.wait_for(node, MODULE, &[state], Duration::ZERO).map(drop)
    }

    fn reaches(&self, node: usize, state: State, limit: Duration) -> Result<bool> {
        let begun = Instant::now();
        while begun.elapsed() < limit {
            interrupt::check()?;
            if let Some(status) = self.cluster.status(node, MODULE)
                && status.state == state
                && (status.phase == Phase::Ready || state == State::Stop)
            {
                return Ok(true);
            }
            // Poll rarely enough not to disturb the daemons, but often enough to measure the time
            // to within 1 %.
            std::thread::sleep((begun.elapsed() / 100).max(Duration::from_millis(5)));
        }
        Ok(false)
    }

    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        (0..2).filter_map(|node| self.cluster.daemon_pid(node))
    }
}
