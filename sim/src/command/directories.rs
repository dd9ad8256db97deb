//! `havre-sim files`: the data path of directories on simulated file systems.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::Context as _;
use clap::Subcommand;

use super::{VIOLATED, usage};
use crate::files::{
    FileRunOptions, run,
    script::FileScript,
    search::{FileFinding, FileSearch},
};

/// Seeds with which a script is run: they decide what its power cuts and disk errors do.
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
        /// The number of operations. Above 2, only calls that change names and one write are used,
        /// and each further one takes about 30 times as long.
        #[arg(long, default_value_t = 2)]
        depth: usize,
        /// Divides the work into so many parts.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
        parts: u16,
        /// The part to try, counted from 0.
        #[arg(long, default_value_t = 0)]
        part: u16,
    },
    /// Tries long scripts with power cuts, failovers and disk errors, drawn from seeds.
    Fuzz {
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
        #[arg(long, default_value_t = 1)]
        first_seed: u64,
    },
}

/// Runs a script with several seeds, and returns the first fault.
///
/// # Errors
/// The file cannot be read, or is no script.
pub fn run_script(path: &Path) -> anyhow::Result<Option<FileFinding>> {
    let name = || path.display().to_string();
    let script: FileScript =
        fs::read_to_string(path).with_context(name)?.parse().with_context(name)?;
    Ok((1..=SCRIPT_SEEDS).find_map(|seed| {
        let options = FileRunOptions { seed, ..FileRunOptions::default() };
        let fault = run(&script, options).err()?;
        Some(FileFinding { script: script.clone(), options, fault })
    }))
}

impl DirectoriesCommand {
    /// Returns the exit code.
    pub fn perform(self) -> u8 {
        let (begun, mut code) = (Instant::now(), 0);
        let mut report = |FileFinding { script, options, fault }| {
            println!("seed {}: {fault}\n  {script}", options.seed);
            code = VIOLATED;
            false
        };
        if let Self::Run { paths } = &self {
            for path in paths {
                match run_script(path) {
                    Ok(None) => println!("ok      {}", path.display()),
                    Ok(Some(finding)) => {
                        println!("FAILED  {}", path.display());
                        report(finding);
                    }
                    Err(error) => return usage(&format!("{error:#}")),
                }
            }
            return code;
        }
        let mut search = FileSearch::new(FileRunOptions::default(), &mut report);
        match self {
            Self::Enumerate { part, parts, .. } if part >= parts => {
                return usage("--part must be less than --parts");
            }
            Self::Enumerate { depth, parts, part } => {
                search.enumerate(depth, part.into(), parts.into());
            }
            Self::Fuzz { seeds, first_seed } => {
                let mut seeds = first_seed..first_seed.saturating_add(seeds);
                seeds.all(|seed| search.draw(seed));
            }
            Self::Run { .. } => {}
        }
        let (tally, seconds) = (search.tally, begun.elapsed().as_secs_f64());
        println!(
            "{} runs, {} operations and resync steps, {seconds:.1} s",
            tally.runs, tally.operations
        );
        code
    }
}
