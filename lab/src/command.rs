//! `havre lab`: scenario files and power cuts on real daemons, with the exit codes of `havre-sim`.

mod files;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Instant,
};

use anyhow::{Context, Result, bail};
use clap::{Parser, Subcommand};
pub(super) use havre_sim::command::{INCONCLUSIVE, INTERNAL, USAGE, VIOLATED};

use super::{
    power::{self, PowerCutPlan, PowerCutTable},
    trial, versions,
};
use crate::machines::{directory::LaboratoryDirectory, disks};

/// Seeds that are searched for a round with all words of `--only`: enough for every combination.
const WORDS_AFTER: u64 = 10_000;

/// Tries real daemons in network namespaces: scenario files of the simulator, and power cuts.
#[derive(Debug, Parser)]
#[command(name = "havre lab", max_term_width = 100)]
struct LaboratoryArguments {
    #[command(subcommand)]
    command: LaboratoryCommand,
}

#[derive(Debug, Subcommand)]
enum LaboratoryCommand {
    /// Run scenario files, or every one below a folder. Needs root.
    #[command(after_help = "Exit codes: 0 as expected, 1 a property was violated, 2 wrong usage \
        or scenario, 3 inconclusive (also if a step is not possible on real machines), 5 failure \
        of the laboratory itself.\n\
        Example: havre lab run scenarios/mirror/swap.toml --junit reports/lab.xml --html reports")]
    Run(files::ScenarioArguments),
    /// Play the standard faults against a module and its real application. Needs root.
    Try(super::trying::TryArguments),
    /// Cut the power of one node or both, again and again, and count what is lost. Needs root.
    #[command(
        after_help = "Each round builds a pair on disks of its own, writes records that are \
        acknowledged, cuts the power (what the disks have not written is lost), lets it return, \
        and compares everything. Its seed decides who loses power, when and in which order it \
        returns.\n\
        Words: second none (async=), witness alone, one-disk two-disks, resync swap, primary \
        secondary both, at-once primary-dies-first secondary-dies-first, primary-returns-first \
        secondary-returns-first, witness-too, again.\n\
        Exit codes: 0 nothing lost and always in sync again, 1 not so, 2 wrong usage, 5 failure of \
        the laboratory itself.\n\
        Example: havre lab power --rounds 100"
    )]
    Power {
        /// Number of rounds.
        #[arg(long, default_value_t = 10)]
        rounds: u64,
        /// Seed of the first round; the next has the next one.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Leave out every round that has not all of these words.
        #[arg(long, value_name = "WORD", value_delimiter = ',')]
        only: Vec<String>,
        /// Print what happens.
        #[arg(short, long)]
        verbose: bool,
        /// Keep the files of the machines of every round, and say where.
        #[arg(long)]
        keep: bool,
    },
    /// Update a pair of another release to this one, node by node, while a client writes. Needs
    /// root.
    #[command(
        after_help = "The pair is installed by the other program. In each mixture one release \
        takes over from the other and follows it.\n\
        Exit codes: as of `havre lab power`.\n\
        Example: havre lab update /tmp/havre-0.1.0"
    )]
    Update {
        /// The program of the other release.
        from: PathBuf,
        /// Print what happens.
        #[arg(short, long)]
        verbose: bool,
        /// Keep the files of the machines, and say where.
        #[arg(long)]
        keep: bool,
    },
    /// Pack what is on the disks of a pair of another release, for `havre lab open`. Needs root.
    #[command(after_help = "The power of all machines is cut while the pair is in sync.\n\
        Example: havre lab store /tmp/havre-0.1.0 stored.tar.gz")]
    Store {
        /// The program of the other release.
        from: PathBuf,
        /// The file that is written.
        archive: PathBuf,
    },
    /// Start a pair of this release on what another one had on its disks. Needs root.
    #[command(after_help = "It must be in sync by itself, with every record, and go on.\n\
        Exit codes: as of `havre lab power`.\n\
        Example: havre lab open stored.tar.gz")]
    Open {
        /// What `havre lab store` wrote.
        archive: PathBuf,
        /// Print what happens.
        #[arg(short, long)]
        verbose: bool,
        /// Keep the files of the machines, and say where.
        #[arg(long)]
        keep: bool,
    },
}

pub(super) fn factor(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(factor) if (0.5..=100.0).contains(&factor) => Ok(factor),
        _ => Err("must be a number from 0.5 to 100".to_owned()),
    }
}

