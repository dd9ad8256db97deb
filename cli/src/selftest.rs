//! The arguments of `havre selftest`. Only Windows uses the options.

use std::{net::IpAddr, path::PathBuf};

use clap::Args;

pub(super) const EXAMPLES: &str = "Run this as root or as an administrator. It needs no cluster \
    and does not affect any module. On Linux it probes the kernel's features and takes no \
    options.\nExamples:\n  havre selftest >report.txt\n  havre selftest --dir D:\\ \
    --beyond-memory --address 192.0.2.100\nExit code 0: no test failed, 1: at least one test \
    failed.";

#[derive(Debug, Clone, Args)]
pub struct SelftestArgs {
    /// Where the test creates its working folder. Preferably choose the drive that holds your data.
    /// The default is TEMP.
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// An unused IP address in this machine's network. The test adds the address, watches its
    /// announcement with pktmon, and removes it again.
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// Write more data than fits in the machine's memory, and stall the disk while the cache is
    /// full. If this test fails, the machine may freeze.
    #[arg(long)]
    pub beyond_memory: bool,
    /// Test whether the clock keeps counting while the machine sleeps. The test waits while you
    /// suspend the machine or save its state.
    #[arg(long)]
    pub sleep: bool,
    /// Serve the disk of this directory. The self-test starts a process with this option and later
    /// kills it.
    #[arg(long, hide = true)]
    pub serve: Option<PathBuf>,
}
