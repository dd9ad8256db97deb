//! The directories in which the benchmark runs its workloads: plain, behind the mount without
//! replication, or replicated.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use havre_core::{
    config::module::{BarrierAcknowledgement, DirectWrites, WriteMode},
    status::State,
};

use super::{
    arguments::{BenchmarkPairing, BenchmarkPlan},
    block::BenchmarkDisk,
    daemons::{self, DaemonPair, MeasuredSettings},
    database::DatabaseServer,
    machine,
    paths::{DataPathPair, PlainMount},
    remote::RemoteModule,
};
use crate::machines::directory::LaboratoryDirectory;

/// A place in which the workloads are measured. Each place is one column of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DirectoryKind {
    /// The plain directory.
    Native,
    /// Through the mount, without replication. This shows the cost of intercepting the calls.
    Mount(WriteMode),
    Replicated(BarrierAcknowledgement, WriteMode),
    /// Replicated with `directwrites="parallel"`.
    Parallel,
    /// Replicated by another release.
    Beside(BarrierAcknowledgement),
    /// A directory that other software serves, such as NFS.
    Other,
    /// A virtual disk over iSCSI. With `None`, the disk is not replicated.
    Disk(Option<BarrierAcknowledgement>),
}

impl DirectoryKind {
    pub(super) const BESIDE: [Self; 2] = [
        Self::Beside(BarrierAcknowledgement::Received),
        Self::Beside(BarrierAcknowledgement::Durable),
    ];

    pub(super) const DISKS: [Self; 3] = [
        Self::Disk(None),
        Self::Disk(Some(BarrierAcknowledgement::Received)),
        Self::Disk(Some(BarrierAcknowledgement::Durable)),
    ];

    /// Returns whether this column is a baseline: the following columns show ratios to its rate.
    pub(super) const fn is_base(self) -> bool {
        matches!(self, Self::Native | Self::Disk(None))
    }

    /// Returns the places with the default `write="back"`. If `through` is set, the places with
    /// `write="through"` are added.
    pub(super) fn list(through: bool) -> Vec<Self> {
        let with = |mode| {
            let contracts = [BarrierAcknowledgement::Received, BarrierAcknowledgement::Durable];
            let [second, none] = contracts.map(|contract| Self::Replicated(contract, mode));
            [Self::Mount(mode), second, none]
        };
        let mut all = [&[Self::Native][..], &with(WriteMode::Back), &[Self::Parallel]].concat();
        all.extend(with(WriteMode::Through).iter().filter(|_| through));
        all
    }

    /// Returns the heading of this place's column.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Native => "native",
            Self::Mount(WriteMode::Back) => "mount",
            Self::Mount(WriteMode::Through) => "mount thr",
            Self::Replicated(BarrierAcknowledgement::Received, WriteMode::Back) => "second",
            Self::Replicated(BarrierAcknowledgement::Durable, WriteMode::Back) => "none",
            Self::Replicated(BarrierAcknowledgement::Received, WriteMode::Through) => "second thr",
            Self::Replicated(BarrierAcknowledgement::Durable, WriteMode::Through) => "none thr",
            Self::Parallel => "parallel",
            Self::Beside(BarrierAcknowledgement::Received) => "old second",
            Self::Beside(BarrierAcknowledgement::Durable) => "old none",
            Self::Other => "other",
            Self::Disk(None) => "disk",
            Self::Disk(Some(BarrierAcknowledgement::Received)) => "second",
            Self::Disk(Some(BarrierAcknowledgement::Durable)) => "none",
        }
    }

    /// Returns the line under the table that explains this place's column.
    pub(super) const fn meaning(self) -> &'static str {
        match self {
            Self::Native => {
                "native: operations per second. The other columns are ratios to that rate."
            }
            Self::Mount(WriteMode::Back) => "mount: through Havre's mount, not replicated.",
            Self::Replicated(_, WriteMode::Back) => {
                "second, none: replicated with async=\"second\" or async=\"none\"."
            }
            Self::Mount(_) | Self::Replicated(..) => "thr: with write=\"through\".",
            Self::Parallel => {
                "parallel: like the column `second`, but with directwrites=\"parallel\"."
            }
            Self::Beside(_) => "old: replicated by the release given with --beside.",
            Self::Other => "other: the directory given with --other.",
            Self::Disk(_) => {
                "disk: operations per second on a virtual disk that is not replicated. The later\n\
                 columns are ratios to that rate. CPU time includes the iSCSI initiator's."
            }
        }
    }

    /// Returns the replication settings, or `None` if this place is not a replicated directory.
    const fn settings(self) -> Option<MeasuredSettings> {
        let usual = MeasuredSettings::DEFAULT;
        match self {
            Self::Replicated(contract, write) => {
                Some(MeasuredSettings { contract, write, ..usual })
            }
            Self::Parallel => Some(MeasuredSettings { direct: DirectWrites::Parallel, ..usual }),
            Self::Beside(contract) => Some(MeasuredSettings { contract, ..usual }),
            Self::Native | Self::Mount(_) | Self::Other | Self::Disk(_) => None,
        }
    }
}

/// The component that serves a directory. It stops when this value is dropped.
enum DirectoryServer {
    Kernel,
    Mount { _kept: PlainMount },
    DataPaths(DataPathPair),
    Daemons(Box<DaemonPair>),
    Remote(RemoteModule),
}

/// A directory for the workloads, and the component that serves it. The fields are dropped in the
/// order of their declaration.
pub(super) struct BenchmarkDirectory {
    database: Option<DatabaseServer>,
    pub(super) disk: Option<BenchmarkDisk>,
    server: DirectoryServer,
    directory: PathBuf,
    bases: [LaboratoryDirectory; 2],
}

