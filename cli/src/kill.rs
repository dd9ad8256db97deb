//! The arguments of `havre kill`. Each operating system implements the command itself.

use clap::Args;
use havre_runtime::system::probe::KillLevel;

/// Arguments of `havre kill`.
#[derive(Debug, Clone, Args)]
pub struct KillArgs {
    /// The name of the process, as the operating system shows it.
    #[arg(long)]
    pub name: String,
    /// Select only processes whose command line matches this regular expression.
    #[arg(long, value_name = "EXPRESSION")]
    pub argregex: Option<String>,
    /// Whether to only list the processes, or to send SIGTERM (15, terminate) or SIGKILL (9).
    #[arg(long, value_enum)]
    pub level: KillLevel,
}
