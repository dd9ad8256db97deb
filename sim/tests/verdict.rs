//! Tests the verdict, which says whether the module is protected. Here it is computed from the
//! statuses of simulated nodes.
//!
//! Every simulated run already tests whether "protected" is true (see `direct/trial.rs`). These
//! tests check which cause the verdict names, and how old or missing statuses affect the verdict.

use std::{assert_matches, time::Duration};

use havre_core::{
    checks::DRILL_DETECTOR,
    checks_record::MaintenanceSwitch,
    config::module::StartFailure,
    effect::{Command, RestartLimitCommand},
    status::{Impediment, NodeStatus, WaitReason},
    time::Instant,
    verdict::{
        DataChoice, NodeStatement, Protection, STATEMENT_AGE_MAX, Verdict, VerdictAdvice,
        VerdictCause as Cause,
    },
};
use havre_sim::{
    direct::MODULE,
    net::HostId,
    plan::{ClusterSetup, Policy},
    scenario::Scenario,
};

use crate::cluster::{A, B, POLICIES, TestCluster, mirror};

/// A node's status and two times in seconds: how long the node has been in its state, and how old
/// the status is.
type AgedStatus = (NodeStatus, u64, u64);

fn status_of(cluster: &TestCluster, host: HostId) -> NodeStatus {
    cluster.node_status(host).expect("the daemon runs")
}

/// Computes the verdict. Also checks that another node would compute the same verdict. For that
/// check, the statuses are reversed and sent through JSON and back.
#[track_caller]
pub(crate) fn judged(all: &[AgedStatus]) -> Verdict {
    let of = |all: &[AgedStatus]| {
        let statements = all.iter().map(|(status, steady, age)| NodeStatement {
            status,
            at: status.modules[0].since + Duration::from_secs(*steady),
            age: Duration::from_secs(*age),
        });
        Verdict::of(&all[0].0.modules[0].name, &statements.collect::<Vec<_>>())
    };
    let text = serde_json::to_string(all).expect("plain values");
    let mut elsewhere: Vec<AgedStatus> = serde_json::from_str(&text).expect("as it was written");
    elsewhere.reverse();
    assert_eq!(of(all), of(&elsewhere));
    of(all)
}

#[track_caller]
pub(crate) fn verdict(cluster: &TestCluster, hosts: &[HostId]) -> Verdict {
    judged(&hosts.iter().map(|host| (status_of(cluster, *host), 0, 0)).collect::<Vec<_>>())
}

macro_rules! assert_verdict {
    ($verdict:expr, $protection:ident, $cause:pat) => {{
        let verdict = $verdict;
        let right = verdict.protection == Protection::$protection;
        assert!(right && matches!(verdict.cause, $cause), "{verdict:?}");
        verdict
    }};
}

#[test]
fn heartbeats_supply_the_state_of_a_node_that_cannot_be_queried() {
    for policy in POLICIES {
        let pair = TestCluster::pair(mirror(policy));
        let off = TestCluster::pair(ClusterSetup { failover: false, ..mirror(policy) });
        for hosts in [&[A, B][..], &[A], &[B]] {
            let found = assert_verdict!(verdict(&pair, hosts), Protected, Cause::PairReady { .. });
            let unasked = matches!(found.advice.first(), Some(VerdictAdvice::Unasked { .. }));
            assert_eq!(found.advice.contains(&VerdictAdvice::Unwatched), hosts.contains(&A));
            assert_eq!(unasked, hosts.len() == 1);
            assert_eq!(found.advice.contains(&VerdictAdvice::NoWitness), policy != Policy::Lease);
            assert_verdict!(verdict(&off, hosts), Unprotected, Cause::FailoverOff { .. });
        }
    }
}

#[test]
fn the_last_status_of_a_dead_primary_does_not_count_as_a_second_primary() {
    let mut pair = TestCluster::pair(mirror(Policy::None));
    let last = status_of(&pair, A);
    pair.play("power_cut = 'a'\nexpect = 'b ALONE Ready', within = '15s'");
    let both = [(last.clone(), 60, 3), (status_of(&pair, B), 1, 0)];
    assert_verdict!(judged(&both), Unprotected, Cause::Silent { .. });
    let too_old = STATEMENT_AGE_MAX.as_secs() + 1;
    assert_verdict!(judged(&[(last, 60, too_old)]), Unknown, Cause::NobodyAnswers);
}

#[test]
fn a_pair_with_a_dead_node_is_not_protected_while_the_time_out_runs() {
    for (dead, left, protection) in
        [("a", B, Protection::Unknown), ("b", A, Protection::Unprotected)]
    {
        let timeout = Duration::from_secs(8);
        let mut pair = TestCluster::pair(ClusterSetup { timeout, ..mirror(Policy::None) });
        let unchanged = if left == A { "a PRIM Ready" } else { "b SECOND Ready" };
        pair.play(&format!("power_cut = '{dead}'\nafter = '4s', expect = '{unchanged}'"));
        let found = verdict(&pair, &[left]);
        assert_matches!(found.cause, Cause::Overdue { .. }, "{found:?}");
        assert_eq!((found.protection, &found.advice[0]), (protection, &VerdictAdvice::NoWitness));
    }
}

