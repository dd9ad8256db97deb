//! Tests that modules can be installed on and removed from running nodes without disturbing other
//! modules.

use std::time::Duration;

use havre_core::{
    checks::DRILL_DETECTOR,
    checks_record::MaintenanceSwitch,
    config::{
        checker::{CheckerKind, ModuleChecker},
        module::{CheckAction, CheckerClass, CheckerConfig, ModuleConfig, StartFailure},
    },
    effect::{Command, ModuleCommand, RestartLimitCommand},
    event::EventKind,
    ids::ModuleId,
    module::ModuleSetup,
    status::{ModuleStatus, State},
    verdict::{Protection, VerdictCause},
};
use havre_sim::{
    direct::MODULE,
    expect::Property,
    net::HostId,
    plan::{ClusterSetup, Policy},
};

use crate::{
    cluster::{A, B, TestCluster, mirror},
    verdict::{report_failed_drill, verdict, watched_setup},
};

const SECOND: ModuleId = ModuleId(2);

fn set_times(config: &mut ModuleConfig, pulse_ms: u64) {
    let timing = &mut config.heart.heartbeats[0].timing;
    timing.pulse = Duration::from_millis(pulse_ms);
    timing.timeout = Duration::from_millis(pulse_ms * 10);
}

/// Returns the setup of a mirror module that has no virtual IP address and no replicated data.
fn plain(cluster: &TestCluster, pulse_ms: u64) -> ModuleSetup {
    let mut plain = cluster.setup(A);
    plain.name = "plain".into();
    plain.config.interfaces.clear();
    plain.config.rfs = None;
    set_times(&mut plain.config, pulse_ms);
    plain
}

fn second(cluster: &TestCluster, host: HostId) -> Option<ModuleStatus> {
    let all = cluster.node_status(host).expect("it runs").modules;
    all.into_iter().find(|status| status.module == SECOND)
}

#[track_caller]
fn shows(cluster: &TestCluster, host: HostId, state: State) {
    let status = second(cluster, host).expect("it is configured");
    assert_eq!((status.state, status.name.as_str()), (state, "plain"), "{}", status.reason);
}

#[test]
fn a_module_is_installed_and_removed_while_another_module_keeps_running() {
    // Try both faster and slower heartbeats than the existing module uses.
    for pulse_ms in [20, 1_000] {
        let mut w = TestCluster::pair(mirror(Policy::None));
        let since = w.mark();
        for host in [A, B] {
            let setup = plain(&w, pulse_ms);
            w.install(host, SECOND, setup);
            w.run_ms(200);
            shows(&w, host, State::Stop);
        }
        let setup = plain(&w, pulse_ms);
        w.install(B, SECOND, setup);
        assert!(w.refusals(since).last().is_some_and(|text| text.contains("already")));
        let command = |command| Command::Module { module: SECOND, command };
        w.ask(B, command(ModuleCommand::Prim { full_resync: false, force: false }));
        w.run_ms(2_000);
        w.ask(A, command(ModuleCommand::Start));
        w.run_ms(3_000);
        shows(&w, B, State::Prim);
        shows(&w, A, State::Second);
        w.ask(B, Command::Remove { module: SECOND });
        assert!(w.refusals(since).last().is_some_and(|text| text.contains("stop it first")));
        for host in [B, A] {
            w.ask(host, command(ModuleCommand::Stop));
            w.run_ms(1_000);
            w.ask(host, Command::Remove { module: SECOND });
            assert_eq!(second(&w, host), None);
        }
        w.play("hold = 'a PRIM Ready, b SECOND Ready', for = '60s'");
        assert_eq!(w.refusals(since).len(), 2, "{}", w.story());
        let moved = |kind: &&EventKind| matches!(kind, EventKind::StateChanged { .. });
        assert!(
            ![A, B].iter().any(|host| w.events(since, *host).iter().any(moved)),
            "{}",
            w.story()
        );
    }
}

