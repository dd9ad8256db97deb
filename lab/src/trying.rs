//! `havre lab try`: a module and its real application on whole servers, under the standard faults.
//!
//! | part | job |
//! |---|---|
//! | `description` | what the module's folder `try` says |
//! | `fitting` | the module with the laboratory's addresses and time-outs |
//! | `wrapping` | the laboratory's scripts around the module's own |
//! | `site` | servers with the module installed; waiting for them |
//! | `client`, `watch` | what is acknowledged; where the application runs |
//! | `faults` | what is done, and what must follow |
//! | `run`, `table` | one case from boot to logs; results for people |

mod client;
mod description;
mod faults;
mod fitting;
mod run;
mod site;
mod table;
mod watch;
mod wrapping;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context, Result, bail, ensure};
use havre_core::config::suggest;
use havre_runtime::terminal;
use havre_sim::results::{ResultArguments, TestCase, TestOutcome};

use self::{description::DescribedModule, faults::StandardFault, fitting::FittedModule};
use super::command::{INCONCLUSIVE, INTERNAL, USAGE, VIOLATED, factor, may_try, worse};

#[derive(Debug, clap::Args)]
#[command(after_help = "Two nodes and a witness boot from this machine's own files, each on a \
    layer of its own: install the application here first. The module's folder `try` holds the \
    client (docs/user/trying.md).\n\
    Exit codes: 0 all held, 1 the service did not come back, two ran, a write was lost or a stop \
    script left a process, 2 wrong usage or module, 3 the application is not installed, 5 failure \
    of the laboratory itself.\n\
    Examples:\n  havre lab try modules/mariadb\n  \
    havre lab try shop.safe --with tests/try --faults power-cut,swap --junit results.xml")]
pub(super) struct TryArguments {
    /// Packages (X.safe), folders of modules, or a folder that holds some.
    #[arg(required = true, value_name = "MODULE")]
    modules: Vec<PathBuf>,
    /// Play only these, in this order.
    #[arg(long, value_name = "FAULT,...", value_delimiter = ',')]
    faults: Vec<StandardFault>,
    /// Only the cases of try.toml with these names.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    case: Vec<String>,
    /// Value of a macro of userconfig.xml; may be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Take try.toml, client and prepare from this folder instead of the module's own.
    #[arg(long, value_name = "FOLDER")]
    with: Option<PathBuf>,
    /// The system that the servers boot; it is only read.
    #[arg(long, value_name = "FOLDER", default_value = "/")]
    root: PathBuf,
    /// Size of each disk of a server; it takes room only for what is written.
    #[arg(long, value_name = "GIB", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=4096))]
    disk: u64,
    /// Stretch the heartbeat time-out (2 s) and all patience, on a busy machine.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = factor)]
    scale: f64,
    /// Run this after the last fault or the first failure, while the servers are up. In it,
    /// `node1 COMMAND`, `node2 COMMAND` and `witness COMMAND` run something there.
    #[arg(long, value_name = "COMMAND")]
    shell: Option<String>,
    /// Keep the servers' logs of every case in this folder, not only those of a failure.
    #[arg(long, value_name = "FOLDER")]
    logs: Option<PathBuf>,
    /// Put the summary into this Markdown file, in the place of the last one.
    #[arg(long, value_name = "FILE")]
    table: Option<PathBuf>,
    #[command(flatten)]
    results: ResultArguments,
    /// Print what happens.
    #[arg(short, long)]
    verbose: bool,
}

pub(super) fn run(arguments: &TryArguments) -> Result<ExitCode> {
    let (cases, program) = match cases(arguments).and_then(|cases| Ok((cases, may_try()?))) {
        Ok(found) => found,
        Err(error) => {
            eprintln!("havre: {}", terminal::lines(&format!("{error:#}")));
            // A file of results that cannot be written is the error that was just told.
            let _ = arguments.results.publish(&[refusal(&error)]);
            return Ok(ExitCode::from(USAGE));
        }
    };
    let tried: Vec<_> = cases.iter().map(|case| run::case(case, &program, arguments)).collect();
    let summary = table::summary(&tried);
    print!("{summary}");
    let results: Vec<_> = tried.iter().flat_map(table::TriedCase::results).collect();
    let published = arguments.results.publish(&results).map_err(anyhow::Error::from);
    let put = arguments.table.as_ref().map_or(Ok(()), |file| {
        table::put(file, &summary).with_context(|| file.display().to_string())
    });
    let written = published.and(put).inspect_err(|error| eprintln!("havre: {error:#}"));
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

/// Reads and checks everything before the first server boots.
fn cases(arguments: &TryArguments) -> Result<Vec<FittedModule>> {
    arguments.results.prepare()?;
    let (mut cases, mut names) = (Vec::new(), Vec::new());
    for path in arguments.modules.iter().flat_map(|path| description::modules_at(path)) {
        let place = || path.display().to_string();
        let module = DescribedModule::read(&path, arguments.with.as_deref()).with_context(place)?;
        for case in &module.cases {
            names.push(case.name.clone());
            if arguments.case.is_empty() || arguments.case.contains(&case.name) {
                cases.push(FittedModule::new(&module, case, arguments).with_context(place)?);
            }
        }
    }
    if let Some(name) = arguments.case.iter().find(|name| !names.contains(name)) {
        bail!("no case {name}: {}", suggest::remedy(name, names.iter().map(String::as_str)).text);
    }
    ensure!(arguments.root.is_dir(), "--root {}: no such folder", arguments.root.display());
    if let Some(folder) = &arguments.logs {
        std::fs::create_dir_all(folder).with_context(|| format!("--logs {}", folder.display()))?;
    }
    if let Some(file) = &arguments.table {
        let opened = std::fs::File::options().create(true).append(true).open(file);
        opened.with_context(|| format!("--table {}", file.display()))?;
    }
    Ok(cases)
}
