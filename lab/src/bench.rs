//! `havre bench`: what replication costs on this machine, as ratios to the plain directory.
//!
//! The same work is done in the plain directory, through the mount alone, and replicated under
//! both contracts, place after place in each round; the median of the rounds counts. Application,
//! source and target share the processors of one machine, unless `--remote` names a second one.
//! Results are kept in docs/performance.md.

pub(crate) mod aio;
mod arguments;
mod block;
mod copies;
mod daemons;
mod database;
pub mod guest;
mod interrupt;
mod machine;
pub mod modules;
mod paths;
mod remote;
mod site;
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
use rustix::{
    mount::{MountPropagationFlags, mount_change},
    thread::UnshareFlags,
};

use self::{
    arguments::{BenchmarkArguments, BenchmarkPairing, BenchmarkPlan},
    site::BenchmarkDirectory,
    table::{BenchmarkResult, BenchmarkTable},
    work::BenchmarkWork,
};

/// The shortest time for a work.
const MOMENT: Duration = Duration::from_millis(1);

/// Measures and prints the table. `program`: the arguments of this executable that lead here.
///
/// # Errors
/// Not root, or a mount or a stream fails; the text names it.
pub fn run(program: &[OsString], state_dir: &Path, words: &[OsString]) -> Result<ExitCode> {
    match words {
        [first, rest @ ..] if first == "modules" => return modules::run(rest),
        [first, rest @ ..] if first == "copies" => return copies::run(rest),
        [first, directory, notes] if first == "run-guest" => {
            return guest::run(Path::new(directory), &guest::GuestNotes(notes.into()));
        }
        _ => {}
    }
    let arguments: BenchmarkArguments = match parse("havre bench", words)? {
        Ok(arguments) => arguments,
        Err(code) => return Ok(code),
    };
    if let Some(name) = &arguments.work {
        let work = BenchmarkWork::ALL.into_iter().find(|work| work.name() == *name);
        let work = work.with_context(|| format!("there is no work called {name}"))?;
        println!("{}", work.measure(&arguments.directories.directory, arguments.seconds)?);
        return Ok(ExitCode::SUCCESS);
    }
    let plan = BenchmarkPlan::of(&arguments, program, state_dir)?;
    if !matches!(plan.pairing, BenchmarkPairing::Remote(_)) {
        keep_mounts_private().context("a mount namespace")?;
    }
    interrupt::catch();
    println!("{}", machine::description());
    print!("{}{}", interrupt::explain(measure(&plan))?, plan.legend());
    Ok(ExitCode::SUCCESS)
}

/// What is mounted from now on goes with this process, however it ends.
fn keep_mounts_private() -> std::io::Result<()> {
    havre_linux::process::namespace::unshare(UnshareFlags::NEWNS)?;
    Ok(mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?)
}

/// The arguments, or the exit code after help or a complaint was printed.
fn parse<A: Parser>(name: &str, words: &[OsString]) -> Result<Result<A, ExitCode>> {
    match A::try_parse_from(std::iter::once(&OsString::from(name)).chain(words)) {
        Ok(arguments) => Ok(Ok(arguments)),
        Err(error) => {
            error.print()?;
            Ok(Err(ExitCode::from(if error.use_stderr() { 2 } else { 0 })))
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
                table.add(row, column, one(plan, &mut site, *work).with_context(context)?);
                site.settle()?;
            }
            table.add_memory(column, site.memory_peak_kib());
            site.close()?;
        }
    }
    Ok(table)
}

fn one(
    plan: &BenchmarkPlan,
    site: &mut BenchmarkDirectory,
    work: BenchmarkWork,
) -> Result<BenchmarkResult> {
    // What is done once for a work stays out of its processor time.
    match work {
        _ if site.disk.is_some() => {}
        BenchmarkWork::PgBench { .. } => site.start_server()?,
        // Not in this process: killed with a file open on its own mount, it could never end.
        _ if work.overwrites() => {
            site.within(|| in_process(plan, site.directory(), work, MOMENT))?;
        }
        _ => {}
    }
    site.settle()?;
    let (paths, all, begun) = (site.processor_time(), machine::busy_time(), Instant::now());
    let rate = match (&site.disk, work) {
        (Some(disk), _) => disk.measure(work, plan.time)?,
        (None, BenchmarkWork::Sqlite(journal)) => {
            site.within(|| database::sqlite(site.directory(), journal, plan.time))?
        }
        (None, BenchmarkWork::PgBench { clients }) => site.pgbench(clients, plan.time)?,
        (None, _) => site.within(|| in_process(plan, site.directory(), work, plan.time))?,
    };
    let operations = (rate * begun.elapsed().as_secs_f64()).max(1.0);
    let each = |spent: Duration| spent.as_secs_f64() * 1e6 / operations;
    let result = BenchmarkResult {
        rate,
        paths_us: each(site.processor_time().saturating_sub(paths)),
        machine_us: each(machine::busy_time().saturating_sub(all)),
    };
    site.ensure_replicated()?;
    Ok(result)
}

fn in_process(
    plan: &BenchmarkPlan,
    directory: &Path,
    work: BenchmarkWork,
    time: Duration,
) -> Result<f64> {
    let [program, words @ ..] = &plan.worker[..] else { bail!("the program has a name") };
    let seconds = time.as_secs_f64().to_string();
    let mut command = Command::new(program);
    command.args(words).arg(directory).args(["--seconds", &seconds, "--work", &work.name()]);
    let done = command.stderr(Stdio::inherit()).output()?;
    ensure!(done.status.success(), "its process failed: {}", done.status);
    Ok(String::from_utf8_lossy(&done.stdout).trim().parse()?)
}