#[test]
fn a_reinstalled_module_keeps_the_lineage_of_its_data() {
    let mut w = TestCluster::pair(mirror(Policy::None));
    w.play(
        r#"
        order = "b", do = "stop"
        after = "2s", order = "a", do = "stop"
        after = "2s", expect = "nodes STOP NotReady"
        "#,
    );
    let before = [w.status(A).lineage, w.status(B).lineage];
    assert!(before[0].current.is_some());
    for host in [A, B] {
        w.replace(host, |config| config.service.failover = false);
    }
    w.play("after = '500ms', expect = 'nodes STOP NotReady'");
    assert_eq!(before, [w.status(A).lineage, w.status(B).lineage]);
    w.play(
        "order = 'nodes', do = 'start'\n expect = 'a PRIM Ready, b SECOND Ready', within = '5s'",
    );
    assert_eq!(w.refusals(0), [""; 0]);
}

#[test]
fn a_reinstalled_secondary_keeps_its_promise_not_to_take_over() {
    let mut w = TestCluster::pair(mirror(Policy::Lease));
    // After the first step, the primary's lease depends only on the secondary's promise not to take
    // over.
    w.play(
        r#"
        cut = "a | w"
        after = "5s", expect = "a PRIM Ready"
        cut = "a | b"
        order = "b", do = "stop"
        "#,
    );
    w.run_ms(100);
    w.replace(B, |config| set_times(config, 10));
    // Node `b` now has much shorter timeouts, but must still wait until its old promise has
    // expired. Otherwise both nodes would hold the virtual IP. The simulator checks for that at all
    // times, so no assertion is needed here.
    w.play("after = '50ms', order = 'b', do = 'prim'\n after = '5s', expect = 'b ALONE Ready'");
    assert_eq!(w.refusals(0), [""; 0]);
    assert_eq!(w.status(B).module, MODULE);
}

fn dependency_on(name: &str) -> CheckerConfig {
    CheckerConfig {
        ident: name.to_owned(),
        when: CheckerClass::Pre,
        action: CheckAction::Wait,
        shared: false,
        interval: Duration::from_secs(1),
        timeout: Duration::from_secs(1),
        kind: CheckerKind::Module(ModuleChecker { name: name.to_owned(), to: None }),
    }
}

fn dependent_setup(dependencies: &[&str]) -> ClusterSetup {
    let mut setup = ClusterSetup { modules: 2, ..mirror(Policy::Lease) };
    setup.restart_limit.on_start_failure = StartFailure::Stop;
    setup.restart_limit.retry = Some(Duration::from_secs(5));
    setup.checks.failover.handle_time = Duration::from_secs(2);
    setup.checks.checkers.extend(dependencies.iter().map(|it| dependency_on(it)));
    setup
}

/// Returns a pair whose first mirror depends on the mirror `m2`. Both run on node `a`.
fn dependent_pair() -> TestCluster {
    paired(TestCluster::new(dependent_setup(&["m2"])))
}

fn paired(mut w: TestCluster) -> TestCluster {
    w.play("expect = 'm2 a PRIM Ready, m2 b SECOND Ready', within = '15s'");
    w.become_pair();
    w
}

#[test]
fn a_dependency_moves_to_the_only_node_where_its_dependent_can_run() {
    dependent_pair().play(
        r#"
        order = "a", do = "stop"
        expect = "m2 b PRIM Ready, b ALONE Ready", within = "20s"
        order = "a", do = "start"
        expect = "b PRIM Ready, a SECOND Ready", within = "20s"
        order = "nodes", do = "stop"
        hold = "m2 b PRIM Ready", for = "60s"
        "#,
    );
}

#[test]
fn both_mirrors_move_if_the_dependent_cannot_start_beside_its_dependency() {
    dependent_pair().play(
        r#"
        script = "a", fault = "start fails", times = 50
        order = "a", do = "swap"
        expect = "m2 b PRIM Ready, b PRIM Ready, a SECOND Ready", within = "60s"
        hold = "m2 b PRIM Ready, b PRIM Ready", for = "60s"
        "#,
    );
}

