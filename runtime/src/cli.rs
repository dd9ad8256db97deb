//! The command line, the same on every operating system. One file per group of commands.
//!
//! Every command that concerns a running node is a client of the daemon's interface. `cluster`,
//! `config` and most of `module` work on files and need no daemon.

mod about;
mod checks;
mod cluster;
mod config;
mod daemon;
pub mod dialogue;
mod distribute;
pub mod documents;
mod evacuate;
mod farm;
mod further;
mod hosts;
mod kill;
mod log;
mod lone;
mod module;
mod order;
mod quarantine;
mod safekit;
#[cfg(test)]
pub(crate) mod samples;
mod selftest;
mod snapshot;
mod state;
mod text;
mod together;
mod verify;
mod volume;
mod wait;
mod witness;

pub use self::{
    further::FurtherCommands,
    kill::{KillArgs, KillLevel},
    selftest::SelftestArgs,
    state::bytes,
    volume::ConfiguredDisk,
};

use std::{
    ffi::OsString,
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Result, bail};
use clap::{Args, FromArgMatches, Parser, Subcommand};

use havre_core::{checks_record::MaintenanceSwitch, effect::ModuleOrder};

use crate::{
    admin::{api::checks::LoopCommand, client::AdminClient},
    block::ImageOpener,
    daemon::Platform,
    events::{shown, trace},
    modules::check_name,
};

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

    /// The commands of crates above this one.
    const FURTHER: FurtherCommands = FurtherCommands::NONE;

    /// Opens the images of virtual disks.
    const IMAGES: ImageOpener = |_| Err(std::io::ErrorKind::Unsupported.into());

    /// Fails if the operating system lacks something that the daemon needs.
    fn platform(&self) -> Result<Self::Platform>;

    /// Called before a command that may be the first to write into the state directory.
    fn prepare(&self, _state_dir: &Path) -> Result<()> {
        Ok(())
    }

    /// `havre demo`.
    fn demo(&self, args: &DemoArgs) -> Result<ExitCode>;

    /// `havre bench`; `args` are the words after it.
    fn bench(&self, state_dir: &Path, args: &[OsString]) -> Result<ExitCode>;

    /// `havre lab`; `args` are the words after it.
    fn lab(&self, args: &[OsString]) -> Result<ExitCode>;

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
    fn holder(&self, args: &[OsString]) -> Result<ExitCode>;
}

/// High availability for applications: two nodes, one service, no lost write.
#[derive(Debug, Parser)]
#[command(name = "havre", version, max_term_width = 100, after_help = EXAMPLES)]
struct CommandLine {
    /// Where this node keeps its state; each daemon on a machine needs one of its own.
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = "HAVRE_STATE_DIR",
        default_value_os_t = crate::host::state_dir()
    )]
    state_dir: PathBuf,
    /// Do it on these nodes instead of this one: names separated by commas, or "*" for all.
    #[arg(short = 'H', long = "hosts", global = true, value_name = "NODES")]
    hosts: Option<String>,
    #[command(subcommand)]
    command: CommandArguments,
}

const EXAMPLES: &str = "\
Examples, from nothing to a running pair:
  havre config check cluster.xml mymodule/conf/userconfig.xml
  havre cluster init --config cluster.xml --node node1      on node1; then copy the bundle
  havre cluster join havre-node2.bundle                     on node2
  systemctl start havre   (Windows: net start Havre)        on both
  havre module install -m mymodule mymodule/                on node1
  havre module config -m mymodule                           on node1, for both
  havre prim -m mymodule                                    where the data are right
  havre second -m mymodule                                  on the other
  havre state";

