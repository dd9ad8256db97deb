//! The `havre` program and all its commands. The command line is the same on every operating
//! system.
//!
//! Every command that concerns a running node is a client of the daemon's API. `cluster`, `config`
//! and most of `module` work on files and need no daemon. In these commands, a *module* is an
//! application that Havre protects.
//!
//! **Parsing and dispatch**
//! - `arguments` defines every command and the global options. `help` prints the overview.
//! - `safekit` translates SafeKit's spellings before they are parsed.
//! - This file dispatches a parsed command. `hosts` runs it on other nodes (`-H`).
//! - [`documents`] generates the command reference, the manual pages and the shell completions.
//!
//! **Setting up**
//! - `setup` is the guided setup. `dialogue` asks its questions on the terminal.
//! - `cluster` creates and joins a cluster. `module` creates, installs and removes modules.
//! - `distribute` applies a module's configuration on its nodes.
//! - `config` checks and shows configuration files. `lone` checks a module without a `cluster.xml`.
//! - `volume` manages virtual disks. `console` and `alarm` configure the web console and the
//!   alarms.
//!
//! **Operating modules**
//! - `command` and `together` start, stop and switch over one module or several.
//! - `evacuate` moves all applications off a node. `farm` explains and drains a farm.
//! - `checks` sets resources and maintenance switches, and reads the restart limit.
//! - `verify` compares the two copies. `quarantine` handles the files that a resync has saved.
//! - `backup` makes and restores restore points.
//!
//! **Observing**
//! - `state` shows the state of the modules. `wait` waits for a state.
//! - `log` shows the logs. `text` writes to a module's log.
//! - `snapshot` collects an archive for support. `about` describes the installation.
//! - `drill` proves an installed mirror.
//! - `whatif` simulates faults on the site's configuration.
//!
//! **Services and operating systems**
//! - `daemon` and `witness` run the two services.
//! - `linux` and `windows` are the entry points. Each implements [`Commands`], the commands that
//!   differ between operating systems. `kill` and `selftest` define the arguments for two of them.
//!
//! # How is a command added?
//!
//! 1. Add a variant to `CommandArguments` in `arguments.rs`. Its doc comment is the help text,
//!    whose first paragraph must be shorter than 80 characters. Its `after_help` must contain an
//!    example that begins with `havre `.
//! 2. Put its arguments and the function that runs it in the file of its group, or in a new file.
//! 3. Add its arm in this file: to `execute_on` if any node's daemon can execute the command, or to
//!    `execute_locally` if it works only on this machine.
//! 4. If `-H` may send it to other nodes, list it in `not_remote` in `hosts.rs`.
//! 5. Add its name to a group in `GROUPS` in `help.rs`.
//! 6. Run `cargo xtask docs` to regenerate the reference.

mod about;
mod alarm;
mod arguments;
mod backup;
mod checks;
mod cluster;
mod command;
mod config;
mod console;
mod daemon;
mod dialogue;
mod distribute;
pub mod documents;
mod drill;
mod evacuate;
mod farm;
mod help;
mod hosts;
mod kill;
#[cfg(target_os = "linux")]
pub mod linux;
mod log;
mod lone;
mod module;
mod quarantine;
mod safekit;
mod selftest;
mod setup;
mod snapshot;
mod state;
mod text;
mod together;
mod verify;
mod volume;
mod wait;
#[cfg(all(target_os = "linux", feature = "lab"))]
mod whatif;
#[cfg(windows)]
pub mod windows;
mod witness;

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Result, bail};
use havre_core::{checks_record::MaintenanceSwitch, effect::ModuleCommand};
use havre_runtime::{
    api::{client::AdminClient, routes::checks::LoopCommand},
    events::trace,
    node::daemon::Platform,
    packages::{ConfiguredDisk, check_name},
    terminal,
    volume::block::ImageOpener,
};

use self::arguments::{CommandArguments, CommandLine, ModuleArg};
pub use self::{kill::KillArgs, selftest::SelftestArgs};

