//! `havre lab`: runs scenario files, power cuts and upgrades on real daemons. The exit codes are
//! the same as those of `havre-sim`.

mod files;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Instant,
};

use anyhow::{Context, Result, bail};
use clap::{Parser, Subcommand};
use havre_runtime::{out, outln};
pub(super) use havre_sim::command::{INCONCLUSIVE, INTERNAL, USAGE, VIOLATED};

use super::{
    power::{self, PowerCutPlan, PowerCutTable},
    trial, versions,
};
use crate::machines::{directory::LaboratoryDirectory, disks};

/// To validate `--only`, this many seeds are searched for a matching round. These seeds produce
/// every possible combination of the option's words.
const SEEDS_SEARCHED: u64 = 10_000;

/// Tests real daemons in network namespaces, with scenario files and power cuts.
#[derive(Debug, Parser)]
#[command(name = "havre lab", max_term_width = 100)]
struct LaboratoryArguments {
    #[command(subcommand)]
    command: LaboratoryCommand,
}

#[derive(Debug, Subcommand)]
enum LaboratoryCommand {
    /// Run scenario files, or all scenario files under a folder. Needs root.
    #[command(after_help = "Exit codes: 0 as expected, 1 a property was violated, 2 wrong usage \
        or scenario, 3 inconclusive (also if a step is not possible on real machines), 5 failure \
        of the laboratory itself.\n\
        Example: havre lab run scenarios/mirror/swap.toml --junit reports/lab.xml --html reports")]
    Run(files::ScenarioArguments),
    /// Inject the standard faults into a module and its real application. Needs root.
    Try(Box<super::trying::TryArguments>),
    #[command(flatten)]
    Remote(super::trying::remote::RemoteCommand),
    /// Repeatedly cut the power of one or both nodes and count lost data. Needs root.
    #[command(
        after_help = "Each round builds a pair with its own disks, writes acknowledged records, \
        cuts the power (data that the disks have not written is lost), restores the power and \
        compares all data. The round's seed decides which machines lose power, when they lose it \
        and in which order they come back.\n\
        Words: second none (async=), witness alone, one-disk two-disks, resync swap, primary \
        secondary both, at-once primary-dies-first secondary-dies-first, primary-returns-first \
        secondary-returns-first, witness-too, again.\n\
        Exit codes: 0 nothing was lost and the pair always got back in sync, 1 data was lost or \
        the pair did not get back in sync, 2 wrong usage, 5 failure of the laboratory itself.\n\
        Example: havre lab power --rounds 100"
    )]
    Power {
        /// Number of rounds.
        #[arg(long, default_value_t = 10)]
        rounds: u64,
        /// The seed of the first round. Each later round uses the next seed.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Run only the rounds that are described by all of these words (listed below).
        #[arg(long, value_name = "WORD", value_delimiter = ',')]
        only: Vec<String>,
        /// Print what happens.
        #[arg(short, long)]
        verbose: bool,
        /// Keep the machines' files from every round, and print their location.
        #[arg(long)]
        keep: bool,
    },
    /// Upgrade a pair from another release, node by node, under load. Needs root.
    #[command(after_help = "The other release's program installs the pair. While the nodes run \
        different releases, each release takes over from the other and is its secondary.\n\
        Exit codes: as for `havre lab power`.\n\
        Example: havre lab update /tmp/havre-0.1.0")]
    Update {
        /// The `havre` program of the other release.
        from: PathBuf,
        /// Print what happens.
        #[arg(short, long)]
        verbose: bool,
        /// Keep the machines' files, and print their location.
        #[arg(long)]
        keep: bool,
    },
    /// Archive a pair's disks from another release, for `havre lab open`. Needs root.
    #[command(after_help = "The power of all machines is cut while the pair is in sync.\n\
        Example: havre lab store /tmp/havre-0.1.0 stored.tar.gz")]
    Store {
        /// The `havre` program of the other release.
        from: PathBuf,
        /// The archive to write.
        archive: PathBuf,
    },
    /// Start a pair of this release on the disks of another release. Needs root.
    #[command(after_help = "The pair must get in sync automatically, still hold every record and \
        accept new writes.\n\
        Exit codes: as for `havre lab power`.\n\
        Example: havre lab open stored.tar.gz")]
    Open {
        /// An archive that `havre lab store` wrote.
        archive: PathBuf,
        /// Print what happens.
        #[arg(short, long)]
        verbose: bool,
        /// Keep the machines' files, and print their location.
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

/// Runs `havre lab` with the given arguments.
///
/// # Errors
/// Fails if the caller is not root, or if the laboratory's directory cannot be created.
pub fn run(words: &[OsString]) -> Result<ExitCode> {
    let name = OsString::from("havre lab");
    let arguments = match LaboratoryArguments::try_parse_from(std::iter::once(&name).chain(words)) {
        Ok(arguments) => arguments,
        Err(error) => {
            // Printing fails only if the output has been closed.
            drop(error.print());
            return Ok(ExitCode::from(if error.use_stderr() { USAGE } else { 0 }));
        }
    };
    match arguments.command {
        LaboratoryCommand::Run(arguments) => Ok(ExitCode::from(arguments.run()?)),
        LaboratoryCommand::Try(arguments) => super::trying::run(&arguments),
        LaboratoryCommand::Remote(command) => Ok(command.run(words)),
        LaboratoryCommand::Power { rounds, seed, only, verbose, keep } => {
            cut_power(rounds, seed, &only, verbose, keep)
        }
        LaboratoryCommand::Update { from, verbose, keep } => {
            let from = canonical(&from)?;
            let name = format!("update {}", from.display());
            run_single_trial(&name, verbose, keep, |directory, program, log| {
                versions::update(directory, program, &from, log)
            })
        }
        LaboratoryCommand::Open { archive, verbose, keep } => {
            let archive = canonical(&archive)?;
            let name = format!("open {}", archive.display());
            run_single_trial(&name, verbose, keep, |directory, program, log| {
                versions::open(directory, program, &archive, log)
            })
        }
        LaboratoryCommand::Store { from, archive } => {
            let program = may_try()?;
            let (from, archive) = (canonical(&from)?, std::path::absolute(archive)?);
            let directory = LaboratoryDirectory::create("lab", false)?;
            versions::store(directory.path(), &program, &from, &archive, &mut |_| {})?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Returns the absolute path of an existing file.
fn canonical(path: &Path) -> Result<PathBuf> {
    path.canonicalize().with_context(|| path.display().to_string())
}

/// Checks that a pair with its own disks can be built on this machine, and returns the path of this
/// program.
pub(super) fn may_try() -> Result<PathBuf> {
    needs_root()?;
    disks::PROGRAMS.into_iter().try_for_each(crate::machines::require)?;
    std::env::current_exe().context("cannot find the path of this program")
}

fn run_single_trial(
    name: &str,
    verbose: bool,
    keep: bool,
    run: impl FnOnce(&Path, &Path, &mut dyn FnMut(&str)) -> Result<trial::TrialOutcome>,
) -> Result<ExitCode> {
    let (code, _) = run_trial(name, name, verbose, keep, run)?;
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
    let known = (0..SEEDS_SEARCHED).map(PowerCutPlan::new).any(|plan| wanted(&plan));
    if !known {
        eprintln!("no round matches all of the words {}; see --help", only.join(","));
        return Ok(ExitCode::from(USAGE));
    }
    let (mut table, mut worst) = (PowerCutTable::default(), 0);
    let plans = (seed..).map(PowerCutPlan::new).filter(wanted);
    for plan in plans.take(usize::try_from(rounds).unwrap_or(usize::MAX)) {
        let name = format!("seed {:<5}{plan}", plan.seed);
        let again = format!("power --rounds 1 --seed {}", plan.seed);
        let (code, outcome) =
            run_trial(&name, &again, verbose, keep, |directory, program, log| {
                power::run(&plan, directory, program, log)
            })?;
        if let Some(outcome) = outcome {
            table.add(&plan, &outcome);
        }
        worst = worse(worst, code);
    }
    out!("\n{}", table.text());
    Ok(ExitCode::from(worst))
}

/// Runs one trial in a new directory and prints the outcome. `again` holds the arguments to give to
/// `havre lab` to repeat the trial.
fn run_trial(
    name: &str,
    again: &str,
    verbose: bool,
    keep: bool,
    run: impl FnOnce(&Path, &Path, &mut dyn FnMut(&str)) -> Result<trial::TrialOutcome>,
) -> Result<(u8, Option<trial::TrialOutcome>)> {
    let program = may_try()?;
    let directory = LaboratoryDirectory::create("lab", keep)?;
    let began = Instant::now();
    let mut log = |text: &str| {
        if verbose {
            outln!("  {:6.1} {text}", began.elapsed().as_secs_f64());
        }
    };
    let (code, outcome) = match run(directory.path(), &program, &mut log) {
        Err(error) => {
            outln!("{name}: FAILED: {error:#}");
            (INTERNAL, None)
        }
        Ok(outcome) => {
            outln!("{name}: {}", outcome.words());
            (if outcome.is_right() { 0 } else { VIOLATED }, Some(outcome))
        }
    };
    if keep || code != 0 {
        outln!("          files of the machines: {}", directory.keep().display());
        outln!("          to repeat: havre lab {again}");
    }
    Ok((code, outcome))
}

/// Returns the worse of two exit codes. From worst to best, the order is: a violation, a failure of
/// the laboratory, an inconclusive run.
pub(super) fn worse(one: u8, other: u8) -> u8 {
    let severity = |code| match code {
        VIOLATED => 3,
        INTERNAL => 2,
        INCONCLUSIVE => 1,
        _ => 0,
    };
    if severity(other) > severity(one) { other } else { one }
}