#[derive(Debug, Subcommand)]
enum CommandArguments {
    /// Run the daemon of this node (usually started by the service manager).
    #[command(after_help = "Usually: systemctl start havre (Windows: net start Havre)\n\
        Example: havre --state-dir /tmp/node1 daemon --admin-port 9454 --health-port off")]
    Daemon(daemon::DaemonArgs),
    /// Make a cluster, join one, or show it.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Write and install modules, apply their configuration, list them.
    #[command(subcommand)]
    Module(module::ModuleCommand),
    /// Check configuration files.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Make, enlarge and list virtual disks: whole ones, and those beneath directories on Windows.
    #[command(subcommand)]
    Volume(volume::VolumeCommand),
    /// Start a module; its role follows from the data.
    #[command(after_help = "Examples:\n  havre start -m mymodule\n  havre start --all")]
    Start(order::OrderArgs),
    /// Start a module as primary: its data are taken as right.
    #[command(
        after_help = "Needed once, on the node whose data are right, when a module is new. Later \
        it makes an\nolder copy win too: what only the other node wrote is then quarantined \
        there.\n\
        Examples:\n  havre prim -m mymodule\n  havre prim --force -m mymodule    \
        accept a half-copied copy too"
    )]
    Prim(order::PrimArgs),
    /// Start a module as secondary. It waits for its primary if need be.
    #[command(after_help = "Example: havre second -m mymodule")]
    Second(order::FullArgs),
    /// Stop a module: application, virtual address and replication.
    #[command(after_help = "Examples:\n  havre stop -m mymodule\n  havre stop --all\n  \
        havre -H \"*\" stop -m mymodule    the primary first, both copies equal")]
    Stop(order::OrderArgs),
    /// Stop every module of this node, and wait until all are stopped.
    #[command(after_help = "Those with boot=\"auto\" start again with the daemon.\n\
        Example: havre shutdown\nExit code 0: all are stopped, 2: not within the time.")]
    Shutdown(order::ShutdownArgs),
    /// Empty this node before a reboot: move its applications away, and stop its modules.
    #[command(after_help = evacuate::EXAMPLES)]
    Evacuate(evacuate::EvacuateArgs),
    /// Exchange the roles of the two nodes.
    #[command(after_help = "Examples:\n  havre swap -m mymodule\n  \
        havre swap --all    every module that is primary here goes to the other node")]
    Swap(order::OrderArgs),
    /// Stop and start the application in place, without failover.
    #[command(after_help = "Example: havre restart -m mymodule")]
    Restart(order::OrderArgs),
    /// Stop a module and start it again; a primary thereby fails over.
    #[command(after_help = "Example: havre stopstart -m mymodule")]
    Stopstart(order::OrderArgs),
    /// Stop a module even if its scripts fail or hang.
    #[command(after_help = "Example: havre forcestop -m mymodule")]
    Forcestop(order::OrderArgs),
    /// Show the state of a resource.
    #[command(after_help = checks::GET_EXAMPLES)]
    Get(checks::GetArgs),
    /// Set a resource: what a checker of your own found.
    #[command(after_help = checks::SET_EXAMPLES)]
    Set(checks::SetArgs),
    /// Switch the watching of processes and services on and off, or list them.
    #[command(subcommand)]
    Errd(checks::ErrdCommand),
    /// Switch all checkers on or off, except those of processes and services (see `errd`).
    #[command(after_help = format!("{}\nExample: havre checker off -m mymodule",
        checks::SWITCH_HELP))]
    Checker(checks::SwitchArgs),
    /// Allow or forbid a secondary to take over by itself.
    #[command(after_help = "Do it on every node. Example: havre -H \"*\" failover off -m mymodule")]
    Failover(checks::SwitchArgs),
    /// Choose whether a module starts with the daemon, unless `<service boot="...">` decides it.
    #[command(after_help = "Examples:\n  havre boot on -m mymodule\n  \
        havre boot status -m mymodule")]
    Boot(checks::SwitchArgs),
    /// Count one detection that your own handler repairs.
    #[command(after_help = "Example: havre incloop -m mymodule -i myhandler\n\
        Exit code 0: go on, 1: the limit (maxloop) is reached, 2: not known.")]
    Incloop(checks::LoopArgs),
    /// Forget the detections that were counted.
    #[command(after_help = "Example: havre resetloop -m mymodule\n\
        Exit code 0: done, 2: not known.")]
    Resetloop(checks::LoopArgs),
    /// Show the detections that were counted.
    #[command(after_help = "Example: havre checkloop -m mymodule\n\
        Exit code 0: go on, 1: the limit (maxloop) is reached, 2: not known.")]
    Checkloop(checks::LoopArgs),
    /// Say which node of a farm takes a client, or empty a node.
    #[command(subcommand)]
    Farm(farm::FarmCommand),
    /// List or acknowledge the files that a resync has quarantined, or confirm a paused resync.
    #[command(subcommand)]
    Quarantine(quarantine::QuarantineCommand),
    /// Compare the two copies while the application runs, and repair differences.
    #[command(after_help = verify::EXAMPLES)]
    Verify(verify::VerifyArgs),
    /// Show the state of this node's modules.
    #[command(after_help = state::EXAMPLES)]
    State(state::StateArgs),
    /// Wait until a module has reached a state.
    #[command(after_help = "Examples:\n  havre waitstate -m mymodule PRIM\n  \
        havre waitstate -m mymodule PRIM ALONE --timeout 60\nThe state must be Ready (STOP: \
        NotReady). Exit code 0: reached, 2: not within the time, or it cannot \
        come any more.\nWith --timeout it waits to the end of that in any case.")]
    Waitstate(wait::WaitArgs),
    /// Wait until a module serves, or is ready to take over.
    #[command(after_help = "Example: havre waitstart -m mymodule --timeout 60\n\
        Exit code 0: reached, 2: not within the time.")]
    Waitstart(wait::WaitEndArgs),
    /// Wait until a module is stopped.
    #[command(after_help = "Example: havre waitstop -m mymodule --timeout 60\n\
        Exit code 0: reached, 2: not within the time.")]
    Waitstop(wait::WaitEndArgs),
    /// Show the log of a module, or of the node.
    #[command(
        after_help = "Examples:\n  havre log -m mymodule\n  havre log -m mymodule -A -s 1000\
        \n  havre log -f -m mymodule\n  havre log --node"
    )]
    Log(log::LogArgs),
    /// Write the log of a module into a file.
    #[command(after_help = "Example: havre logsave -m mymodule -A /tmp/mymodule.log")]
    Logsave(log::SaveArgs),
    /// Show the orders that were given to this node, by whom, and what became of them.
    #[command(after_help = "Example: havre cmdlog -s 20")]
    Cmdlog(log::ShownArgs),
    /// Write a text into a module's log, shown with `log -A`.
    #[command(after_help = "Example: havre printi \"backup begins\"")]
    Printi(text::PrintArgs),
    /// Write a text into a module's log.
    #[command(after_help = "Example: havre printe \"backup begins\"")]
    Printe(text::PrintArgs),
    /// Write a warning into a module's log.
    #[command(after_help = "Example: havre printw \"the backup is late\"")]
    Printw(text::PrintArgs),
    /// Put what is known about this node into one archive, for support.
    #[command(after_help = "Keys and passwords stay out.\nExamples:\n  \
        havre snapshot /tmp/node1.zip\n  havre snapshot -m mymodule --anonymize /tmp/node1.zip")]
    Snapshot(snapshot::SnapshotArgs),
    /// Show host, system and version.
    #[command(after_help = "Example: havre level")]
    Level {
        /// Accepted because SafeKit has it; the answer is the same for every module.
        #[arg(short = 'm', long = "module", value_name = "AM")]
        module: Option<String>,
    },
    /// Show what scripts find in SAFE, SAFEVAR and SAFEBIN (SafeKit's -p).
    #[command(after_help = "Example: havre paths")]
    Paths,
    /// Run a program of SAFEBIN in the environment of scripts (SafeKit's -r).
    #[command(after_help = "Example: havre run mytool --option")]
    Run(PassedArguments),
    /// Send a signal to processes, found by name and command line as `<proc>` finds them.
    #[command(after_help = "SafeKit's spelling is understood, too: -name=, -argregex=, -level=.\n\
        Examples:\n  havre kill --name java --argregex myapp.jar --level test    only lists them\
        \n  havre kill --name java --argregex myapp.jar --level 9")]
    Kill(KillArgs),
    /// Print what a shell needs to complete commands.
    #[command(after_help = "Example: havre completions bash > \
        /usr/share/bash-completion/completions/havre")]
    Completions(documents::CompletionsArgs),
    /// Run the third-party arbiter on this machine.
    #[command(after_help = "One witness serves any number of clusters. Example:\n  \
        havre cluster join havre-witness.bundle\n  havre witness --listen 0.0.0.0:4799")]
    Witness(witness::WitnessArgs),
    /// Build a cluster on this machine, kill its primary, and count what was lost.
    #[command(after_help = "Example: havre demo --keep")]
    Demo(DemoArgs),
    /// Try what Havre relies on in Windows, and print one report. On Linux: `havre demo`.
    #[command(after_help = selftest::EXAMPLES)]
    Selftest(SelftestArgs),
    /// Measure the replicated directory against the native one.
    #[command(
        disable_help_flag = true,
        after_help = "As root; `havre bench --help` has the options. Examples:\n  \
        havre bench /srv/a --target /srv/b\n  havre bench /srv/a --remote node2\n  \
        havre bench copies /srv/a --target /srv/b"
    )]
    Bench(PassedArguments),
    /// Try a module against faults, or play scenario files, on real daemons in namespaces.
    #[command(
        disable_help_flag = true,
        after_help = "Examples:\n  havre lab try mymodule/\n  \
        havre lab run scenarios/mirror/swap.toml"
    )]
    Lab(PassedArguments),
    #[command(hide = true)]
    Holder(PassedArguments),
}