#[test]
fn a_split_brain_is_reported_as_running_twice_and_then_requires_a_choice_of_data() {
    let mut pair = TestCluster::judged(mirror(Policy::None), &[]);
    assert_eq!(verdict(&pair, &[A, B]).choice, Some(DataChoice::FirstStart));
    pair.become_pair();
    pair.play("cut = 'a | b'\nexpect = 'a ALONE Ready, b ALONE Ready', within = '15s'");
    let both = [(status_of(&pair, A), 5, 2), (status_of(&pair, B), 5, 0)];
    assert_verdict!(judged(&both), RunsTwice, Cause::TwoPrimaries);
    pair.play("order = 'nodes', do = 'stop'\nexpect = 'a STOP, b STOP', within = '15s'");
    let found = assert_verdict!(verdict(&pair, &[A, B]), NotRunning, Cause::Diverged);
    assert!(found.needs_choice_of_data());
}

#[test]
fn no_last_resort_is_offered_while_the_virtual_ip_of_a_silent_node_answers() {
    let mut pair = TestCluster::judged(mirror(Policy::None), &[]);
    pair.become_pair();
    pair.play("weather = 'a | b', loss = 1.0\nexpect = 'b waits not-up-to-date', within = '15s'");
    pair.run_ms(3_000);
    assert_eq!(assert_verdict!(verdict(&pair, &[B]), Unknown, Cause::NotHeard { .. }).choice, None);
    pair.play("order = 'b', do = 'stopstart'");
    pair.run_ms(3_000);
    assert_eq!(verdict(&pair, &[B]).choice, None);
    pair.play("power_cut = 'a'\nhold = 'b waits not-up-to-date', for = '2s'");
    assert_eq!(verdict(&pair, &[B]).choice, Some(DataChoice::LostServer));
}

#[test]
fn a_node_that_cannot_get_the_virtual_ip_does_not_count_as_running() {
    let mut setup = mirror(Policy::None);
    setup.replicated = false;
    let mut pair = TestCluster::judged(setup, &[]);
    pair.become_pair();
    pair.play("weather = 'a | b', loss = 1.0\nexpect = 'b ALONE Transient', within = '15s'");
    pair.play("hold = 'b ALONE Transient', for = '2s'");
    assert_verdict!(verdict(&pair, &[A, B]), Unprotected, Cause::NotHeard { .. });
}

#[test]
fn the_new_node_of_an_interrupted_move_does_not_hide_the_node_that_serves() {
    let mut pair = TestCluster::judged(mirror(Policy::Lease), &[]);
    let mut third = status_of(&pair, B);
    (third.name, third.node.0, third.modules[0].peers[0].alive) = ("n3".into(), 2, false);
    pair.become_pair();
    pair.play("after = '1s', power_cut = 'a'\nexpect = 'b ALONE Ready', within = '15s'");
    let found = judged(&[(status_of(&pair, B), 0, 0), (third, 0, 0)]);
    assert_verdict!(found, Unprotected, Cause::Silent { .. });
}

/// If the statuses of the two nodes contradict each other, the verdict is never "protected".
#[test]
fn nodes_that_disagree_are_never_called_protected() {
    let mut pair = TestCluster::pair(mirror(Policy::Lease));
    let stale_status = status_of(&pair, A);
    pair.play("order = 'b', do = 'stop'\nexpect = 'b STOP', within = '15s'");
    let after =
        |seconds| judged(&[(stale_status.clone(), 60, 0), (status_of(&pair, B), seconds, 0)]);
    assert_verdict!(after(0), Unprotected, Cause::Stopped { .. });
    assert_verdict!(after(60), Unknown, Cause::Contradiction { .. });
}

#[test]
fn each_node_must_reach_the_witness() {
    let mut pair = TestCluster::pair(mirror(Policy::Lease));
    pair.play("cut = 'b | w'\nafter = '15s', expect = 'b SECOND Ready'");
    let nodes = vec![status_of(&pair, B).name];
    assert_eq!(verdict(&pair, &[A, B]).cause, Cause::WitnessSilent { nodes });
    pair.play("power_cut = 'a'\nafter = '15s', expect = 'b WAIT'");
    let found = verdict(&pair, &[B]);
    assert_eq!(found.choice, Some(DataChoice::NoQuorum));
    assert_verdict!(found, NotRunning, Cause::Waits { reason: WaitReason::NoQuorum, .. });
}

#[test]
fn a_node_that_is_cut_off_from_a_running_primary_does_not_call_it_stopped() {
    let mut pair = TestCluster::pair(mirror(Policy::Lease));
    pair.play("cut = 'a | b'\nafter = '15s', expect = 'a ALONE Ready, b WAIT'");
    assert_verdict!(verdict(&pair, &[A, B]), Unprotected, Cause::NotHeard { .. });
    let found = assert_verdict!(verdict(&pair, &[B]), Unknown, Cause::Waits { .. });
    assert_eq!(found.choice, None);
}

