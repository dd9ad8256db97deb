//! Sends one command to several nodes, or to every module of a node. [`sequence`] defines the
//! order.

use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use havre_core::{
    effect::ModuleCommand,
    status::{ModuleStatus, Phase, ReasonCode, RefusalCode, State},
};
use havre_runtime::{
    api::{
        client::{AdminClient, ClientError},
        command::word_of,
        sequence::{self, back, command_in_turn, is_awaited},
    },
    terminal::{self, print},
};

use super::{
    DaemonTarget, FAILURE,
    command::{ModuleCommandArgs, under_way},
    complain, meant,
    wait::POLL,
    with_client,
};

/// A module on a node.
#[derive(Debug, Clone)]
pub(super) struct ModuleOnNode {
    pub(super) target: DaemonTarget,
    pub(super) module: ModuleStatus,
}

/// Returns whether the module is stopping. `start --all` includes such a module, and starts it
/// after it has stopped.
fn is_stopping(module: &ModuleStatus) -> bool {
    (module.state, module.phase) == (State::Wait, Phase::Transient)
        && module.reason_code() == ReasonCode::Stop
}

/// Returns whether `--all` applies the command to this module.
fn concerns(command: ModuleCommand, module: &ModuleStatus) -> bool {
    match command {
        ModuleCommand::Start => module.state == State::Stop || is_stopping(module),
        ModuleCommand::Swap => matches!(module.state, State::Prim | State::Alone),
        ModuleCommand::Stop | ModuleCommand::ForceStop | ModuleCommand::Shutdown => {
            !module.stays_stopped()
        }
        _ => module.state != State::Stop,
    }
}

/// Sorts the modules into the order in which they receive the command.
pub(super) fn sorted(command: ModuleCommand, places: Vec<ModuleOnNode>) -> Vec<ModuleOnNode> {
    sequence::sorted(command, places, |place| &place.module)
}

/// Returns the modules on one node to which the command applies.
fn places_on(
    target: &DaemonTarget,
    args: &ModuleCommandArgs,
    command: ModuleCommand,
) -> Result<Vec<ModuleOnNode>> {
    with_client(target, async |client| {
        let name = match args.is_for_all()? {
            true => None,
            false => Some(meant(&client, &args.module).await?),
        };
        let snapshot = client.status().await?;
        let stops = matches!(command, ModuleCommand::Stop | ModuleCommand::ForceStop);
        let modules = snapshot.node.modules;
        let known = modules.iter().map(|module| module.name.clone()).collect::<Vec<_>>().join(", ");
        let is_meant = |module: &ModuleStatus| match &name {
            Some(name) => module.name == *name,
            None => {
                concerns(command, module) || stops && snapshot.owed_starts.contains(&module.name)
            }
        };
        let places: Vec<ModuleOnNode> = modules
            .into_iter()
            .filter(is_meant)
            .map(|module| ModuleOnNode { target: target.clone(), module })
            .collect();
        if let (Some(name), true) = (&name, places.is_empty()) {
            let known = if known.is_empty() { "none" } else { &known };
            bail!("module \"{name}\" is not configured here (configured: {known})");
        }
        Ok(places)
    })
}

/// Sends a command to the given nodes, or to this node if `nodes` is empty, and prints the results.
pub(super) fn give(
    here: &DaemonTarget,
    nodes: &[String],
    args: &ModuleCommandArgs,
    command: ModuleCommand,
) -> Result<ExitCode> {
    let targets = here.on_each(nodes);
    if command == ModuleCommand::Swap && targets.len() > 1 && args.is_for_all()? {
        bail!("swap --all moves the applications off one node: name that node with -H");
    }
    let (mut places, mut worst) = (Vec::new(), ExitCode::SUCCESS);
    let mut failed = |target: &DaemonTarget, error: &anyhow::Error| {
        let node = target.node.as_ref().map_or(String::new(), |node| format!("{node}: "));
        complain(&format!("{node}{}", terminal::describe(error)));
        worst = ExitCode::from(FAILURE);
    };
    for target in &targets {
        match places_on(target, args, command) {
            Ok(found) => places.extend(found),
            Err(error) => failed(target, &error),
        }
    }
    let places = sorted(command, places);
    if places.is_empty() && args.is_for_all()? {
        let command = word_of(command);
        print(&format!(
            "no module is in a state in which `{command}` applies: see `havre state`\n"
        ))?;
    }
    let mut restarted = Vec::new();
    for (at, place) in places.iter().enumerate() {
        let name = &place.module.name;
        if let (Some(node), true) = (&place.target.node, targets.len() > 1) {
            print(&format!("-- {node}\n"))?;
        }
        let count = |all: &[ModuleOnNode]| all.iter().filter(|it| it.module.name == *name).count();
        let (turn, count) = (count(&places[..at]), count(&places));
        let left = || format!("any further nodes of {name} were left as they are");
        let own_command = with_client(&place.target, async |client| {
            command_in_turn(&client, command, &place.module, count).await
        })
        .with_context(left)?;
        let given = with_client(&place.target, async |client| {
            // If a farm is still stopping, wait until it has stopped, because it would refuse the
            // start. A mirror would queue the start instead.
            if command == ModuleCommand::Start && place.module.farm.is_some() {
                while args.is_for_all()? && is_stopping(&client.module_status(name).await?) {
                    tokio::time::sleep(POLL).await;
                }
            }
            let reply = client.give_for_reply(name, own_command, args.identity.as_deref()).await?;
            under_way(own_command, name, &reply)
        });
        match given {
            Err(error) => failed(&place.target, &error),
            Ok(()) if is_awaited(command, &place.module, turn, count) => {
                with_client(&place.target, async |client| back(&client, &place.module).await)
                    .with_context(left)?;
                restarted.push(place);
            }
            Ok(()) => {}
        }
    }
    for place in restarted.into_iter().filter(|it| it.module.farm.is_some()) {
        still_works(place).unwrap_or_else(|error| failed(&place.target, &error));
    }
    Ok(worst)
}

