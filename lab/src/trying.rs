//! `havre lab try`: runs a module with its real application on complete servers, and injects the
//! standard faults.
//!
//! | submodule | purpose |
//! |---|---|
//! | `description` | reads the module and its folder `try`, which describes the test cases |
//! | `fitting` | adapts the module to the laboratory's addresses and timeouts |
//! | `wrapping` | wraps the module's scripts in scripts of the laboratory |
//! | `site` | installs the module on the servers, and waits for conditions there |
//! | `client` | calls the module's test client and records what it acknowledges |
//! | `watch` | watches on which nodes the application runs |
//! | `faults` | injects each fault and checks the recovery |
//! | `run` | runs one case, from booting the servers to saving their logs |
//! | `table` | formats the results |
//! | `driving` | injects single faults without waiting for their effect |
//! | `scripted` | runs a scenario file with those faults |
//! | `session` | the laboratory of `havre lab up`, which stays up between commands |
//! | `remote` | the commands that start, use and end such a laboratory |

mod client;
mod description;
mod driving;
mod faults;
mod fitting;
pub(super) mod remote;
mod run;
mod scripted;
mod session;
mod site;
mod table;
mod watch;
mod wrapping;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context, Result, bail};
use havre_core::config::suggest;
use havre_runtime::{out, terminal};
use havre_sim::results::{ResultArguments, TestCase, TestOutcome};

use self::{description::DescribedModule, faults::StandardFault, fitting::FittedModule};
use super::command::{INCONCLUSIVE, INTERNAL, USAGE, VIOLATED, factor, may_try, worse};

#[derive(Debug, clap::Args)]
#[command(after_help = "Two nodes and a witness boot from this machine's own files, each on its \
    own writable overlay, so install the application on this machine first. The module's folder \
    `try` holds the test client (docs/user/trying.md).\n\
    Exit codes: 0 every case passed, 1 the service did not come back, the application ran on both \
    nodes, a write was lost, duplicated or invented, or a stop script left a process, 2 wrong \
    usage or module, 3 the application is not installed, 5 failure of the laboratory itself.\n\
    Examples:\n  havre lab try modules/mariadb\n  \
    havre lab try shop.safe --with tests/try --faults power-cut,swap --junit results.xml")]
pub(super) struct TryArguments {
    /// Module packages (X.safe), module folders, or a folder that contains several modules.
    #[arg(required = true, value_name = "MODULE")]
    modules: Vec<PathBuf>,
    /// Inject only these faults, in this order.
    #[arg(long, value_name = "FAULT,...", value_delimiter = ',')]
    faults: Vec<StandardFault>,
    /// Inject this many faults in a random order. They are drawn from --faults, or from all faults.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    random: Option<u32>,
    /// The seed of the random order. The same seed gives the same faults.
    #[arg(long, default_value_t = 1, requires = "random")]
    seed: u64,
    /// Run these scenario files instead of the standard faults. May be repeated.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["faults", "random"])]
    scenario: Vec<PathBuf>,
    /// Fail if the client is not served for longer than this, for example 10s.
    #[arg(long, value_name = "DURATION", value_parser = havre_sim::scenario::parse_span)]
    max_gap: Option<Duration>,
    /// Run only the cases that have these names in try.toml.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    case: Vec<String>,
    #[command(flatten)]
    site: SiteArguments,
    /// Run this shell command after the last fault or the first failure, while the servers are
    /// still up. Within it, `node1 COMMAND`, `node2 COMMAND` and `witness COMMAND` run a command on
    /// that server.
    #[arg(long, value_name = "COMMAND")]
    shell: Option<String>,
    /// Save the servers' logs in this folder, for every case. By default, logs are saved only after
    /// a failure.
    #[arg(long, value_name = "FOLDER")]
    logs: Option<PathBuf>,
    /// Write the summary table into this Markdown file, replacing the previous table.
    #[arg(long, value_name = "FILE")]
    table: Option<PathBuf>,
    /// Write the results to this file, as one HTML page.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    #[command(flatten)]
    results: ResultArguments,
    /// Print what happens.
    #[arg(short, long)]
    verbose: bool,
}

