//! `havre quarantine` manages quarantined files. When a resync would overwrite or delete a file
//! that differs on this node, it saves the file in the quarantine.

use std::{
    process::ExitCode,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::Result;
use clap::{Args, Subcommand};
use havre_runtime::{
    events::time::stamp,
    terminal::{self, bytes, print},
    volume::quarantine::{QuarantineConsent, QuarantineReport},
};

use super::{DaemonTarget, ModuleArg, meant, with_client};

#[derive(Debug, Subcommand)]
pub(super) enum QuarantineCommand {
    /// List this node's quarantined files, and show why a resync is paused.
    #[command(after_help = "Examples:\n  havre quarantine list -m mymodule\n  \
        havre -H \"*\" quarantine list -m mymodule")]
    List(QuarantineListArgs),
    /// Stop reporting this node's quarantined files. They are not deleted.
    #[command(after_help = "Example: havre -H node2 quarantine acknowledge -m mymodule")]
    Acknowledge(ModuleArg),
    /// Let a paused resync replace this node's copy with the primary's.
    #[command(after_help = "Run this on the secondary. The initial sync of a new module can be \
        confirmed in advance.\nExample: havre -H node2 quarantine confirm -m mymodule")]
    Confirm(QuarantineConfirmArgs),
}

#[derive(Debug, Args)]
pub(super) struct QuarantineListArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Print the list as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct QuarantineConfirmArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Permanently overwrite and delete this node's files instead of quarantining them.
    #[arg(long)]
    discard: bool,
}

pub(super) fn run(target: &DaemonTarget, command: &QuarantineCommand) -> Result<ExitCode> {
    let text = with_client(target, async |client| match command {
        QuarantineCommand::List(args) => {
            let name = meant(&client, &args.module).await?;
            let report = client.quarantine(&name).await?;
            if args.json {
                return Ok(serde_json::to_string_pretty(&report)? + "\n");
            }
            Ok(text_of(&name, &report))
        }
        QuarantineCommand::Acknowledge(module) => {
            let count = client.acknowledge_quarantine(&meant(&client, module).await?).await?;
            Ok(match count {
                0 => "There are no unacknowledged files on this node.\n".to_owned(),
                _ => format!("Acknowledged {}. Nothing was deleted.\n", files(count)),
            })
        }
        QuarantineCommand::Confirm(args) => {
            let (consent, fate) = match args.discard {
                true => (QuarantineConsent::Discard, "overwrite or delete"),
                false => (QuarantineConsent::Quarantine, "quarantine"),
            };
            client.confirm_resync(&meant(&client, &args.module).await?, consent).await?;
            Ok(format!("Confirmed. The resync will {fate} this node's files that differ.\n"))
        }
    })?;
    print(&text).map(|()| ExitCode::SUCCESS)
}

/// Formats a number of files, as in `1 file` or `50 files`.
pub(super) fn files(count: u64) -> String {
    format!("{count} {}", if count == 1 { "file" } else { "files" })
}

fn text_of(module: &str, report: &QuarantineReport) -> String {
    let mut lines = Vec::from_iter(report.question.iter().map(|question| question.text(module)));
    for folder in &report.folders {
        let state = if folder.is_acknowledged { "acknowledged" } else { "not acknowledged" };
        lines.push(format!("{}: {}, {state}", folder.place, files(folder.entries)));
        for file in &folder.files {
            let modified = stamp(UNIX_EPOCH + Duration::from_millis(file.modified_ms));
            lines.push(format!("  {modified} {:>10}  {}", bytes(file.bytes), file.path));
        }
        let rest = folder.entries.saturating_sub(folder.files.len() as u64);
        lines.extend(
            (rest > 0).then(|| {
                format!("  and {rest} more, which are not listed here or have been deleted")
            }),
        );
    }
    if lines.is_empty() {
        lines.push(format!("No files of {module} are quarantined on this node."));
    }
    lines.iter().map(|line| format!("{}\n", terminal::line(line))).collect()
}
