//! Whole farms: states, shares, connections that stay, faults.
//!
//! That no client is taken by two nodes that hear each other, that connections stay, and that a
//! node takes clients only while its application runs, is judged all the time.

use std::collections::BTreeSet;

use havre_core::{
    effect::{Command, ModuleCommand, NodeInput, ScriptName},
    event::EventKind,
    ids::NodeId,
    members::{MemberSet, MemberSlot},
    status::{DrainState, FarmStatus, MemberStanding, Phase, State, WaitReason},
    verdict::{Protection, VerdictAdvice, VerdictCause},
};
use havre_sim::{
    direct::MODULE,
    net::{HostId, LinkConditions},
    plan::{ClusterSetup, FarmSetup, Policy},
};

use crate::{
    cluster::{A, B, TestCluster, mirror},
    verdict::verdict,
};

const C: HostId = HostId::node(2);
const D: HostId = HostId::node(3);

fn farm(nodes: u8) -> ClusterSetup {
    let farm = FarmSetup { nodes, ..FarmSetup::default() };
    ClusterSetup { farm: Some(farm), script_us: (20_000, 20_000), ..mirror(Policy::None) }
}

/// A farm of which every node is up.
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

/// The first of two nodes, up; the other one is off.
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

/// The buckets in which a node takes new clients now.
fn taken(w: &TestCluster, host: HostId) -> BTreeSet<u8> {
    w.world().taken(host).iter().collect()
}

