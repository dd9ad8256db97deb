//! `havre whatif` simulates faults on a site's own configuration, and prints what would happen.

mod input;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use clap::Args;
use havre_core::config::module::ServiceMode;
use havre_runtime::terminal::print;
use havre_sim::{
    scenario::parse_span,
    whatif::{
        Forecast, ScriptTime, TimeSource,
        output::{self, ListedPairs},
    },
};

/// A longer start would not end within the simulated time.
const SCRIPT_MAX: Duration = Duration::from_mins(10);

#[derive(Debug, Args)]
#[command(after_help = "No fault is injected, and no script of the module runs. Examples:\n  \
    havre whatif\n  havre whatif snapshot.zip --html whatif.html\n  havre whatif cluster.xml \
    postgresql.safe --set VIRTUAL_IP=192.0.2.100 --start-time 20s")]
pub(super) struct WhatIfArgs {
    /// A support snapshot, or a cluster.xml and modules. The default is this node's configuration.
    paths: Vec<PathBuf>,
    /// Simulate only this module.
    #[arg(short = 'm', long = "module", value_name = "NAME")]
    module: Option<String>,
    /// Give a value to a macro of a module that is named by its path. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = assignment, requires = "paths")]
    set: Vec<(String, String)>,
    /// How long the application takes to start. The default comes from the module's log, or is 1s.
    #[arg(long, value_name = "DURATION", value_parser = script_time)]
    start_time: Option<ScriptTime>,
    /// How long the application takes to stop. The default comes from the module's log, or is 1s.
    #[arg(long, value_name = "DURATION", value_parser = script_time)]
    stop_time: Option<ScriptTime>,
    /// List every pair of faults, instead of only the dangerous ones.
    #[arg(long)]
    all_pairs: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    /// Also write the result to this file, as one HTML page.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

fn assignment(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').context("write NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn script_time(text: &str) -> Result<ScriptTime> {
    match parse_span(text)? {
        span if span > SCRIPT_MAX => bail!("the limit is 10min"),
        span => Ok(ScriptTime::exactly(span, TimeSource::Given)),
    }
}

pub(super) fn run(state_dir: &Path, args: &WhatIfArgs) -> Result<ExitCode> {
    let mut modules = input::read(state_dir, &args.paths, &args.set)?;
    let names = Vec::from_iter(modules.iter().map(|module| &*module.name)).join(", ");
    modules.retain(|module| match &args.module {
        Some(name) => module.name == *name,
        None => module.config.service.mode != ServiceMode::Light,
    });
    match &args.module {
        _ if !modules.is_empty() => {}
        Some(name) if !names.is_empty() => bail!("there is no module {name}, only {names}"),
        _ => bail!("no mirror or farm was found: name a module's folder or package"),
    }
    let (mut forecasts, pairs) = (Vec::new(), [ListedPairs::Dangerous, ListedPairs::All]);
    for mut module in modules {
        module.start = args.start_time.unwrap_or(module.start);
        module.stop = args.stop_time.unwrap_or(module.stop);
        let forecast = Forecast::of(&module).with_context(|| module.name.clone())?;
        if !args.json {
            let gap = if forecasts.is_empty() { "" } else { "\n" };
            print(&format!(
                "{gap}{}",
                output::text(&forecast, pairs[usize::from(args.all_pairs)])
            ))?;
        }
        forecasts.push(forecast);
    }
    if args.json {
        print(&(serde_json::to_string_pretty(&forecasts)? + "\n"))?;
    }
    if let Some(file) = &args.html {
        std::fs::write(file, output::page(&forecasts))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}
