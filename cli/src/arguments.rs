//! The commands of `havre` and its global options, as clap parses them.

use std::{ffi::OsString, path::PathBuf};

use clap::{
    Args, FromArgMatches, Parser, Subcommand,
    error::{ContextKind, ContextValue},
};
use havre_runtime::system::host;

use crate::{
    KillArgs, SelftestArgs, alarm, checks, cluster, command, config, console, daemon, documents,
    evacuate, farm, help, log, module, quarantine, selftest, setup, snapshot, state, text, verify,
    volume, wait, witness,
};

/// High availability for applications: two nodes, one service, no lost write.
#[derive(Debug, Parser)]
#[command(name = "havre", version, max_term_width = 100)]
pub(crate) struct CommandLine {
    /// Where this node keeps its state; each daemon on a machine needs one of its own.
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = "HAVRE_STATE_DIR",
        default_value_os_t = host::state_dir()
    )]
    pub(crate) state_dir: PathBuf,
    /// Do it on these nodes instead of this one: names separated by commas, or "*" for all.
    #[arg(short = 'H', long = "hosts", global = true, value_name = "NODES")]
    pub(crate) hosts: Option<String>,
    #[command(subcommand)]
    pub(crate) command: CommandArguments,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CommandArguments {
    /// Show this machine's setup code, connect servers, and protect an application.
    Setup(setup::SetupCommand),
    /// Manage the accounts, addresses and certificates of the web console.
    #[command(subcommand)]
    Console(console::AccessCommand),
    /// Manage who receives alarms by e-mail, webhook or SNMP trap.
    #[command(subcommand)]
    Alarm(alarm::AlarmCommand),
    /// Run the daemon of this node (usually started by the service manager).
    #[command(after_help = "Usually: systemctl start havre (Windows: net start Havre)\n\
        Example: havre --state-dir /tmp/node1 daemon --admin-port 9454 --health-port off")]
    Daemon(daemon::DaemonArgs),
    /// Make a cluster, join one, or show it.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Write and install modules, apply their configuration, list them.
    #[command(subcommand)]
    Module(module::ModuleSubcommand),
    /// Check configuration files, or show the settings in effect.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Make, enlarge and list virtual disks: whole ones, and those beneath directories on Windows.
    #[command(subcommand)]
    Volume(volume::VolumeCommand),
    /// Start a module; its role follows from the data.
    #[command(after_help = "Examples:\n  havre start -m mymodule\n  havre start --all")]
    Start(command::ModuleCommandArgs),
    /// Start a module as primary: its data are taken as right.
    #[command(
        after_help = "Needed once, on the node whose data are right, when a module is new. Later \
        it makes an\nolder copy win too: what only the other node wrote is then quarantined \
        there.\n\
        Examples:\n  havre prim -m mymodule\n  havre prim --force -m mymodule    \
        accept a half-copied copy too"
    )]
    Prim(command::PrimArgs),
    /// Start a module as secondary. It waits for its primary if need be.
    #[command(after_help = "Example: havre second -m mymodule")]
    Second(command::FullArgs),
    /// Stop a module: application, virtual address and replication.
    #[command(after_help = "Examples:\n  havre stop -m mymodule\n  havre stop --all\n  \
        havre -H \"*\" stop -m mymodule    the primary first, both copies equal")]
    Stop(command::ModuleCommandArgs),
    /// Stop every module of this node, and wait until all are stopped.
    #[command(after_help = "Those with boot=\"auto\" start again with the daemon.\n\
        Example: havre shutdown\nExit code 0: all are stopped, 2: not within the time.")]
    Shutdown(command::ShutdownArgs),
    /// Empty this node before a reboot: move its applications away, and stop its modules.
    #[command(after_help = evacuate::EXAMPLES)]
    Evacuate(evacuate::EvacuateArgs),
    /// Exchange the roles of the two nodes.
    #[command(
        visible_alias = "switchover",
        after_help = "Examples:\n  havre swap -m mymodule\n  \
        havre swap --all    every module that is primary here goes to the other node"
    )]
    Swap(command::ModuleCommandArgs),
    /// Stop and start the application in place, without failover.
    #[command(after_help = "Example: havre restart -m mymodule")]
    Restart(command::ModuleCommandArgs),
    /// Stop a module and start it again; a primary thereby fails over.
    #[command(after_help = "Example: havre stopstart -m mymodule")]
    Stopstart(command::ModuleCommandArgs),
    /// Stop a module even if its scripts fail or hang.
    #[command(after_help = "Example: havre forcestop -m mymodule")]
    Forcestop(command::ModuleCommandArgs),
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
    #[command(visible_alias = "status", after_help = state::EXAMPLES)]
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
    /// Print the version of this program.
    #[command(after_help = "Example: havre version")]
    Version,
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
    #[cfg(all(target_os = "linux", feature = "lab"))]
    Demo(havre_lab::demo::DemoArgs),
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
    #[cfg(all(target_os = "linux", feature = "lab"))]
    Bench(PassedArguments),
    /// Try a module against faults, or play scenario files, on real daemons in namespaces.
    #[command(
        disable_help_flag = true,
        after_help = "Examples:\n  havre lab try mymodule/\n  \
        havre lab run scenarios/mirror/swap.toml"
    )]
    #[cfg(all(target_os = "linux", feature = "lab"))]
    Lab(PassedArguments),
    /// Start, stop or check the Windows services of an application, from a module's scripts.
    #[cfg(windows)]
    Application(crate::windows::application::ApplicationCommand),
    /// Install, restart or remove the Windows service "Havre".
    #[cfg(windows)]
    #[command(subcommand)]
    Service(crate::windows::service::ServiceCommand),
    /// Keep the descriptors of mounts open while the daemon restarts. The daemon starts this.
    #[command(hide = true)]
    Holder(PassedArguments),
    /// Count the files of a copy. The daemon starts this.
    #[command(hide = true)]
    CountFiles(havre_console::choice::scan::CopyScan),
}

/// Words that the operating system's half interprets.
#[derive(Debug, Args)]
pub(crate) struct PassedArguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) words: Vec<OsString>,
}

/// The module a command is about.
#[derive(Debug, Clone, Args)]
pub(crate) struct ModuleArg {
    /// The module. Its name also works without -m. It may be left out in the module's scripts, and
    /// on a node with only one module.
    #[arg(short = 'm', long = "module", value_name = "AM", env = "SAFEMODULE")]
    pub(crate) module: Option<String>,
}

impl CommandLine {
    /// Parses a command line, whose first word is the program's name.
    ///
    /// If clap rejects a plain word, that word is tried as the name of a module, so that
    /// `havre state shop` means `havre state -m shop`.
    pub(crate) fn of(words: &[OsString]) -> Result<Self, clap::Error> {
        Self::parsed(words).or_else(|error| {
            let rejected = [ContextKind::InvalidValue, ContextKind::InvalidArg];
            let name = match rejected.into_iter().find_map(|kind| error.get(kind)) {
                Some(ContextValue::String(word)) if !word.starts_with('-') => word.as_str(),
                _ => return Err(error),
            };
            let mut places = (1..words.len()).rev().filter(|at| words[*at] == name);
            let with_option = |at| [&words[..at], &["-m".into()], &words[at..]].concat();
            places.find_map(|at| Self::parsed(&with_option(at)).ok()).ok_or(error)
        })
    }

    fn parsed(words: &[OsString]) -> Result<Self, clap::Error> {
        Self::from_arg_matches(&help::command().try_get_matches_from(words)?)
    }
}