/// Who may have connections of a bucket, as a node's filter knows.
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
fn a_start_script_that_hangs_keeps_a_stop_waiting_for_a_while_only() {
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
fn a_lost_follower_is_replaced_after_its_time_out_and_a_lost_leader_after_its_own() {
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
    assert_eq!(taken(&w, B), before, "the leader's time is not up");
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
    assert!(0 < held(&w) && held(&w) < own.len(), "it has looked where it still has some");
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
fn a_follower_that_the_leader_does_not_hear_takes_nothing_while_others_follow_it() {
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
    // That it takes nothing new, serves those it has, and stops then: farm/drain-of-one.toml.
    w.play("after = '5s', order = 'b', do = 'drain stop'\n after = '2s', expect = 'b connected'");
    assert_eq!(status(&w, B).drain, DrainState::Under);
    assert_eq!(status(&w, A).members[1].standing, MemberStanding::Draining);
    w.play("hold = 'b UP Ready, a share 256', for = '1s'\n expect = 'b STOP', within = '15s'");
}

#[test]
fn no_client_is_taken_twice_while_who_shares_changes_faster_than_messages_travel() {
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
fn nodes_that_begin_at_once_with_different_configurations_do_not_both_serve() {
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
fn a_node_that_boots_with_another_configuration_takes_nothing_from_those_that_serve() {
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
    assert!(matches!(wait, Some(WaitReason::ConfigurationDiffers { .. })), "{wait:?}");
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
    assert!(matches!(wait, Some(WaitReason::ConfigurationDiffers { .. })), "{wait:?}");
    assert_eq!(status(&w, A).members[1].standing, MemberStanding::OtherConfiguration);
    let said = |kind: &&EventKind| matches!(kind, EventKind::MemberRefused { .. });
    assert!(w.event(0, A).iter().any(said), "{}", w.story());
    // Alone again, it may serve; and when they meet as equals in rank, the higher one yields.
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
fn a_node_that_cannot_filter_takes_nothing_and_says_why() {
    let mut w = up(farm(2));
    w.play("power_cut = 'b'\n after = '2s', power_on = 'b'");
    w.lacks(B, Some("CAP_BPF is missing"));
    w.play("after = '4s', expect = 'a share 256, b share 0'");
    let reason = WaitReason::Address("packet filter: CAP_BPF is missing".into());
    assert_eq!(w.status(B).wait, Some(reason), "{}", w.story());
    w.lacks(B, None);
    // It tries again by itself.
    w.play("expect = 'b UP Ready, shares even', within = '8s'");
}

#[test]
fn a_sleeping_daemon_takes_nobody_when_the_others_count_it_as_lost() {
    for sleeper in ["a", "b"] {
        // The machine goes on without its daemon, and the filter with it; or all of it sleeps.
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
    let event = w.event(0, A);
    let opens = |kind: &&EventKind| matches!(kind, EventKind::TrafficChanged { open: true });
    let starts = |kind: &&EventKind| match kind {
        EventKind::ScriptEnded { script, .. } => script.contains("start_both"),
        _ => false,
    };
    let (opens, starts) = (event.iter().position(opens), event.iter().position(starts));
    assert!(opens.is_some() && opens < starts, "{}", w.story());
}

#[test]
fn powers_decide_and_deputies_wait() {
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

/// Datagrams that nobody can read reach each of these nodes in the name of a member.
fn hears_outsiders(w: &mut TestCluster, ms: u64, pairs: &[(HostId, u16)]) {
    for (host, from) in pairs {
        w.tell(*host, NodeInput::OtherKey { from: NodeId(*from) });
    }
    w.run_ms(ms);
}

#[test]
fn of_two_sides_with_different_keys_only_one_serves() {
    let mut w = TestCluster::new(farm(3));
    // The third node's key is another one: nobody can read what it says, nor it the others.
    w.play("cut = 'n3 | nodes'");
    let all = [(A, 2), (B, 2), (C, 0), (C, 1)];
    for _ in 0..30 {
        hears_outsiders(&mut w, 100, &all);
    }
    w.play("order = 'nodes', do = 'start'");
    for _ in 0..60 {
        hears_outsiders(&mut w, 100, &all);
        assert!(!(w.is("n3 UP") && (w.is("a UP") || w.is("b UP"))), "both sides serve");
    }
    assert!(w.is("a share 128") && w.is("b share 128"), "{}", w.story());
    let waits = w.status(C).wait.expect("it waits").to_string();
    assert!(waits.contains("n1 is heard and uses another key"), "{waits}");
    // Without the others' datagrams it begins; from then on nothing that proves nothing stops it.
    w.play("power_cut = 'b'\n after = '4s', expect = 'n3 share 256'");
    for _ in 0..20 {
        hears_outsiders(&mut w, 100, &[(A, 2), (C, 0)]);
    }
    assert!(w.is("a share 256") && w.is("n3 share 256"), "{}", w.story());
}

#[test]
fn datagrams_without_a_key_stop_no_farm() {
    let mut w = up(farm(3));
    let shares = |w: &TestCluster| [A, B, C].map(|host| taken(w, host));
    let before = shares(&w);
    for _ in 0..400 {
        let all = [(A, 1), (A, 2), (B, 0), (B, 2), (C, 0), (C, 1)];
        hears_outsiders(&mut w, 10, &all);
    }
    assert_eq!(shares(&w), before);
    // In the name of members that are dead, the first of the farm among them.
    w.play("power_cut = 'a'\n power_cut = 'b'");
    for _ in 0..400 {
        hears_outsiders(&mut w, 10, &[(C, 0), (C, 1)]);
    }
    assert!(w.is("n3 share 256"), "{}", w.story());
    assert_eq!(w.scripts(0, C, ScriptName::StopBoth), 0);
}

#[test]
fn a_farm_is_protected_while_two_members_share_and_none_serves_apart() {
    let mut w = up(farm(3));
    w.play("isolate = 'b'\nafter = '10s', expect = 'b UP Ready'");
    assert!(matches!(verdict(&w, &[A, B, C]).cause, VerdictCause::NotHeard { .. }));
    w.play("power_cut = 'b'");
    for asked in [&[A, C][..], &[A]] {
        let found = verdict(&w, asked);
        assert_eq!(found.protection, Protection::Protected);
        assert!(matches!(found.advice[0], VerdictAdvice::MemberMissing { .. }));
    }
    w.play("order = 'a', do = 'drain'\nafter = '5s', expect = 'a share 0'");
    assert!(matches!(verdict(&w, &[A, C]).cause, VerdictCause::Drained { .. }));
    assert_eq!(verdict(&alone(), &[A]).protection, Protection::Unprotected);
}
