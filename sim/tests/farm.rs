//! Tests of whole farms: states, shares of clients, stable connections, and faults.
//!
//! Every test also checks three invariants throughout its run. Two connected nodes never accept the
//! same client, existing connections are not reset, and a node accepts clients only while its
//! application runs.

use std::{assert_matches, collections::BTreeSet, time::Duration};

use havre_core::{
    config::module::CheckerClass,
    effect::{Command, ModuleCommand, NodeInput, ScriptName},
    event::EventKind,
    ids::NodeId,
    members::{MemberSet, MemberSlot},
    status::{DrainState, FarmStatus, MemberStanding, Phase, State, WaitReason},
    verdict::{NodeStatement, Protection, VerdictAdvice, VerdictCause},
};
use havre_sim::{
    direct::MODULE,
    net::{HostId, LinkConditions},
    plan::{ClusterSetup, FarmSetup, Policy},
};

use crate::{
    cluster::{A, B, TestCluster, mirror},
    verdict::{judged, verdict, watched_setup},
};

const C: HostId = HostId::node(2);
const D: HostId = HostId::node(3);

fn farm(nodes: u8) -> ClusterSetup {
    let farm = FarmSetup { nodes, ..FarmSetup::default() };
    ClusterSetup { farm: Some(farm), script_us: (20_000, 20_000), ..mirror(Policy::None) }
}

/// Creates a farm in which every node is UP.
#[track_caller]
fn up(setup: ClusterSetup) -> TestCluster {
    let mut w = TestCluster::new(setup);
    w.play(
        r#"
        after = "5s", order = "nodes", do = "start"
        expect = "nodes UP Ready, shares even", within = "5s"
        "#,
    );
    w
}

#[test]
fn a_light_module_runs_although_it_is_stopped_on_another_node() {
    let mut w = up(farm(2));
    w.play("order = 'b', do = 'stop'\nexpect = 'b STOP NotReady', within = '5s'");
    let as_light = |host| {
        let mut status = w.node_status(host).expect("the daemon runs");
        let (node, module) = (status.node, &mut status.modules[0]);
        module.peers.clear();
        module.farm.as_mut().expect("it is a farm").members.retain(|it| it.node == node);
        (status, 0, 0)
    };
    let verdict = judged(&[as_light(A), as_light(B)]);
    assert_eq!((verdict.cause, verdict.serving.len()), (VerdictCause::SingleServer, 1));
    let ((running, ..), (stopped, ..)) = (as_light(A), as_light(B));
    let (name, mut verdict) = (&stopped.modules[0].name, judged(&[as_light(B)]));
    let own =
        [NodeStatement { status: &stopped, at: stopped.modules[0].since, age: Duration::ZERO }];
    verdict.note_silent(name, &own, ("idle", Some(&stopped)));
    assert_eq!(verdict.cause, VerdictCause::AllStopped);
    verdict.note_silent(name, &own, ("busy", Some(&running)));
    assert_eq!(verdict.cause, VerdictCause::Silent { node: "busy".to_owned() });
}

/// Creates a farm of two nodes, in which the first node is UP and the second node is powered off.
#[track_caller]
fn alone() -> TestCluster {
    let mut w = TestCluster::new(farm(2));
    w.play(
        r#"
        power_cut = "b"
        after = "3s", order = "a", do = "start"
        expect = "a UP Ready, a share 256", within = "2s"
        "#,
    );
    w
}

/// Returns the buckets in which a node currently accepts new clients.
fn taken(w: &TestCluster, host: HostId) -> BTreeSet<u8> {
    w.world().taken(host).iter().collect()
}

/// Returns the nodes that may still have connections in a bucket, according to the filter of
/// `host`.
fn holders(w: &TestCluster, host: HostId, bucket: u8) -> MemberSet {
    w.filter(host).expect("a filter").groups[0].buckets[usize::from(bucket)].holders
}

fn status(w: &TestCluster, host: HostId) -> FarmStatus {
    w.status(host).farm.expect("a farm")
}

#[test]
fn every_node_comes_up_and_has_its_share() {
    for nodes in [2, 3, 4, 8] {
        let w = up(farm(nodes));
        let leader = status(&w, A).leader;
        assert!(leader.is_some() && leader == status(&w, B).leader, "{}", w.story());
    }
}

