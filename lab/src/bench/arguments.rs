//! The command line of `havre bench`, and the plan that follows from it.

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

use super::{
    block, database::DatabaseServer, paths, remote::RemoteNode, site::DirectoryKind,
    work::BenchmarkWork,
};
use crate::machines::is_installed;

/// Measures the replicated directory against the native one: operations per second natively, and
/// ratios to that through the mount alone and replicated under both contracts.
#[derive(Debug, Parser)]
#[command(name = "havre bench", max_term_width = 100)]
#[command(after_help = "As root. Examples:\n  \
    havre bench /srv/a --target /srv/b              both copies on this machine\n  \
    havre bench /srv/a --remote node2               with the other node of this cluster\n  \
    havre bench /srv/a --beside ./havre-0.1.0       against another release\n  \
    havre bench /srv/a --only SQLite --place second\n\n\
    Other measurements, each with a --help of its own:\n  \
    havre bench copies                              first copies and returns, beside rsync\n  \
    havre bench modules                             many modules on one pair")]
pub(super) struct BenchmarkArguments {
    #[command(flatten)]
    pub(super) directories: BenchmarkSetting,
    /// Replicates to this node of the cluster, by a module `havre-bench` that is removed at the
    /// end. The copy there lies at the same path.
    #[arg(long, value_name = "NODE", conflicts_with_all = ["target", "beside", "block", "plain"])]
    remote: Option<String>,
    /// The network of cluster.xml for --remote. Left out: the first that joins the two nodes.
    #[arg(long, value_name = "NAME", requires = "remote")]
    lan: Option<String>,
    /// Measures this directory too, as it is: for instance a mount of GlusterFS or NFS.
    #[arg(long, value_name = "DIRECTORY")]
    other: Option<PathBuf>,
    /// Time per kind of work and place.
    #[arg(long, default_value = "1", value_parser = seconds)]
    pub(super) seconds: Duration,
    /// Only works whose name contains this; may be repeated.
    #[arg(long)]
    only: Vec<String>,
    /// Measures write="through" too.
    #[arg(long)]
    through: bool,
    /// Measures a virtual disk (`<rfs type="block">`) too, with the works that need no files.
    #[arg(long, conflicts_with = "beside")]
    block: bool,
    /// Only these columns besides the native one; may be repeated.
    #[arg(long)]
    place: Vec<String>,
    /// Replicates without encryption, to see what that costs.
    #[arg(long, conflicts_with = "beside")]
    plain: bool,
    /// Does one kind of work in the directory and prints the rate: the measurement's own processes.
    #[arg(long, hide = true)]
    pub(super) work: Option<String>,
}

/// What `bench` and `bench copies` have in common.
#[derive(Debug, Clone, Args)]
pub(super) struct BenchmarkSetting {
    /// Directory on the file system to be measured; what is made in it is removed.
    #[arg(default_value_os_t = std::env::temp_dir())]
    pub(super) directory: PathBuf,
    /// Directory for the secondary's copy, best on a file system of its own: two copies on one
    /// wait for each other's syncs.
    #[arg(long)]
    target: Option<PathBuf>,
    /// Measures another release of havre too, in the same rounds and in the same way.
    #[arg(long, value_name = "PROGRAM")]
    beside: Option<PathBuf>,
    /// Rounds, of which the median counts.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(super) rounds: u32,
}

impl BenchmarkSetting {
    /// The directories for both copies.
    pub(super) fn both(&self) -> Result<[PathBuf; 2]> {
        if !rustix::process::geteuid().is_root() {
            bail!("the measurement mounts a file system, which needs root: run it with sudo");
        }
        let target = self.target.as_ref().unwrap_or(&self.directory);
        let both = [existing_directory(&self.directory)?, existing_directory(target)?];
        for directory in &both {
            if rustix::fs::statfs(directory)?.f_type == libc::FUSE_SUPER_MAGIC {
                eprintln!(
                    "{} lies on FUSE, as replicated directories do: `native` is not the disk",
                    directory.display()
                );
            }
        }
        Ok(both)
    }

