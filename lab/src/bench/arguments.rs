//! The command line of `havre bench`, and the benchmark plan that is derived from it.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Parser};
use havre_linux::storage::volume::ConnectionSecurity;
use havre_runtime::outln;

use super::{
    block, database::DatabaseServer, paths, remote::RemoteNode, site::DirectoryKind,
    work::BenchmarkWork,
};
use crate::machines::is_installed;

/// Measures a replicated directory against the native file system.
///
/// Prints the native operations per second. The other columns are ratios to that rate: through the
/// mount without replication, and replicated with async="second" and async="none".
#[derive(Debug, Parser)]
#[command(name = "havre bench", max_term_width = 100)]
#[command(after_help = "As root. Examples:\n  \
    havre bench /srv/a --target /srv/b              both copies on this machine\n  \
    havre bench /srv/a --remote node2               with the other node of this cluster\n  \
    havre bench /srv/a --beside ./havre-0.1.0       against another release\n  \
    havre bench /srv/a --only SQLite --place second\n\n\
    Other benchmarks, each with its own --help:\n  \
    havre bench copies                              initial syncs and resyncs, against rsync\n  \
    havre bench modules                             many modules on one pair\n  \
    havre bench pair                                failover times, and timeouts under CPU load")]
pub(super) struct BenchmarkArguments {
    #[command(flatten)]
    pub(super) directories: BenchmarkSetting,
    /// Replicates to this node of the cluster, using a temporary module called `havre-bench`. The
    /// copy on that node has the same path.
    #[arg(long, value_name = "NODE", conflicts_with_all = ["target", "beside", "block", "plain"])]
    remote: Option<String>,
    /// Which network of cluster.xml to use for --remote. Default: the first network that connects
    /// the two nodes.
    #[arg(long, value_name = "NAME", requires = "remote")]
    lan: Option<String>,
    /// Also measures this existing directory, such as a GlusterFS or NFS mount.
    #[arg(long, value_name = "DIRECTORY")]
    other: Option<PathBuf>,
    /// How long each workload runs for each column.
    #[arg(long, default_value = "1", value_parser = seconds)]
    pub(super) seconds: Duration,
    /// Runs only the workloads whose name contains this text. May be repeated.
    #[arg(long)]
    only: Vec<String>,
    /// Measures write="through" too.
    #[arg(long)]
    through: bool,
    /// Also measures a virtual disk (`<rfs type="block">`). Only the workloads that need no files
    /// are run.
    #[arg(long, conflicts_with = "beside")]
    block: bool,
    /// Measures only this column, the native one and that of --other. May be repeated.
    #[arg(long)]
    place: Vec<String>,
    /// Replicates without encryption, to show what encryption costs.
    #[arg(long, conflicts_with = "beside")]
    plain: bool,
    /// Runs one workload in the directory and prints the rate. The benchmark starts its worker
    /// processes with this option.
    #[arg(long, hide = true)]
    pub(super) work: Option<String>,
}

/// The options that `bench` and `bench copies` share.
#[derive(Debug, Clone, Args)]
pub(super) struct BenchmarkSetting {
    /// A directory on the file system to measure. The benchmark removes the files that it creates
    /// there.
    #[arg(default_value_os_t = std::env::temp_dir())]
    pub(super) directory: PathBuf,
    /// The directory for the secondary's copy. Prefer a separate file system, because two copies on
    /// one file system wait for each other's syncs.
    #[arg(long)]
    target: Option<PathBuf>,
    /// Also measures another release of havre, in the same rounds and in the same way.
    #[arg(long, value_name = "PROGRAM")]
    beside: Option<PathBuf>,
    /// The number of rounds. The table shows the median.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(super) rounds: u32,
}

impl BenchmarkSetting {
    /// Returns the directories for the primary's copy and the secondary's copy.
    pub(super) fn both(&self) -> Result<[PathBuf; 2]> {
        if !rustix::process::geteuid().is_root() {
            bail!("the measurement mounts a file system, which needs root: run it with sudo");
        }
        let target = self.target.as_ref().unwrap_or(&self.directory);
        let both = [existing_directory(&self.directory)?, existing_directory(target)?];
        for directory in &both {
            if rustix::fs::statfs(directory)?.f_type == libc::FUSE_SUPER_MAGIC {
                eprintln!(
                    "{} is on FUSE, like a replicated directory, so the column `native` does not \
                     measure the disk",
                    directory.display()
                );
            }
        }
        Ok(both)
    }

    /// Returns the program that `--beside` names.
    pub(super) fn beside(&self) -> Result<Option<PathBuf>> {
        let Some(program) = &self.beside else { return Ok(None) };
        release("--beside", program).map(Some)
    }
}

/// Returns the program that an option names, after checking that it is a release of Havre.
pub(super) fn release(option: &str, program: &Path) -> Result<PathBuf> {
    let context = || format!("{option} {}", program.display());
    let program = fs::canonicalize(program).with_context(context)?;
    let version_output = Command::new(&program).arg("--version").stdin(Stdio::null()).output();
    let is_havre = version_output.with_context(context)?.stdout.starts_with(b"havre ");
    ensure!(is_havre, "{}: this program is not a release of havre", context());
    Ok(program)
}

fn existing_directory(path: &Path) -> Result<PathBuf> {
    let found = fs::canonicalize(path).with_context(|| path.display().to_string())?;
    ensure!(found.is_dir(), "{} is not a directory", path.display());
    Ok(found)
}

pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().filter(|seconds| (0.001..=86_400.0).contains(seconds));
    seconds
        .map(Duration::from_secs_f64)
        .ok_or("must be a number of seconds between 0.001 and 86400".into())
}

