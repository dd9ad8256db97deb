//! Converts module commands to and from their form in API paths:
//! `.../modules/NAME/COMMAND?full=&force=&by=`.

use havre_core::effect::ModuleCommand;

/// Returns the name that the command has in API paths, on the command line and in the command log.
pub const fn word_of(command: ModuleCommand) -> &'static str {
    match command {
        ModuleCommand::Start => "start",
        ModuleCommand::Prim { .. } => "prim",
        ModuleCommand::PrimRestored { .. } => "primrestored",
        ModuleCommand::Second { .. } => "second",
        ModuleCommand::Stop => "stop",
        ModuleCommand::Shutdown => "shutdown",
        ModuleCommand::ForceStop => "forcestop",
        ModuleCommand::Restart => "restart",
        ModuleCommand::StopStart => "stopstart",
        ModuleCommand::Swap => "swap",
        ModuleCommand::Drain { stop: false } => "drain",
        ModuleCommand::Drain { stop: true } => "drainstop",
        ModuleCommand::Undrain => "undrain",
    }
}

/// Returns the `full` and `force` flags of a command.
pub const fn flags_of(command: ModuleCommand) -> (bool, bool) {
    match command {
        ModuleCommand::Prim { full_resync, force } => (full_resync, force),
        ModuleCommand::PrimRestored { only_if_latest } => (false, !only_if_latest),
        ModuleCommand::Second { full_resync } => (full_resync, false),
        _ => (false, false),
    }
}

/// Returns the command named `word`, or `None` if there is no such command. Flags that the command
/// does not take are ignored.
pub fn command_named(word: &str, full_resync: bool, force: bool) -> Option<ModuleCommand> {
    Some(match word {
        "start" => ModuleCommand::Start,
        "prim" => ModuleCommand::Prim { full_resync, force },
        "primrestored" => ModuleCommand::PrimRestored { only_if_latest: !force },
        "second" => ModuleCommand::Second { full_resync },
        "stop" => ModuleCommand::Stop,
        "shutdown" => ModuleCommand::Shutdown,
        "forcestop" => ModuleCommand::ForceStop,
        "restart" => ModuleCommand::Restart,
        "stopstart" => ModuleCommand::StopStart,
        "swap" => ModuleCommand::Swap,
        "drain" => ModuleCommand::Drain { stop: false },
        "drainstop" => ModuleCommand::Drain { stop: true },
        "undrain" => ModuleCommand::Undrain,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_round_trips_through_its_name_and_flags() {
        for command in [
            ModuleCommand::Start,
            ModuleCommand::Prim { full_resync: true, force: false },
            ModuleCommand::Prim { full_resync: false, force: true },
            ModuleCommand::Second { full_resync: true },
            ModuleCommand::Stop,
            ModuleCommand::Shutdown,
            ModuleCommand::ForceStop,
            ModuleCommand::Restart,
            ModuleCommand::StopStart,
            ModuleCommand::Swap,
            ModuleCommand::Drain { stop: false },
            ModuleCommand::Drain { stop: true },
            ModuleCommand::Undrain,
        ] {
            let (full, force) = flags_of(command);
            assert_eq!(command_named(word_of(command), full, force), Some(command));
        }
        assert_eq!(command_named("dance", false, false), None);
    }
}
