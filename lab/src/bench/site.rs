//! Directories to work in: plain, behind the mount alone, replicated.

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

/// Where a kind of work is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DirectoryKind {
    /// The plain directory.
    Native,
    /// Through the mount, not replicated: what interception costs.
    Mount(WriteMode),
    Replicated(BarrierAcknowledgement, WriteMode),
    /// With `directwrites="parallel"`.
    Parallel,
    /// Replicated by another release.
    Beside(BarrierAcknowledgement),
    /// A directory that something else serves.
    Other,
    /// A virtual disk over iSCSI; without a contract, not replicated.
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

    /// Whether the columns after it are ratios to it.
    pub(super) const fn is_base(self) -> bool {
        matches!(self, Self::Native | Self::Disk(None))
    }

    /// The places with the default `write="back"`; with `through`, those with `write="through"`
    /// too.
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

    /// Heading of its column in the table.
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

    /// Its line beneath the table.
    pub(super) const fn meaning(self) -> &'static str {
        match self {
            Self::Native => "native: operations per second; the other columns: ratios to that.",
            Self::Mount(WriteMode::Back) => "mount: through Havre's mount, not replicated.",
            Self::Replicated(_, WriteMode::Back) => "second, none: replicated with that `async`.",
            Self::Mount(_) | Self::Replicated(..) => "thr: with write=\"through\".",
            Self::Parallel => "parallel: as second, with directwrites=\"parallel\".",
            Self::Beside(_) => "old: replicated by the program of --beside.",
            Self::Other => "other: the directory of --other.",
            Self::Disk(_) => {
                "disk: operations per second on a virtual disk that is not replicated; after it,\n\
                 ratios to that. Their processor time includes the initiator's."
            }
        }
    }

    /// `None`: it is no replicated directory.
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

/// What serves a directory, for as long as it is kept.
enum DirectoryServer {
    Kernel,
    Mount { _kept: PlainMount },
    DataPaths(DataPathPair),
    Daemons(Box<DaemonPair>),
    Remote(RemoteModule),
}

/// A directory to work in, with whatever serves it. The fields end in their order.
pub(super) struct BenchmarkDirectory {
    database: Option<DatabaseServer>,
    pub(super) disk: Option<BenchmarkDisk>,
    server: DirectoryServer,
    directory: PathBuf,
    bases: [LaboratoryDirectory; 2],
}

impl BenchmarkDirectory {
    /// Opens a place, empty.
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

    /// Runs `job` where the directory can be seen.
    pub(super) fn within<T: Send>(&self, job: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        match &self.server {
            DirectoryServer::Daemons(pair) => pair.on_primary(job),
            _ => job(),
        }
    }

    /// Starts the database server of this place, unless it runs.
    pub(super) fn start_server(&mut self) -> Result<()> {
        if self.database.is_none() {
            let (directory, outside) = (&self.directory, self.bases[1].path());
            self.database = Some(self.within(|| DatabaseServer::start(directory, outside))?);
        }
        Ok(())
    }

    /// Transactions per second.
    pub(super) fn pgbench(&self, clients: u32, time: Duration) -> Result<f64> {
        self.database.as_ref().context("it has been started")?.measure(clients, time)
    }

    /// Writes back everything that the last work left in caches, so that the next one does not pay
    /// for it.
    pub(super) fn settle(&self) -> Result<()> {
        let all = [&self.directory, self.bases[0].path(), self.bases[1].path()];
        self.within(|| all.iter().try_for_each(|at| Ok(rustix::fs::syncfs(fs::File::open(at)?)?)))
    }

    /// Fails if the source has gone on alone: it would be measured as faster than it is.
    pub(super) fn ensure_replicated(&self) -> Result<()> {
        let lost = match &self.server {
            DirectoryServer::Daemons(pair) => (pair.cluster.status(0, daemons::MODULE))
                .is_none_or(|status| status.state != State::Prim)
                .then_some("is its disk full?"),
            DirectoryServer::Remote(module) => {
                (!module.is_in_sync()).then_some("`havre log -m havre-bench` says why")
            }
            DirectoryServer::DataPaths(pair) => pair.lost(),
            DirectoryServer::Kernel | DirectoryServer::Mount { .. } => None,
        };
        lost.map_or(Ok(()), |why| bail!("the secondary was lost meanwhile: {why}"))
    }

    fn pids(&self) -> Vec<u32> {
        match &self.server {
            DirectoryServer::Daemons(pair) => pair.pids().collect(),
            DirectoryServer::Remote(module) => Vec::from_iter(module.daemon_pid()),
            _ => vec![std::process::id()],
        }
    }

    /// Processor time so far of the processes in which the data paths run.
    pub(super) fn processor_time(&self) -> Duration {
        match self.pids() {
            pids if pids == [std::process::id()] => machine::own_time(),
            pids => pids.into_iter().filter_map(|pid| machine::processor_time(pid).ok()).sum(),
        }
    }

    /// The most memory that they have had resident.
    pub(super) fn memory_peak_kib(&self) -> u64 {
        self.pids().into_iter().filter_map(|pid| machine::status_of(pid, "VmHWM:").ok()).sum()
    }

    /// Ends what serves the place and removes what was made in it.
    pub(super) fn close(mut self) -> Result<()> {
        self.stop_database();
        match &self.server {
            DirectoryServer::DataPaths(pair) => pair.close(),
            _ => Ok(()),
        }
    }

    fn stop_database(&mut self) {
        if let Some(database) = self.database.take() {
            // Fails only if the machine is gone, and the server's files with it.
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