/// The exit code of a failed command, unless the command defines its own codes.
pub const FAILURE: u8 = 1;
/// The exit code for an invalid command line, which is the same as clap's.
const USAGE: u8 = 2;
/// The exit code of `state -lq` if the state is unknown. The codes 0 to 4 stand for states.
pub const STATE_UNKNOWN: u8 = 255;

/// The commands that differ between operating systems.
pub trait Commands {
    /// The part of the daemon that is specific to the operating system.
    type Platform: Platform;

    /// Opens the images of virtual disks.
    const IMAGES: ImageOpener = |_| Err(std::io::ErrorKind::Unsupported.into());

    /// Creates the platform. Fails if the operating system lacks something that the daemon needs.
    fn platform(&self) -> Result<Self::Platform>;

    /// Called before a command that may be the first to write into the state directory.
    fn prepare(&self, _state_dir: &Path) -> Result<()> {
        Ok(())
    }

    /// Runs `havre kill`.
    fn kill(&self, args: &KillArgs) -> Result<ExitCode> {
        let _ = args;
        bail!("not available on this system")
    }

    /// Runs `havre volume adopt` for directories that have no image yet, each with its size.
    fn adopt(&self, _disks: &[(ConfiguredDisk, Option<u64>)]) -> Result<()> {
        bail!("this system replicates directories directly and needs no virtual disk for them")
    }

    /// Runs `havre volume maintain`. `words` are a program and its arguments.
    fn maintain(&self, _directories: &[PathBuf], _words: &[OsString]) -> Result<ExitCode> {
        bail!("Havre hides no file system on this system: run the tool directly")
    }

    /// Runs `havre selftest`.
    fn selftest(&self, _args: &SelftestArgs) -> Result<ExitCode> {
        bail!("the self-test is for Windows; use `havre demo` to test this machine")
    }

    /// Runs `havre holder`, a helper process that keeps the mounts' descriptors open while the
    /// daemon restarts. Only the daemon starts it. `args` are the arguments after `holder`.
    fn descriptor_store(&self, _args: &[OsString]) -> Result<ExitCode> {
        bail!("`havre holder` exists on Linux only")
    }
}

/// Runs the command line of this process.
pub fn main<C: Commands>(commands: &C) -> ExitCode {
    run(commands, std::env::args_os())
}

/// Runs one command line, whose first argument is the program's name.
pub fn run<C: Commands>(commands: &C, words: impl IntoIterator<Item = OsString>) -> ExitCode {
    let words = match safekit::translated(words) {
        Ok(words) => words,
        Err(why) => {
            complain(&why.to_string());
            return ExitCode::from(USAGE);
        }
    };
    let done = match CommandLine::of(&words) {
        Ok(cli) => execute(commands, cli),
        Err(error) => {
            // Printing fails only if the output has been closed.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(FAILURE));
        }
    };
    trace::flush();
    match done {
        Ok(code) => code,
        Err(error) => {
            complain(&terminal::describe(&error));
            ExitCode::from(FAILURE)
        }
    }
}

fn execute<C: Commands>(commands: &C, cli: CommandLine) -> Result<ExitCode> {
    if matches!(
        cli.command,
        CommandArguments::Daemon(_)
            | CommandArguments::Witness(_)
            | CommandArguments::Cluster(_)
            | CommandArguments::Setup(_)
            | CommandArguments::Console(_)
            | CommandArguments::Alarm(_)
            | CommandArguments::Module(module::ModuleSubcommand::Install { .. })
    ) {
        commands.prepare(&cli.state_dir)?;
    }
    let here = DaemonTarget::here(&cli.state_dir);
    let Some(hosts) = &cli.hosts else { return execute_locally(commands, cli.command, &here) };
    if let CommandArguments::Module(command) = &cli.command
        && command.sends_configuration()
    {
        let names = with_client(&here, async |client| Ok(client.nodes().await?))?;
        let nodes = hosts::chosen(hosts, &names.nodes)?;
        return module::run(&here, command.clone(), Some(nodes));
    }
    if let Some(instead) = cli.command.not_remote() {
        bail!("this command does not support -H: {instead}");
    }
    let names = with_client(&here, async |client| Ok(client.nodes().await?))?;
    let nodes = hosts::chosen(hosts, &names.nodes)?;
    if nodes.len() > 1
        && let Some(done) = hosts::on_several(&cli.command, &here, &nodes)
    {
        return done;
    }
    hosts::on_each(&nodes, |node| execute_on(&cli.command, &here.on(node)))
}