/// The options that `havre lab try` and `havre lab up` have in common.
#[derive(Debug, clap::Args)]
struct SiteArguments {
    /// Set a macro of userconfig.xml. May be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Take try.toml, client and prepare from this folder instead of the module's folder `try`.
    #[arg(long, value_name = "FOLDER")]
    with: Option<PathBuf>,
    /// The root file system that the servers boot from. It is never written to.
    #[arg(long, value_name = "FOLDER", default_value = "/")]
    root: PathBuf,
    /// The size of each disk of a server. Only written data takes space.
    #[arg(long, value_name = "GIB", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=4096))]
    disk: u64,
    /// Multiply the heartbeat timeout (2 s) and all grace periods by this factor. Use this on a
    /// busy machine.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = factor)]
    scale: f64,
}

pub(super) fn run(arguments: &TryArguments) -> Result<ExitCode> {
    let read = || Ok((cases(arguments)?, scripted::load(&arguments.scenario)?, may_try()?));
    let (cases, scenarios, program) = match read() {
        Ok(found) => found,
        Err(error) => {
            eprintln!("havre: {}", terminal::lines(&format!("{error:#}")));
            // Ignore a failure to write the results file. If the file is not writable, the error
            // that was just printed already says so.
            let _ = arguments.results.publish(&[refusal(&error)]);
            return Ok(ExitCode::from(USAGE));
        }
    };
    let tried: Vec<_> =
        cases.iter().map(|case| run::case(case, &scenarios, &program, arguments)).collect();
    let summary = table::summary(&tried);
    out!("{summary}");
    let results: Vec<_> = tried.iter().flat_map(table::TriedCase::results).collect();
    let published = arguments.results.publish(&results).map_err(anyhow::Error::from);
    let put = arguments.table.as_ref().map_or(Ok(()), |file| {
        table::put(file, &summary).with_context(|| file.display().to_string())
    });
    let page = arguments.html.as_ref().map_or(Ok(()), |file| {
        std::fs::write(file, table::page(&tried)).with_context(|| file.display().to_string())
    });
    let written = published.and(put).and(page).inspect_err(|error| eprintln!("havre: {error:#}"));
    let codes = tried.iter().map(|case| match case.outcome() {
        TestOutcome::Passed => 0,
        TestOutcome::Skipped(_) => INCONCLUSIVE,
        TestOutcome::Failed(_) => VIOLATED,
        TestOutcome::Broken(_) => INTERNAL,
    });
    Ok(ExitCode::from(codes.fold(written.map_or(INTERNAL, |()| 0), worse)))
}

fn refusal(error: &anyhow::Error) -> TestCase {
    TestCase {
        suite: "havre lab try".to_owned(),
        name: "files and options".to_owned(),
        file: None,
        line: None,
        took: std::time::Duration::ZERO,
        outcome: TestOutcome::Broken(format!("{error:#}")),
        output: String::new(),
    }
}

/// Reads and validates all modules and options before the first server boots.
fn cases(arguments: &TryArguments) -> Result<Vec<FittedModule>> {
    arguments.results.prepare()?;
    let (mut cases, mut names) = (Vec::new(), Vec::new());
    for path in arguments.modules.iter().flat_map(|path| description::modules_at(path)) {
        let place = || path.display().to_string();
        let module =
            DescribedModule::read(&path, arguments.site.with.as_deref()).with_context(place)?;
        module.require_client().with_context(place)?;
        for case in &module.cases {
            names.push(case.name.clone());
            if arguments.case.is_empty() || arguments.case.contains(&case.name) {
                let mut fitted =
                    FittedModule::new(&module, case, &arguments.site).with_context(place)?;
                let faults = &arguments.faults;
                if faults.is_empty() || faults.contains(&StandardFault::FailedStart) {
                    wrapping::let_start_fail(&mut fitted.package);
                }
                cases.push(fitted);
            }
        }
    }
    if let Some(name) = arguments.case.iter().find(|name| !names.contains(name)) {
        bail!("no case {name}: {}", suggest::remedy(name, names.iter().map(String::as_str)).text);
    }
    if let Some(folder) = &arguments.logs {
        std::fs::create_dir_all(folder).with_context(|| format!("--logs {}", folder.display()))?;
    }
    if let Some(file) = &arguments.table {
        let opened = std::fs::File::options().create(true).append(true).open(file);
        opened.with_context(|| format!("--table {}", file.display()))?;
    }
    if let Some(file) = &arguments.html {
        // A run that is killed must not leave the passing report of an earlier run.
        std::fs::write(file, table::page(&[]))
            .with_context(|| format!("--html {}", file.display()))?;
    }
    Ok(cases)
}