#[test]
fn a_stopped_node_hands_its_clients_over_before_its_application_stops() {
    let mut w = up(farm(3));
    let before = taken(&w, B);
    w.play(
        r#"
        order = "n3", do = "stop"
        expect = "n3 STOP NotReady, shares whole, n3 idle", within = "1s"
        "#,
    );
    assert!(taken(&w, B).is_superset(&before), "only the stopped node's clients move");
}

#[test]
fn a_restart_in_place_moves_clients_away_and_back() {
    let mut w = up(farm(2));
    let before = taken(&w, B);
    w.play(
        r#"
        order = "b", do = "restart"
        after = "10ms", expect = "b UP Transient, a share 256"
        expect = "b UP Ready, shares even", within = "1s"
        "#,
    );
    assert_eq!(taken(&w, B), before);
}

#[test]
fn a_hanging_start_script_delays_a_stop_only_for_a_limited_time() {
    up(farm(2)).play(
        r#"
        script = "b", fault = "start hangs"
        order = "b", do = "restart"
        after = "10s", order = "b", do = "stop"
        after = "299s", expect = "b UP Transient"
        expect = "b STOP NotReady", within = "2s"
        "#,
    );
}

#[test]
fn a_lost_follower_and_a_lost_leader_are_replaced_after_their_respective_timeouts() {
    let mut w = up(farm(3));
    let before = taken(&w, A);
    w.play("power_cut = 'n3'");
    w.run_ms(850);
    assert!(!w.is("shares whole"), "{}", w.story());
    w.play("expect = 'shares whole', within = '300ms'");
    assert!(taken(&w, A).is_superset(&before));
    let before = taken(&w, B);
    w.play("power_cut = 'a'");
    w.run_ms(1_800);
    assert_eq!(taken(&w, B), before, "the leader's timeout has not expired yet");
    w.play("expect = 'b share 256', within = '400ms'");
}

#[test]
fn a_returning_node_gets_its_share_and_others_keep_their_connections() {
    let mut w = up(farm(2));
    let own = taken(&w, B);
    w.play(
        r#"
        power_cut = "b"
        after = "10s", expect = "a share 256"
        power_on = "b"
        expect = "b UP Ready, shares even", within = "6s"
        "#,
    );
    assert_eq!(taken(&w, B), own);
    let held = |w: &TestCluster| {
        let by_a = |bucket: &&u8| holders(w, B, **bucket) == MemberSet::only(MemberSlot(0));
        own.iter().filter(by_a).count()
    };
    assert_eq!(held(&w), own.len(), "node a may have connections everywhere");
    w.run_ms(1_500);
    assert!(
        0 < held(&w) && held(&w) < own.len(),
        "node a has reported the buckets in which it still has connections"
    );
    // The longest connection lasts 12 seconds.
    w.play("after = '13s', expect = 'b share 128'");
    assert_eq!(held(&w), 0);
}

#[test]
fn isolated_nodes_serve_everything_and_share_again_without_a_restart() {
    let mut w = up(farm(3));
    let shares = |w: &TestCluster| [A, B, C].map(|host| taken(w, host));
    let before = shares(&w);
    w.play(
        r#"
        cut = "n3 | nodes"
        after = "4s", expect = "a share 128, b share 128, n3 share 256"
        heal = "all"
        after = "1s", expect = "nodes never stopped, nodes UP Ready"
        "#,
    );
    assert_eq!(shares(&w), before, "{}", w.story());
}

#[test]
fn a_follower_cut_off_from_the_leader_gets_no_clients_while_others_follow_that_leader() {
    up(farm(3)).play(
        r#"
        cut = "a | b"
        after = "4s", expect = "a share 128, b share 0, n3 share 128"
        heal = "all"
        after = "500ms", expect = "shares even"
        "#,
    );
}

#[test]
fn a_drained_node_keeps_its_connections_until_the_last_has_ended() {
    let mut w = up(farm(2));
    // The scenario farm/drain-of-one.toml checks that the node accepts no new clients, serves its
    // existing clients, and then stops.
    w.play("after = '5s', order = 'b', do = 'drain stop'\n after = '2s', expect = 'b connected'");
    assert_eq!(status(&w, B).drain, DrainState::Under);
    assert_eq!(status(&w, A).members[1].standing, MemberStanding::Draining);
    w.play("hold = 'b UP Ready, a share 256', for = '1s'\n expect = 'b STOP', within = '15s'");
}