#[test]
fn a_failed_start_gives_the_verdict_not_running_regardless_of_the_state() {
    for on_start_failure in [StartFailure::Ignore, StartFailure::Stop] {
        let mut setup = mirror(Policy::None);
        setup.restart_limit.on_start_failure = on_start_failure;
        let mut pair = TestCluster::judged(setup, &[]);
        pair.play("script = 'a', fault = 'start fails'\norder = 'a', do = 'prim'");
        pair.run_ms(10_000);
        match (on_start_failure, verdict(&pair, &[A, B])) {
            (StartFailure::Stop, found) => assert_verdict!(found, NotRunning, Cause::GaveUp { .. }),
            (_, found) => assert_verdict!(found, NotRunning, Cause::StartFailed { .. }),
        };
    }
}

#[test]
fn the_witness_still_answers_a_secondary_whose_module_was_replaced() {
    let mut pair = TestCluster::pair(mirror(Policy::Lease));
    pair.run_ms(120_000);
    pair.play("order = 'b', do = 'stop'\nexpect = 'b STOP', within = '15s'");
    pair.run_ms(1_000);
    let setup = pair.setup(B);
    pair.ask(B, Command::Remove { module: MODULE });
    pair.run_ms(15_000);
    pair.install(B, MODULE, setup);
    pair.run_ms(15_000);
    assert_eq!(status_of(&pair, B).witness, Some(true));
}

#[test]
fn a_failed_start_after_a_switchover_gives_the_verdict_not_running() {
    let mut pair = TestCluster::judged(mirror(Policy::Lease), &[]);
    pair.become_pair();
    pair.play("script = 'b', fault = 'start fails'\norder = 'a', do = 'swap'");
    pair.play("after = '20s', expect = 'a SECOND Ready, b PRIM Ready'");
    assert_verdict!(verdict(&pair, &[A, B]), NotRunning, Cause::StartFailed { .. });
    pair.play("order = 'b', do = 'swap'\nafter = '20s', expect = 'a PRIM Ready, b SECOND Ready'");
    assert_eq!(verdict(&pair, &[A, B]).protection, Protection::Unprotected);
    pair.play("order = 'b', do = 'stop'\nexpect = 'b STOP', within = '15s'");
    assert_eq!(pair.status(B).failed_script.as_deref(), Some("start_prim"));
}

#[test]
fn a_long_start_is_blamed_on_the_primary_although_the_secondary_is_in_sync() {
    let mut pair = TestCluster::pair(mirror(Policy::Lease));
    pair.play("script = 'b', fault = 'start hangs'\norder = 'a', do = 'swap'");
    pair.play("after = '2s', write = 'b'\nexpect = 'a SECOND Ready', within = '2s'");
    assert_eq!(verdict(&pair, &[A, B]).cause, Cause::Changing { node: "b".to_owned() });
}

#[test]
fn a_start_that_fails_in_a_restart_is_remembered() {
    let mut setup = mirror(Policy::Lease);
    setup.restart_limit.on_start_failure = StartFailure::Failover;
    let mut pair = TestCluster::judged(setup, &[]);
    pair.become_pair();
    pair.play("script = 'a', fault = 'start fails'\norder = 'a', do = 'restart'");
    pair.play("expect = 'b PRIM Ready, a SECOND Ready', within = '2min'");
    assert_eq!(pair.status(A).failed_script.as_deref(), Some("start_prim"));
    assert_eq!(verdict(&pair, &[A, B]).protection, Protection::Unprotected);
}

#[test]
fn a_failed_takeover_is_remembered_by_the_next_daemon() {
    let mut setup = mirror(Policy::Lease);
    setup.restart_limit.on_start_failure = StartFailure::Failover;
    let mut pair = TestCluster::judged(setup, &[]);
    pair.become_pair();
    pair.play("script = 'b', fault = 'start fails'\norder = 'a', do = 'swap'");
    pair.play("after = '30s', expect = 'a PRIM Ready, b SECOND Ready'");
    let before = verdict(&pair, &[A, B]);
    assert_eq!(before.protection, Protection::Unprotected, "{before:?}");
    pair.play("crash = 'b', back_after = '1s'");
    pair.play("after = '30s', expect = 'a PRIM Ready, b SECOND Ready'");
    assert_eq!(verdict(&pair, &[A, B]).cause, before.cause);
    // The cause must outlast a restart on the secondary, which does not retry the failed
    // `start_prim`.
    pair.play("order = 'b', do = 'restart'\nafter = '10s', expect = 'b SECOND Ready'");
    assert_eq!(verdict(&pair, &[A, B]).cause, before.cause);
    // An administrator's start proves nothing either. Only a start of the application does.
    pair.play("order = 'b', do = 'stop'\nafter = '5s', order = 'b', do = 'start'");
    pair.play("after = '30s', expect = 'a PRIM Ready, b SECOND Ready'");
    assert_eq!(verdict(&pair, &[A, B]).cause, before.cause);
    assert!(verdict(&pair, &[A, B]).allows_drill());
    for (from, states) in
        [("a", "b PRIM Ready, a SECOND Ready"), ("b", "a PRIM Ready, b SECOND Ready")]
    {
        pair.play(&format!("order = '{from}', do = 'swap'\nafter = '30s', expect = '{states}'"));
    }
    assert_verdict!(verdict(&pair, &[A, B]), Protected, Cause::PairReady { .. });
}