#[test]
fn a_mirror_replicates_beside_its_dependency_and_runs_where_that_runs() {
    let mut w = dependent_pair();
    assert_eq!(verdict(&w, &[A, B]).protection, Protection::Protected);
    for (on, protection) in [(false, Protection::Unprotected), (true, Protection::Protected)] {
        w.ask(B, Command::Switch { module: SECOND, switch: MaintenanceSwitch::Failover, on });
        w.run_ms(500);
        assert_eq!(verdict(&w, &[A, B]).protection, protection);
    }
    w.play(
        r#"
        order = "a", module = "m2", do = "swap"
        expect = "m2 b PRIM Ready, b PRIM Ready, a SECOND Ready", within = "20s"
        hold = "b PRIM Ready, a SECOND Ready", for = "20s"
        order = "b", do = "swap"
        hold = "a idle", for = "20s"
        expect = "b PRIM Ready, a SECOND Ready", within = "10s"
        power_cut = "b"
        expect = "m2 a ALONE Ready, a ALONE Ready", within = "10s"
        power_on = "b"
        after = "3s", order = "b", do = "start"
        expect = "a PRIM Ready, b SECOND Ready", within = "20s"
        order = "b", do = "stop"
        after = "3s", write = "a"
        after = "1s", order = "a", module = "m2", do = "swap"
        after = "1s", order = "b", do = "start"
        expect = "b PRIM Ready, a SECOND Ready", within = "40s"
        "#,
    );
}

#[test]
fn the_verdict_refers_to_a_dependency_that_is_stopped() {
    let mut w = dependent_pair();
    w.play("order = 'b', module = 'm2', do = 'stop'");
    for ms in [1_000, 10_000] {
        w.run_ms(ms);
        let found = verdict(&w, &[A, B]);
        assert_eq!(found.dependency.as_deref(), Some("m2"), "{found:?}");
    }
    w.play("order = 'a', module = 'm2', do = 'stop'\nexpect = 'a waits rule', within = '20s'");
    assert_eq!(verdict(&w, &[A, B]).dependency.as_deref(), Some("m2"));
}

#[test]
fn a_dependent_follows_a_failover_without_waiting_for_handle_time() {
    let mut setup = dependent_setup(&["m2"]);
    setup.checks.failover.handle_time = Duration::from_secs(15);
    let mut w = TestCluster::new(setup);
    w.run_ms(20_000);
    paired(w).play(
        r#"
        power_cut = "a"
        expect = "m2 b ALONE Ready", within = "10s"
        expect = "b ALONE Ready", within = "3s"
        "#,
    );
}

#[test]
fn a_dependent_follows_a_switchover_and_a_start_without_the_delay_of_its_rule() {
    let mut setup = dependent_setup(&["m2"]);
    setup.checks.failover.handle_time = Duration::from_secs(15);
    paired(TestCluster::new(setup)).play(
        r#"
        order = "a", module = "m2", do = "swap"
        expect = "m2 b PRIM Ready, b PRIM Ready, a SECOND Ready", within = "5s"
        order = "a", module = "m2", do = "stop"
        expect = "a waits rule", within = "20s"
        order = "b", module = "m2", do = "stop"
        hold = "b runs", for = "10s"
        expect = "b waits rule", within = "10s"
        order = "b", module = "m2", do = "start"
        expect = "b runs", within = "4s"
        "#,
    );
}

#[test]
fn a_rule_that_has_stopped_firing_leaves_the_verdict() {
    let mut setup = dependent_setup(&["m2"]);
    setup.restart_limit.retry = None;
    let mut w = paired(TestCluster::new(setup));
    w.play(
        r#"
        order = "b", module = "m2", do = "stop"
        expect = "b waits rule", within = "20s"
        order = "b", module = "m2", do = "start"
        expect = "m2 b SECOND Ready, m2 a PRIM Ready, b waits rule", within = "5s"
        "#,
    );
    w.run_ms(500);
    assert_eq!(verdict(&w, &[A, B]).cause, VerdictCause::Changing { node: "b".into() });
}

