//! The parts of the command line that are specific to Linux.

use std::{
    ffi::OsString,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context, Result, bail, ensure};
use havre_linux::{
    daemon::platform::{self, features::FEATURES},
    process::{probe, watchdog},
    storage::{descriptor_store, image, volume::uncovering::uncovered},
};
use havre_runtime::{terminal, volume::block::ImageOpener};

use crate::{Commands, FAILURE, KillArgs, SelftestArgs};

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    // To run a helper process, the program starts itself again with one of these hidden commands.
    let own = match arguments.first().and_then(|word| word.to_str()) {
        Some(watchdog::COMMAND) => watchdog::run(&arguments[1..]),
        #[cfg(feature = "lab")]
        Some(word) if let Some(run) = havre_lab::helpers::named(word) => run(&arguments[1..]),
        _ => return crate::main(&LinuxCommands),
    };
    match own {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("havre: {}", terminal::describe(&error));
            ExitCode::FAILURE
        }
    }
}

/// Runs a program that the administrator has named, and returns its exit code. The working
/// directory is entered again, because another mount may be visible there now.
pub(crate) fn run_users_program(words: &[OsString], working_directory: &Path) -> Result<ExitCode> {
    let (program, arguments) = words.split_first().context("name a program after --")?;
    let status = Command::new(program).args(arguments).current_dir(working_directory).status();
    let status = status.with_context(|| format!("cannot start {}", program.display()))?;
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(FAILURE)))
}

/// The Linux implementation of the commands that differ between operating systems.
struct LinuxCommands;

impl Commands for LinuxCommands {
    type Platform = platform::LinuxPlatform;

    const IMAGES: ImageOpener = image::SYSTEM.open;

    fn platform(&self) -> Result<platform::LinuxPlatform> {
        platform::LinuxPlatform::new()
    }

    fn kill(&self, args: &KillArgs) -> Result<ExitCode> {
        let found = probe::signal(&args.name, args.argregex.as_deref(), args.level);
        for (pid, line) in found? {
            println!("{pid} {}", terminal::line(&line));
        }
        Ok(ExitCode::SUCCESS)
    }

    fn maintain(&self, directories: &[PathBuf], words: &[OsString]) -> Result<ExitCode> {
        let working_directory = std::env::current_dir()?;
        uncovered(directories, || run_users_program(words, &working_directory))
    }

    fn selftest(&self, args: &SelftestArgs) -> Result<ExitCode> {
        let SelftestArgs { dir, address, beyond_memory, sleep, serve } = args;
        ensure!(
            dir.is_none() && address.is_none() && !beyond_memory && !sleep && serve.is_none(),
            "the options of the self-test are for Windows: run `havre selftest` without them"
        );
        let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        terminal::say(format!("Linux {} on {}", release.trim(), std::env::consts::ARCH))?;
        let (mut failed, mut limited) = (0, 0);
        for feature in &FEATURES {
            let (word, text) = match feature.check() {
                Ok(()) => ("passed", feature.name.to_owned()),
                Err(missing) if feature.is_required() => {
                    failed += 1;
                    ("FAILED", missing.to_string())
                }
                Err(missing) => {
                    limited += 1;
                    ("limited", missing.to_string())
                }
            };
            terminal::say(format!("{word:<9}{text}"))?;
        }
        let passed = FEATURES.len() - failed - limited;
        terminal::say(format!(
            "{passed} passed, {limited} limited, {failed} failed. A witness needs none of these \
             features."
        ))?;
        Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn descriptor_store(&self, args: &[OsString]) -> Result<ExitCode> {
        let [socket] = args else {
            bail!("holder is an internal command: only the daemon may start it")
        };
        descriptor_store::run(Path::new(socket))
            .with_context(|| Path::new(socket).display().to_string())?;
        Ok(ExitCode::SUCCESS)
    }
}