#[test]
fn a_pair_is_not_protected_until_a_failed_stop_has_succeeded() {
    let disruptions = ["do = 'swap'", "do = 'forcestop'\nafter = '10s', order = 'a', do = 'start'"];
    for disruption in disruptions {
        let mut pair = TestCluster::judged(mirror(Policy::Lease), &[]);
        pair.become_pair();
        pair.play(&format!(
            "script = 'a', fault = 'stop fails', times = 99\norder = 'a', {disruption}"
        ));
        for then in ["after = '10s', expect = 'primary serves'", "crash = 'a', back_after = '1s'"] {
            pair.play(then);
            pair.play("after = '30s', expect = 'a SECOND Ready, b PRIM Ready'");
            let cause = Cause::Impeded { node: "a".into(), impediment: Impediment::StopFailed };
            assert_eq!(verdict(&pair, &[A, B]).cause, cause, "{disruption}, {then}");
        }
    }
}

#[test]
fn a_lone_node_on_a_single_network_reports_its_dead_gateway() {
    let mut w = TestCluster::pair(ClusterSetup { unattended: true, ..mirror(Policy::Lease) });
    w.play("power_cut = 'b'\nexpect = 'a ALONE Ready', within = '15s'\ncut = 'a | r'");
    for (step, expected) in
        [("cut = 'a | c'", Protection::Unknown), ("heal = 'all'", Protection::Unprotected)]
    {
        w.play(step);
        w.run_ms(10_000);
        assert_eq!(verdict(&w, &[A]).protection, expected, "{step}");
    }
}

#[test]
fn a_network_of_clients_that_is_dead_for_both_nodes_ends_the_protection() {
    let mut w = TestCluster::pair(ClusterSetup {
        nets: 2,
        replicated: false,
        unattended: true,
        ..mirror(Policy::None)
    });
    w.play("cut = 'a | all', net = 0\n cut = 'b | all', net = 0");
    w.run_ms(20_000);
    assert_eq!(verdict(&w, &[A, B]).protection, Protection::Unknown);
    w.play("heal = 'all'");
    w.run_ms(5_000);
    assert_eq!(verdict(&w, &[A, B]).protection, Protection::Protected);
}

#[test]
fn a_full_disk_means_not_running_only_while_writes_fail() {
    let mut pair = TestCluster::pair(mirror(Policy::Lease));
    pair.play("load = 'off'\nafter = '1s', disk = 'nodes', fault = 'data full'");
    pair.run_ms(8_000);
    assert_verdict!(verdict(&pair, &[A, B]), Unprotected, Cause::Impeded { .. });
    pair.play("load = 'on'");
    pair.run_ms(8_000);
    assert_verdict!(verdict(&pair, &[A, B]), NotRunning, Cause::Impeded { .. });
    pair.play("disk = 'nodes', fault = 'healthy'");
    pair.run_ms(8_000);
    assert_verdict!(verdict(&pair, &[A, B]), Protected, _);
}

#[test]
fn heartbeats_report_the_full_disk_of_a_node_that_cannot_be_queried() {
    let mut pair = TestCluster::pair(mirror(Policy::Lease));
    pair.play("disk = 'a', fault = 'data full'");
    pair.run_ms(6_000);
    assert_verdict!(verdict(&pair, &[B]), Unprotected, Cause::Impeded { .. });
}

#[test]
fn an_application_that_no_client_reaches_is_not_called_running() {
    let setup = ClusterSetup { nets: 2, unattended: true, ..mirror(Policy::Lease) };
    let mut pair = TestCluster::pair(setup);
    pair.play("cut = 'a | all', net = 0");
    pair.run_ms(7_000);
    assert_verdict!(verdict(&pair, &[A, B]), NotRunning, _);
    pair.run_ms(1_000);
    assert_verdict!(verdict(&pair, &[B]), Unprotected, Cause::Trouble { .. });
    pair.play("cut = 'b | all', net = 0");
    pair.run_ms(7_000);
    assert_verdict!(verdict(&pair, &[A, B]), Unknown, Cause::Trouble { .. });
}

