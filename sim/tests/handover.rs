//! Tests of handing the primary role from one node to the other: what the new primary must wait
//! for, and what the old primary must detect.

use std::{assert_matches, time::Duration};

use havre_core::{
    effect::{Command, ModuleCommand, NodeInput, ScriptName, VolumeEvent, VolumeRequest},
    event::EventKind,
    replication::source::SourceMode,
    status::State,
};
use havre_sim::{
    direct::MODULE,
    expect::Property,
    fact::Fact,
    plan::{ClusterSetup, Policy},
    volume::VolumeRole,
};

use crate::cluster::{A, B, POLICIES, TestCluster, mirror, under_every_policy};

/// Returns the setup of a mirror whose scripts each take `script_ms` milliseconds.
fn with_slow_scripts(policy: Policy, script_ms: u64) -> ClusterSetup {
    ClusterSetup { script_us: (script_ms * 1_000, script_ms * 1_000), ..mirror(policy) }
}

#[test]
fn the_new_primary_waits_until_the_old_primary_has_sent_all_writes() {
    for policy in POLICIES {
        for command in ["swap", "stop", "stopstart"] {
            let mut w = TestCluster::pair(mirror(policy));
            let since = w.mark();
            w.play(&format!("order = 'a', do = '{command}'"));
            let serves = |(_, fact): &(_, Fact)| {
                matches!(fact, Fact::VolumeCommanded(B, VolumeRequest::Serve { .. }))
            };
            while !w.timeline()[since..].iter().any(serves) {
                w.step();
            }
            let hands_over = matches!(w.data_path(A), Some(VolumeRole::Source(_)));
            assert!(!hands_over, "{command}: {}", w.story());
            w.run_ms(1_000);
            assert_matches!(w.status(B).state, State::Alone | State::Prim, "{}", w.story());
        }
    }
}

#[test]
fn a_switchover_works_although_failover_is_off() {
    for policy in POLICIES {
        for asked in ["a", "b"] {
            TestCluster::pair(ClusterSetup { failover: false, ..mirror(policy) }).play(&format!(
                r#"
                order = "{asked}", do = "swap"
                expect = "a SECOND Ready, b PRIM Ready", within = "3s"
                "#
            ));
        }
    }
}

#[test]
fn a_primary_that_was_suspended_with_its_clock_rejoins_as_secondary() {
    for policy in POLICIES {
        // Check only the copies, because a paused machine cannot give up its virtual IP.
        let mut w = TestCluster::judged(mirror(policy), &[Property::CopiesEqual]);
        w.become_pair();
        w.suspend(A, Duration::from_secs(30));
        w.play("expect = 'b ALONE Ready'");
        w.run_ms(100);
        assert!(!w.is("a holds address"), "{}", w.story());
        w.play("expect = 'b PRIM Ready, a SECOND Ready', within = '5s'");
        let stops = w.scripts(0, B, ScriptName::StopPrim);
        assert_eq!(stops, 0, "the application of the new primary keeps running");
    }
}

#[test]
fn a_stopping_primary_becomes_standalone_if_its_secondary_dies_during_the_stop_script() {
    for policy in POLICIES {
        let mut w = TestCluster::pair(with_slow_scripts(policy, 4_500));
        w.play("order = 'a', do = 'stop'\n after = '100ms', power_cut = 'b'");
        w.run_ms(3_000);
        assert!(w.status(A).application, "it is still being stopped");
        let role = w.data_path(A);
        assert_eq!(
            role,
            Some(VolumeRole::Source(SourceMode::Standalone)),
            "its barriers do not wait for the secondary"
        );
        w.play("expect = 'a STOP NotReady', within = '10s'");
    }
}

#[test]
fn two_nodes_that_are_stopped_together_end_equal_and_start_nothing() {
    for policy in POLICIES {
        for (first, second, pause_ms) in [(A, B, 0), (A, B, 20), (B, A, 0), (B, A, 20)] {
            for module_command in [ModuleCommand::Stop, ModuleCommand::Shutdown] {
                // The application exits only after its last writes are on both disks.
                let mut w = TestCluster::pair(with_slow_scripts(policy, 2_000));
                let since = w.mark();
                let command = Command::Module { module: MODULE, command: module_command };
                w.ask(first, command.clone());
                w.run_ms(pause_ms);
                w.ask(second, command);
                w.run_ms(1_900);
                let alone = w.data_path(A) == Some(VolumeRole::Source(SourceMode::Standalone));
                assert!(w.status(B).state == State::Second && !alone, "{}", w.story());
                w.play(
                    "expect = 'nodes STOP NotReady', within = '10s'\n after = '20s', load = 'off'",
                );
                for host in [A, B] {
                    assert!(w.status(host).lineage.peer_in_sync, "both copies are equal");
                    assert_eq!(w.scripts(since, host, ScriptName::StartPrim), 0, "{}", w.story());
                    let lost =
                        |kind: &&EventKind| matches!(kind, EventKind::ReplicationLost { .. });
                    assert!(!w.events(since, host).iter().any(lost), "{}", w.story());
                }
            }
        }
    }
}