/// Fails if a farm's application has died on one node while later nodes were being restarted.
fn still_works(place: &ModuleOnNode) -> Result<()> {
    let name = &place.module.name;
    let now = with_client(&place.target, async |client| Ok(client.module_status(name).await?))?;
    if now.phase != Phase::Ready || now.checks.is_unproven && now.checks.unprobed.is_empty() {
        bail!("{name} has failed since its restart: see `havre log -m {name}`");
    }
    Ok(())
}

/// Stops a module because the daemon is about to shut down. The stop lasts only until the daemon
/// starts again.
pub(super) async fn shut_down(client: &AdminClient, module: &str) -> Result<(), ClientError> {
    match client.give(module, ModuleCommand::Shutdown, None).await {
        // A daemon of an earlier release does not know this command.
        Err(error) if error.code() == Some(RefusalCode::UnknownCommand) => {
            client.give(module, ModuleCommand::Stop, None).await
        }
        given => given,
    }
}

#[cfg(test)]
mod tests {
    use havre_runtime::api::samples;

    use super::*;

    fn places(states: &[(&str, &str, State)]) -> Vec<ModuleOnNode> {
        let place = |(node, name, state): &(&str, &str, State)| {
            let target =
                DaemonTarget { state_dir: "/state".into(), node: Some((*node).to_owned()) };
            ModuleOnNode {
                target,
                module: ModuleStatus { state: *state, ..samples::module_status(name) },
            }
        };
        states.iter().map(place).collect()
    }

    fn sequence_of(command: ModuleCommand, states: &[(&str, &str, State)]) -> Vec<String> {
        let sorted = sorted(command, places(states));
        let words = |place: ModuleOnNode| {
            format!("{}@{}", place.module.name, place.target.node.expect("each has one"))
        };
        sorted.into_iter().map(words).collect()
    }

    #[test]
    fn the_primary_of_each_module_is_stopped_first_and_restarted_last() {
        let pairs = [
            ("n1", "db", State::Second),
            ("n1", "web", State::Prim),
            ("n2", "db", State::Alone),
            ("n2", "web", State::Second),
        ];
        for command in [ModuleCommand::Stop, ModuleCommand::Shutdown, ModuleCommand::ForceStop] {
            assert_eq!(
                sequence_of(command, &pairs),
                ["db@n2", "db@n1", "web@n1", "web@n2"],
                "{command:?}"
            );
        }
        assert_eq!(
            sequence_of(ModuleCommand::StopStart, &pairs),
            ["db@n1", "db@n2", "web@n2", "web@n1"]
        );
        assert_eq!(sequence_of(ModuleCommand::Swap, &pairs), ["db@n2", "web@n1"], "once each");
    }

    #[test]
    fn a_command_for_all_modules_selects_those_that_it_can_affect() {
        let module = |state| ModuleStatus { state, ..samples::module_status("db") };
        let meant = |command, state| concerns(command, &module(state));
        assert!(
            meant(ModuleCommand::Start, State::Stop) && !meant(ModuleCommand::Start, State::Second)
        );
        assert!(
            meant(ModuleCommand::Swap, State::Prim) && !meant(ModuleCommand::Swap, State::Second)
        );
        assert!(
            meant(ModuleCommand::Stop, State::Wait) && !meant(ModuleCommand::Stop, State::Stop)
        );
    }
}
