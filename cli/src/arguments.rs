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
    /// The state directory of this node. Each daemon on a machine needs its own directory.
    #[arg(
        long,
        global = true,
        value_name = "DIR",
        env = "HAVRE_STATE_DIR",
        default_value_os_t = host::state_dir()
    )]
    pub(crate) state_dir: PathBuf,
    /// Run the command on these nodes instead of this node. Separate names with commas, or use "*"
    /// for all nodes.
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
    /// Manage the receivers of alarms by e-mail, webhook or SNMP trap.
    #[command(subcommand)]
    Alarm(alarm::AlarmCommand),
    /// Run the daemon of this node (usually started by the service manager).
    #[command(after_help = "Usually: systemctl start havre (Windows: net start Havre)\n\
        Example: havre --state-dir /tmp/node1 daemon --admin-port 9454 --health-port off")]
    Daemon(daemon::DaemonArgs),
    /// Create, join or show a cluster, change its members, or renew its certificates.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Create, install, configure and list modules.
    #[command(subcommand)]
    Module(module::ModuleSubcommand),
    /// Check configuration files, or show the settings in effect.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Create, enlarge and list virtual disks.
    ///
    /// A virtual disk holds a block volume or, on Windows, a replicated directory.
    #[command(subcommand)]
    Volume(volume::VolumeCommand),
    /// Start a module. The node with the latest data becomes primary.
    #[command(after_help = "Examples:\n  havre start -m mymodule\n  havre start --all")]
    Start(command::ModuleCommandArgs),
    /// Start as primary. This node's data will overwrite the other node's.
    #[command(after_help = "Run this once when a module is new, on the node that has the correct \
        data.\nLater, the command can also promote a node that has older data. Any changes \
        that\nexist only on the other node are then quarantined there.\nExamples:\n  havre \
        prim -m mymodule\n  havre prim --force -m mymodule    also accept an inconsistent copy")]
    Prim(command::PrimArgs),
    /// Start a module as secondary, and wait for the primary if necessary.
    #[command(after_help = "Example: havre second -m mymodule")]
    Second(command::FullArgs),
    /// Stop a module: its application, virtual IP address and replication.
    #[command(after_help = "Examples:\n  havre stop -m mymodule\n  havre stop --all\n  havre -H \
        \"*\" stop -m mymodule    stop the primary first, so that both copies are equal")]
    Stop(command::ModuleCommandArgs),
    /// Stop every module on this node, and wait until all have stopped.
    #[command(after_help = "Modules with boot=\"auto\" start again when the daemon \
        starts.\nExample: havre shutdown\nExit code 0: all modules have stopped, 2: timed out.")]
    Shutdown(command::ShutdownArgs),
    /// Move all applications off this node and stop its modules, before a reboot.
    #[command(after_help = evacuate::EXAMPLES)]
    Evacuate(evacuate::EvacuateArgs),
    /// Switch over: exchange the roles of the primary and the secondary.
    #[command(
        visible_alias = "switchover",
        after_help = "Examples:\n  havre swap -m mymodule\n  havre swap --all    switch over \
            every module that is primary on this node"
    )]
    Swap(command::ModuleCommandArgs),
    /// Restart the application on the same node, without a failover.
    #[command(after_help = "Example: havre restart -m mymodule")]
    Restart(command::ModuleCommandArgs),
    /// Stop a module and start it again. On the primary, this causes a failover.
    #[command(after_help = "Example: havre stopstart -m mymodule")]
    Stopstart(command::ModuleCommandArgs),
    /// Stop a module even if its scripts fail or hang.
    #[command(after_help = "Example: havre forcestop -m mymodule")]
    Forcestop(command::ModuleCommandArgs),
    /// Show the state of a resource.
    #[command(after_help = checks::GET_EXAMPLES)]
    Get(checks::GetArgs),
    /// Set the state of a resource, for example from a custom checker.
    #[command(after_help = checks::SET_EXAMPLES)]
    Set(checks::SetArgs),
    /// Turn the monitoring of processes and services on or off, or list them.
    #[command(subcommand)]
    Errd(checks::ErrdCommand),
    /// Turn all checkers on or off. For processes and services, use `errd` instead.
    #[command(after_help = format!("{}\nExample: havre checker off -m mymodule",
        checks::SWITCH_HELP))]
    Checker(checks::SwitchArgs),
    /// Allow or forbid automatic failover to the secondary.
    #[command(
        after_help = "Run this on every node. Example: havre -H \"*\" failover off -m mymodule"
    )]
    Failover(checks::SwitchArgs),
    /// Choose whether a module starts automatically with the daemon.
    ///
    /// If the configuration has `<service boot="...">`, that attribute decides instead.
    #[command(after_help = "Examples:\n  havre boot on -m mymodule\n  \
        havre boot status -m mymodule")]
    Boot(checks::SwitchArgs),
    /// Add one failure to the restart limit's count. Meant for custom handlers.
    #[command(after_help = "Example: havre incloop -m mymodule -i myhandler\nExit code 0: below \
        the limit, 1: the limit (maxloop) is reached, 2: unknown.")]
    Incloop(checks::LoopArgs),
    /// Reset the count of failures for the restart limit.
    #[command(after_help = "Example: havre resetloop -m mymodule\n\
        Exit code 0: the count was reset, 2: unknown.")]
    Resetloop(checks::LoopArgs),
    /// Show the count of failures for the restart limit.
    #[command(after_help = "Example: havre checkloop -m mymodule\nExit code 0: below the limit, \
        1: the limit (maxloop) is reached, 2: unknown.")]
    Checkloop(checks::LoopArgs),
    /// Show which node of a farm serves a client, or drain a node.
    #[command(subcommand)]
    Farm(farm::FarmCommand),
    /// List or acknowledge quarantined files, or confirm a paused resync.
    #[command(subcommand)]
    Quarantine(quarantine::QuarantineCommand),
    /// Compare the two copies while the application runs, and repair differences.
    #[command(after_help = verify::EXAMPLES)]
    Verify(verify::VerifyArgs),
    /// Make, list and restore restore points, or run your own backup program.
    #[command(subcommand)]
    Backup(crate::backup::BackupCommand),
    /// Prove that both nodes of a mirror can run the application, and write a report.
    #[command(after_help = crate::drill::EXAMPLES)]
    Drill(crate::drill::DrillArgs),
    /// Show the state of this node's modules.
    #[command(visible_alias = "status", after_help = state::EXAMPLES)]
    State(state::StateArgs),
    /// Wait until a module has reached a state.
    #[command(after_help = "Examples:\n  havre waitstate -m mymodule PRIM\n  havre waitstate -m \
        mymodule PRIM ALONE --timeout 60\nThe module must be Ready in that state (NotReady for \
        STOP).\nExit code 0: the state was reached, 2: timed out, or the state can no longer \
        be reached.\nWith --timeout, the command never gives up before the timeout has expired.")]
    Waitstate(wait::WaitArgs),
    /// Wait until a module runs its application or is ready to take over.
    #[command(after_help = "Example: havre waitstart -m mymodule --timeout 60\nExit code 0: the \
        module has started, 2: timed out.")]
    Waitstart(wait::WaitEndArgs),
    /// Wait until a module has stopped.
    #[command(after_help = "Example: havre waitstop -m mymodule --timeout 60\nExit code 0: the \
        module has stopped, 2: timed out.")]
    Waitstop(wait::WaitEndArgs),
    /// Show the log of a module, or of the node.
    #[command(
        after_help = "Examples:\n  havre log -m mymodule\n  havre log -m mymodule -A -s 1000\
        \n  havre log -f -m mymodule\n  havre log --node"
    )]
    Log(log::LogArgs),
    /// Save the log of a module to a file.
    #[command(after_help = "Example: havre logsave -m mymodule -A /tmp/mymodule.log")]
    Logsave(log::SaveArgs),
    /// Show the commands that this node has received, with their users and results.
    #[command(after_help = "Example: havre cmdlog -s 20")]
    Cmdlog(log::ShownArgs),
    /// Write a message to a module's log. Only `log -A` shows this message.
    #[command(after_help = "Example: havre printi \"backup begins\"")]
    Printi(text::PrintArgs),
    /// Write a message to a module's log.
    #[command(after_help = "Example: havre printe \"backup begins\"")]
    Printe(text::PrintArgs),
    /// Write a warning to a module's log.
    #[command(after_help = "Example: havre printw \"the backup is late\"")]
    Printw(text::PrintArgs),
    /// Collect this node's logs, configuration and state in an archive for support.
    #[command(after_help = "The archive contains no keys or passwords.\nExamples:\n  havre \
        snapshot /tmp/node1.zip\n  havre snapshot -m mymodule --anonymize /tmp/node1.zip")]
    Snapshot(snapshot::SnapshotArgs),
    /// Print the version of this program.
    #[command(after_help = "Example: havre version")]
    Version,
    /// Show the host name, the operating system and the version.
    #[command(after_help = "Example: havre level")]
    Level {
        /// Accepted for compatibility with SafeKit. The output is the same for every module.
        #[arg(short = 'm', long = "module", value_name = "NAME")]
        module: Option<String>,
    },
    /// Show the scripts' variables SAFE, SAFEVAR and SAFEBIN (SafeKit's -p).
    #[command(after_help = "Example: havre paths")]
    Paths,
    /// Run a program from SAFEBIN in the scripts' environment (SafeKit's -r).
    #[command(after_help = "Example: havre run mytool --option")]
    Run(PassedArguments),
    /// Send a signal to processes, selected by name and arguments as in `<proc>`.
    #[command(after_help = "SafeKit's spellings -name=, -argregex= and -level= are also \
        accepted.\nExamples:\n  havre kill --name java --argregex myapp.jar --level test    \
        only list the processes\n  havre kill --name java --argregex myapp.jar --level 9")]
    Kill(KillArgs),
    /// Print a shell completion script.
    #[command(after_help = "Example: havre completions bash > \
        /usr/share/bash-completion/completions/havre")]
    Completions(documents::CompletionsArgs),
    /// Run the witness, the third machine that prevents split brain.
    #[command(after_help = "One witness serves any number of clusters. Example:\n  \
        havre cluster join havre-witness.bundle\n  havre witness --listen 0.0.0.0:4799")]
    Witness(witness::WitnessArgs),
    /// Build a cluster on this machine, kill its primary, and count lost writes.
    #[command(after_help = "Example: havre demo --keep")]
    #[cfg(all(target_os = "linux", feature = "lab"))]
    Demo(havre_lab::demo::DemoArgs),
    /// Test the features of the operating system that Havre relies on.
    #[command(after_help = selftest::EXAMPLES)]
    Selftest(SelftestArgs),
    /// Compare the performance of a replicated directory and a plain directory.
    #[command(
        disable_help_flag = true,
        after_help = "Run this as root. `havre bench --help` lists the options. Examples:\n  \
            havre bench /srv/a --target /srv/b\n  havre bench /srv/a --remote node2\n  havre \
            bench copies /srv/a --target /srv/b"
    )]
    #[cfg(all(target_os = "linux", feature = "lab"))]
    Bench(PassedArguments),
    /// Inject faults or run scenario files, using real daemons in Linux namespaces.
    #[command(
        disable_help_flag = true,
        after_help = "Examples:\n  havre lab try mymodule/\n  \
        havre lab run scenarios/mirror/swap.toml"
    )]
    #[cfg(all(target_os = "linux", feature = "lab"))]
    Lab(PassedArguments),
    /// Predict what each fault, and each pair of faults, does to your modules.
    #[cfg(all(target_os = "linux", feature = "lab"))]
    Whatif(crate::whatif::WhatIfArgs),
    /// Start, stop or check an application's Windows services. Meant for scripts.
    #[cfg(windows)]
    #[command(after_help = "Example: havre application start --services W3SVC")]
    Application(crate::windows::application::ApplicationCommand),
    /// Install, restart or remove the Windows service "Havre".
    #[cfg(windows)]
    #[command(subcommand)]
    Service(crate::windows::service::ServiceCommand),
    /// Hold the mounts' descriptors while the daemon restarts. Started by the daemon.
    #[command(hide = true)]
    Holder(PassedArguments),
    /// Count the files in this node's copy of the data. Started by the daemon.
    #[command(hide = true)]
    CountFiles(havre_console::choice::scan::CopyScan),
}