#[test]
fn no_client_is_accepted_twice_while_membership_changes_faster_than_messages_travel() {
    let weather = LinkConditions { reorder_ppm: 250_000, ..LinkConditions::default() };
    let mut w = up(ClusterSetup { weather, ..farm(4) });
    let drain = |command| Command::Module { module: MODULE, command };
    for round in 0..25 {
        for _ in 0..3 {
            w.ask(D, drain(ModuleCommand::Drain { stop: false }));
            w.run_ms(1 + round % 13);
            w.ask(D, drain(ModuleCommand::Undrain));
            w.run_ms(1 + round % 11);
        }
        w.run_ms(200);
    }
    w.play("after = '1s', expect = 'shares even'");
}

#[test]
fn nodes_that_start_together_with_different_configurations_do_not_both_serve() {
    for late in (0..39).step_by(2) {
        let delay = 1_000 * (1 + late);
        let weather = LinkConditions { delay_us: (delay, delay), ..LinkConditions::default() };
        let mut w = TestCluster::new(ClusterSetup { weather, ..farm(2) });
        w.play(&format!(
            r#"
            configuration = "b", do = "other"
            reinstall = "b"
            after = "6s", order = "a", do = "start"
            after = "{}ms", order = "b", do = "start"
            after = "5s", expect = "shares whole"
            "#,
            late % 5
        ));
        let states = [A, B].map(|host| (w.status(host).state, w.status(host).phase));
        assert!(states.contains(&(State::Up, Phase::Ready)), "{states:?}");
        assert!(states.contains(&(State::Wait, Phase::NotReady)), "{states:?}");
    }
}

#[test]
fn a_node_that_boots_with_another_configuration_takes_no_clients_from_serving_nodes() {
    let mut w = up(farm(3));
    w.play(
        r#"
        power_cut = "a"
        configuration = "a", do = "other"
        after = "3s", power_on = "a"
        after = "5s", expect = "b UP Ready, n3 UP Ready, shares whole, a share 0"
        expect = "b never stopped, n3 never stopped"
        "#,
    );
    let wait = w.status(A).wait;
    assert_matches!(wait, Some(WaitReason::ConfigurationDiffers { .. }));
}

#[test]
fn the_last_node_cannot_be_drained_and_a_farm_has_no_primary() {
    let mut w = alone();
    w.play("order = 'a', do = 'drain'\n order = 'a', do = 'prim'\n expect = 'a share 256'");
    let refusals = w.refusals(0);
    assert!(refusals[0].contains("no other node would take"), "{refusals:?}");
    assert!(refusals[1].contains("has no primary"), "{refusals:?}");
}

#[test]
fn a_node_with_another_configuration_waits_and_is_never_counted() {
    let mut w = TestCluster::new(farm(2));
    w.play(
        r#"
        configuration = "b", do = "other"
        reinstall = "b"
        after = "3s", order = "a", do = "start"
        after = "3s", order = "b", do = "start"
        after = "3s", expect = "a share 256, b share 0"
        "#,
    );
    let wait = w.status(B).wait;
    assert_matches!(wait, Some(WaitReason::ConfigurationDiffers { .. }));
    assert_eq!(status(&w, A).members[1].standing, MemberStanding::OtherConfiguration);
    let is_refusal = |kind: &&EventKind| matches!(kind, EventKind::MemberRefused { .. });
    assert!(w.events(0, A).iter().any(is_refusal), "{}", w.story());
    // An isolated node may serve. If both nodes accept clients when they reconnect, the node with
    // the higher ID yields.
    w.play(
        r#"
        cut = "a | b"
        after = "3s", expect = "nodes share 256"
        heal = "all"
        after = "1s", expect = "a share 256, b share 0"
        "#,
    );
}