#[test]
fn two_dependencies_on_different_nodes_are_brought_together() {
    paired(TestCluster::new(ClusterSetup { modules: 3, ..dependent_setup(&["m2", "m3"]) })).play(
        r#"
        order = "a", module = "m3", do = "swap"
        expect = "m3 b PRIM Ready, a idle", within = "10s"
        expect = "m3 a PRIM Ready, a PRIM Ready", within = "30s"
        hold = "a PRIM Ready", for = "40s"
        "#,
    );
}

#[test]
fn a_chain_moves_to_the_only_node_where_its_last_module_can_run() {
    let (mut w, module) = (TestCluster::new(dependent_setup(&["plain"])), ModuleId(3));
    w.play("expect = 'm2 a PRIM Ready', within = '15s'");
    for host in [A, B] {
        let mut middle = plain(&w, 200);
        middle.config.checks.checkers = vec![dependency_on("m2")];
        w.install(host, module, middle);
        w.run_ms(200);
        w.ask(host, Command::Module { module, command: ModuleCommand::Start });
    }
    w.run_ms(10_000);
    paired(w).play(
        r#"
        order = "a", do = "stop"
        expect = "m2 b PRIM Ready, b ALONE Ready", within = "30s"
        hold = "b ALONE Ready", for = "40s"
        "#,
    );
}

#[test]
fn a_dependent_takes_its_dependency_along_when_its_disk_is_full() {
    dependent_pair().play(
        r#"
        disk = "a", fault = "data full"
        expect = "m2 b PRIM Ready, b runs", within = "40s"
        hold = "m2 b PRIM Ready, b runs", for = "60s"
        "#,
    );
}

/// Returns a [`dependent_pair`] whose nodes probe their paths to the clients.
fn probing_dependent_pair() -> TestCluster {
    paired(TestCluster::new(ClusterSetup { unattended: true, ..dependent_setup(&["m2"]) }))
}

#[test]
fn a_dependent_takes_its_dependency_along_when_its_port_is_blocked() {
    probing_dependent_pair().play(
        r#"
        after = "10s", weather = "a | c", drops = "tcp"
        expect = "m2 b PRIM Ready, b runs", within = "60s"
        hold = "m2 b PRIM Ready, b runs", for = "120s"
        "#,
    );
}

#[test]
fn a_dependent_keeps_its_other_copy_current_if_the_card_for_clients_and_replication_hangs() {
    let setup = ClusterSetup { unattended: true, nets: 2, ..dependent_setup(&["m2"]) };
    paired(TestCluster::new(setup)).play(
        r#"
        after = "10s", cut = "a | all", net = 0
        expect = "m2 b PRIM Ready, primary serves, b runs", within = "40s"
        hold = "b runs, a idle", for = "60s"
        "#,
    );
}

#[test]
fn a_dependent_with_a_blocked_port_does_not_hand_over_while_its_dependency_cannot_move() {
    let mut w = probing_dependent_pair();
    w.ask(A, Command::Switch { module: SECOND, switch: MaintenanceSwitch::Failover, on: false });
    w.play("after = '10s', weather = 'a | c', drops = 'tcp'\nhold = 'a runs', for = '200s'");
}

#[test]
fn a_dependency_returns_to_a_dependent_whose_other_copy_cannot_be_resynchronised() {
    let mut w = dependent_pair();
    w.play(
        r#"
        disk = "b", fault = "data full"
        write = "a"
        expect = "a ALONE Ready", within = "20s"
        order = "a", module = "m2", do = "swap"
        expect = "m2 b PRIM Ready, a idle", within = "10s"
        "#,
    );
    w.run_ms(5_000);
    let cause = format!("{:?}", crate::verdict::verdict(&w, &[A, B]).cause);
    assert!(cause.contains("DiskFull") || cause.contains("no space"), "{cause}");
    w.play(
        r#"
        expect = "m2 a PRIM Ready, a ALONE Ready", within = "40s"
        hold = "m2 a PRIM Ready, a runs", for = "60s"
        "#,
    );
}

