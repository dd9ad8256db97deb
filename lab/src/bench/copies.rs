//! `havre bench copies`: measures how long an initial sync and a resync take on real daemons.
//!
//! Timing begins with the command that starts the secondary, and ends when the secondary is in
//! sync. For comparison, rsync copies the same data over the same kind of virtual Ethernet link.

mod cases;
mod data;
mod rsync;

use std::{ffi::OsString, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use havre_runtime::outln;

use self::cases::{CopyCase, CopyTrial, Figure};
use super::{
    arguments::{BenchmarkSetting, seconds},
    interrupt, machine, parse,
    table::median,
};
use crate::machines::is_installed;

/// Measures initial syncs and resyncs of a secondary, against rsync.
///
/// Both daemons run on this machine, and rsync copies the same data.
#[derive(Debug, Parser)]
#[command(name = "havre bench copies", max_term_width = 100)]
#[command(after_help = "As root. Each directory needs 7 GiB and 1.1 million free inodes; less \
    with --shrink. Examples:\n  \
    havre bench copies /srv/a --target /srv/b\n  \
    havre bench copies /srv/a --shrink 10 --only large --only small")]
struct CopiesArguments {
    #[command(flatten)]
    setting: BenchmarkSetting,
    /// Measures only this case. May be repeated.
    #[arg(long, value_enum)]
    only: Vec<CopyCase>,
    /// Divides the amounts of data and the idle time by this number.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    shrink: u32,
    /// Timeout for one sync, in seconds. A sync that times out is skipped in later rounds.
    #[arg(long, default_value = "600", value_parser = seconds)]
    limit: Duration,
}

/// The program that copies the data.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Copier {
    Havre(PathBuf),
    Rsync,
}

/// The results. Each cell holds one figure for each round.
struct CopiesTable {
    columns: Vec<&'static str>,
    rows: Vec<(String, Vec<Vec<Figure>>)>,
}

impl CopiesTable {
    fn add(&mut self, row: String, column: usize, figure: Figure) {
        if self.rows.iter().all(|(known, _)| *known != row) {
            self.rows.push((row.clone(), vec![Vec::new(); self.columns.len()]));
        }
        let cells = self.rows.iter_mut().filter(|(known, _)| *known == row);
        cells.for_each(|(_, cells)| cells[column].push(figure));
    }

    fn print(&self, limit: Duration) {
        let line = |name: &str, cells: Vec<String>| {
            outln!("{name:58}{}", String::from_iter(cells.iter().map(|c| format!("{c:>11}"))));
        };
        line("", self.columns.iter().map(|name| (*name).to_owned()).collect());
        let shown =
            |rounds: &Vec<Figure>| match Option::<Vec<f64>>::from_iter(rounds.iter().copied()) {
                None => format!("over {}", limit.as_secs_f64()),
                Some(values) if values.is_empty() => String::new(),
                Some(values) => format!("{:.2}", median(values)),
            };
        self.rows.iter().for_each(|(name, cells)| line(name, cells.iter().map(shown).collect()));
    }
}

/// Runs the benchmark and prints the table.
pub(super) fn run(words: &[OsString]) -> Result<ExitCode> {
    let arguments: CopiesArguments = match parse("havre bench copies", words) {
        Ok(arguments) => arguments,
        Err(code) => return Ok(code),
    };
    let directories = arguments.setting.both()?;
    let own = std::env::current_exe().context("this program")?;
    let mut copiers = vec![("havre", Copier::Havre(own))];
    copiers.extend(arguments.setting.beside()?.map(|program| ("old", Copier::Havre(program))));
    if is_installed("rsync") {
        copiers.push(("rsync", Copier::Rsync));
    } else {
        outln!("skipped because its program is not installed: rsync");
    }
    let asked = |case: &CopyCase| arguments.only.is_empty() || arguments.only.contains(case);
    let cases: Vec<CopyCase> = CopyCase::ALL.into_iter().filter(asked).collect();
    let trial = CopyTrial { directories, shrink: arguments.shrink.into(), limit: arguments.limit };
    for (case, directory) in
        cases.iter().flat_map(|case| trial.directories.iter().map(move |d| (case, d)))
    {
        let copies = if is_one_file_system(&trial.directories)? { 2 } else { 1 };
        let (files, bytes) = case.data(trial.shrink).room();
        let free = rustix::fs::statvfs(directory)?;
        ensure!(
            free.f_bavail * free.f_frsize > copies * bytes
                && (free.f_files == 0 || free.f_favail > copies * files),
            "{} has no room for {} MiB in {} files: choose another directory, or use --shrink",
            directory.display(),
            (copies * bytes) >> 20,
            copies * files,
        );
    }
    interrupt::catch();
    outln!("{}", machine::description());
    let mut table =
        CopiesTable { columns: copiers.iter().map(|c| c.0).collect(), rows: Vec::new() };
    for case in cases {
        interrupt::explain(measure(&trial, case, &copiers, arguments.setting.rounds, &mut table))?;
    }
    table.print(arguments.limit);
    outln!(
        "Havre encrypts, and is timed until the secondary is in sync. rsync does not encrypt, and \
         is timed until its copy is on disk."
    );
    outln!("In the `return` rows (resyncs), rsync sends one file as large as the changed data.");
    outln!("Empty cells were not measured.");
    Ok(ExitCode::SUCCESS)
}

fn is_one_file_system([here, there]: &[PathBuf; 2]) -> Result<bool> {
    Ok(rustix::fs::stat(here)?.st_dev == rustix::fs::stat(there)?.st_dev)
}

fn measure(
    trial: &CopyTrial,
    case: CopyCase,
    copiers: &[(&str, Copier)],
    rounds: u32,
    table: &mut CopiesTable,
) -> Result<()> {
    eprintln!("writing {}", case.data(trial.shrink));
    let data = trial.write(case)?;
    let mut given_up = vec![false; copiers.len()];
    // In the case `Quiet`, only the resyncs matter. Its initial sync takes minutes, so all rounds
    // share one pair of daemons.
    let (pairs, resyncs) = if case == CopyCase::Quiet { (1, rounds) } else { (rounds, 1) };
    for round in 1..=pairs {
        for (column, (name, copier)) in copiers.iter().enumerate() {
            if given_up[column] {
                continue;
            }
            eprintln!("round {round} of {pairs}: {name}");
            let figures = match copier {
                Copier::Havre(program) => trial.by_havre(case, data.path(), program, resyncs),
                Copier::Rsync => trial.by_rsync(case, data.path()),
            };
            for (row, figure) in
                figures.with_context(|| format!("{} by {name}", case.data(trial.shrink)))?
            {
                given_up[column] |= figure.is_none();
                table.add(row, column, figure);
            }
        }
    }
    Ok(())
}
