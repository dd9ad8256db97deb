//! The `havre-sim` commands that check many runs. This file also defines the exit codes of all
//! `havre-sim` commands.

pub mod directories;
pub mod files;
pub mod journals;
pub mod layouts;
pub mod restores;
pub mod search;
pub mod seeds;
pub mod shards;

use crate::{
    results::{RunResultArguments, RunResults},
    run::Engine,
};

/// A property was violated.
pub const VIOLATED: u8 = 1;
/// The command line is wrong, or a file is not a valid scenario.
pub const USAGE: u8 = 2;
/// No property was violated, but the scenario did not test what it claims to test.
pub const INCONCLUSIVE: u8 = 3;
/// Two runs with the same input behaved differently.
pub const NOT_DETERMINISTIC: u8 = 4;
/// The simulator or the laboratory itself failed.
pub const INTERNAL: u8 = 5;

/// Prints a usage error and returns the exit code [`USAGE`].
pub fn usage(message: &str) -> u8 {
    eprintln!("{message}");
    USAGE
}

/// Checks that the result files can be written, runs `work`, and then writes the result files.
///
/// Normally returns the exit code of `work`. If the results cannot be written, returns
/// [`INTERNAL`], but the codes [`VIOLATED`] and [`USAGE`] from `work` take precedence.
pub fn with_results(
    arguments: &RunResultArguments,
    performer: &'static str,
    work: impl FnOnce(&mut RunResults<'_>) -> u8,
) -> u8 {
    let mut results = match RunResults::begin(arguments, performer) {
        Ok(results) => results,
        Err(error) => return usage(&error.to_string()),
    };
    let code = work(&mut results);
    let Err(error) = results.finish() else { return code };
    eprintln!("{error}");
    if matches!(code, VIOLATED | USAGE) { code } else { INTERNAL }
}

fn performer(engine: Engine, seed: u64) -> String {
    format!("simulator, engine {}, seed {seed}", engine.name())
}