#[test]
fn a_dependent_that_fails_again_after_a_drill_moves_once_with_its_dependency() {
    let mut setup = dependent_setup(&["m2"]);
    setup.checks.errd = watched_setup("process").checks.errd;
    let mut pair = paired(TestCluster::judged(setup, &[]));
    report_failed_drill(&mut pair, A);
    pair.play(
        "after = '3s', check = 'a', of = 'proc.app', do = 'fails'
         expect = 'm2 b PRIM Ready, b PRIM Ready', within = '8s'",
    );
    report_failed_drill(&mut pair, B);
    pair.play(
        "after = '3s', check = 'b', of = 'proc.app', do = 'fails'
         hold = 'm2 b PRIM Ready', for = '30s'",
    );
}

#[test]
fn a_dependent_that_has_failed_on_both_nodes_is_tried_on_the_other_node_again() {
    let mut pair = dependent_pair();
    pair.play(
        "load = 'off'
         script = 'b', fault = 'start fails'
         script = 'a', fault = 'start fails', times = 99
         order = 'a', module = 'm2', do = 'swap'
         expect = 'm2 b PRIM Ready', within = '10s'
         expect = 'm2 a PRIM Ready', within = '20s'
         hold = 'm2 a PRIM Ready', for = '4min'
         expect = 'm2 b PRIM Ready, b runs', within = '100s'",
    );
}

#[test]
fn a_dependency_is_tried_again_on_the_only_node_where_its_dependent_can_run() {
    let mut pair = TestCluster::new(dependent_setup(&["plain"]));
    let module = ModuleId(3);
    for host in [A, B] {
        let mut needed = plain(&pair, 200);
        needed.config.checks.checkers.clear();
        pair.install(host, module, needed);
        pair.run_ms(200);
        pair.ask(host, Command::Module { module, command: ModuleCommand::Start });
    }
    pair.run_ms(10_000);
    let mut pair = paired(pair);
    let verb = RestartLimitCommand::Increment { by: DRILL_DETECTOR.into() };
    pair.ask(B, Command::Loop { module, verb });
    pair.play(
        "load = 'off'
         order = 'a', do = 'stop'
         hold = 'b idle', for = '4min'
         expect = 'b runs', within = '100s'",
    );
}

/// Returns a mirror without data that runs on `a`, whose timeout is ten times that of `b`.
fn with_unequal_leases() -> TestCluster {
    let setup = ClusterSetup { replicated: false, ..mirror(Policy::Lease) };
    let mut w = TestCluster::judged(setup, &[Property::OnePrimary, Property::OneAddress]);
    for (host, pulse_ms) in [(A, 2_000), (B, 200)] {
        let mut setup = w.setup(host);
        set_times(&mut setup.config, pulse_ms);
        setup.config.heart.heartbeats[0].timing.pulse = Duration::from_millis(200);
        setup.config.service.maxloop_retry = Some(Duration::from_secs(5));
        setup.signature += pulse_ms;
        w.ask(host, Command::Remove { module: MODULE });
        w.install(host, MODULE, setup);
    }
    w.play(
        r#"
        after = "10s", order = "a", do = "prim"
        expect = "a ALONE Ready", within = "20s"
        order = "b", do = "start"
        "#,
    );
    w
}

#[test]
fn a_primary_relies_on_a_peer_with_other_settings_only_for_as_long_as_that_peer_promises() {
    with_unequal_leases().play(
        r#"
        after = "5s", cut = "a | w"
        after = "20s", cut = "a | b"
        expect = "b ALONE Ready, a idle", within = "30s"
        "#,
    );
}

#[test]
fn the_node_with_the_shorter_lease_runs_the_application_without_the_witness() {
    with_unequal_leases().play(
        r#"
        after = "5s", power_cut = "w"
        after = "15s", cut = "a | b"
        after = "5s", heal = "all"
        expect = "b ALONE Ready", within = "60s"
        hold = "b ALONE Ready", for = "30s"
        "#,
    );
}