    /// The other release.
    pub(super) fn beside(&self) -> Result<Option<PathBuf>> {
        let Some(program) = &self.beside else { return Ok(None) };
        let context = || format!("--beside {}", program.display());
        let program = fs::canonicalize(program).with_context(context)?;
        let said = Command::new(&program).arg("--version").stdin(Stdio::null()).output();
        let is_havre = said.with_context(context)?.stdout.starts_with(b"havre ");
        ensure!(is_havre, "{}: this is no release of havre", context());
        Ok(Some(program))
    }
}

fn existing_directory(path: &Path) -> Result<PathBuf> {
    let found = fs::canonicalize(path).with_context(|| path.display().to_string())?;
    ensure!(found.is_dir(), "{} is no directory", path.display());
    Ok(found)
}

pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().filter(|seconds| (0.001..=86_400.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("seconds between 0.001 and 86400".into())
}

/// What serves as source and target.
pub(super) enum BenchmarkPairing {
    /// Two data paths in this process.
    DataPaths,
    /// Two daemons on this machine: the only way to measure two releases alike.
    Daemons { beside: PathBuf },
    /// The daemons of a cluster.
    Remote(RemoteNode),
}

/// What is measured, and in which directories.
pub(super) struct BenchmarkPlan {
    /// For the source's copy and the target's.
    pub(super) directories: [PathBuf; 2],
    pub(super) other: Option<PathBuf>,
    pub(super) pairing: BenchmarkPairing,
    pub(super) time: Duration,
    pub(super) rounds: u32,
    pub(super) works: Vec<BenchmarkWork>,
    pub(super) places: Vec<DirectoryKind>,
    /// How source (first) and target (second) in this process authenticate each other.
    pub(super) security: (ConnectionSecurity, ConnectionSecurity),
    /// Command line that starts this program as a process that does one kind of work.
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

    /// What the columns mean.
    pub(super) fn legend(&self) -> String {
        let mut lines: Vec<String> = Vec::new();
        for meaning in self.places.iter().map(|place| place.meaning().to_owned()) {
            lines.extend((!lines.contains(&meaning)).then_some(meaning));
        }
        lines.push(match &self.pairing {
            BenchmarkPairing::Remote(node) => {
                format!("The target is {}; processor time and memory are this node's.", node.name)
            }
            _ => "Source, target and application share this machine's processors.".into(),
        });
        lines.join("\n") + "\n"
    }
}

/// The native directory and the places asked for.
fn places(arguments: &BenchmarkArguments) -> Result<Vec<DirectoryKind>> {
    let mut all = DirectoryKind::list(arguments.through);
    all.extend(DirectoryKind::BESIDE.iter().filter(|_| arguments.directories.beside.is_some()));
    all.extend(arguments.other.iter().map(|_| DirectoryKind::Other));
    all.extend(DirectoryKind::DISKS.iter().filter(|_| arguments.block));
    let (only, names) = (&arguments.place, Vec::from_iter(all.iter().map(|place| place.name())));
    let fits =
        |name: &str, asked: &String| name == asked || name.strip_prefix("old ") == Some(asked);
    all.retain(|place| {
        only.is_empty() || place.is_base() || only.iter().any(|asked| fits(place.name(), asked))
    });
    let known = names[1..].join(", ");
    for asked in only.iter().filter(|asked| !names.contains(&asked.as_str())) {
        eprintln!("--place {asked} fits no column; there are: {known}");
    }
    ensure!(all.len() > 1, "nothing to compare");
    Ok(all)
}

/// The works asked for that can be done here.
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
        eprintln!("--only {part} fits no work; there are:\n  {known}");
    }
    let possible = |work: &BenchmarkWork| match work {
        BenchmarkWork::Sqlite(_) => sqlite,
        BenchmarkWork::PgBench { .. } => postgresql,
        _ => true,
    };
    let (works, left_out): (Vec<BenchmarkWork>, Vec<BenchmarkWork>) =
        all.iter().copied().filter(asked).partition(possible);
    for work in left_out {
        println!("left out, not installed: {}", work.name());
    }
    ensure!(!works.is_empty(), "nothing to measure");
    Ok(works)
}