#[test]
fn a_node_without_a_packet_filter_accepts_no_clients_and_reports_the_reason() {
    let mut w = up(farm(2));
    w.play("power_cut = 'b'\n after = '2s', power_on = 'b'");
    w.lacks(B, Some("CAP_BPF is missing"));
    w.play("after = '4s', expect = 'a share 256, b share 0'");
    let reason = WaitReason::Address("packet filter: CAP_BPF is missing".into());
    assert_eq!(w.status(B).wait, Some(reason), "{}", w.story());
    w.lacks(B, None);
    // The node retries automatically.
    w.play("expect = 'b UP Ready, shares even', within = '8s'");
}

#[test]
fn a_dead_or_paused_node_accepts_no_clients_once_the_others_consider_it_lost() {
    for sleeper in ["a", "b"] {
        // In the first case only the daemon dies, and the packet filter keeps running. In the
        // second case the whole machine is paused.
        for fault in
            [format!("crash = '{sleeper}', back_after"), format!("pause = '{sleeper}', for")]
        {
            up(farm(3)).play(&format!(
                r#"
                {fault} = "5s"
                after = "4900ms", expect = "{sleeper} share 0, shares whole"
                after = "3s", expect = "shares even, nodes never stopped"
                "#
            ));
        }
    }
}

#[test]
fn scriptcontrol_opens_the_traffic_before_the_start_script() {
    let mut w = TestCluster::new(farm(2));
    w.play("power_cut = 'b'");
    w.replace(A, |config| {
        config.farm.as_mut().expect("a farm").script_control = true;
    });
    w.play(
        r#"
        after = "3s", order = "a", do = "start"
        expect = "a UP Ready, a share 256", within = "2s"
        "#,
    );
    let events = w.events(0, A);
    let opens = |kind: &&EventKind| matches!(kind, EventKind::TrafficChanged { open: true });
    let starts = |kind: &&EventKind| match kind {
        EventKind::ScriptEnded { script, .. } => script.contains("start_both"),
        _ => false,
    };
    let (opens, starts) = (events.iter().position(opens), events.iter().position(starts));
    assert!(opens.is_some() && opens < starts, "{}", w.story());
}

#[test]
fn the_node_with_the_highest_power_serves_and_the_others_stand_by() {
    let powers = FarmSetup { nodes: 3, powers: vec![1, 64, 4_096], ..FarmSetup::default() };
    let mut w = TestCluster::new(ClusterSetup { farm: Some(powers), ..farm(3) });
    w.play(
        r#"
        after = "1s", order = "nodes", do = "start"
        expect = "n3 share 256, a share 0, b share 0", within = "3s"
        power_cut = "n3"
        expect = "b share 256, a share 0", within = "2s"
        power_cut = "b"
        expect = "a share 256", within = "2500ms"
        "#,
    );
}

/// Delivers one datagram for each (receiver, sender) pair. The datagram claims to come from the
/// sender but uses an unknown key. Then lets `ms` milliseconds pass.
fn deliver_foreign_datagrams(w: &mut TestCluster, ms: u64, pairs: &[(HostId, u16)]) {
    for (host, from) in pairs {
        w.feed(*host, NodeInput::OtherKey { from: NodeId(*from) });
    }
    w.run_ms(ms);
}

#[test]
fn of_two_sides_with_different_keys_only_one_serves() {
    let mut w = TestCluster::new(farm(3));
    // Simulate a third node with a different key, so that neither side can read the other's
    // datagrams.
    w.play("cut = 'n3 | nodes'");
    let all = [(A, 2), (B, 2), (C, 0), (C, 1)];
    for _ in 0..30 {
        deliver_foreign_datagrams(&mut w, 100, &all);
    }
    w.play("order = 'nodes', do = 'start'");
    for _ in 0..60 {
        deliver_foreign_datagrams(&mut w, 100, &all);
        assert!(!(w.is("n3 UP") && (w.is("a UP") || w.is("b UP"))), "both sides serve");
    }
    assert!(w.is("a share 128") && w.is("b share 128"), "{}", w.story());
    let waits = w.status(C).wait.expect("it waits").to_string();
    assert!(waits.contains("n1 uses another key"), "{waits}");
    // The third node starts when it no longer receives datagrams from the other nodes. After that,
    // unauthenticated datagrams cannot stop it.
    w.play("power_cut = 'b'\n after = '4s', expect = 'n3 share 256'");
    for _ in 0..20 {
        deliver_foreign_datagrams(&mut w, 100, &[(A, 2), (C, 0)]);
    }
    assert!(w.is("a share 256") && w.is("n3 share 256"), "{}", w.story());
}

