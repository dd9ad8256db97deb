//! The overview that `havre --help` prints: the commands in groups, and some first examples.

use clap::CommandFactory;

use crate::CommandLine;

/// The heading of each group and the names of its commands. A command that does not exist on this
/// operating system is omitted.
const GROUPS: [(&str, &str); 8] = [
    ("Getting started", "setup state demo selftest"),
    ("Running applications", "start stop restart swap stopstart forcestop prim second farm"),
    ("Configuration", "module config cluster volume console alarm"),
    ("Maintenance", "backup evacuate shutdown drill verify quarantine failover checker errd boot"),
    ("Logs and support", "log logsave cmdlog snapshot version level"),
    (
        "For scripts",
        "waitstate waitstart waitstop get set incloop resetloop checkloop printi printe printw \
         paths run kill application completions",
    ),
    ("Services", "daemon witness service"),
    ("Testing", "whatif lab bench"),
];

const EXAMPLES: &str = "\
Examples:
  havre setup         connect the servers and protect an application; run it on each server
  havre state         show whether each application is protected, and the console's address
  havre swap shop     switch the application of the module \"shop\" over to the other node
  havre help COMMAND  show the options and examples of a command";

/// Returns the definition of the whole command line, with the grouped overview as its help.
pub(crate) fn command() -> clap::Command {
    let havre = CommandLine::command();
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let commands = names.split(' ').filter_map(|name| havre.find_subcommand(name));
        let lines: String = commands.map(summary).collect();
        if !lines.is_empty() {
            template += &format!("\n{heading}:\n{lines}");
        }
    }
    havre.help_template(template + "\nOptions:\n{options}{after-help}").after_help(EXAMPLES)
}

fn summary(command: &clap::Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    format!("  {:<12} {about}\n", command.get_name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_overview_begins_with_setup_and_lists_every_command_once() {
        let help = command().render_help().to_string();
        let listed = help.split("Options:").next().expect("a first part").lines();
        let listed = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let mut listed: Vec<&str> = listed.collect();
        assert_eq!(listed[0], "setup");
        let havre = command();
        let visible = havre.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
        listed.sort_unstable();
        visible.sort_unstable();
        assert_eq!(listed, visible);
    }
}