#[test]
fn commits_do_not_count_as_held_while_a_detached_secondary_confirms_them() {
    let mut pair = TestCluster::pair(mirror(Policy::Lease));
    pair.play("load = 'off'\npower_cut = 'w'\nafter = '2s', disk = 'b', fault = 'state hangs'");
    pair.play("expect = 'a ALONE Ready', within = '10s'");
    pair.run_ms(6_000);
    assert_verdict!(verdict(&pair, &[A, B]), Unprotected, Cause::Impeded { .. });
    pair.play("cut = 'a | b'");
    pair.run_ms(6_000);
    assert_verdict!(verdict(&pair, &[A, B]), NotRunning, _);
}

#[test]
fn a_membership_change_does_not_hide_a_broken_disk() {
    let mut pair = TestCluster::pair(mirror(Policy::Lease));
    pair.play("disk = 'b', fault = 'state fails'\npower_cut = 'a'");
    pair.run_ms(20_000);
    let mut status = status_of(&pair, B);
    status.modules[0].safeguards.as_mut().expect("a mirror").awaits_members = true;
    assert_verdict!(judged(&[(status, 0, 0)]), Unknown, Cause::Impeded { .. });
}

/// Returns a cluster whose mirror has just begun to move from `b` to `n3`.
fn moving_pair() -> TestCluster {
    let mut pair =
        TestCluster::pair(ClusterSetup { new_machines: Some(1), ..mirror(Policy::Lease) });
    pair.play("members = 'a', do = 'add-node'\nafter = '5s', members = 'a', do = 'place a n3'");
    pair
}

fn verdict_of_three(cluster: &TestCluster) -> Verdict {
    let statuses = [A, B, HostId::node(2)].map(|host| cluster.node_status(host));
    let statements = statuses.iter().flatten().map(|status| NodeStatement {
        status,
        at: status.modules.first().map_or(Instant::ZERO, |it| it.since),
        age: Duration::ZERO,
    });
    Verdict::of(&cluster.status(A).name, &Vec::from_iter(statements))
}

#[test]
fn an_undisturbed_move_blames_no_node() {
    let mut pair = moving_pair();
    for _ in 0..500 {
        pair.run_ms(10);
        assert_matches!(
            verdict_of_three(&pair).cause,
            Cause::PairReady { .. }
                | Cause::Waits { reason: WaitReason::MembersChanging, .. }
                | Cause::Changing { .. }
                | Cause::Resynchronising { .. }
                | Cause::WitnessBehind { .. }
        );
    }
    assert!(pair.is("n3 SECOND Ready"));
}

#[test]
fn a_node_that_dies_at_the_end_of_a_move_is_named() {
    for (victim, nth) in [("b", 4), ("b", 6), ("n3", 6)] {
        let mut pair = moving_pair();
        pair.play(&format!("when = 'layout', nth = {nth}, power_cut = '{victim}'"));
        pair.run_ms(20_000);
        assert_eq!(verdict_of_three(&pair).cause, Cause::Silent { node: victim.to_owned() });
    }
}

#[test]
fn a_node_that_its_confcheck_refuses_gives_no_protection() {
    let pair = TestCluster::pair(mirror(Policy::Lease));
    for refused in 0..2 {
        let mut statuses = [A, B].map(|node| (status_of(&pair, node), 0, 0));
        let safeguards = statuses[refused].0.modules[0].safeguards.as_mut().expect("a mirror");
        safeguards.confcheck_problem = Some("fsync is off".to_owned());
        assert_verdict!(judged(&statuses), Unprotected, Cause::Trouble { .. });
    }
}

#[test]
fn a_mirror_is_no_better_protected_than_the_mirrors_that_it_needs() {
    let pair = TestCluster::pair(mirror(Policy::Lease));
    let found = |needs: [usize; 3], impediment: Option<Impediment>| {
        let mut status = status_of(&pair, A);
        let healthy = status.modules[0].clone();
        status.modules = Vec::from_iter(needs.iter().enumerate().map(|(index, needed)| {
            let mut module = healthy.clone();
            module.name = format!("m{index}");
            let safeguards = module.safeguards.as_mut().expect("a mirror");
            safeguards.dependencies = vec![format!("m{needed}")];
            safeguards.impediment = impediment.clone().filter(|_| index == 2);
            module
        }));
        judged(&[(status, 0, 0)]).protection
    };
    assert_eq!(found([1, 2, 0], None), Protection::Protected);
    assert_eq!(found([1, 2, 0], Some(Impediment::CommitsHeld)), Protection::Unprotected);
    assert_eq!(found([1, 2, 0], Some(Impediment::CannotGoOnAlone)), Protection::NotRunning);
    assert_eq!(found([1, 0, 0], Some(Impediment::CannotGoOnAlone)), Protection::Protected);
}