#[test]
fn unauthenticated_datagrams_cannot_stop_a_farm() {
    let mut w = up(farm(3));
    let shares = |w: &TestCluster| [A, B, C].map(|host| taken(w, host));
    let before = shares(&w);
    for _ in 0..400 {
        let all = [(A, 1), (A, 2), (B, 0), (B, 2), (C, 0), (C, 1)];
        deliver_foreign_datagrams(&mut w, 10, &all);
    }
    assert_eq!(shares(&w), before);
    // Repeat with datagrams that claim to come from dead members, including the farm's first node.
    w.play("power_cut = 'a'\n power_cut = 'b'");
    for _ in 0..400 {
        deliver_foreign_datagrams(&mut w, 10, &[(C, 0), (C, 1)]);
    }
    assert!(w.is("n3 share 256"), "{}", w.story());
    assert_eq!(w.scripts(0, C, ScriptName::StopBoth), 0);
}

#[test]
fn a_farm_is_protected_while_two_members_share_and_no_member_serves_in_isolation() {
    let mut w = up(farm(3));
    w.play("isolate = 'b'\nafter = '10s', expect = 'b UP Ready'");
    assert_matches!(verdict(&w, &[A, B, C]).cause, VerdictCause::NotHeard { .. });
    w.play("power_cut = 'b'");
    for asked in [&[A, C][..], &[A]] {
        let found = verdict(&w, asked);
        assert_eq!(found.protection, Protection::Protected);
        assert_matches!(found.advice[0], VerdictAdvice::MemberMissing { .. });
    }
    w.play("order = 'a', do = 'drain'\nafter = '5s', expect = 'a share 0'");
    assert_matches!(verdict(&w, &[A, C]).cause, VerdictCause::Drained { .. });
    assert_eq!(verdict(&alone(), &[A]).protection, Protection::Unprotected);
}

#[test]
fn a_farm_does_not_run_if_one_node_loses_its_replies_and_the_other_refuses_its_share() {
    let mut w = up(ClusterSetup { unattended: true, ..farm(2) });
    w.play(
        "after = '10s', weather = 'a > c', drops = 'tcp'\nexpect = 'b share 256', within = '60s'",
    );
    w.play("weather = 'b | c', drops = 'tcp'");
    let is_down = |it: &TestCluster| verdict(it, &[A, B]).protection == Protection::NotRunning;
    assert!(w.until(Duration::from_secs(40), is_down), "{:?}", verdict(&w, &[A, B]));
}

#[test]
fn a_node_that_was_unable_to_probe_is_named_unless_a_check_fails_elsewhere() {
    let mut checks = watched_setup("tcp").checks;
    checks.checkers[0].when = CheckerClass::Both;
    let mut w = up(ClusterSetup { checks, ..farm(2) });
    w.play(
        "check = 'a', of = 'tcp.app', do = 'silent'\nafter = '11s', ask = 'a', do = 'checker off'",
    );
    w.run_ms(5_000);
    assert_matches!(verdict(&w, &[A, B]).cause, VerdictCause::Trouble { .. });
    w.play("order = 'b', do = 'drain'\nhold = 'shares even', for = '1s'");
    w.play("check = 'b', of = 'tcp.app', do = 'fails'");
    let fails =
        |it: &TestCluster| matches!(verdict(it, &[A, B]).cause, VerdictCause::CheckFails { .. });
    assert!(w.until(Duration::from_secs(11), fails));
}

#[test]
fn a_farm_whose_last_node_is_drained_runs_only_with_retries() {
    for (retry, expected) in
        [(None, Protection::NotRunning), (Some(Duration::from_secs(5)), Protection::Unprotected)]
    {
        let mut setup = farm(2);
        setup.restart_limit.retry = retry;
        let mut w = up(setup);
        w.play("order = 'b', do = 'drain'\nafter = '2s', power_cut = 'a'");
        w.run_ms(5_000);
        let found = verdict(&w, &[B]);
        assert_eq!(found.protection, expected);
        assert_eq!(matches!(found.cause, VerdictCause::Drained { .. }), retry.is_none());
    }
}