impl BenchmarkDirectory {
    /// Creates an empty directory of the given kind.
    pub(super) fn open(plan: &BenchmarkPlan, place: DirectoryKind) -> Result<Self> {
        let [here, there] = &plan.directories;
        let here = plan.other.as_ref().filter(|_| place == DirectoryKind::Other).unwrap_or(here);
        let make = |within| LaboratoryDirectory::swept_in(within, "bench");
        let bases = [make(here)?, make(there)?];
        let paths = bases.each_ref().map(|base| base.path().to_owned());
        for path in paths.iter().flat_map(|base| [base.join("data"), base.join("state")]) {
            fs::create_dir(&path).with_context(|| path.display().to_string())?;
        }
        let (mut directory, mut disk) = (paths[0].join("data"), None);
        let server = match (place, place.settings(), &plan.pairing) {
            (DirectoryKind::Mount(write), ..) => {
                DirectoryServer::Mount { _kept: PlainMount::new(&directory, write)? }
            }
            (DirectoryKind::Disk(contract), ..) => {
                disk = Some(BenchmarkDisk::open(plan, &paths, contract)?);
                DirectoryServer::Kernel
            }
            (_, None, _) => DirectoryServer::Kernel,
            (_, Some(settings), BenchmarkPairing::DataPaths) => {
                DirectoryServer::DataPaths(DataPathPair::new(plan, &paths, settings)?)
            }
            (_, Some(settings), BenchmarkPairing::Remote(node)) => {
                DirectoryServer::Remote(RemoteModule::start(node, &directory, settings)?)
            }
            (_, Some(settings), BenchmarkPairing::Daemons { beside }) => {
                let is_old = matches!(place, DirectoryKind::Beside(_));
                let program = if is_old { beside } else { Path::new(&plan.worker[0]) };
                let pair = DaemonPair::new(&plan.directories, program, settings)?;
                pair.serve()?;
                pair.follow(daemons::LIMIT)?;
                pair.wait_for(0, State::Prim)?;
                directory.clone_from(&pair.directory);
                DirectoryServer::Daemons(Box::new(pair))
            }
        };
        Ok(Self { database: None, disk, server, directory, bases })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Runs `job` in the mount namespace in which the directory is visible.
    pub(super) fn within<T: Send>(&self, job: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        match &self.server {
            DirectoryServer::Daemons(pair) => pair.on_primary(job),
            _ => job(),
        }
    }

    /// Starts the database server in this directory, unless it is already running.
    pub(super) fn start_server(&mut self) -> Result<()> {
        if self.database.is_none() {
            let (directory, outside) = (&self.directory, self.bases[1].path());
            self.database = Some(self.within(|| DatabaseServer::start(directory, outside))?);
        }
        Ok(())
    }

    /// Runs pgbench and returns transactions per second.
    pub(super) fn pgbench(&self, clients: u32, time: Duration) -> Result<f64> {
        self.database
            .as_ref()
            .context("the database server has not been started")?
            .measure(clients, time)
    }

    /// Flushes everything that the previous workload left in caches. Otherwise the writeback would
    /// slow down the next workload.
    pub(super) fn settle(&self) -> Result<()> {
        let all = [&self.directory, self.bases[0].path(), self.bases[1].path()];
        self.within(|| all.iter().try_for_each(|at| Ok(rustix::fs::syncfs(fs::File::open(at)?)?)))
    }

    /// Fails if the source has lost its target. Without replication the measured rate would be too
    /// high.
    pub(super) fn ensure_replicated(&self) -> Result<()> {
        let lost = match &self.server {
            DirectoryServer::Daemons(pair) => (pair.cluster.status(0, daemons::MODULE))
                .is_none_or(|status| status.state != State::Prim)
                .then_some("check whether the secondary's disk is full"),
            DirectoryServer::Remote(module) => {
                (!module.is_in_sync()).then_some("`havre log -m havre-bench` says why")
            }
            DirectoryServer::DataPaths(pair) => pair.lost(),
            DirectoryServer::Kernel | DirectoryServer::Mount { .. } => None,
        };
        lost.map_or(Ok(()), |why| bail!("the secondary was lost during the measurement: {why}"))
    }

    fn pids(&self) -> Vec<u32> {
        match &self.server {
            DirectoryServer::Daemons(pair) => pair.pids().collect(),
            DirectoryServer::Remote(module) => Vec::from_iter(module.daemon_pid()),
            _ => vec![std::process::id()],
        }
    }

    /// Returns the CPU time used so far by the processes in which the data paths run.
    pub(super) fn cpu_time(&self) -> Duration {
        match self.pids() {
            pids if pids == [std::process::id()] => machine::own_time(),
            pids => pids.into_iter().filter_map(|pid| machine::cpu_time(pid).ok()).sum(),
        }
    }

    /// Returns the sum of the peak resident memory of the processes in which the data paths run.
    pub(super) fn memory_peak_kib(&self) -> u64 {
        self.pids().into_iter().filter_map(|pid| machine::status_of(pid, "VmHWM:").ok()).sum()
    }

    /// Stops serving the directory and removes the files that were created in it.
    pub(super) fn close(mut self) -> Result<()> {
        self.stop_database();
        match &self.server {
            DirectoryServer::DataPaths(pair) => pair.close(),
            _ => Ok(()),
        }
    }

    fn stop_database(&mut self) {
        if let Some(database) = self.database.take() {
            // `within` fails only if the machine is off, and then the server's files are gone too.
            let _ = self.within(|| {
                drop(database);
                Ok(())
            });
        }
    }
}

impl Drop for BenchmarkDirectory {
    fn drop(&mut self) {
        self.stop_database();
    }
}
