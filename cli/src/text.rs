//! `havre printi`, `printe` and `printw` let scripts and operators write to a module's log.

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;

use super::{DaemonTarget, ModuleArg, meant, with_client};

#[derive(Debug, Clone, Args)]
pub(super) struct PrintArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// The message. Several arguments are joined with spaces.
    #[arg(required = true, value_name = "TEXT")]
    words: Vec<String>,
}

/// Writes the message with the given level: `I` (information, shown only with `-A`), `E` (event) or
/// `W` (warning).
pub(super) fn run(target: &DaemonTarget, args: &PrintArgs, level: char) -> Result<ExitCode> {
    with_client(target, async |client| {
        let module = meant(&client, &args.module).await?;
        client.print(&module, level, &args.words.join(" ")).await?;
        Ok(ExitCode::SUCCESS)
    })
}