/// How the source and the target of the replication are run.
pub(super) enum BenchmarkPairing {
    /// Two data paths in this process.
    DataPaths,
    /// Two daemons on this machine. Only with daemons can two releases be measured under equal
    /// conditions.
    Daemons { beside: PathBuf },
    /// The daemons of a cluster.
    Remote(RemoteNode),
}

/// What is measured, and in which directories.
pub(super) struct BenchmarkPlan {
    /// The directories for the source's copy and the target's copy.
    pub(super) directories: [PathBuf; 2],
    pub(super) other: Option<PathBuf>,
    pub(super) pairing: BenchmarkPairing,
    pub(super) time: Duration,
    pub(super) rounds: u32,
    pub(super) works: Vec<BenchmarkWork>,
    pub(super) places: Vec<DirectoryKind>,
    /// The security settings of the source (first) and of the target (second). They are used when
    /// both run in this process.
    pub(super) security: (ConnectionSecurity, ConnectionSecurity),
    /// The command line that starts this program as a worker process. A worker runs one workload.
    pub(super) worker: Vec<OsString>,
}

impl BenchmarkPlan {
    pub(super) fn of(
        arguments: &BenchmarkArguments,
        program: &[OsString],
        state_dir: &Path,
    ) -> Result<Self> {
        let directories = arguments.directories.both()?;
        let pairing = match (&arguments.remote, arguments.directories.beside()?) {
            (Some(node), _) => BenchmarkPairing::Remote(RemoteNode::find(
                state_dir,
                node,
                arguments.lan.as_deref(),
            )?),
            (None, Some(beside)) => BenchmarkPairing::Daemons { beside },
            (None, None) => BenchmarkPairing::DataPaths,
        };
        let security = if arguments.plain {
            (ConnectionSecurity::Plain, ConnectionSecurity::Plain)
        } else {
            paths::secured().context("TLS")?
        };
        let mut worker = vec![std::env::current_exe().context("this program")?.into_os_string()];
        worker.extend_from_slice(program);
        Ok(Self {
            directories,
            other: arguments.other.as_deref().map(existing_directory).transpose()?,
            pairing,
            time: arguments.seconds,
            rounds: arguments.directories.rounds,
            works: works(arguments)?,
            places: places(arguments)?,
            security,
            worker,
        })
    }

    /// Returns the text that explains the columns.
    pub(super) fn legend(&self) -> String {
        let mut lines: Vec<String> = Vec::new();
        for meaning in self.places.iter().map(|place| place.meaning().to_owned()) {
            lines.extend((!lines.contains(&meaning)).then_some(meaning));
        }
        lines.push(match &self.pairing {
            BenchmarkPairing::Remote(node) => {
                format!(
                    "The target is {}. CPU time and memory are measured on this node only.",
                    node.name
                )
            }
            _ => "Source, target and application share this machine's CPUs.".into(),
        });
        lines.join("\n") + "\n"
    }
}

/// Returns the native directory and the other places that the arguments select.
fn places(arguments: &BenchmarkArguments) -> Result<Vec<DirectoryKind>> {
    let mut all = DirectoryKind::list(arguments.through);
    all.extend(DirectoryKind::BESIDE.iter().filter(|_| arguments.directories.beside.is_some()));
    all.extend(arguments.other.iter().map(|_| DirectoryKind::Other));
    all.extend(DirectoryKind::DISKS.iter().filter(|_| arguments.block));
    let (only, names) = (&arguments.place, Vec::from_iter(all.iter().map(|place| place.name())));
    let fits =
        |name: &str, asked: &String| name == asked || name.strip_prefix("old ") == Some(asked);
    all.retain(|place| {
        only.is_empty()
            || place.is_base()
            || *place == DirectoryKind::Other
            || only.iter().any(|asked| fits(place.name(), asked))
    });
    let known = names[1..].join(", ");
    for asked in only.iter().filter(|asked| !names.contains(&asked.as_str())) {
        eprintln!("--place {asked} matches no column. The columns are: {known}");
    }
    ensure!(all.len() > 1, "nothing to compare: select at least one more column with --place");
    Ok(all)
}

/// Returns the selected workloads. A workload is left out if it needs a program that is not
/// installed.
fn works(arguments: &BenchmarkArguments) -> Result<Vec<BenchmarkWork>> {
    let only = &arguments.only;
    let all: &[BenchmarkWork] = if arguments.block { &block::WORKS } else { &BenchmarkWork::ALL };
    let (sqlite, postgresql) = (is_installed("sqlite3"), DatabaseServer::is_installed());
    let fits = |work: &BenchmarkWork, part: &String| {
        work.name().to_lowercase().contains(&part.to_lowercase())
    };
    let asked = |work: &BenchmarkWork| only.is_empty() || only.iter().any(|part| fits(work, part));
    for part in only.iter().filter(|part| !all.iter().any(|work| fits(work, part))) {
        let known = Vec::from_iter(all.iter().map(|work| work.name())).join("\n  ");
        eprintln!("--only {part} matches no workload. The workloads are:\n  {known}");
    }
    let possible = |work: &BenchmarkWork| match work {
        BenchmarkWork::Sqlite(_) => sqlite,
        BenchmarkWork::PgBench { .. } => postgresql,
        _ => true,
    };
    let (works, left_out): (Vec<BenchmarkWork>, Vec<BenchmarkWork>) =
        all.iter().copied().filter(asked).partition(possible);
    for work in left_out {
        outln!("skipped because its program is not installed: {}", work.name());
    }
    ensure!(!works.is_empty(), "nothing to measure");
    Ok(works)
}
