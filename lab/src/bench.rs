//! `havre bench`: measures what replication costs on this machine, relative to a plain directory.
//!
//! Each round runs the same workloads in several *places*: the plain directory, the FUSE mount
//! without replication, and a replicated directory. The replicated directory is measured under both
//! *contracts*, `async="second"` and `async="none"`. The table shows the median of the rounds.
//!
//! The application and both ends of the replication (source and target) share the CPUs of one
//! machine, unless `--remote` names a second machine. The results are published in
//! docs/performance.md.

pub mod aio;
mod arguments;
mod block;
mod copies;
mod daemons;
mod database;
pub mod guest;
mod interrupt;
mod machine;
pub mod modules;
mod pair;
mod paths;
mod remote;
mod site;
mod streaming;
mod table;
mod work;

use std::{
    ffi::OsString,
    path::Path,
    process::{Command, ExitCode, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use havre_runtime::{out, outln};
use rustix::{
    mount::{MountPropagationFlags, mount_change},
    thread::UnshareFlags,
};

use self::{
    arguments::{BenchmarkArguments, BenchmarkPairing, BenchmarkPlan},
    site::BenchmarkDirectory,
    streaming::ReadSource,
    table::{BenchmarkResult, BenchmarkTable},
    work::BenchmarkWork,
};

/// The shortest duration for which a workload can run.
const MOMENT: Duration = Duration::from_millis(1);

/// Runs the benchmark and prints the table. `program` holds the arguments that make this executable
/// run `bench`. The benchmark starts its worker processes with those arguments.
///
/// # Errors
/// Fails if the caller is not root, or if a mount or a replication stream fails.
pub fn run(program: &[OsString], state_dir: &Path, words: &[OsString]) -> Result<ExitCode> {
    match words {
        [name, rest @ ..] if name == "modules" => return modules::run(rest),
        [name, rest @ ..] if name == "copies" => return copies::run(rest),
        [name, rest @ ..] if name == "pair" => return pair::run(rest),
        [name, directory, notes] if name == "run-guest" => {
            return guest::run(Path::new(directory), &guest::GuestNotes(notes.into()));
        }
        _ => {}
    }
    let arguments: BenchmarkArguments = match parse("havre bench", words) {
        Ok(arguments) => arguments,
        Err(code) => return Ok(code),
    };
    if let Some(name) = &arguments.work {
        let work = BenchmarkWork::ALL.into_iter().find(|work| work.name() == *name);
        let work = work.with_context(|| format!("there is no workload called {name}"))?;
        outln!("{}", work.measure(&arguments.directories.directory, arguments.seconds)?);
        return Ok(ExitCode::SUCCESS);
    }
    let plan = BenchmarkPlan::of(&arguments, program, state_dir)?;
    if !matches!(plan.pairing, BenchmarkPairing::Remote(_)) {
        keep_mounts_private().context("cannot create a mount namespace")?;
    }
    interrupt::catch();
    outln!("{}", machine::description());
    out!("{}{}", interrupt::explain(measure(&plan))?, plan.legend());
    Ok(ExitCode::SUCCESS)
}

/// Enters a private mount namespace, so that later mounts disappear when this process exits or is
/// killed.
fn keep_mounts_private() -> std::io::Result<()> {
    havre_linux::process::namespace::unshare(UnshareFlags::NEWNS)?;
    Ok(mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?)
}

/// Parses the arguments. Returns an exit code instead if the help or a usage error was printed.
fn parse<A: Parser>(name: &str, words: &[OsString]) -> Result<A, ExitCode> {
    match A::try_parse_from(std::iter::once(&OsString::from(name)).chain(words)) {
        Ok(arguments) => Ok(arguments),
        Err(error) => {
            // Printing fails only if the output has been closed.
            drop(error.print());
            Err(ExitCode::from(if error.use_stderr() { 2 } else { 0 }))
        }
    }
}

fn measure(plan: &BenchmarkPlan) -> Result<BenchmarkTable> {
    let mut table = BenchmarkTable::new(&plan.places, &plan.works);
    for round in 1..=plan.rounds {
        for (column, place) in plan.places.iter().enumerate() {
            eprintln!("round {round} of {}: {}", plan.rounds, place.name());
            machine::forget_memory_peak()?;
            let mut site = BenchmarkDirectory::open(plan, *place)?;

            for (row, work) in plan.works.iter().enumerate() {
                interrupt::check()?;
                let context = || format!("{} in {}", work.name(), place.name());
                table.add(
                    row,
                    column,
                    measure_workload(plan, &mut site, *work).with_context(context)?,
                );
                site.settle()?;
            }
            table.add_memory(column, site.memory_peak_kib());
            site.close()?;
        }
    }
    Ok(table)
}

fn measure_workload(
    plan: &BenchmarkPlan,
    site: &mut BenchmarkDirectory,
    work: BenchmarkWork,
) -> Result<BenchmarkResult> {
    // Prepare the workload first, so that the preparation does not count as its CPU time.
    match work {
        _ if site.disk.is_some() => {}
        BenchmarkWork::PgBench { .. } => site.start_server()?,
        // Create the file in a child process, because this process serves the mount. If this
        // process were killed while it had a file open there, it could never exit.
        _ if work.needs_file() => {
            site.within(|| run_in_worker(plan, site.directory(), work, MOMENT))?;
        }
        _ => {}
    }
    site.settle()?;
    if let BenchmarkWork::Read(ReadSource::Cold | ReadSource::Direct) = work {
        machine::drop_page_cache();
    }
    let cached_before = machine::page_cache_mb();
    let (paths, all, begun) = (site.cpu_time(), machine::busy_time(), Instant::now());
    let rate = match (&site.disk, work) {
        (Some(disk), _) => disk.measure(work, plan.time)?,
        (None, BenchmarkWork::Sqlite(journal)) => {
            site.within(|| database::sqlite(site.directory(), journal, plan.time))?
        }
        (None, BenchmarkWork::PgBench { clients }) => site.pgbench(clients, plan.time)?,
        (None, _) => site.within(|| run_in_worker(plan, site.directory(), work, plan.time))?,
    };
    let operations = (rate * begun.elapsed().as_secs_f64()).max(1.0);
    let each = |spent: Duration| spent.as_secs_f64() * 1e6 / operations;
    let result = BenchmarkResult {
        rate,
        paths_us: each(site.cpu_time().saturating_sub(paths)),
        machine_us: each(machine::busy_time().saturating_sub(all)),
        cache_mb: (machine::page_cache_mb() - cached_before).max(0.0),
    };
    site.ensure_replicated()?;
    let folder = site.directory().join(streaming::FOLDER);
    site.within(|| Ok(folder.exists().then(|| std::fs::remove_dir_all(&folder)).transpose()?))?;
    Ok(result)
}

fn run_in_worker(
    plan: &BenchmarkPlan,
    directory: &Path,
    work: BenchmarkWork,
    time: Duration,
) -> Result<f64> {
    let [program, words @ ..] = &plan.worker[..] else {
        bail!("the command line of the worker is empty")
    };
    let seconds = time.as_secs_f64().to_string();
    let mut command = Command::new(program);
    command.args(words).arg(directory).args(["--seconds", &seconds, "--work", &work.name()]);
    let done = command.stderr(Stdio::inherit()).output()?;
    ensure!(done.status.success(), "the worker process failed: {}", done.status);
    Ok(String::from_utf8_lossy(&done.stdout).trim().parse()?)
}