/// Arguments of `havre demo`.
#[derive(Debug, Clone, Args)]
pub struct DemoArgs {
    /// Show three nodes that share an address instead of a pair.
    #[arg(long)]
    pub farm: bool,
    /// Leave the cluster running, and print address and password of its console.
    #[arg(long)]
    pub keep: bool,
    /// Run the bundled application even if PostgreSQL (nginx, with --farm) is installed.
    #[arg(long)]
    pub ledger: bool,
    /// How often the primary (with --farm, a node) is killed.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=1000)
    )]
    pub rounds: u32,
}

/// Words that the operating system's half interprets.
#[derive(Debug, Args)]
struct PassedArguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<OsString>,
}

/// The module a command is about.
#[derive(Debug, Clone, Args)]
struct ModuleArg {
    /// The module. May be left out in its scripts, and where there is only one.
    #[arg(short = 'm', long = "module", value_name = "AM", env = "SAFEMODULE")]
    module: Option<String>,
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
            complain(&why);
            return ExitCode::from(USAGE);
        }
    };
    let parsed =
        C::FURTHER.whole().try_get_matches_from(words).and_then(|matches| {
            match C::FURTHER.execute(&matches) {
                Some(done) => Ok(done),
                None => CommandLine::from_arg_matches(&matches).map(|cli| execute(commands, cli)),
            }
        });
    let done = match parsed {
        Ok(done) => done,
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
            complain(&shown::told(&error));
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
            | CommandArguments::Module(module::ModuleCommand::Install { .. })
    ) {
        commands.prepare(&cli.state_dir)?;
    }
    let here = DaemonTarget::here(&cli.state_dir);
    let Some(hosts) = &cli.hosts else { return execute_on(commands, &cli.command, &here) };
    if let CommandArguments::Module(command) = &cli.command
        && command.goes_to_nodes()
    {
        let names = with_client(&here, async |client| Ok(client.nodes().await?))?;
        let nodes = hosts::chosen(hosts, &names.nodes)?;
        return module::run(&here, command.clone(), Some(nodes), C::FURTHER);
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
    hosts::on_each(&nodes, |node| execute_on(commands, &cli.command, &here.on(node)))
}