/// Arguments that clap passes on without parsing them. The command's own code interprets them.
#[derive(Debug, Args)]
pub(crate) struct PassedArguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) words: Vec<OsString>,
}

/// The module that a command applies to.
#[derive(Debug, Clone, Args)]
pub(crate) struct ModuleArg {
    /// The name of the module. The name can also be given without -m. It may be omitted in the
    /// module's scripts, and on a node that has only one module.
    #[arg(short = 'm', long = "module", value_name = "NAME", env = "SAFEMODULE")]
    pub(crate) module: Option<String>,
}

impl CommandLine {
    /// Parses a command line, whose first argument is the program's name.
    ///
    /// If clap rejects a plain word, each word is tried in turn as the name of a module. This makes
    /// `havre state shop` mean `havre state -m shop`.
    pub(crate) fn of(words: &[OsString]) -> Result<Self, clap::Error> {
        Self::parsed(words).or_else(|error| {
            let rejected = [ContextKind::InvalidValue, ContextKind::InvalidArg];
            match rejected.into_iter().find_map(|kind| error.get(kind)) {
                Some(ContextValue::String(word)) if !word.starts_with('-') => {}
                _ => return Err(error),
            }
            let with_option = |at| [&words[..at], &["-m".into()], &words[at..]].concat();
            (1..words.len()).find_map(|at| Self::parsed(&with_option(at)).ok()).ok_or(error)
        })
    }

    fn parsed(words: &[OsString]) -> Result<Self, clap::Error> {
        Self::from_arg_matches(&help::command().try_get_matches_from(words)?)
    }
}

/// Parses a number of seconds, or a duration such as `2min`. A fraction of a second is rounded up.
pub(crate) fn seconds<T: TryFrom<u128>>(text: &str) -> anyhow::Result<T> {
    use havre_core::config::time::{TimeUnit, parse_free};
    let span =
        || Some(parse_free(text, Some(TimeUnit::Seconds)).ok()?.as_micros().div_ceil(1_000_000));
    let seconds = text.parse().ok().or_else(span).and_then(|it| T::try_from(it).ok());
    seconds.ok_or_else(|| {
        anyhow::anyhow!("write a number of seconds, or a duration such as 90s or 2min")
    })
}
