//! Measures the cost of a farm and of its packet filter, compared with other load balancers and
//! filters. Run it as root: `cargo bench --bench farm [-- PART...] [ROUNDS]`.
//!
//! | part | measures |
//! |---|---|
//! | `program` | nanoseconds per packet in the XDP program, with `BPF_PROG_TEST_RUN` |
//! | `cable` | packets per second over a veth pair, compared with nftables, xt_cluster and others |
//! | `switch` | the time to replace a filter table |
//! | `http` | requests per second of two web servers, as a farm and behind HAProxy and nginx |
//! | `user` | requests per second with the filter in user mode, beside the XDP program |
//! | `death` | how long the clients of a failed node are without service |
//! | `hogs` | whether live nodes are declared lost while all CPUs are busy for a minute |
//!
//! Each round measures every variant once, and the tables show the medians over all rounds. The
//! results are in docs/performance.md.

mod cable;
mod death;
mod hogs;
mod http;
mod program;
mod subject;
mod switch;
mod trivial;

use std::process::{Command, Stdio};

use anyhow::Result;
use havre_lab::machines::Lab;
use havre_linux::network::xdp::bpffs;

const PARTS: [&str; 7] = ["program", "cable", "switch", "http", "user", "death", "hogs"];

fn main() -> Result<()> {
    let arguments: Vec<String> =
        std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let rounds = arguments.iter().find_map(|argument| argument.parse().ok()).unwrap_or(5);
    let wanted = |part: &str| {
        arguments.iter().any(|w| w == part)
            || !arguments.iter().any(|w| PARTS.contains(&w.as_str()))
    };
    if !rustix::process::geteuid().is_root() {
        println!("skipped: needs root");
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    let program = std::path::Path::new(env!("CARGO_BIN_EXE_havre"));
    // The laboratory has its own network namespace, so the host's network is not affected.
    let lab = Lab::new(directory.path(), program, 0)?;
    let bpffs = bpffs::mount(directory.path())?;
    let done: anyhow::Result<()> = (|| {
        if wanted("program") {
            lab.as_client(|| program::print(rounds, &bpffs))?;
        }
        if wanted("cable") {
            cable::print(rounds, &bpffs)?;
        }
        if wanted("switch") {
            switch::print(rounds)?;
        }
        if wanted("http") {
            http::print(rounds, program)?;
        }
        if wanted("user") {
            http::print_user_mode(rounds, program)?;
        }
        if wanted("death") {
            death::print(rounds, program)?;
        }
        if wanted("hogs") {
            hogs::print(program)?;
        }
        Ok(())
    })();
    let unmounted = bpffs::unmount(directory.path());
    done?;
    Ok(unmounted?)
}

/// Returns whether a program is installed. `version` is the option that makes the program print its
/// version and exit.
fn is_installed(program: &str, version: &str) -> bool {
    let mut command = Command::new(program);
    let result = command.arg(version).stdout(Stdio::null()).stderr(Stdio::null()).status();
    result.is_ok_and(|status| status.success())
}

/// Returns the median. For an even count, it returns the greater of the two middle values.
fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied().unwrap_or(f64::NAN)
}
