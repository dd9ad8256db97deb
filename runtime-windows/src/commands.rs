//! The command line on Windows: what it adds to that of every system, and what it lacks.

use std::{ffi::OsString, path::Path, process::ExitCode};

use anyhow::{Result, bail};
use clap::{ArgMatches, FromArgMatches, Subcommand};
use havre_runtime::{
    block::ImageOpener,
    cli::{self, Commands, ConfiguredDisk, DemoArgs, FurtherCommands, KillArgs},
    events::shown,
};

use crate::{
    application, codepage, disk, guard, image, platform::WindowsPlatform, probe, rights, service,
    terminal, tools,
};

#[derive(Debug, Subcommand)]
enum WindowsArguments {
    /// For scripts of modules: start, stop or check the services of an application.
    Application(application::ApplicationCommand),
    /// Install, restart or remove the Windows service "Havre".
    #[command(subcommand)]
    Service(service::ServiceCommand),
}

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    havre_runtime::script::decode_output_with(codepage::decode);
    havre_console::SET_ECHO.get_or_init(|| terminal::set_echo);
    tools::run_if_named();
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    // Hidden commands, with which the daemon and the service manager start this program.
    let own = match arguments.first().and_then(|word| word.to_str()) {
        Some(havre_runtime::guard::COMMAND) => guard::run(&arguments[1..]),
        Some(service::COMMAND) => service::run(),
        _ => return cli::main(&WindowsCommands),
    };
    let Err(error) = own else { return ExitCode::SUCCESS };
    eprintln!("havre: {}", shown::told(&error));
    crate::event_log::flush();
    ExitCode::FAILURE
}

fn further(state_dir: &Path, matches: &ArgMatches) -> Result<ExitCode> {
    if !matches.subcommand_name().is_some_and(WindowsArguments::has_subcommand) {
        rights::prepare_state(state_dir)?;
        return (havre_console::COMMANDS.run)(state_dir, matches);
    }
    match WindowsArguments::from_arg_matches(matches)? {
        WindowsArguments::Application(command) => command.run(),
        WindowsArguments::Service(command) => command.run(state_dir),
    }
}

fn declare(havre: clap::Command) -> clap::Command {
    let all = WindowsArguments::augment_subcommands((havre_console::COMMANDS.declare)(havre));
    let hide = |all: clap::Command, name| all.mut_subcommand(name, |command| command.hide(true));
    ["demo", "bench", "lab"].into_iter().fold(all, hide)
}

fn linux_only(command: &str) -> Result<ExitCode> {
    bail!("`havre {command}` needs Linux; `havre selftest` tries this machine")
}

pub(crate) struct WindowsCommands;

impl Commands for WindowsCommands {
    type Platform = WindowsPlatform;

    const FURTHER: FurtherCommands =
        FurtherCommands { declare, run: further, ..havre_console::COMMANDS };
    const IMAGES: ImageOpener = image::SYSTEM.open;

    fn platform(&self) -> Result<WindowsPlatform> {
        Ok(WindowsPlatform::new())
    }

    fn prepare(&self, state_dir: &Path) -> Result<()> {
        rights::prepare_state(state_dir)
    }

    fn kill(&self, args: &KillArgs) -> Result<ExitCode> {
        for (pid, line) in probe::kill(args).map_err(anyhow::Error::msg)? {
            cli::print(&format!("{pid} {}\n", shown::line(&line)))?;
        }
        Ok(ExitCode::SUCCESS)
    }

    fn adopt(&self, state_dir: &Path, disk: &ConfiguredDisk, size: Option<u64>) -> Result<()> {
        disk::adopt(state_dir, disk, size)
    }

    fn selftest(&self, args: &cli::SelftestArgs) -> Result<ExitCode> {
        crate::selftest::run(args)
    }

    fn demo(&self, _: &DemoArgs) -> Result<ExitCode> {
        linux_only("demo")
    }

    fn bench(&self, _: &Path, _: &[OsString]) -> Result<ExitCode> {
        linux_only("bench")
    }

    fn lab(&self, _: &[OsString]) -> Result<ExitCode> {
        linux_only("lab")
    }

    fn holder(&self, _: &[OsString]) -> Result<ExitCode> {
        linux_only("holder")
    }
}
