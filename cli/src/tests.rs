//! Tests of the command line as a whole.

use clap::{CommandFactory, Parser};

use super::*;

#[test]
fn the_command_line_is_consistent() {
    CommandLine::command().debug_assert();
}

#[test]
fn every_command_has_help_with_an_example() {
    fn visit(command: &clap::Command, path: &str) {
        for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
            let path = format!("{path} {}", sub.get_name());
            assert!(sub.get_about().is_some(), "{path} has no help");
            let has_examples =
                sub.get_after_help().is_some_and(|help| help.to_string().contains("havre "));
            assert!(has_examples || sub.has_subcommands(), "{path} has no example");
            visit(sub, &path);
        }
    }
    visit(&CommandLine::command(), "havre");
}

#[test]
fn global_options_may_precede_or_follow_the_command() {
    for words in [
        &["havre", "--state-dir", "/x", "state", "-m", "db", "-lq"][..],
        &["havre", "state", "-lq", "-m", "db", "--state-dir", "/x"],
    ] {
        let cli = CommandLine::try_parse_from(words).expect("parses");
        assert_eq!(cli.state_dir, Path::new("/x"));
    }
    assert!(CommandLine::try_parse_from(["havre", "waitstate", "-m", "db", "DANCE"]).is_err());
    assert!(
        CommandLine::try_parse_from(["havre", "waitstate", "-m", "db", "prim", "ALONE"]).is_ok()
    );
    assert!(CommandLine::try_parse_from(["havre", "holder", "--fd", "3"]).is_ok());
}

#[test]
fn a_module_may_be_named_without_its_option() {
    let parsed = |line: &str| {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        CommandLine::of(&words).map(|cli| format!("{:?}", cli.command)).map_err(|e| e.to_string())
    };
    for (short, long) in [
        ("havre state shop", "havre state -m shop"),
        ("havre status shop -v", "havre state -m shop -v"),
        ("havre state state", "havre state -m state"),
        ("havre switchover shop", "havre swap -m shop"),
        ("havre boot on shop", "havre boot on -m shop"),
        ("havre boot shop on", "havre boot on -m shop"),
        ("havre logsave shop file", "havre logsave -m shop file"),
        ("havre waitstate shop PRIM", "havre waitstate -m shop PRIM"),
        ("havre module remove shop", "havre module remove -m shop"),
        ("havre config show shop --json", "havre config show -m shop --json"),
    ] {
        assert_eq!(parsed(short), Ok(parsed(long).expect(long)), "{short}");
    }
    for wrong in ["havre state a b", "havre stop -m a b", "havre paths shop", "havre log -s x"] {
        assert!(parsed(wrong).is_err(), "{wrong}");
    }
}
