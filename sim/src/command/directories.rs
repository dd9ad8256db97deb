//! The command `havre-sim files`, which tests directory replication on simulated file systems.

use std::{
    cell::Cell,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::Context as _;
use clap::Subcommand;
use havre_runtime::outln;

use super::{
    INCONCLUSIVE, VIOLATED,
    search::{SeedSearch, ShardArguments},
    shards::FailedSeed,
    usage,
};
use crate::files::{
    FileRunOptions, run,
    script::{FileScript, FileStep},
    search::{FileFinding, FileSearch},
};

/// The number of seeds with which each script runs. The seed decides the effects of the script's
/// power cuts and disk errors.
const SCRIPT_SEEDS: u64 = 16;

#[derive(Debug, Subcommand)]
pub enum DirectoriesCommand {
    /// Runs scripts, such as `scenarios/files/*.ops`.
    Run {
        #[arg(required = true)]
        paths: Vec<PathBuf>,
    },
    /// Tries every short sequence of operations, at every step of a resync.
    Enumerate {
        /// The number of operations in a sequence. If this is more than 2, the search uses only one
        /// kind of write, plus the calls that change file names. Each additional operation makes
        /// the search about 30 times slower.
        #[arg(long, default_value_t = 2)]
        depth: usize,
        /// The number of parts into which the search is divided.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
        parts: u16,
        /// The part to try, counted from 0.
        #[arg(long, default_value_t = 0)]
        part: u16,
    },
    /// Tries long random scripts with power cuts, failovers and disk errors.
    Fuzz {
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
        #[arg(long, default_value_t = 1)]
        first_seed: u64,
        /// Refresh the frozen copies during each script, and restore one at the end.
        #[arg(long)]
        backups: bool,
        #[command(flatten)]
        part: ShardArguments,
    },
}

#[derive(Debug)]
pub enum FileScriptResult {
    Passed,
    Failed(FileFinding),
    /// With every seed, some call was not possible. This is one of them.
    Impossible(FileStep),
}

/// Runs a script with several seeds, until one of them fails.
///
/// # Errors
/// Fails if the file cannot be read or is not a valid script.
pub fn run_script(path: &Path) -> anyhow::Result<FileScriptResult> {
    let name = || path.display().to_string();
    let script: FileScript =
        crate::scenario::read(path).with_context(name)?.parse().with_context(name)?;
    anyhow::ensure!(!script.0.is_empty(), "{}: the script has no steps", name());
    let mut steps_after = Some(usize::MAX);
    for seed in 1..=SCRIPT_SEEDS {
        let options = FileRunOptions { seed, ..FileRunOptions::default() };
        match run(&script, options) {
            Ok(tally) => steps_after = steps_after.min(tally.steps_after_impossible),
            Err(fault) => {
                return Ok(FileScriptResult::Failed(FileFinding { script, options, fault }));
            }
        }
    }
    let call = steps_after.and_then(|count| script.0.into_iter().nth_back(count));
    Ok(call.map_or(FileScriptResult::Passed, FileScriptResult::Impossible))
}

impl DirectoriesCommand {
    /// Runs the command and returns its exit code.
    pub fn perform(self) -> u8 {
        let (begun, found) = (Instant::now(), Cell::new(None));
        let mut report = |FileFinding { script, options, fault }| {
            outln!("seed {}: {fault}\n  {script}", options.seed);
            found.set(Some(fault));
            false
        };
        if let Self::Run { paths } = &self {
            let mut otherwise = 0;
            for path in paths {
                match run_script(path) {
                    Ok(FileScriptResult::Impossible(call)) => {
                        outln!("inconclusive  {}: `{call}` was not possible", path.display());
                        otherwise = INCONCLUSIVE;
                    }
                    Ok(FileScriptResult::Passed) => outln!("ok      {}", path.display()),
                    Ok(FileScriptResult::Failed(finding)) => {
                        outln!("FAILED  {}", path.display());
                        report(finding);
                    }
                    Err(error) => return usage(&format!("{error:#}")),
                }
            }
            return found.take().map_or(otherwise, |_| VIOLATED);
        }
        let makes_backups = matches!(self, Self::Fuzz { backups: true, .. });
        let options = FileRunOptions {
            makes_backups,
            judges_every_step: !makes_backups,
            ..Default::default()
        };
        let mut search = FileSearch::new(options, &mut report);
        let code = match self {
            Self::Enumerate { part, parts, .. } if part >= parts => {
                return usage("--part must be less than --parts");
            }
            Self::Enumerate { depth, parts, part } => {
                search.enumerate(depth, part.into(), parts.into());
                found.take().map_or(0, |_| VIOLATED)
            }
            Self::Fuzz { seeds, first_seed: first, backups, part } => {
                let name = if backups { "files fuzz --backups" } else { "files fuzz" };
                let run = |seed| {
                    search.draw(seed);
                    let text = found.take()?.to_string();
                    let repeat = format!("havre-sim {name} --first-seed {seed} --seeds 1");
                    Some(FailedSeed { seed, property: "files".into(), text, repeat })
                };
                SeedSearch { name, first, seeds, keep_going: false }.perform(&part, run).0
            }
            Self::Run { .. } => 0,
        };
        let (tally, seconds) = (search.tally, begun.elapsed().as_secs_f64());
        outln!(
            "{} runs, {} operations and resync steps, {seconds:.1} s",
            tally.runs,
            tally.operations
        );
        if makes_backups {
            outln!("{} frozen copies were complete and correct", tally.frozen_copies);
        }
        code
    }
}