/// Returns a setup with a checker whose interval makes a drill watch for 12 s.
pub(crate) fn watched_setup(kind: &str) -> ClusterSetup {
    let watched = format!(
        "format = 1\nname = 'watched'\ntimeline = [{{ at = '10s', end = true }}]\n\
        [[check]]\nkind = '{kind}'\nident = 'app'\nwhen = 'prim'\naction = 'restart'\n\
        interval = '10s'\n[guard]\nretry = '5s'"
    );
    let parsed = Scenario::parse("watched", &watched).expect("it is valid").plan.setup;
    let (checks, restart_limit) = (parsed.checks, parsed.restart_limit);
    ClusterSetup { checks, restart_limit, ..mirror(Policy::Lease) }
}

fn watched_pair(kind: &str) -> TestCluster {
    let mut pair = TestCluster::judged(watched_setup(kind), &[]);
    pair.become_pair();
    pair
}

pub(crate) fn report_failed_drill(pair: &mut TestCluster, host: HostId) {
    let verb = RestartLimitCommand::Increment { by: DRILL_DETECTOR.into() };
    pair.ask(host, Command::Loop { module: MODULE, verb });
}

#[test]
fn an_early_death_is_remembered_until_a_start_on_that_node_has_lasted() {
    for (lasts_ms, expected) in [(800, Protection::Unprotected), (5_000, Protection::Protected)] {
        let mut pair = watched_pair("process");
        pair.play("order = 'a', do = 'swap'\nexpect = 'b PRIM Ready', within = '5s'");
        pair.run_ms(300);
        pair.play("check = 'b', of = 'proc.app', do = 'fails'");
        pair.run_ms(lasts_ms);
        assert_eq!(verdict(&pair, &[A, B]).protection, expected);
        pair.play("order = 'b', do = 'swap'\nexpect = 'a PRIM Ready', within = '5s'");
        pair.run_ms(3_000);
        assert_eq!(verdict(&pair, &[A, B]).protection, expected);
    }
}

#[test]
fn a_node_that_has_given_up_a_crash_loop_does_not_protect() {
    for (run, expected) in [("30s", Protection::Unprotected), ("90s", Protection::Protected)] {
        let mut pair = watched_pair("process");
        let crash = format!("after = '{run}', check = 'a', of = 'proc.app', do = 'fails'\n");
        pair.play(&crash.repeat(4));
        pair.play("after = '30s', expect = 'b PRIM Ready, a SECOND Ready', within = '60s'");
        pair.run_ms(30_000);
        assert_eq!(verdict(&pair, &[A, B]).protection, expected, "{run}");
    }
}

#[test]
fn an_old_failed_start_on_the_secondary_is_not_why_the_application_is_down() {
    for is_outdated in [false, true] {
        let mut setup = watched_setup("process");
        setup.restart_limit.on_start_failure = StartFailure::Stop;
        setup.restart_limit.retry = Some(Duration::from_secs(5));
        let mut pair = TestCluster::judged(setup, &[]);
        pair.become_pair();
        pair.play("script = 'b', fault = 'start fails'\norder = 'a', do = 'swap'");
        pair.play("after = '10s', expect = 'a PRIM Ready, b SECOND Ready', within = '30s'");
        if is_outdated {
            pair.play(&format!("load = 'on'\n{}", crate::scripts::SLOW_RESYNC));
            pair.play("expect = 'b SECOND Transient', within = '5s'");
        }
        pair.play("script = 'a', fault = 'start hangs'\norder = 'a', do = 'restart'");
        pair.run_ms(2_000);
        let found = verdict(&pair, &[A, B]);
        assert_eq!(found.protection, Protection::NotRunning);
        assert_matches!(&found.cause, Cause::Changing { node, .. } if node == "a", "{found:?}");
    }
}

#[test]
fn a_failed_drill_outlives_a_reboot_and_a_start_that_is_shorter_than_a_drill() {
    let mut pair = watched_pair("process");
    report_failed_drill(&mut pair, B);
    pair.run_ms(500);
    pair.play("power_cut = 'b', back_after = '3s'");
    pair.run_ms(15_000);
    assert_verdict!(verdict(&pair, &[A, B]), Unprotected, Cause::StartFailed { .. });
    pair.play("order = 'a', do = 'swap'\nexpect = 'b PRIM Ready', within = '5s'");
    pair.run_ms(8_000);
    let found = verdict(&pair, &[A, B]);
    assert_verdict!(found, Unprotected, Cause::StartFailed { did_not_last: true, .. });
    pair.run_ms(6_000);
    assert_verdict!(verdict(&pair, &[A, B]), Protected, Cause::PairReady { .. });
}

#[test]
fn an_application_that_never_appears_moves_unless_it_has_failed_on_the_other_node_too() {
    let mut pair = watched_pair("process");
    pair.play(
        "order = 'a', do = 'swap'
         expect = 'b PRIM Ready', within = '5s'
         check = 'b', of = 'proc.app', do = 'fails'
         expect = 'a PRIM Ready', within = '15s'
         check = 'a', of = 'proc.app', do = 'fails'
         hold = 'b SECOND Ready', for = '20s'",
    );
    let found = verdict(&pair, &[A, B]);
    assert_verdict!(found, Unprotected, Cause::StartFailed { did_not_last: true, .. });
}

