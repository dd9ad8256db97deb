//! `cargo xtask soak`: runs the tests and simulator campaigns that take too long for `cargo test`.
//!
//! A test is included if it has the attribute `#[ignore = "soak: WHY"]`.

use std::path::Path;

use anyhow::{Result, bail, ensure};

use crate::{cargo, tidy};

const MARK: &str = "#[ignore = \"soak: ";
/// How long each of [`CAMPAIGNS`] runs, unless the command line gives another budget.
const BUDGET: &str = "10min";
/// The options of `havre-sim fuzz` for each campaign.
const CAMPAIGNS: [&str; 6] = [
    "--kind mirror",
    "--kind sick",
    "--kind unattended",
    "--kind mirror --liveness",
    "--kind farm",
    "--kind mirror --engine turmoil",
];

/// Runs every step, even after a failure, so that one long run shows all failures.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Result<()> {
    let steps = match arguments {
        [] => [vec![tests(root, "")?], simulator(BUDGET)].concat(),
        ["tests"] => vec![tests(root, "")?],
        ["tests", filter] => vec![tests(root, filter)?],
        ["sim"] => simulator(BUDGET),
        ["sim", budget] => simulator(budget),
        _ => bail!("usage: cargo xtask soak [tests [PART_OF_NAME] | sim [BUDGET]]"),
    };
    let mut failures = Vec::new();
    for step in steps {
        println!("soak: cargo {step}");
        failures.extend(cargo(root, &step.split(' ').collect::<Vec<_>>()).err());
    }
    let failures: Vec<String> = failures.iter().map(|error| format!("FAILED  {error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    println!("ok      soak");
    Ok(())
}

/// Returns cargo's arguments for the soak tests whose names contain `filter`.
fn tests(root: &Path, filter: &str) -> Result<String> {
    let files = tidy::files(root)?;
    let sources = files.iter().filter(|file| file.path.ends_with(".rs"));
    let names = sources.flat_map(|file| marked_tests(&file.text));
    let names: Vec<&str> = names.filter(|name| name.contains(filter)).collect();
    ensure!(!names.is_empty(), "no soak test has \"{filter}\" in the name of its function");
    Ok(format!("test --workspace --locked --no-fail-fast --tests -- --ignored {}", names.join(" ")))
}

/// Returns cargo's arguments for each simulator step: the search for planted bugs, and each
/// campaign of random faults.
fn simulator(budget: &str) -> Vec<String> {
    let build = "--locked --profile dist --package havre-sim";
    let searches = "found_within_the_seed_limit random_plans_find_the_planted_bugs";
    let planted = format!("test {build} --test main -- --ignored {searches}");
    let fuzz = |options| format!("run {build} -- fuzz --budget {budget} {options}");
    let others = [
        "files enumerate --depth 4",
        "files fuzz --seeds 100000",
        "files fuzz --backups --seeds 20000",
        "members --seeds 10000",
        "restores --seeds 20000",
    ]
    .map(|how| format!("run {build} -- {how}"));
    [planted].into_iter().chain(CAMPAIGNS.map(fuzz)).chain(others).collect()
}

fn marked_tests(text: &str) -> Vec<&str> {
    let mut names = Vec::new();
    let mut lines = text.lines();
    while lines.any(|line| line.trim_start().starts_with(MARK)) {
        names.extend(lines.find_map(|line| Some(line.split_once("fn ")?.1.split_once('(')?.0)));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_with_the_soak_attribute_are_found() {
        let text = format!(
            "#[ignore = \"other\"]\nfn a() {{}}\n{MARK}long\"]\n#[test]\nfn b() {{}}\nfn c() {{}}\n\
             \x20   {MARK}long\"]\n    async fn d() {{}}\n"
        );
        assert_eq!(marked_tests(&text), ["b", "d"]);
    }
}
