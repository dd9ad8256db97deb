//! Tests of the checker commands: what they print, and which command lines are accepted.

use clap::Parser;
use havre_core::checks_record::{ChecksStatus, RuleStatus};
use havre_runtime::api::{NodeSnapshot, samples};

use super::*;
use crate::CommandLine;

fn resource(name: &str, state: ResourceState, remote: Option<ResourceState>) -> ResourceStatus {
    ResourceStatus {
        name: name.parse().expect("a name"),
        state,
        remote,
        since: Instant::from_millis(10_000),
        by: "havre".to_owned(),
        detail: String::new(),
        history: Vec::new(),
    }
}

fn module() -> ModuleStatus {
    let mut module = samples::module_status("db");
    let mut disk = resource("custom.disk", ResourceState::Down, Some(ResourceState::Up));
    disk.detail = "3 % free".to_owned();
    module.checks = ChecksStatus {
        resources: vec![disk, resource("proc.ledger", ResourceState::Up, None)],
        rule: Some(RuleStatus {
            rule: "c_disk".to_owned(),
            action: "wait".to_owned(),
            resources: vec!["custom.disk is down".to_owned()],
            at: Some(Instant::from_millis(75_000)),
        }),
        restart_limit: LoopStatus {
            count: 2,
            max: 3,
            until: Some(Instant::from_millis(7_270_000)),
            ..LoopStatus::default()
        },
        switches: SwitchPositions { errd: false, ..SwitchPositions::default() },
        ..ChecksStatus::default()
    };
    module
}

#[test]
fn state_lists_resources_the_rule_and_the_restart_limit() {
    let mut node = samples::node_status(&[]);
    node.modules.push(module());
    let snapshot = NodeSnapshot::of(Instant::from_millis(70_000), node);
    let text = state::text_of(&snapshot, &[], &[].into(), true, false);
    for part in [
        "resource       custom.disk has been down for 60 s (3 % free); on the other node it is \
         up\n",
        "resource       proc.ledger has been up for 60 s\n",
        "rule           c_disk will trigger the action \"wait\" in 5 s, because custom.disk is \
         down\n",
        "switched off   errd, until `havre errd on`\n",
        "restart limit  2 failures counted, the limit is 3; the counting period ends in 2 h\n",
    ] {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
    let short = state::text_of(&snapshot, &[], &[].into(), false, false);
    assert!(!short.contains("resource") && short.contains("switched off   errd"), "{short}");
}

#[test]
fn a_resource_is_read_as_either_node_sees_it() {
    let state = |name: &str| state_in(&module(), &name.parse().expect("a name"));
    assert_eq!(state("custom.disk").expect("there"), ResourceState::Down);
    assert_eq!(state("local.custom.disk").expect("there"), ResourceState::Down);
    assert_eq!(state("remote.custom.disk").expect("there"), ResourceState::Up);
    assert!(
        state("remote.proc.ledger").expect_err("not sent").to_string().contains("not exchanged")
    );
    assert!(state("custom.other").expect_err("not there").to_string().contains("no resource"));
}

#[test]
fn the_list_of_errd_has_processes_and_the_switch_only() {
    let text = watched(&module(), Instant::from_millis(70_000));
    assert_eq!(text, "errd off\nproc.ledger has been up for 60 s\n");
}

#[test]
fn a_switch_that_was_never_set_is_shown_as_configured() {
    let switches = SwitchPositions { boot: Some(true), ..SwitchPositions::default() };
    assert_eq!(position(switches, MaintenanceSwitch::Boot), "on");
    assert_eq!(position(switches, MaintenanceSwitch::Failover), "as configured");
    assert_eq!(position(switches, MaintenanceSwitch::Errd), "on");
}

#[test]
fn a_reached_restart_limit_is_shown_with_the_time_of_the_next_start() {
    let now = Instant::from_millis(1_000);
    let restart_limit = LoopStatus {
        count: 4,
        max: 3,
        reached: true,
        until: None,
        retry_at: Some(Instant::from_millis(6_000)),
    };
    let expected =
        "4 failures counted, which exceeds the limit of 3; the module will start again in 5 s";
    assert_eq!(detections(&restart_limit, now), expected);
}

#[test]
fn safekit_command_lines_are_accepted() {
    for line in [
        "havre get -m NAME -r custom.disk",
        "havre set -m NAME -r custom.disk -v up -n -i checker",
        "havre set -m NAME -r custom.disk -v unknown -l",
        "havre errd off -m NAME",
        "havre errd enable myclass -m NAME",
        "havre errd list -m NAME",
        "havre checker off -m NAME",
        "havre failover on -m NAME",
        "havre boot status -m NAME",
        "havre incloop -m NAME -i handler",
        "havre resetloop -m NAME",
        "havre checkloop -m NAME",
        "havre restart -m NAME -i handler",
        "havre -H * failover off -m NAME",
    ] {
        let parsed = CommandLine::try_parse_from(line.split(' '));
        let cli = parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
        assert_eq!(cli.command.not_remote(), None, "{line}");
    }
    for line in [
        "havre set -m NAME -r custom.disk -v sideways",
        "havre set -m NAME -r disk -v up",
        "havre set -m NAME -r custom.disk -v up -n -l",
        "havre errd dance -m NAME",
        "havre checker maybe -m NAME",
        "havre stop -m NAME -i two\nlines",
    ] {
        assert!(CommandLine::try_parse_from(line.split(' ')).is_err(), "{line}");
    }
}