#[test]
fn an_application_that_keeps_failing_is_named_before_a_stopped_secondary() {
    let mut pair = watched_pair("process");
    report_failed_drill(&mut pair, B);
    pair.play(
        "order = 'a', do = 'swap'
         expect = 'b PRIM Ready', within = '5s'
         check = 'b', of = 'proc.app', do = 'fails'
         order = 'a', do = 'stop'
         expect = 'a STOP NotReady', within = '5s'",
    );
    assert_verdict!(verdict(&pair, &[A, B]), Unprotected, Cause::CheckFails { .. });
}

#[test]
fn a_rule_that_is_about_to_act_is_named_during_a_probation_too() {
    let mut pair = watched_pair("tcp");
    pair.play("power_cut = 'b'\nexpect = 'a ALONE Ready', within = '5s'");
    report_failed_drill(&mut pair, A);
    pair.play("check = 'a', of = 'tcp.app', do = 'fails'");
    let is_pending = (0..110).any(|_| {
        pair.run_ms(100);
        pair.status(A).checks.rule.is_some()
    });
    assert!(is_pending && pair.status(A).is_on_probation());
    assert_verdict!(verdict(&pair, &[A]), Unprotected, Cause::CheckFails { .. });
}

#[test]
fn a_start_whose_process_is_still_missing_is_remembered_after_a_power_cut() {
    for (then, expected) in [("fails", Protection::Unprotected), ("works", Protection::Protected)] {
        let mut pair = watched_pair("process");
        pair.play(&format!(
            "order = 'a', do = 'swap'
             expect = 'b PRIM Ready', within = '5s'
             check = 'b', of = 'proc.app', do = 'fails'
             after = '4s', check = 'b', of = 'proc.app', do = '{then}'
             after = '1s', power_cut = 'b', back_after = '10s'
             expect = 'a PRIM Ready, b SECOND Ready', within = '30s'"
        ));
        pair.run_ms(3_000);
        assert_eq!(verdict(&pair, &[A, B]).protection, expected);
    }
}

#[test]
fn a_process_that_stays_missing_is_named_before_a_dead_secondary() {
    let mut pair = watched_pair("process");
    pair.play(
        "order = 'a', do = 'swap'
         expect = 'b PRIM Ready', within = '5s'
         check = 'b', of = 'proc.app', do = 'fails'
         power_cut = 'a'",
    );
    pair.run_ms(4_000);
    assert_verdict!(verdict(&pair, &[B]), Unprotected, Cause::CheckFails { .. });
}

#[test]
fn a_start_proves_nothing_while_no_checker_watches_it() {
    let mut pair = watched_pair("process");
    report_failed_drill(&mut pair, A);
    for on in [false, true] {
        pair.ask(A, Command::Switch { module: MODULE, switch: MaintenanceSwitch::Errd, on });
        pair.run_ms(15_000);
        assert_eq!(pair.status(A).is_on_probation(), !on);
        assert!(!pair.status(A).checks.is_unproven, "an evacuation would wait in vain");
    }
}

#[test]
fn an_application_that_dies_after_the_last_regular_probe_stays_unproven() {
    for (then, is_unproven) in [("fails", true), ("works", false)] {
        let mut pair = watched_pair("tcp");
        pair.play(&format!(
            "order = 'a', do = 'swap'
             expect = 'b PRIM Ready', within = '5s'
             after = '11s', check = 'b', of = 'tcp.app', do = '{then}'"
        ));
        let is_proven = |it: &TestCluster| !it.status(B).checks.is_unproven;
        assert_eq!(pair.until(Duration::from_secs(2), is_proven), !is_unproven);
    }
}

#[test]
fn a_start_that_did_not_last_is_named_before_a_dead_secondary_until_one_has_lasted() {
    let mut pair = watched_pair("process");
    pair.play("power_cut = 'b'\nexpect = 'a ALONE Ready', within = '5s'");
    report_failed_drill(&mut pair, A);
    pair.run_ms(3_000);
    assert_verdict!(verdict(&pair, &[A]), Unprotected, Cause::StartFailed { .. });
    pair.run_ms(12_000);
    assert_verdict!(verdict(&pair, &[A]), Unprotected, Cause::Silent { .. });
}

#[test]
fn a_primary_that_has_said_nothing_since_its_stream_ended_does_not_count_as_running() {
    let timeout = Duration::from_secs(8);
    let mut pair = TestCluster::pair(ClusterSetup { timeout, ..mirror(Policy::Lease) });
    let last = status_of(&pair, A);
    pair.play("crash = 'a'\nexpect = 'b SECOND Transient', within = '1s'");
    assert_verdict!(verdict(&pair, &[B]), Unknown, Cause::Overdue { .. });
    let both = [(last, 60, 2), (status_of(&pair, B), 1, 0)];
    assert_verdict!(judged(&both), Unknown, Cause::Overdue { .. });
}

