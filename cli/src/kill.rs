//! Arguments of `havre kill`, which the operating system's half carries out.

use clap::Args;
use havre_runtime::system::probe::KillLevel;

/// Arguments of `havre kill`.
#[derive(Debug, Clone, Args)]
pub struct KillArgs {
    /// Name of the command, as the system shows it.
    #[arg(long)]
    pub name: String,
    /// Only those whose command line matches this expression.
    #[arg(long, value_name = "EXPRESSION")]
    pub argregex: Option<String>,
    /// What to do: only list them, or send SIGTERM (15, terminate) or SIGKILL (9).
    #[arg(long, value_enum)]
    pub level: KillLevel,
}
