//! Measures the replication table of docs/performance.md: `cargo bench --bench volume [-- DIRECTORY
//! OPTIONS]`. It does the same as `havre bench`.

use std::{ffi::OsString, path::Path, process::ExitCode};

fn main() -> ExitCode {
    let arguments: Vec<OsString> =
        std::env::args_os().skip(1).filter(|argument| argument != "--bench").collect();
    match havre_lab::bench::run(&[], Path::new("/var/lib/havre"), &arguments) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}