#[test]
fn a_death_before_the_start_is_proved_outlives_a_power_cut_that_precedes_the_repair() {
    for (lasts, expected) in [("4s", Protection::Unprotected), ("15s", Protection::Protected)] {
        let mut pair = watched_pair("tcp");
        pair.play(&format!(
            "order = 'a', do = 'swap'
             expect = 'b PRIM Ready', within = '5s'
             after = '{lasts}', check = 'b', of = 'tcp.app', do = 'fails'"
        ));
        assert!(pair.until(Duration::from_secs(11), |it| it.status(B).checks.rule.is_some()));
        pair.play(
            "after = '100ms', power_cut = 'b', back_after = '10s'
             expect = 'a PRIM Ready, b SECOND Ready', within = '30s'",
        );
        pair.run_ms(3_000);
        assert_eq!(verdict(&pair, &[A, B]).protection, expected);
    }
}

#[test]
fn a_start_is_not_protected_before_its_first_probe_has_answered() {
    let mut pair = watched_pair("tcp");
    pair.play("order = 'a', do = 'restart'");
    let is_probing = |it: &TestCluster| it.status(A).checks.awaits_first_finding;
    assert!(pair.until(Duration::from_secs(5), is_probing));
    let checks = pair.status(A).checks;
    pair.run_ms(2_000);
    assert_verdict!(verdict(&pair, &[A]), Protected, _);
    // A simulated probe is faster than the heartbeats that complete the pair.
    let mut slow = status_of(&pair, A);
    slow.modules[0].checks = checks;
    assert_verdict!(judged(&[(slow, 0, 0)]), Unprotected, Cause::Changing { .. });
}

#[test]
fn a_secondary_that_has_said_nothing_since_its_stream_ended_is_not_called_resynchronising() {
    let timeout = Duration::from_secs(8);
    let mut pair = TestCluster::pair(ClusterSetup { timeout, ..mirror(Policy::Lease) });
    pair.play("crash = 'b'\nexpect = 'a ALONE Ready', within = '1s'");
    for _ in 0..3 {
        assert_verdict!(verdict(&pair, &[A]), Unprotected, Cause::Overdue { .. });
        pair.run_ms(1_000);
    }
}

#[test]
fn a_start_proves_nothing_while_its_checker_cannot_run_a_probe() {
    let mut pair = watched_pair("tcp");
    pair.play("power_cut = 'b'\nexpect = 'a ALONE Ready', within = '5s'");
    report_failed_drill(&mut pair, A);
    for (then, is_on_probation) in [("silent", true), ("works", false)] {
        pair.play(&format!("check = 'a', of = 'tcp.app', do = '{then}'"));
        pair.run_ms(25_000);
        assert_eq!(pair.status(A).is_on_probation(), is_on_probation);
    }
}

#[test]
fn a_checker_that_cannot_probe_is_named_and_remembered_until_it_has_seen_the_application() {
    use Protection::{Protected, Unprotected};
    for (lasts, then, stays, expected) in [
        ("1s", "silent", "1s", Unprotected),
        ("15s", "silent", "1s", Unprotected),
        ("15s", "works", "13s", Protected),
    ] {
        let mut pair = watched_pair("tcp");
        pair.play(&format!(
            "order = 'a', do = 'swap'
             expect = 'b PRIM Ready', within = '5s'
             after = '{lasts}', check = 'b', of = 'tcp.app', do = 'silent'"
        ));
        pair.run_ms(12_000);
        assert_verdict!(verdict(&pair, &[A, B]), Unprotected, Cause::Trouble { .. });
        pair.play(&format!(
            "check = 'b', of = 'tcp.app', do = '{then}'
             after = '{stays}', order = 'b', do = 'swap'
             expect = 'a PRIM Ready', within = '5s'"
        ));
        pair.run_ms(3_000);
        assert_eq!(verdict(&pair, &[A, B]).protection, expected);
    }
}

#[test]
fn an_application_that_cannot_be_probed_moves_and_tries_each_node_after_a_growing_pause() {
    let moved = |lasts: &str, stays: &str| {
        let mut pair = watched_pair("tcp");
        pair.play(&format!(
            "load = 'off'
             order = 'a', do = 'swap'
             expect = 'b PRIM Ready', within = '5s'
             after = '{lasts}', check = 'b', of = 'tcp.app', do = 'silent'
             hold = 'b PRIM Ready', for = '{stays}'
             expect = 'a PRIM Ready', within = '40s'"
        ));
        pair
    };
    moved("15s", "2min");
    moved("1s", "15s").play(
        "check = 'a', of = 'tcp.app', do = 'silent'
         hold = 'a PRIM Ready', for = '5min'
         expect = 'b PRIM Ready', within = '1min'
         check = 'b', of = 'tcp.app', do = 'silent'
         expect = 'a PRIM Ready', within = '6min'
         check = 'a', of = 'tcp.app', do = 'silent'
         hold = 'a PRIM Ready', for = '20min'
         expect = 'b PRIM Ready', within = '1min'",
    );
}