/// Runs a command that was given without `-H`. The commands in this function's `match` work only on
/// this machine. All others are passed to `execute_on`.
fn execute_locally<C: Commands>(
    commands: &C,
    command: CommandArguments,
    here: &DaemonTarget,
) -> Result<ExitCode> {
    let dir = here.state_dir.as_path();
    match command {
        CommandArguments::Setup(command) => block_on(command.run(dir)),
        CommandArguments::Console(command) => block_on(command.run(dir)),
        CommandArguments::Alarm(command) => block_on(command.run(dir)),
        CommandArguments::Daemon(args) => daemon::run(commands, dir, &args),
        CommandArguments::Witness(args) => {
            trace::start(args.trace);
            witness::run(dir, &args, &commands.platform()?)
        }
        CommandArguments::Backup(command) => backup::run(here, command),
        CommandArguments::Cluster(command) => cluster::run(dir, command),
        CommandArguments::Config(command) => config::run(dir, command),
        CommandArguments::Volume(command) => volume::run(commands, dir, &command),
        CommandArguments::Snapshot(args) => snapshot::run(here, &args),
        CommandArguments::Version => about::version(),
        CommandArguments::Paths => about::paths(dir),
        CommandArguments::Run(args) => about::run(dir, &args.words),
        CommandArguments::Kill(args) => commands.kill(&args),
        CommandArguments::Completions(args) => documents::completions(&args),
        CommandArguments::Selftest(args) => commands.selftest(&args),
        CommandArguments::Holder(args) => commands.descriptor_store(&args.words),
        CommandArguments::CountFiles(scan) => Ok(scan.print().map(|()| ExitCode::SUCCESS)?),
        #[cfg(all(target_os = "linux", feature = "lab"))]
        CommandArguments::Demo(args) => havre_lab::demo::run(&args),
        #[cfg(all(target_os = "linux", feature = "lab"))]
        CommandArguments::Bench(args) => havre_lab::bench::run(&["bench".into()], dir, &args.words),
        #[cfg(all(target_os = "linux", feature = "lab"))]
        CommandArguments::Lab(args) => havre_lab::command::run(&args.words),
        #[cfg(all(target_os = "linux", feature = "lab"))]
        CommandArguments::Whatif(args) => whatif::run(dir, &args),
        #[cfg(windows)]
        CommandArguments::Application(command) => command.run(),
        #[cfg(windows)]
        CommandArguments::Service(command) => command.run(dir),
        command => execute_on(&command, here),
    }
}

