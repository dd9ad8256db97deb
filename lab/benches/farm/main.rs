//! What a farm and its packet filter cost, beside their rivals:
//! `cargo bench --bench farm [-- PART...] [ROUNDS]`, as root.
//!
//! | part | measures |
//! |---|---|
//! | `program` | nanoseconds per packet, by `BPF_PROG_TEST_RUN` |
//! | `cable` | packets per second over a virtual cable, and of nftables, xt_cluster and others |
//! | `switch` | the change of a table |
//! | `http` | requests per second of two web servers, and behind HAProxy and nginx |
//! | `death` | how long the clients of a node that dies are without service |
//! | `hogs` | false losses while all processors are busy for a minute |
//!
//! Rounds go over all columns before the next begins; medians count. docs/performance.md has the
//! results.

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

const PARTS: [&str; 6] = ["program", "cable", "switch", "http", "death", "hogs"];

fn main() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).filter(|word| word != "--bench").collect();
    let rounds = words.iter().find_map(|word| word.parse().ok()).unwrap_or(5);
    let wanted = |part: &str| {
        words.iter().any(|w| w == part) || !words.iter().any(|w| PARTS.contains(&w.as_str()))
    };
    if !rustix::process::geteuid().is_root() {
        println!("skipped: needs root");
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    let program = std::path::Path::new(env!("CARGO_BIN_EXE_havre"));
    // A network of its own, so that nothing outside is touched.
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

/// Whether a program is installed; `version` makes it say its version and nothing else.
fn is_installed(program: &str, version: &str) -> bool {
    let mut command = Command::new(program);
    let said = command.arg(version).stdout(Stdio::null()).stderr(Stdio::null()).status();
    said.is_ok_and(|status| status.success())
}

/// The middle of some figures; of an even number the upper of the two in the middle.
fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures.get(figures.len() / 2).copied().unwrap_or(f64::NAN)
}
