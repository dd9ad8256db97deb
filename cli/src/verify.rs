//! `havre verify` compares the two copies while the application runs, and repairs differences.

use std::{
    io::IsTerminal as _,
    process::ExitCode,
    time::{Duration, Instant, UNIX_EPOCH},
};

use anyhow::{Result, bail};
use clap::Args;
use havre_core::status::State;
use havre_runtime::{
    api::client::AdminClient,
    events::{time::stamp, trace},
    terminal::{self, bytes, print},
    volume::verification::{VerificationActivity, VerificationReport, VerifyCommand},
};

use super::{DaemonTarget, FAILURE, ModuleArg, complain, meant, with_client};

pub(super) const EXAMPLES: &str = "Run this on either node. The comparison continues if the \
    command is interrupted.\nExamples:\n  havre verify -m mymodule\n  havre verify -m mymodule \
    --repair\nExit code 0: the copies are equal, 1: they differ, 2: unknown.";

const NOT_KNOWN: u8 = 2;
/// If the resync for a repair reports a problem for this long, the command stops waiting.
const STUCK_LIMIT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);
/// The interval between progress lines. The first value applies on a terminal, and the second to
/// any other output.
const PROGRESS_PERIODS: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(30)];

#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Repair the differences: quarantine the secondary's versions and copy the primary's versions.
    #[arg(long, group = "action")]
    repair: bool,
    /// Show the current or last comparison without starting a new one.
    #[arg(long, group = "action")]
    status: bool,
    /// Stop the comparison that is in progress.
    #[arg(long, group = "action")]
    stop: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(target: &DaemonTarget, args: &VerifyArgs) -> Result<ExitCode> {
    let done = with_client(target, async |client| {
        let name = meant(&client, &args.module).await?;
        let client = of_primary(client, &name).await?;
        Ok((carry_out(&client, &name, args).await?, name))
    });
    let (report, name) = match done {
        Ok(done) => done,
        Err(error) => {
            complain(&format!("{error:#}"));
            return Ok(ExitCode::from(NOT_KNOWN));
        }
    };
    print(&match args.json {
        true => serde_json::to_string_pretty(&report)? + "\n",
        false => text_of(&name, &report),
    })?;
    Ok(ExitCode::from(match report.completed_ms {
        _ if args.stop => 0,
        _ if !report.differences.is_empty() => FAILURE,
        Some(_) => 0,
        None => NOT_KNOWN,
    }))
}

async fn of_primary(client: AdminClient, name: &str) -> Result<AdminClient> {
    let status = client.module_status(name).await?;
    Ok(match status.peers.first() {
        Some(peer) if status.state == State::Second => client.on_node(&peer.name),
        _ => client,
    })
}

async fn carry_out(
    client: &AdminClient,
    name: &str,
    args: &VerifyArgs,
) -> Result<VerificationReport> {
    let mut report = client.verification(name).await?;
    if args.stop {
        client.command_verification(name, VerifyCommand::Stop).await?;
        return Ok(client.verification(name).await?);
    }
    let is_known = !report.differences.is_empty() && report.activity == VerificationActivity::Idle;
    if !(args.status || args.repair && is_known) {
        report = follow(client, name, VerifyCommand::Start, report.completed_ms).await?;
    }
    if args.repair && !report.differences.is_empty() {
        if !args.json {
            print(&listed(&report))?;
        }
        report = follow(client, name, VerifyCommand::Repair, report.completed_ms).await?;
    }
    Ok(report)
}

/// Sends a command, and shows the progress until the comparison or repair has ended.
async fn follow(
    client: &AdminClient,
    name: &str,
    command: VerifyCommand,
    completed_before: Option<u64>,
) -> Result<VerificationReport> {
    client.command_verification(name, command).await?;
    let period = PROGRESS_PERIODS[usize::from(!std::io::stderr().is_terminal())];
    let (mut shown_at, mut moved_at) = (Instant::now(), Instant::now());
    loop {
        let report = client.verification(name).await?;
        if !report.is_primary {
            bail!("the roles changed during the verification: run the command again");
        }
        if report.activity == VerificationActivity::Idle {
            if report.completed_ms == completed_before {
                bail!(
                    "the verification ended early: `havre log -m {name}` on the primary says why"
                );
            }
            return Ok(report);
        }
        let is_repairing = report.activity == VerificationActivity::Repairing;
        let problem = if is_repairing { client.module_status(name).await?.problem } else { None };
        match problem {
            Some(problem) if moved_at.elapsed() >= STUCK_LIMIT => {
                bail!("the repair will continue once this problem is resolved: {problem}")
            }
            Some(_) => {}
            None => moved_at = Instant::now(),
        }
        if shown_at.elapsed() >= period {
            shown_at = Instant::now();
            trace::print_error(&activity(&report));
        }
        tokio::time::sleep(POLL).await;
    }
}

fn activity(report: &VerificationReport) -> String {
    let done = match report.bytes_total {
        Some(total) => format!("{} of {}", bytes(report.bytes_done.min(total)), bytes(total)),
        None => bytes(report.bytes_done),
    };
    match report.activity {
        VerificationActivity::Idle => String::new(),
        VerificationActivity::Running => format!("Comparing: {done}."),
        VerificationActivity::RunningSlowly => format!("Comparing in the background: {done}."),
        VerificationActivity::Paused => format!("Paused at {done} until the secondary is in sync."),
        VerificationActivity::Repairing => "Repairing the secondary's copy.".to_owned(),
    }
}

fn listed(report: &VerificationReport) -> String {
    let lines = report.differences.iter().map(|difference| {
        let at = difference.offset.map_or(String::new(), |at| format!(" (block at byte {at})"));
        format!("{}: {}{at}\n", terminal::line(&difference.path), difference.kind)
    });
    lines.collect()
}

fn text_of(name: &str, report: &VerificationReport) -> String {
    let is_idle = report.activity == VerificationActivity::Idle;
    let mut lines = Vec::from_iter((!is_idle).then(|| activity(report)));
    let ended = report.completed_ms.map(|ms| stamp(UNIX_EPOCH + Duration::from_millis(ms)));
    lines.push(match (report.differences.len(), ended) {
        (0, None) => format!("The copies of {name} have never been compared completely."),
        (0, Some(ended)) => format!("The copies of {name} are equal, as verified at {ended}."),
        (count, _) => format!(
            "The copies of {name} differ in {count} place(s){}. `havre verify -m {name} --repair` \
             quarantines the secondary's version and copies the primary's. If the secondary \
             has the correct data, or if the same path still differs after a repair, run \
             `havre swap -m {name}` first.",
            if report.is_cut_short { ", and the comparison stopped at that limit" } else { "" },
        ),
    });
    lines.extend((report.unchecked_links > 0).then(|| {
        let count = report.unchecked_links;
        format!("Too many files have hard links, so the links of {count} names were not compared.")
    }));
    listed(report) + &lines.join("\n") + "\n"
}
