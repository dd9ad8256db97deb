//! The arguments of `havre selftest`, which the operating system's half carries out.

use std::{net::IpAddr, path::PathBuf};

use clap::Args;

pub(super) const EXAMPLES: &str = "As administrator. It needs no cluster, and touches no module.\n\
    Examples:\n  havre selftest >report.txt\n  \
    havre selftest --dir D:\\ --beyond-memory --address 192.0.2.100\n\
    Exit code 0: nothing failed, 1: something did.";

#[derive(Debug, Clone, Args)]
pub struct SelftestArgs {
    /// Where it works, in a folder of its own: best on the drive of your data. Default: TEMP.
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// A free address of this machine's network, to be added, announced and removed.
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// Write more than the machine has memory. If that fails, the machine may stand still.
    #[arg(long)]
    pub beyond_memory: bool,
    /// Wait while you put the machine to sleep, or save it, and see whether the clock counts that.
    #[arg(long)]
    pub sleep: bool,
    /// Be the process that the self-test kills: serve the disk of this directory.
    #[arg(long, hide = true)]
    pub serve: Option<PathBuf>,
}
