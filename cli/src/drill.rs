//! `havre drill` proves an installed mirror. The daemon runs the drill ([`havre_console::drill`]),
//! and this command follows it.

use std::{
    io::IsTerminal as _,
    path::PathBuf,
    process::ExitCode,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use havre_console::{
    drill::{self, DrillOptions, DrillSchedule, DrillStatus, DrillStepResult, DrillWeekday},
    words::Language,
};
use havre_runtime::{
    api::client::AdminClient,
    events::time::stamp,
    terminal::{self, print},
};

use super::{DaemonTarget, FAILURE, ModuleArg, complain, dialogue::Dialogue, meant, with_client};

pub(super) const EXAMPLES: &str = "\
The drill verifies the copies, switches over, waits for the checkers, switches back and tests the
alarms. It continues in the daemon if this command is interrupted.
Examples:
  havre drill -m mymodule --html report.html --language fr
  havre drill -m mymodule --kill --isolate --yes
  havre drill -m mymodule --every-weeks 4 --on sunday --hour-utc 2
Exit code 0: the drill has passed, 1: it has failed, 2: it has not run.";

const NOT_RUN: u8 = 2;
const RESTART_LIMIT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(super) struct DrillArgs {
    #[command(flatten)]
    module: ModuleArg,
    #[command(flatten)]
    options: DrillOptions,
    /// Do not ask before the application is interrupted.
    #[arg(long)]
    yes: bool,
    /// Show the current or last drill without beginning a new one.
    #[arg(long, group = "action")]
    status: bool,
    /// Do not begin now, but schedule a drill with this interval.
    #[arg(long, value_name = "WEEKS", group = "action", requires_all = ["on", "hour_utc"])]
    every_weeks: Option<u8>,
    /// The day of the scheduled drills, in UTC.
    #[arg(long, value_name = "DAY", requires = "every_weeks")]
    on: Option<DrillWeekday>,
    /// The hour of the scheduled drills, from 0 to 23.
    #[arg(long, value_name = "HOUR", requires = "every_weeks")]
    hour_utc: Option<u8>,
    /// Remove the schedule.
    #[arg(long, group = "action")]
    unschedule: bool,
    /// Write the report to this file, as one printable page.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["every_weeks", "unschedule"])]
    html: Option<PathBuf>,
    /// The language of the steps and of the report.
    #[arg(long, default_value = "en")]
    language: Language,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(target: &DaemonTarget, args: &DrillArgs) -> Result<ExitCode> {
    let done = with_client(target, async |client| {
        let name = meant(&client, &args.module).await?;
        match args.every_weeks.is_some() || args.unschedule {
            true => schedule(&client, &name, args).await,
            false => drill(&client, &name, args).await,
        }
    });
    Ok(ExitCode::from(done.unwrap_or_else(|error| {
        complain(&format!("{error:#}"));
        NOT_RUN
    })))
}

async fn schedule(client: &AdminClient, name: &str, args: &DrillArgs) -> Result<u8> {
    let wanted =
        args.every_weeks.zip(args.on.zip(args.hour_utc)).map(|(weeks, (weekday, hour_utc))| {
            DrillSchedule { weeks, weekday, hour_utc, options: args.options }
        });
    let status: DrillStatus = client.post(&(drill::path_of(name) + "/schedule"), &wanted).await?;
    print(&match args.json {
        true => serde_json::to_string_pretty(&status)? + "\n",
        false => next(&status).unwrap_or_else(|| "No drill is scheduled.\n".to_owned()),
    })?;
    Ok(0)
}

fn next(status: &DrillStatus) -> Option<String> {
    let at = stamp(UNIX_EPOCH + Duration::from_millis(status.next_ms?));
    Some(format!("The next scheduled drill begins at {} UTC.\n", &at[..16]))
}

async fn drill(client: &AdminClient, name: &str, args: &DrillArgs) -> Result<u8> {
    let path = drill::path_of(name);
    let mut status: DrillStatus = client.get(&path).await?;
    if let Some(file) = &args.html {
        let opened = std::fs::File::options().create(true).append(true).open(file);
        opened.with_context(|| format!("cannot write {}", file.display()))?;
    }
    if !args.status {
        ensure!(!status.running, "a drill of {name} is already running: follow it with --status");
        status.obstacle.as_ref().map_or(Ok(()), |why| bail!("{why}"))?;
        ask(name, args)?;
        status = client.post(&path, &args.options).await?;
    }
    let mut shown = 0;
    loop {
        let record = status.drill.as_ref().with_context(|| format!("{name} has had no drill"))?;
        let is_done = |step: &&drill::DrillStep| step.result != DrillStepResult::Pending;
        for step in record.steps.iter().take_while(is_done).skip(shown).filter(|_| !args.json) {
            print(&format!("{}\n", terminal::line(&record.describe(args.language, step))))?;
            shown += 1;
        }
        if !status.running {
            break;
        }
        tokio::time::sleep(POLL).await;
        match poll(client, &path).await {
            Ok(newer) => status = newer,
            Err(error) => {
                complain(&format!("the drill's result is unknown: use --status: {error}"));
                return Ok(FAILURE);
            }
        }
    }
    if let Some(record) = status.drill.as_ref().filter(|it| it.ended_ms.is_none() && !args.json) {
        print(&format!("{}\n", record.describe_interruption(args.language)))?;
    }
    let has_passed = status.drill.as_ref().is_some_and(drill::DrillRecord::has_passed);
    let outcome = if has_passed { "passed" } else { "NOT passed" };
    print(&match args.json {
        true => serde_json::to_string_pretty(&status)? + "\n",
        false => {
            format!("The drill of {name} has {outcome}.\n{}", next(&status).unwrap_or_default())
        }
    })?;
    if let Some(file) = &args.html {
        let page =
            client.download(&format!("{path}/report?language={}", args.language.code())).await?;
        std::fs::write(file, page).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(if has_passed { 0 } else { FAILURE })
}

/// Returns the drill's status. Waits for a daemon that restarts, because it then ends the drill.
async fn poll(client: &AdminClient, path: &str) -> Result<DrillStatus> {
    let begun = std::time::Instant::now();
    loop {
        match client.get::<DrillStatus>(path).await {
            Ok(it) if it.running || it.drill.as_ref().is_some_and(|it| it.ended_ms.is_some()) => {
                return Ok(it);
            }
            late if begun.elapsed() > RESTART_LIMIT => return Ok(late?),
            _ => tokio::time::sleep(POLL).await,
        }
    }
}

fn ask(name: &str, args: &DrillArgs) -> Result<()> {
    if args.yes {
        return Ok(());
    }
    let times = 2 + u8::from(args.options.kill) + 2 * u8::from(args.options.isolate);
    let effect = format!("the drill interrupts the users of {name} at least {times} times");
    ensure!(std::io::stdin().is_terminal(), "{effect}: confirm that with --yes");
    ensure!(Dialogue::Asking.agrees(&format!("Begin, although {effect}"))?, "nothing was done");
    Ok(())
}