/// Runs a command that the daemon of any node can execute.
fn execute_on(command: &CommandArguments, target: &DaemonTarget) -> Result<ExitCode> {
    let module_command = |args: &command::ModuleCommandArgs, module_command| {
        together::give(target, &[], args, module_command)
    };
    match command {
        CommandArguments::Module(command) => module::run(target, command.clone(), None),
        CommandArguments::Start(args) => module_command(args, ModuleCommand::Start),
        CommandArguments::Prim(args) => command::prim(target, args),
        CommandArguments::Second(args) => command::second(target, args),
        CommandArguments::Stop(args) => module_command(args, ModuleCommand::Stop),
        CommandArguments::Shutdown(args) => command::shutdown(target, &[], args),
        CommandArguments::Evacuate(args) => evacuate::run(target, args),
        CommandArguments::Drill(args) => drill::run(target, args),
        CommandArguments::Swap(args) => module_command(args, ModuleCommand::Swap),
        CommandArguments::Restart(args) => module_command(args, ModuleCommand::Restart),
        CommandArguments::Stopstart(args) => module_command(args, ModuleCommand::StopStart),
        CommandArguments::Forcestop(args) => module_command(args, ModuleCommand::ForceStop),
        CommandArguments::Get(args) => checks::get(target, args),
        CommandArguments::Set(args) => checks::set(target, args),
        CommandArguments::Errd(command) => checks::errd(target, command),
        CommandArguments::Checker(args) => checks::switch(target, args, MaintenanceSwitch::Checker),
        CommandArguments::Failover(args) => {
            checks::switch(target, args, MaintenanceSwitch::Failover)
        }
        CommandArguments::Boot(args) => checks::switch(target, args, MaintenanceSwitch::Boot),
        CommandArguments::Incloop(args) => {
            checks::restart_limit(target, args, LoopCommand::IncLoop)
        }
        CommandArguments::Resetloop(args) => {
            checks::restart_limit(target, args, LoopCommand::ResetLoop)
        }
        CommandArguments::Checkloop(args) => {
            checks::restart_limit(target, args, LoopCommand::CheckLoop)
        }
        CommandArguments::Farm(command) => farm::run(target, command),
        CommandArguments::Verify(args) => verify::run(target, args),
        CommandArguments::Quarantine(command) => quarantine::run(target, command),
        CommandArguments::State(args) => state::run(target, args),
        CommandArguments::Waitstate(args) => wait::state(target, args),
        CommandArguments::Waitstart(args) => wait::start(target, args),
        CommandArguments::Waitstop(args) => wait::stop(target, args),
        CommandArguments::Log(args) => log::run(target, args),
        CommandArguments::Logsave(args) => log::save(target, args),
        CommandArguments::Cmdlog(args) => log::commands(target, args),
        CommandArguments::Printi(args) => text::run(target, args, 'I'),
        CommandArguments::Printe(args) => text::run(target, args, 'E'),
        CommandArguments::Printw(args) => text::run(target, args, 'W'),
        CommandArguments::Level { module: _ } => about::level(target),
        _ => bail!("this command works on the local machine only"),
    }
}

/// The daemon to which a command is sent.
#[derive(Debug, Clone)]
struct DaemonTarget {
    /// The state directory of this machine's daemon.
    state_dir: PathBuf,
    /// The node that executes the command, or `None` for this machine. A command for another node
    /// is forwarded by this machine's daemon.
    node: Option<String>,
}

impl DaemonTarget {
    /// Returns the target for this machine's daemon.
    fn here(state_dir: &Path) -> Self {
        Self { state_dir: state_dir.to_owned(), node: None }
    }

    /// Returns the target for another node.
    fn on(&self, node: &str) -> Self {
        Self { node: Some(node.to_owned()), ..self.clone() }
    }

    /// Returns a target for each of the given nodes, or only `self` if `nodes` is empty.
    fn on_each(&self, nodes: &[String]) -> Vec<Self> {
        if nodes.is_empty() {
            return vec![self.clone()];
        }
        nodes.iter().map(|node| self.on(node)).collect()
    }
}

fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    // With a trait object, tokio's scheduler is not compiled again for each command.
    let work: std::pin::Pin<Box<dyn Future<Output = _>>> = Box::pin(work);
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// Runs `exchange` with an API client for the target's daemon.
fn with_client<T>(
    target: &DaemonTarget,
    exchange: impl AsyncFnOnce(AdminClient) -> Result<T>,
) -> Result<T> {
    let client = AdminClient::of(&target.state_dir);
    block_on(exchange(match &target.node {
        Some(node) => client.on_node(node),
        None => client,
    }))
}

/// Returns the name of the module that was given on the command line. If none was given and the
/// node has only one module, returns that module's name.
async fn meant(client: &AdminClient, module: &ModuleArg) -> Result<String> {
    if let Some(name) = &module.module {
        check_name(name)?;
        return Ok(name.clone());
    }
    let snapshot = client.status().await?;
    let names: Vec<&str> = snapshot.node.modules.iter().map(|m| m.name.as_str()).collect();
    match names[..] {
        [only] => Ok(only.to_owned()),
        [] => bail!("no module is configured on this node: run `havre module config -m NAME`"),
        _ => bail!("several modules are configured: name one of {} with -m", names.join(", ")),
    }
}

/// Prints an error message to standard error.
fn complain(text: &str) {
    trace::print_error(&format!("havre: {}", terminal::lines(text)));
}

#[cfg(test)]
mod tests;

#[cfg(test)]
havre_harness::install!();
