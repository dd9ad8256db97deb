//! The command line, the same on every operating system. One file per group of commands.
//!
//! Every command that concerns a running node is a client of the daemon's interface. `cluster`,
//! `config` and most of `module` work on files and need no daemon.

mod about;
mod alarm;
mod arguments;
mod checks;
mod cluster;
mod command;
mod config;
mod console;
mod daemon;
mod dialogue;
mod distribute;
pub mod documents;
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

/// Exit code of a command that failed, unless it has codes of its own.
pub const FAILURE: u8 = 1;
/// Exit code of a command line that is not understood, as clap has it.
const USAGE: u8 = 2;
/// Exit code of `state -lq` if the state is not known: 0 to 4 are states.
pub const STATE_UNKNOWN: u8 = 255;

/// The commands that differ between operating systems.
pub trait Commands {
    /// The operating system's half of the daemon.
    type Platform: Platform;

    /// Opens the images of virtual disks.
    const IMAGES: ImageOpener = |_| Err(std::io::ErrorKind::Unsupported.into());

    /// Fails if the operating system lacks something that the daemon needs.
    fn platform(&self) -> Result<Self::Platform>;

    /// Called before a command that may be the first to write into the state directory.
    fn prepare(&self, _state_dir: &Path) -> Result<()> {
        Ok(())
    }

    /// `havre kill`.
    fn kill(&self, args: &KillArgs) -> Result<ExitCode> {
        let _ = args;
        bail!("not available on this system")
    }

    /// `havre volume adopt`, for a directory that has no image yet.
    fn adopt(&self, _state_dir: &Path, _disk: &ConfiguredDisk, _size: Option<u64>) -> Result<()> {
        bail!("this system replicates a directory as it is")
    }

    /// `havre selftest`.
    fn selftest(&self, _args: &SelftestArgs) -> Result<ExitCode> {
        bail!("the self-test is for Windows; `havre demo` tries this machine")
    }

    /// `havre holder`, which only the daemon starts; `args` are the words after it.
    fn descriptor_store(&self, _args: &[OsString]) -> Result<ExitCode> {
        bail!("`havre holder` exists on Linux only")
    }
}

/// Runs the command line of this process.
pub fn main<C: Commands>(commands: &C) -> ExitCode {
    run(commands, std::env::args_os())
}

/// Runs one command line, whose first word is the program's name.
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
            // Printing fails only if the reader has gone away.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(FAILURE));
        }
    };
    trace::flush();
    match done {
        Ok(code) => code,
        Err(error) => {
            complain(&terminal::told(&error));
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
        && command.goes_to_nodes()
    {
        let names = with_client(&here, async |client| Ok(client.nodes().await?))?;
        let nodes = hosts::chosen(hosts, &names.nodes)?;
        return module::run(&here, command.clone(), Some(nodes));
    }
    if let Some(instead) = cli.command.not_remote() {
        bail!("-H is not for this command: {instead}");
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

/// Runs a command without `-H`. The commands that are matched here work on this machine only.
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
        #[cfg(windows)]
        CommandArguments::Application(command) => command.run(),
        #[cfg(windows)]
        CommandArguments::Service(command) => command.run(dir),
        command => execute_on(&command, here),
    }
}

/// Runs a command that the daemon of any node can carry out.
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

/// The daemon that a command is about.
#[derive(Debug, Clone)]
struct DaemonTarget {
    /// The state directory of this machine's daemon.
    state_dir: PathBuf,
    /// Another node, reached through this machine's daemon.
    node: Option<String>,
}

impl DaemonTarget {
    /// This machine's daemon.
    fn here(state_dir: &Path) -> Self {
        Self { state_dir: state_dir.to_owned(), node: None }
    }

    /// The same command on another node.
    fn on(&self, node: &str) -> Self {
        Self { node: Some(node.to_owned()), ..self.clone() }
    }

    /// One target for each of these nodes, or this one if there are none.
    fn on_each(&self, nodes: &[String]) -> Vec<Self> {
        if nodes.is_empty() {
            return vec![self.clone()];
        }
        nodes.iter().map(|node| self.on(node)).collect()
    }
}

fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// Runs one exchange with the daemon.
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

/// The module that is meant: the one that was named, or the only one.
async fn meant(client: &AdminClient, module: &ModuleArg) -> Result<String> {
    if let Some(name) = &module.module {
        check_name(name)?;
        return Ok(name.clone());
    }
    let snapshot = client.status().await?;
    let names: Vec<&str> = snapshot.node.modules.iter().map(|m| m.name.as_str()).collect();
    match names[..] {
        [only] => Ok(only.to_owned()),
        [] => bail!("no module is configured on this node: run `havre module config -m AM`"),
        _ => bail!("several modules are configured: name one of {} with -m", names.join(", ")),
    }
}

/// Tells on the standard error output what went wrong.
fn complain(text: &str) {
    trace::print_error(&format!("havre: {}", terminal::lines(text)));
}

#[cfg(test)]
mod tests;

#[cfg(test)]
havre_harness::install!();
