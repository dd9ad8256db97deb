//! `-H`: one command on several nodes.

use std::process::ExitCode;

use anyhow::{Result, bail};
use havre_core::effect::ModuleCommand;
use havre_runtime::terminal::{self, print};

use super::{
    CommandArguments, DaemonTarget, FAILURE,
    command::{self, ModuleCommandArgs},
    complain,
    config::ConfigCommand,
    module::ModuleSubcommand,
    together,
};

impl CommandArguments {
    /// `None` if a daemon carries out the command, so that `-H` can name other nodes; otherwise the
    /// advice that is given instead.
    pub(super) fn not_remote(&self) -> Option<&'static str> {
        const BY_HAND: &str = "give it on the node itself";
        Some(match self {
            Self::Start(_)
            | Self::Prim(_)
            | Self::Second(_)
            | Self::Stop(_)
            | Self::Shutdown(_)
            | Self::Evacuate(_)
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
                "install it on one node, and `havre module config -m AM` brings it to all of them"
            }
            Self::Config(ConfigCommand::Check { .. }) => {
                "`havre module config -m AM` checks on every node before it changes any"
            }
            Self::Snapshot(_) => "it reads the files of its node: give it there",
            _ => BY_HAND,
        })
    }
}

/// The nodes that `text` means: `*`, or names separated by commas.
///
/// # Errors
/// A name is not one of `known`.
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

/// Runs or refuses the commands for which it matters that several nodes are named; `None` for those
/// that are simply repeated on each node.
pub(super) fn on_several(
    command: &CommandArguments,
    here: &DaemonTarget,
    nodes: &[String],
) -> Option<Result<ExitCode>> {
    let module_command = |args: &ModuleCommandArgs, module_command| {
        Some(together::give(here, nodes, args, module_command))
    };
    let refused = |why: &str| Some(Err(anyhow::Error::msg(why.to_owned())));
    match command {
        CommandArguments::Start(args) => module_command(args, ModuleCommand::Start),
        CommandArguments::Stop(args) => module_command(args, ModuleCommand::Stop),
        CommandArguments::Swap(args) => module_command(args, ModuleCommand::Swap),
        CommandArguments::Restart(args) => module_command(args, ModuleCommand::Restart),
        CommandArguments::Stopstart(args) => module_command(args, ModuleCommand::StopStart),
        CommandArguments::Forcestop(args) => module_command(args, ModuleCommand::ForceStop),
        CommandArguments::Shutdown(args) => Some(command::shutdown(here, nodes, args)),
        CommandArguments::Prim(_) => refused(
            "prim is for one node, whose data are taken as right: name it with -H, and give \
             `second` or `start` on the other",
        ),
        CommandArguments::Second(_) => refused(
            "second is for one node: name it with -H, and give `prim` or `start` on the other",
        ),
        CommandArguments::Evacuate(_) => {
            refused("evacuate empties one node: name that one with -H; `shutdown` stops several")
        }
        CommandArguments::Logsave(_) => {
            refused("logsave writes one file: name one node with -H, and repeat it for the others")
        }
        _ => None,
    }
}

/// Runs a command on one node after the other, under a heading if there are several. It goes on
/// after a failure; the result is a success only if all nodes succeeded.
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
                complain(&format!("{node}: {}", terminal::told(&error)));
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