/// Runs the command.
///
/// # Errors
/// Not root, or no place for files.
pub fn run(words: &[OsString]) -> Result<ExitCode> {
    let name = OsString::from("havre lab");
    let arguments = match LaboratoryArguments::try_parse_from(std::iter::once(&name).chain(words)) {
        Ok(arguments) => arguments,
        Err(error) => {
            error.print()?;
            return Ok(ExitCode::from(if error.use_stderr() { USAGE } else { 0 }));
        }
    };
    match arguments.command {
        LaboratoryCommand::Run(arguments) => Ok(ExitCode::from(arguments.run()?)),
        LaboratoryCommand::Try(arguments) => super::trying::run(&arguments),
        LaboratoryCommand::Power { rounds, seed, only, verbose, keep } => {
            cut_power(rounds, seed, &only, verbose, keep)
        }
        LaboratoryCommand::Update { from, verbose, keep } => {
            let from = real(&from)?;
            let name = format!("update {}", from.display());
            one(&name, verbose, keep, |directory, program, tell| {
                versions::update(directory, program, &from, tell)
            })
        }
        LaboratoryCommand::Open { archive, verbose, keep } => {
            let archive = real(&archive)?;
            let name = format!("open {}", archive.display());
            one(&name, verbose, keep, |directory, program, tell| {
                versions::open(directory, program, &archive, tell)
            })
        }
        LaboratoryCommand::Store { from, archive } => {
            let program = may_try()?;
            let (from, archive) = (real(&from)?, std::path::absolute(archive)?);
            let directory = LaboratoryDirectory::create("lab", false)?;
            versions::store(directory.path(), &program, &from, &archive, &mut |_| {})?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// The absolute path of an existing file.
fn real(path: &Path) -> Result<PathBuf> {
    path.canonicalize().with_context(|| path.display().to_string())
}

/// The path of this program. Fails unless a pair on disks can be built here.
pub(super) fn may_try() -> Result<PathBuf> {
    needs_root()?;
    disks::PROGRAMS.into_iter().try_for_each(crate::machines::require)?;
    std::env::current_exe().context("the path of this program")
}

fn one(
    name: &str,
    verbose: bool,
    keep: bool,
    run: impl FnOnce(&Path, &Path, &mut dyn FnMut(&str)) -> Result<trial::TrialOutcome>,
) -> Result<ExitCode> {
    let (code, _) = on_trial(name, name, verbose, keep, run)?;
    Ok(ExitCode::from(code))
}

fn needs_root() -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        bail!("a laboratory of network namespaces needs root: run it with sudo");
    }
    Ok(())
}

fn cut_power(
    rounds: u64,
    seed: u64,
    only: &[String],
    verbose: bool,
    keep: bool,
) -> Result<ExitCode> {
    let wanted =
        |plan: &PowerCutPlan| only.iter().all(|word| plan.words().contains(&word.as_str()));
    let known = (0..WORDS_AFTER).map(PowerCutPlan::new).any(|plan| wanted(&plan));
    if !known {
        eprintln!("no round has all the words {}; see --help", only.join(","));
        return Ok(ExitCode::from(USAGE));
    }
    let (mut table, mut worst) = (PowerCutTable::default(), 0);
    let plans = (seed..).map(PowerCutPlan::new).filter(wanted);
    for plan in plans.take(usize::try_from(rounds).unwrap_or(usize::MAX)) {
        let name = format!("seed {:<5}{plan}", plan.seed);
        let again = format!("power --rounds 1 --seed {}", plan.seed);
        let (code, outcome) =
            on_trial(&name, &again, verbose, keep, |directory, program, tell| {
                power::run(&plan, directory, program, tell)
            })?;
        if let Some(outcome) = outcome {
            table.add(&plan, &outcome);
        }
        worst = worse(worst, code);
    }
    print!("\n{}", table.text());
    Ok(ExitCode::from(worst))
}

/// Runs one trial in a directory of its own and prints what came of it.
fn on_trial(
    name: &str,
    again: &str,
    verbose: bool,
    keep: bool,
    run: impl FnOnce(&Path, &Path, &mut dyn FnMut(&str)) -> Result<trial::TrialOutcome>,
) -> Result<(u8, Option<trial::TrialOutcome>)> {
    let program = may_try()?;
    let directory = LaboratoryDirectory::create("lab", keep)?;
    let began = Instant::now();
    let mut tell = |text: &str| {
        if verbose {
            println!("  {:6.1} {text}", began.elapsed().as_secs_f64());
        }
    };
    let (code, outcome) = match run(directory.path(), &program, &mut tell) {
        Err(error) => {
            println!("{name}: FAILED: {error:#}");
            (INTERNAL, None)
        }
        Ok(outcome) => {
            println!("{name}: {}", outcome.words());
            (if outcome.is_right() { 0 } else { VIOLATED }, Some(outcome))
        }
    };
    if keep || code != 0 {
        println!("          files of the machines: {}", directory.keep().display());
        println!("          again: havre lab {again}");
    }
    Ok((code, outcome))
}

/// A violation is worse than a failure of the laboratory, which is worse than no conclusion.
pub(super) fn worse(one: u8, other: u8) -> u8 {
    let command = |code| match code {
        VIOLATED => 3,
        INTERNAL => 2,
        INCONCLUSIVE => 1,
        _ => 0,
    };
    if command(other) > command(one) { other } else { one }
}