#[test]
fn either_node_serves_alone_after_a_ups_has_shut_the_secondary_down_a_little_earlier() {
    for survivor in ["a", "b"] {
        let setup = with_slow_scripts(Policy::Lease, 1_000);
        let lead = setup.timeout / 2;
        let mut w = TestCluster::pair(setup);
        let shutdown = Command::Module { module: MODULE, command: ModuleCommand::Shutdown };
        w.ask(B, shutdown.clone());
        w.run_ms(lead.as_millis().try_into().expect("the timeout is short"));
        w.ask(A, shutdown);
        w.play(&format!(
            "expect = 'nodes STOP NotReady', within = '10s'
            power_cut = 'a'
            power_cut = 'b'
            after = '10s', power_on = '{survivor}'
            after = '1s', order = '{survivor}', do = 'start'
            expect = '{survivor} ALONE Ready', within = '30s'"
        ));
    }
}

#[test]
fn a_secondary_that_is_stopped_alone_leaves_soon() {
    under_every_policy(
        r#"
        order = "b", do = "stop"
        expect = "b STOP NotReady, a ALONE Ready", within = "900ms"
        "#,
    );
    // A stopping secondary does not take over if its primary dies in the meantime.
    under_every_policy(
        r#"
        order = "b", do = "stop"
        power_cut = "a"
        hold = "b idle", for = "5s"
        expect = "b STOP NotReady"
        "#,
    );
}

#[test]
fn a_node_started_with_second_waits_for_its_primary() {
    for policy in POLICIES {
        let mut w = TestCluster::new(mirror(policy));
        w.play(
            r#"
            after = "1s", order = "a", do = "prim"
            after = "5ms", expect = "a WAIT"
            order = "b", do = "second"
            expect = "a PRIM Ready, b SECOND Ready", within = "5s"
            "#,
        );
        assert_eq!(w.refusals(0), [""; 0]);
    }
}

#[test]
fn the_state_says_why_a_module_was_stopped() {
    let mut w = TestCluster::pair(mirror(Policy::None));
    let (command, detector) = (ModuleCommand::Stop, "start_prim".to_owned());
    w.ask(A, Command::ModuleBy { module: MODULE, command, detector });
    w.play("expect = 'a STOP NotReady', within = '2s'\n order = 'b', do = 'stop'");
    assert_eq!(w.status(A).reason.to_string(), "stopped by start_prim");
    w.play("expect = 'b STOP NotReady', within = '2s'");
    assert_eq!(w.status(B).reason.to_string(), "stopped");
}

#[test]
fn a_module_that_cleans_up_or_resumes_can_be_stopped() {
    for command in ["stop", "forcestop"] {
        under_every_policy(&format!(
            r#"
            crash = "a", back_after = "200ms"
            after = "200ms", order = "a", do = "{command}"
            expect = "a STOP NotReady", within = "4s"
            "#
        ));
    }
}

#[test]
fn a_peer_loss_during_a_switchover_is_not_reported_again_after_switching_back() {
    for policy in POLICIES {
        let mut w = TestCluster::pair(mirror(policy));
        w.play("order = 'a', do = 'swap'");
        let event = VolumeEvent::PeerLost { reason: "connection closed".into() };
        w.feed(A, NodeInput::Volume { module: MODULE, event });
        w.play(
            r#"
            expect = "b PRIM Ready", within = "1s"
            order = "b", do = "swap"
            expect = "a PRIM Ready", within = "1s"
            "#,
        );
        let since = w.mark();
        w.run_ms(3_000);
        let lost = |kind: &&EventKind| matches!(kind, EventKind::ReplicationLost { .. });
        assert!(
            ![A, B].iter().any(|host| w.events(since, *host).iter().any(lost)),
            "{}",
            w.story()
        );
    }
}

#[test]
fn a_shutdown_during_the_start_of_a_switchover_gives_the_role_back() {
    let mut w = TestCluster::pair(with_slow_scripts(Policy::Lease, 1_000));
    let since = w.mark();
    w.play("order = 'a', do = 'swap'");
    assert!(w.until(Duration::from_secs(10), |w| w.scripts(since, B, ScriptName::StartPrim) > 0));
    w.ask(B, Command::Module { module: MODULE, command: ModuleCommand::Shutdown });
    w.play("after = '1s', expect = 'a ALONE Ready, b STOP', within = '30s'");
}

#[test]
fn a_secondary_that_shuts_down_without_a_witness_leaves_a_last_man_standing() {
    let mut w = TestCluster::pair(mirror(Policy::Lease));
    w.play("power_cut = 'w'\n after = '20s', expect = 'b SECOND Ready'");
    w.ask(B, Command::Module { module: MODULE, command: ModuleCommand::Shutdown });
    assert!(w.until(Duration::from_secs(10), |w| w.status(B).state != State::Second));
    w.play("power_cut = 'b'\n after = '1s', hold = 'a ALONE Ready', for = '20s'");
}