fn execute_on<C: Commands>(
    commands: &C,
    command: &CommandArguments,
    target: &DaemonTarget,
) -> Result<ExitCode> {
    let dir = target.state_dir.as_path();
    let order = |args: &order::OrderArgs, order| together::give(target, &[], args, order);
    match command {
        CommandArguments::Daemon(args) => daemon::run(commands, dir, args),
        CommandArguments::Cluster(command) => cluster::run(dir, command.clone()),
        CommandArguments::Module(command) => module::run(target, command.clone(), None, C::FURTHER),
        CommandArguments::Config(command) => config::run(dir, command.clone()),
        CommandArguments::Volume(command) => volume::run(commands, dir, command),
        CommandArguments::Start(args) => order(args, ModuleOrder::Start),
        CommandArguments::Prim(args) => order::prim(target, args),
        CommandArguments::Second(args) => order::second(target, args),
        CommandArguments::Stop(args) => order(args, ModuleOrder::Stop),
        CommandArguments::Shutdown(args) => order::shutdown(target, &[], args),
        CommandArguments::Evacuate(args) => evacuate::run(target, args),
        CommandArguments::Swap(args) => order(args, ModuleOrder::Swap),
        CommandArguments::Restart(args) => order(args, ModuleOrder::Restart),
        CommandArguments::Stopstart(args) => order(args, ModuleOrder::StopStart),
        CommandArguments::Forcestop(args) => order(args, ModuleOrder::ForceStop),
        CommandArguments::Get(args) => checks::get(target, args),
        CommandArguments::Set(args) => checks::set(target, args),
        CommandArguments::Errd(command) => checks::errd(target, command),
        CommandArguments::Checker(args) => checks::switch(target, args, MaintenanceSwitch::Checker),
        CommandArguments::Failover(args) => {
            checks::switch(target, args, MaintenanceSwitch::Failover)
        }
        CommandArguments::Boot(args) => checks::switch(target, args, MaintenanceSwitch::Boot),
        CommandArguments::Incloop(args) => checks::loop_guard(target, args, LoopCommand::IncLoop),
        CommandArguments::Resetloop(args) => {
            checks::loop_guard(target, args, LoopCommand::ResetLoop)
        }
        CommandArguments::Checkloop(args) => {
            checks::loop_guard(target, args, LoopCommand::CheckLoop)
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
        CommandArguments::Snapshot(args) => snapshot::run(target, args),
        CommandArguments::Level { module: _ } => about::level(target),
        CommandArguments::Paths => about::paths(dir),
        CommandArguments::Run(args) => about::run(dir, &args.words),
        CommandArguments::Kill(args) => commands.kill(args),
        CommandArguments::Completions(args) => documents::completions(args, C::FURTHER),
        CommandArguments::Witness(args) => {
            trace::start(args.trace);
            witness::run(dir, args, &commands.platform()?)
        }
        CommandArguments::Demo(args) => commands.demo(args),
        CommandArguments::Selftest(args) => commands.selftest(args),
        CommandArguments::Bench(args) => commands.bench(dir, &args.words),
        CommandArguments::Lab(args) => commands.lab(&args.words),
        CommandArguments::Holder(args) => commands.holder(&args.words),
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

/// Runs one exchange with the daemon.
fn with_client<T>(
    target: &DaemonTarget,
    exchange: impl AsyncFnOnce(AdminClient) -> Result<T>,
) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client = AdminClient::of(&target.state_dir);
    runtime.block_on(exchange(match &target.node {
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
    trace::print_error(&format!("havre: {}", shown::lines(text)));
}

/// Prints a text that may come from elsewhere, with control characters made visible.
pub fn print(text: &str) -> Result<()> {
    print_as_it_is(&shown::lines(text))
}

/// Prints a text of our own. A reader that has gone away (`havre log | head`) is no error.
fn print_as_it_is(text: &str) -> Result<()> {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
