//! The `havre` program on Linux: daemon, command line, demonstration.

use std::{ffi::OsString, path::Path, process::ExitCode};

use anyhow::{Context, Result, bail};
use havre_linux::{bench, demo, guard, holder, image, lab, ledger, platform, probe};
use havre_runtime::{
    block::ImageOpener,
    cli::{self, Commands, DemoArgs, KillArgs},
    events::shown,
};

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    // Hidden commands: the program starts itself with them, as a helper process or as an
    // application of the laboratory.
    let own = match arguments.first().and_then(|a| a.to_str()) {
        Some(lab::init::COMMAND) => lab::init::run(&arguments[1..]).context("lab"),
        Some(guard::COMMAND) => guard::run(&arguments[1..]),
        Some(ledger::COMMAND) => run_ledger(&arguments[1..]),
        Some(lab::farm::server::COMMAND) => run_web_server(&arguments[1..]),
        _ => return cli::main(&LinuxCommands),
    };
    match own {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("havre: {}", shown::told(&error));
            ExitCode::FAILURE
        }
    }
}

fn run_ledger(arguments: &[OsString]) -> Result<()> {
    let [file, address] = arguments else { bail!("usage: havre ledger FILE ADDRESS:PORT") };
    let address = address.to_str().and_then(|a| a.parse().ok()).context("not ADDRESS:PORT")?;
    ledger::serve(Path::new(file), address).with_context(|| file.display().to_string())
}

fn run_web_server(arguments: &[OsString]) -> Result<()> {
    let (name, address, notes) = match arguments {
        [name, address] => (name, address, None),
        [name, address, notes] => (name, address, Some(Path::new(notes))),
        _ => bail!("usage: havre lab-web NAME ADDRESS:PORT [NOTES]"),
    };
    let name = name.to_str().context("not a name")?;
    let address = address.to_str().and_then(|a| a.parse().ok()).context("not ADDRESS:PORT")?;
    lab::farm::server::serve(name, address, notes).context("web server")
}

/// The commands that differ between operating systems.
struct LinuxCommands;

impl Commands for LinuxCommands {
    type Platform = platform::LinuxPlatform;

    const FURTHER: cli::FurtherCommands = havre_console::COMMANDS;
    const IMAGES: ImageOpener = image::SYSTEM.open;

    fn platform(&self) -> Result<platform::LinuxPlatform> {
        platform::LinuxPlatform::new()
    }

    fn demo(&self, args: &DemoArgs) -> Result<ExitCode> {
        demo::run(args)
    }

    fn bench(&self, state_dir: &Path, args: &[OsString]) -> Result<ExitCode> {
        bench::run(&["bench".into()], state_dir, args)
    }

    fn lab(&self, args: &[OsString]) -> Result<ExitCode> {
        lab::command::run(args)
    }

    fn kill(&self, args: &KillArgs) -> Result<ExitCode> {
        let found = probe::signal(&args.name, args.argregex.as_deref(), args.level);
        for (pid, line) in found.map_err(anyhow::Error::msg)? {
            println!("{pid} {}", shown::line(&line));
        }
        Ok(ExitCode::SUCCESS)
    }

    fn holder(&self, args: &[OsString]) -> Result<ExitCode> {
        let [socket] = args else { bail!("holder: started by the daemon only") };
        holder::run(Path::new(socket)).with_context(|| Path::new(socket).display().to_string())?;
        Ok(ExitCode::SUCCESS)
    }
}
