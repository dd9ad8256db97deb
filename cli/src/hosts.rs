//! The option `-H`, which runs a command on other nodes.

use std::process::ExitCode;

use anyhow::{Result, bail};
use havre_core::{
    checks_record::MaintenanceSwitch::{Checker, Errd, Failover},
    effect::ModuleCommand,
};
use havre_runtime::terminal::{self, print};

use super::{
    CommandArguments, DaemonTarget, FAILURE,
    checks::{self, ErrdCommand},
    command::{self, ModuleCommandArgs},
    complain,
    config::ConfigCommand,
    module::ModuleSubcommand,
    together,
};

impl CommandArguments {
    /// If the command does not support `-H`, returns advice on what to do instead. Only commands
    /// that a daemon can execute support `-H`.
    pub(super) fn not_remote(&self) -> Option<&'static str> {
        const BY_HAND: &str = "run it on the node itself";
        Some(match self {
            Self::Start(_)
            | Self::Prim(_)
            | Self::Second(_)
            | Self::Stop(_)
            | Self::Shutdown(_)
            | Self::Evacuate(_)
            | Self::Drill(_)
            | Self::Swap(_)
            | Self::Restart(_)
            | Self::Stopstart(_)
            | Self::Forcestop(_)
            | Self::Get(_)
            | Self::Set(_)
            | Self::Errd(_)
            | Self::Checker(_)
            | Self::Failover(_)
            | Self::Boot(_)
            | Self::Incloop(_)
            | Self::Resetloop(_)
            | Self::Checkloop(_)
            | Self::Farm(_)
            | Self::Quarantine(_)
            | Self::Verify(_)
            | Self::State(_)
            | Self::Waitstate(_)
            | Self::Waitstart(_)
            | Self::Waitstop(_)
            | Self::Log(_)
            | Self::Cmdlog(_)
            | Self::Printi(_)
            | Self::Printe(_)
            | Self::Printw(_)
            | Self::Level { .. }
            | Self::Logsave(_) => return None,
            Self::Module(command) if command.can_be_remote() => return None,
            Self::Module(ModuleSubcommand::Install { .. }) => {
                "install the module on one node, and `havre module config -m NAME` copies it to \
                 all nodes"
            }
            Self::Config(ConfigCommand::Check { .. }) => {
                "`havre module config -m NAME` checks every node before it changes any node"
            }
            Self::Snapshot(_) => {
                "a snapshot reads local files, so run the command on the node itself"
            }
            _ => BY_HAND,
        })
    }
}

/// Returns the nodes that `text` selects. The text is either `*` or a list of names separated by
/// commas.
///
/// # Errors
/// Fails if a name is not in `known`, or if the text names no node.
pub(super) fn chosen(text: &str, known: &[String]) -> Result<Vec<String>> {
    if text.trim() == "*" {
        return Ok(known.to_vec());
    }
    let mut chosen = Vec::new();
    for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        if !known.iter().any(|node| node == name) {
            bail!("-H: \"{name}\" is not a node of this cluster ({})", known.join(", "));
        }
        if !chosen.iter().any(|node| node == name) {
            chosen.push(name.to_owned());
        }
    }
    if chosen.is_empty() {
        bail!("-H names no node: use \"*\" for all, or some of {}", known.join(", "));
    }
    Ok(chosen)
}

/// Runs or refuses a command that needs special handling when several nodes are named. Returns
/// `None` for a command that is simply repeated on each node.
pub(super) fn on_several(
    command: &CommandArguments,
    here: &DaemonTarget,
    nodes: &[String],
) -> Option<Result<ExitCode>> {
    let module_command = |args: &ModuleCommandArgs, module_command| {
        Some(together::give(here, nodes, args, module_command))
    };
    let turned = |module, switch, on| Some(checks::turn_on_all(here, nodes, module, switch, on));
    let refused = |why: &str| Some(Err(anyhow::Error::msg(why.to_owned())));
    match command {
        CommandArguments::Start(args) => module_command(args, ModuleCommand::Start),
        CommandArguments::Stop(args) => module_command(args, ModuleCommand::Stop),
        CommandArguments::Swap(args) => module_command(args, ModuleCommand::Swap),
        CommandArguments::Restart(args) => module_command(args, ModuleCommand::Restart),
        CommandArguments::Stopstart(args) => module_command(args, ModuleCommand::StopStart),
        CommandArguments::Forcestop(args) => module_command(args, ModuleCommand::ForceStop),
        CommandArguments::Errd(ErrdCommand::On(module)) => turned(module, Errd, true),
        CommandArguments::Errd(ErrdCommand::Off(module)) => turned(module, Errd, false),
        CommandArguments::Checker(args) => turned(&args.module, Checker, args.is_on()?),
        CommandArguments::Failover(args) => turned(&args.module, Failover, args.is_on()?),
        CommandArguments::Shutdown(args) => Some(command::shutdown(here, nodes, args)),
        CommandArguments::Prim(_) => refused(
            "prim is for one node, whose data will overwrite the other node's. Name the node that \
             has the correct data with -H, and run `second` or `start` on the other node",
        ),
        CommandArguments::Second(_) => refused(
            "second is for one node: name it with -H, and run `prim` or `start` on the other node",
        ),
        CommandArguments::Drill(_) => refused("a drill already covers both nodes: name only one"),
        CommandArguments::Evacuate(_) => {
            refused("evacuate is for one node: name it with -H, or use `shutdown` for several")
        }
        CommandArguments::Logsave(_) => refused(
            "logsave writes one file: name one node with -H, and repeat the command for \
                each other node",
        ),
        _ => None,
    }
}

/// Runs a command on each node in turn, and prints a heading for each node if there are several. It
/// continues after a failure, but succeeds only if the command succeeded on all nodes.
pub(super) fn on_each(
    nodes: &[String],
    mut run: impl FnMut(&str) -> Result<ExitCode>,
) -> Result<ExitCode> {
    if let [only] = nodes {
        return run(only);
    }
    let mut worst = ExitCode::SUCCESS;
    for node in nodes {
        print(&format!("-- {node}\n"))?;
        match run(node) {
            Ok(code) if code == ExitCode::SUCCESS => {}
            Ok(code) => worst = code,
            Err(error) => {
                complain(&format!("{node}: {}", terminal::describe(&error)));
                worst = ExitCode::from(FAILURE);
            }
        }
    }
    Ok(worst)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known() -> Vec<String> {
        vec!["node1".to_owned(), "node2".to_owned()]
    }

    #[test]
    fn a_star_means_all_and_a_list_means_its_names() {
        assert_eq!(chosen("*", &known()).expect("all"), known());
        assert_eq!(chosen(" node2 , node2", &known()).expect("one"), ["node2"]);
        let error = chosen("node1,node9", &known()).expect_err("no such node");
        assert!(error.to_string().contains("node9") && error.to_string().contains("node2"));
        assert!(chosen(",", &known()).is_err());
    }

    #[test]
    fn a_node_that_fails_does_not_keep_the_others_from_being_asked() {
        let mut asked = Vec::new();
        let code = on_each(&known(), |node| {
            asked.push(node.to_owned());
            if node == "node1" { bail!("unreachable") } else { Ok(ExitCode::SUCCESS) }
        });
        assert_eq!(code.expect("reported"), ExitCode::from(FAILURE));
        assert_eq!(asked, known());
    }
}
