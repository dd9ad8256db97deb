//! The parts of the command line that are specific to Windows.

pub(crate) mod application;
mod installer;
pub(crate) mod service;

use std::{ffi::OsString, path::Path, process::ExitCode};

use anyhow::Result;
use havre_runtime::{packages::ConfiguredDisk, terminal, volume::block::ImageOpener};
use havre_windows::{
    daemon::{self, platform::WindowsPlatform},
    process::{probe, tools, watchdog},
    selftest::{self, SelftestOptions},
    storage::{disk, image},
    win32::{codepage, rights},
};

use crate::{Commands, KillArgs, SelftestArgs};

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    havre_runtime::system::script::decode_output_with(codepage::decode);
    tools::run_if_named();
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    // The daemon, the service manager and the installers use these hidden commands.
    let own = match arguments.first().and_then(|word| word.to_str()) {
        Some(havre_runtime::system::watchdog::COMMAND) => watchdog::run(&arguments[1..]),
        Some(daemon::service::COMMAND) => {
            daemon::service::run(|words| crate::run(&WindowsCommands, words))
        }
        Some(installer::COMMAND) => installer::run(&arguments),
        _ => return crate::main(&WindowsCommands),
    };
    let Err(error) = own else { return ExitCode::SUCCESS };
    eprintln!("havre: {}", terminal::describe(&error));
    havre_windows::daemon::event_log::flush();
    ExitCode::FAILURE
}

struct WindowsCommands;

impl Commands for WindowsCommands {
    type Platform = WindowsPlatform;

    const IMAGES: ImageOpener = image::SYSTEM.open;

    fn platform(&self) -> Result<WindowsPlatform> {
        Ok(WindowsPlatform::install())
    }

    fn prepare(&self, state_dir: &Path) -> Result<()> {
        rights::prepare_state(state_dir)
    }

    fn kill(&self, args: &KillArgs) -> Result<ExitCode> {
        for (pid, line) in probe::kill(&args.name, args.argregex.as_deref(), args.level)? {
            terminal::print(&format!("{pid} {}\n", terminal::line(&line)))?;
        }
        Ok(ExitCode::SUCCESS)
    }

    fn adopt(&self, disks: &[(ConfiguredDisk, Option<u64>)]) -> Result<()> {
        disk::adopt(disks)
    }

    fn selftest(&self, args: &SelftestArgs) -> Result<ExitCode> {
        let SelftestArgs { dir, address, beyond_memory, sleep, serve } = args.clone();
        selftest::run(&SelftestOptions { dir, address, beyond_memory, sleep, serve })
    }
}
