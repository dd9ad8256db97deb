//! The commands of `havre-sim` that judge many runs, and the exit codes of all.

pub mod directories;
pub mod files;
pub mod seeds;

use crate::{
    results::{RunResultArguments, RunResults},
    run::Engine,
};

/// A property was violated.
pub const VIOLATED: u8 = 1;
/// Wrong usage, or a file that is no scenario.
pub const USAGE: u8 = 2;
/// Nothing wrong was seen, but the file did not test what it says.
pub const INCONCLUSIVE: u8 = 3;
/// The same input ran differently a second time.
pub const NOT_DETERMINISTIC: u8 = 4;
/// The simulator or the laboratory itself failed.
pub const INTERNAL: u8 = 5;

/// Says what is wrong with the command, and returns its exit code.
pub fn usage(message: &str) -> u8 {
    eprintln!("{message}");
    USAGE
}

/// Does `work` if its results can be written, and publishes them. Returns the exit code: that of
/// `work`, unless it would hide that results are missing.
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
