//! Tests of the role changes in a mirror of two nodes and a witness (reference: safekit.md section
//! 9.2).

use std::time::Duration;

use havre_core::{
    checks_record::MaintenanceSwitch,
    config::{
        checker::{CheckerKind, TcpChecker},
        module::{CheckAction, CheckerClass, CheckerConfig},
    },
    effect::{
        Command, ModuleCommand, NodeInput, Outcome, RestartLimitCommand, ScriptName, VolumeEvent,
        VolumeRequest,
    },
    event::EventKind,
    resource::ResourceState,
    status::Phase,
};
use havre_sim::{
    direct::MODULE,
    expect::Property,
    fact::Fact,
    faults::{ClusterKind, PlanRecipe},
    fuzz,
    plan::{ClusterSetup, Policy, PreferredHost},
    run::{Engine, RunOptions},
};

use crate::cluster::{A, B, POLICIES, TestCluster, durable, mirror, under_every_policy};

#[test]
fn random_troubles_need_no_administrator_unless_havre_may_give_up() {
    let recipe = PlanRecipe { subject: ClusterKind::Unattended, ..PlanRecipe::default() };
    let violated = |seed, retries: bool| {
        let mut plan = recipe.plan(seed);
        plan.setup.restart_limit.retry.take_if(|_| !retries);
        fuzz::perform(Engine::Direct, &plan, seed, RunOptions::default()).violated()
    };
    assert!((1..=20).any(|seed| violated(seed, false).contains(&Property::WaitsEnd)));
    (1..=20).for_each(|seed| assert_eq!(violated(seed, true), [], "seed {seed}"));
}

#[test]
fn a_first_start_waits_for_prim() {
    for policy in POLICIES {
        TestCluster::new(mirror(policy)).play(
            r#"
            after = "1s", order = "nodes", do = "start"
            expect = "nodes waits never-started", within = "3s"
            hold = "nodes waits never-started", for = "3s"
            "#,
        );
    }
}

#[test]
fn prim_and_start_make_a_pair() {
    under_every_policy("hold = 'a PRIM Ready, b SECOND Ready', for = '5s'");
}

#[test]
fn the_secondary_takes_over_when_the_primary_dies_and_the_primary_comes_back_as_secondary() {
    under_every_policy(
        r#"
        power_cut = "a"
        expect = "b ALONE Ready", within = "1500ms"
        power_on = "a"
        expect = "b PRIM Ready, a SECOND Ready", within = "8s"
        "#,
    );
}

#[test]
fn the_primary_continues_when_the_secondary_dies() {
    under_every_policy(
        r#"
        power_cut = "b"
        expect = "a ALONE Ready", within = "2s"
        power_on = "b"
        expect = "a PRIM Ready, b SECOND Ready", within = "8s"
        "#,
    );
}

#[test]
fn a_clean_stop_of_the_primary_hands_over_immediately() {
    under_every_policy(
        r#"
        order = "a", do = "stop"
        expect = "a STOP NotReady, b ALONE Ready", within = "600ms"
        "#,
    );
}

#[test]
fn a_secondary_whose_disk_fails_while_it_takes_over_leaves_the_role_to_its_peer() {
    for policy in POLICIES {
        let mut w = TestCluster::pair(mirror(policy));
        w.play("order = 'a', do = 'stop'");
        let takes_over = |w: &TestCluster| w.status(B).phase == Phase::Transient;
        assert!(w.until(Duration::from_secs(1), takes_over), "{}", w.story());
        let event = VolumeEvent::Failed { error: "input/output error".into() };
        w.feed(B, NodeInput::Volume { module: MODULE, event });
        // Node `a` consented to the takeover, but node `b` never began a new generation. The copy
        // of node `a` is therefore still up to date.
        w.play(
            r#"
            after = "1s", expect = "b WAIT NotReady"
            order = "a", do = "start"
            expect = "a PRIM Ready, b SECOND Ready", within = "8s"
            "#,
        );
    }
}

#[test]
fn a_node_that_can_send_but_not_receive_blocks_its_peer_only_for_a_limited_time() {
    for (deaf, other) in [("a", "b"), ("b", "a")] {
        TestCluster::pair(durable(Policy::Lease)).play(&format!(
            r#"
            power_cut = "nodes"
            cut = "others > {deaf}"
            power_on = "{deaf}"
            after = "4s", power_on = "{other}"
            expect = "{other} ALONE Ready, {deaf} WAIT NotReady", within = "22s"
            hold = "{other} ALONE Ready, {deaf} WAIT NotReady", for = "5s"
            "#
        ));
    }
}

#[test]
fn a_duplicate_claim_that_arrives_after_its_generation_began_changes_nothing() {
    for policy in POLICIES {
        for late in [2_000, 4_000] {
            // A claim (a request to continue alone) is sent over both networks, and one network is
            // slow.
            let mut w = TestCluster::pair(ClusterSetup { nets: 2, ..mirror(policy) });
            w.play(&format!(
                r#"
                weather = "a | b", net = 1, spread = ["{late}ms", "{late}ms"]
                after = "5s", order = "a", do = "stop"
                expect = "b ALONE Ready", within = "1s"
                "#
            ));
            let generation = w.status(B).lineage.current;
            // The delayed claim arrives when node `a` has already rejoined as secondary.
            w.play(
                r#"
                order = "a", do = "start"
                expect = "b PRIM Ready, a SECOND Ready", within = "1s"
                hold = "b PRIM Ready, a SECOND Ready", for = "5s"
                "#,
            );
            assert_eq!(w.status(B).lineage.current, generation, "{}", w.story());
        }
    }
}

#[test]
fn a_switchover_can_be_requested_on_either_node() {
    for asked in ["a", "b"] {
        under_every_policy(&format!(
            r#"
            order = "{asked}", do = "swap"
            expect = "a SECOND Ready, b PRIM Ready", within = "3s"
            "#
        ));
    }
}

#[test]
fn both_come_back_in_their_roles_after_both_died() {
    for setup in POLICIES.into_iter().flat_map(|policy| [mirror(policy), durable(policy)]) {
        let knows = setup.policy == Policy::Lease && setup == durable(Policy::Lease);
        let mut w = TestCluster::pair(setup);
        w.play("power_cut = 'nodes'\n after = '100ms', power_on = 'b'");
        if knows {
            // The witness knows that the secondary holds every acknowledged write.
            w.play("expect = 'b ALONE Ready', within = '5s'");
            continue;
        }
        w.play(
            r#"
            after = "4s", expect = "b WAIT NotReady"
            power_on = "a"
            expect = "a PRIM Ready, b SECOND Ready", within = "8s"
            "#,
        );
    }
}

#[test]
fn a_secondary_that_may_have_lost_unflushed_writes_serves_alone_only_after_prim() {
    for policy in POLICIES {
        let mut w = TestCluster::pair(mirror(policy));
        w.play("power_cut = 'nodes'");
        for _ in 0..2 {
            w.play("power_on = 'b'\n after = '3s', order = 'b', do = 'start'");
            w.run_ms(5_000);
            let text = w.status(B).wait.expect("it waits").to_string();
            assert!(text.contains("may lack the last writes"), "{text}");
            w.play("order = 'b', do = 'stop'\n after = '1s', power_cut = 'b'");
        }
        w.play(
            r#"
            power_on = "b"
            after = "3s", order = "b", do = "prim"
            expect = "b ALONE Ready", within = "5s"
            "#,
        );
    }
}

#[test]
fn a_secondary_that_stopped_cleanly_has_everything_on_disk() {
    // Both nodes are stopped at the same time, and node `a` never comes back.
    TestCluster::pair(mirror(Policy::Lease)).play(
        r#"
        order = "nodes", do = "stop"
        expect = "nodes STOP", within = "5s"
        power_cut = "a"
        order = "b", do = "start"
        expect = "b ALONE Ready", within = "5s"
        "#,
    );
}

#[test]
fn a_node_whose_directory_holds_another_copy_leaves_the_role_to_its_peer() {
    for policy in POLICIES {
        for follows in [false, true] {
            let found = if follows { Outcome::Foreign } else { Outcome::Failed };
            let mut w = TestCluster::pair(durable(policy));
            w.play("power_cut = 'nodes'\n power_on = 'a'");
            w.finds(A, Some(found("another disk".into())));
            w.play("after = '10s', expect = 'a waits volume'\n power_on = 'b'");
            let state = if follows { "PRIM" } else { "ALONE" };
            w.play(&format!("after = '12s', expect = 'b {state} Ready'"));
            w.finds(A, None);
            w.play("expect = 'a SECOND Ready', within = '10s'");
        }
    }
}

#[test]
fn a_directory_that_cannot_be_used_keeps_a_node_waiting_until_its_cause_is_gone() {
    let mut w = TestCluster::new(mirror(Policy::None));
    w.finds(A, Some(Outcome::Failed("<tocheck> misses a file".into())));
    // The node must keep waiting even if its reason for waiting changes temporarily.
    w.play(
        r#"
        after = "1s", order = "a", do = "prim"
        after = "500ms", hold = "a WAIT NotReady", for = "10s"
        crash = "b", back_after = "10ms"
        hold = "a WAIT NotReady", for = "5s"
        "#,
    );
    w.finds(A, None);
    w.play("expect = 'a ALONE Ready', within = '5s'");
}

#[test]
fn two_nodes_with_replaced_data_do_not_send_the_administrator_to_each_other() {
    let mut w = TestCluster::pair(mirror(Policy::Lease));
    w.play("load = 'off'\n after = '1s', power_cut = 'nodes'\n power_on = 'nodes'");
    for node in [A, B] {
        w.finds(node, Some(Outcome::Foreign("a restored backup".into())));
    }
    w.run_ms(12_000);
    for node in [A, B] {
        let text = w.status(node).wait.expect("it waits").to_string();
        assert!(text.contains("`havre prim --force -m ledger` on the node whose data"), "{text}");
    }
    w.play("order = 'a', do = 'prim force'\n expect = 'a PRIM Ready', within = '10s'");
}

#[test]
fn forcing_a_primary_with_replaced_data_is_reported_as_a_split_brain() {
    let mut w = TestCluster::pair(mirror(Policy::Lease));
    w.play("load = 'off'\n after = '1s', power_cut = 'nodes'\n power_on = 'nodes'");
    w.finds(A, Some(Outcome::Foreign("an empty disk".into())));
    w.run_ms(12_000);
    let text = w.status(B).wait.expect("it waits").to_string();
    assert!(text.contains("`havre prim -m ledger` on this node"), "{text}");
    w.play("order = 'a', do = 'prim force'\n expect = 'a PRIM Ready', within = '10s'");
    let split = |kind: &&EventKind| matches!(kind, EventKind::SplitBrain { .. });
    assert!(w.events(0, B).iter().any(split), "the good copy is quarantined: {}", w.story());
}

#[test]
fn a_start_sent_during_a_stop_runs_after_the_stop() {
    for (node, other) in [("a", "b"), ("b", "a")] {
        let mut w = TestCluster::pair(mirror(Policy::Lease));
        let since = w.mark();
        w.play(&format!(
            r#"
            order = "{node}", do = "stop"
            after = "3ms", order = "{node}", do = "start"
            after = "1s", expect = "{node} SECOND Ready, {other} PRIM Ready", within = "9s"
            "#
        ));
        assert_eq!(w.refusals(since), [""; 0]);
    }
}

#[test]
fn a_start_sent_after_a_queued_stop_runs_after_the_stop() {
    let mut w = TestCluster::pair(mirror(Policy::Lease));
    w.play("order = 'b', do = 'stop'\n expect = 'b STOP NotReady', within = '9s'");
    let since = w.mark();
    w.play(
        r#"
        order = "b", do = "start"
        after = "1ms", order = "b", do = "stop"
        after = "1ms", order = "b", do = "start"
        expect = "b SECOND Ready", within = "15s"
        "#,
    );
    assert_eq!(w.refusals(since), [""; 0]);
}

#[test]
fn a_reason_to_wait_is_reported_once_and_rechecked_without_further_events() {
    for without_nic in [false, true] {
        let mut w = TestCluster::pair(mirror(Policy::None));
        w.play("power_cut = 'nodes'\n power_on = 'a'");
        if without_nic {
            w.lacks(A, Some("no network interface"));
        } else {
            w.finds(A, Some(Outcome::Foreign("older".into())));
        }
        w.play("after = '3s', order = 'a', do = 'prim'\n after = '8s', expect = 'a WAIT NotReady'");
        let since = w.mark();
        w.play("after = '60s', expect = 'a WAIT NotReady'");
        assert_eq!(w.events(since, A), [] as [&EventKind; 0]);
        w.lacks(A, None);
        w.finds(A, None);
        w.play("expect = 'a ALONE Ready', within = '5s'");
    }
}

#[test]
fn a_secondary_that_could_not_take_over_immediately_takes_over_later() {
    under_every_policy(
        r#"
        load = "off"
        after = "1s", disk = "b", fault = "full"
        power_cut = "a"
        after = "10s", expect = "b WAIT NotReady"
        disk = "b", fault = "healthy"
        expect = "b ALONE Ready", within = "10s"
        "#,
    );
}

#[test]
fn a_stale_node_waits_for_the_node_that_continued_alone() {
    under_every_policy(
        r#"
        order = "b", do = "stop"
        expect = "a ALONE Ready", within = "1s"
        after = "1s", order = "a", do = "stop"
        expect = "nodes STOP", within = "1s"
        order = "b", do = "start"
        after = "2s", expect = "b WAIT NotReady"
        order = "a", do = "start"
        expect = "a PRIM Ready, b SECOND Ready", within = "5s"
        "#,
    );
}

#[test]
fn under_a_lease_a_cut_primary_keeps_running_if_it_reaches_the_witness() {
    TestCluster::pair(mirror(Policy::Lease)).play(
        r#"
        cut = "b | others"
        after = "5s", expect = "a ALONE Ready, b WAIT NotReady"
        heal = "all"
        expect = "a PRIM Ready, b SECOND Ready", within = "8s"
        "#,
    );
}

#[test]
fn under_a_lease_an_isolated_primary_stops_before_the_secondary_takes_over() {
    // No assertion on the virtual IP is needed, because the simulator checks at all times that it
    // never has two holders.
    TestCluster::pair(mirror(Policy::Lease)).play(
        r#"
        cut = "a | others"
        expect = "b ALONE Ready, a WAIT NotReady", within = "2s"
        heal = "all"
        expect = "b PRIM Ready, a SECOND Ready", within = "8s"
        "#,
    );
}

#[test]
fn a_healthy_pair_does_not_need_its_witness() {
    TestCluster::pair(mirror(Policy::Lease)).play(
        r#"
        cut = "w | nodes"
        hold = "a PRIM Ready", for = "10s"
        order = "a", do = "swap"
        expect = "b PRIM Ready", within = "3s"
        "#,
    );
}

#[test]
fn failover_off_leaves_the_secondary_waiting() {
    TestCluster::pair(ClusterSetup { failover: false, ..mirror(Policy::None) }).play(
        r#"
        power_cut = "a"
        after = "3s", expect = "b waits failover-off"
        power_on = "a"
        expect = "a PRIM Ready, b SECOND Ready", within = "8s"
        "#,
    );
}

#[test]
fn failover_switched_off_stays_off_when_the_running_module_is_configured() {
    let mut w = TestCluster::pair(mirror(Policy::None));
    let since = w.mark();
    let (module, switch) = (MODULE, MaintenanceSwitch::Failover);
    w.ask(B, Command::Switch { module, switch, on: false });
    w.configure(B, |config| config.service.maxloop = 5);
    assert_eq!(w.refusals(since), [""; 0]);
    w.play("power_cut = 'a'\n after = '3s', expect = 'b waits failover-off'");
}

#[test]
fn a_lone_node_keeps_serving_when_a_checker_requests_an_impossible_switchover() {
    let mut setup = mirror(Policy::None);
    setup.checks.checkers.push(CheckerConfig {
        ident: "web".into(),
        when: CheckerClass::Prim,
        action: CheckAction::Swap,
        shared: false,
        interval: Duration::from_secs(10),
        timeout: Duration::from_secs(5),
        kind: CheckerKind::Tcp(TcpChecker { addr: "10.0.0.9".into(), port: 80 }),
    });
    let mut w = TestCluster::new(setup);
    w.play(
        r#"
        after = "1s", order = "a", do = "prim"
        expect = "a ALONE Ready", within = "3s"
        check = "a", of = "tcp.web", do = "fails"
        hold = "a ALONE Ready", for = "120s"
        "#,
    );
    assert_eq!(w.status(A).checks.restart_limit.count, 0);
    w.play("order = 'b', do = 'start'\n expect = 'b PRIM Ready', within = '20s'");
}

#[test]
fn the_restart_limit_count_survives_a_shutdown_of_the_machine() {
    let mut w = TestCluster::pair(mirror(Policy::None));
    let verb = RestartLimitCommand::Increment { by: "errd".into() };
    w.ask(A, Command::Loop { module: MODULE, verb });
    w.ask(A, Command::Module { module: MODULE, command: ModuleCommand::Shutdown });
    w.play(
        r#"
        expect = "a STOP NotReady", within = "2s"
        power_cut = "a"
        power_on = "a"
        expect = "a SECOND", within = "8s"
        "#,
    );
    assert_eq!(w.status(A).checks.restart_limit.count, 1);
}

#[test]
fn the_resource_of_a_network_is_named_by_its_label() {
    let mut w = TestCluster::pair(mirror(Policy::None));
    let state = |w: &TestCluster| {
        let resources = w.status(A).checks.resources;
        resources.iter().find(|r| r.name.as_str() == "heartbeat.flow").map(|r| r.state)
    };
    assert_eq!(state(&w), Some(ResourceState::Up));
    w.play("power_cut = 'b'");
    w.run_ms(2_000);
    assert_eq!(state(&w), Some(ResourceState::Down));
}

#[test]
fn the_preferred_node_takes_its_role_back() {
    let preferred = PreferredHost::Node(A);
    TestCluster::pair(ClusterSetup { preferred, ..mirror(Policy::Lease) }).play(
        r#"
        power_cut = "a"
        expect = "b ALONE Ready", within = "2s"
        power_on = "a"
        expect = "a PRIM Ready, b SECOND Ready", within = "10s"
        "#,
    );
}

#[test]
fn the_preferred_node_waits_for_as_long_as_planned_work_asks_it_to() {
    let preferred = PreferredHost::Node(A);
    let mut pair = TestCluster::pair(ClusterSetup { preferred, ..mirror(Policy::Lease) });
    pair.ask(A, Command::PostponeFailback);
    pair.play("order = 'a', do = 'swap'");
    for _ in 0..3 {
        pair.run_ms(10_000);
        pair.play("expect = 'b PRIM Ready, a SECOND Ready', within = '10ms'");
        pair.ask(A, Command::PostponeFailback);
    }
    pair.play("expect = 'a PRIM Ready, b SECOND Ready', within = '20s'");
}

#[test]
fn restart_keeps_the_roles() {
    under_every_policy(
        r#"
        order = "a", do = "restart"
        when = "promotion", expect = "a PRIM Ready, b SECOND Ready", within = "1s"
        order = "a", do = "stopstart"
        expect = "b PRIM Ready, a SECOND Ready", within = "5s"
        "#,
    );
}

#[test]
fn commands_that_do_not_fit_the_state_are_refused() {
    let mut w = TestCluster::new(mirror(Policy::None));
    w.play(
        r#"
        after = "100ms", order = "a", do = "stop"
        expect = "a refused"
        order = "a", do = "swap"
        expect = "a refused"
        order = "a", do = "second"
        expect = "a refused"
        "#,
    );
    w.become_pair();
    w.play("order = 'b', do = 'prim'\n expect = 'b refused'");
}

#[test]
fn two_nodes_started_with_prim_do_not_both_run() {
    for policy in POLICIES {
        let mut w = TestCluster::new(mirror(policy));
        w.play("after = '1s', order = 'nodes', do = 'prim'");
        w.run_ms(5_000);
        assert!(w.is("a holds address") != w.is("b holds address"), "{}", w.story());
    }
}

#[test]
fn a_restarted_daemon_resumes_without_stopping_the_application() {
    for policy in POLICIES {
        let mut w = TestCluster::pair(mirror(policy));
        w.play(
            r#"
            crash = "a", back_after = "200ms"
            after = "1s", expect = "a PRIM Ready, b SECOND Ready", within = "3s"
            "#,
        );
        assert_eq!(w.scripts(0, A, ScriptName::StopPrim), 0, "{}", w.story());
    }
}

#[test]
fn a_daemon_that_restarts_too_late_fences_its_old_application() {
    for policy in POLICIES {
        // The pause also freezes the watchdog, so the restarted daemon acts before the watchdog
        // does.
        let mut w = TestCluster::pair(mirror(policy));
        w.play(
            r#"
            crash = "a", back_after = "200ms"
            pause = "a"
            expect = "b ALONE Ready", within = "3s"
            "#,
        );
        let since = w.mark();
        w.play("resume = 'a'\n after = '500ms', hold = 'b runs, a idle', for = '3s'");
        let fenced = |fact: &Fact| matches!(fact, Fact::VolumeCommanded(A, VolumeRequest::Fence));
        assert!(w.timeline()[since..].iter().any(|(_, fact)| fenced(fact)), "{}", w.story());
        assert!(!w.is("a holds address") && !w.status(A).application, "{}", w.story());
    }
}

#[test]
fn the_watchdog_deadline_expires_before_the_peer_may_serve() {
    for policy in POLICIES {
        let mut w = TestCluster::pair(mirror(policy));
        let until = w.watchdog_deadline(A).expect("the primary has a watchdog deadline");
        assert_eq!(w.watchdog_deadline(B), None, "a secondary has no watchdog deadline");
        w.play("power_cut = 'a'");
        let span = until - w.now();
        w.run_for(span);
        assert!(!w.is("b holds address"), "the secondary waits until the watchdog has acted");
        w.play("expect = 'b ALONE Ready', within = '1s'\n order = 'b', do = 'stop'");
        w.run_ms(500);
        assert_eq!(w.watchdog_deadline(B), None, "a stopped module has no watchdog deadline");
    }
}

#[test]
fn heartbeat_timings_can_be_changed_node_by_node_without_a_failover() {
    let fast = (Duration::from_millis(20), Duration::from_millis(300));
    let slow = (Duration::from_secs(3), Duration::from_secs(9));
    let mut w = TestCluster::pair(mirror(Policy::None));
    let configure = |w: &mut TestCluster, host, (pulse, timeout)| {
        w.configure(host, |config| {
            let timing = &mut config.heart.heartbeats[0].timing;
            (timing.pulse, timing.timeout) = (pulse, timeout);
        });
    };
    let since = w.mark();
    for next in [slow, fast, slow] {
        configure(&mut w, A, next);
        w.run_ms(5_000);
        configure(&mut w, B, next);
        w.play("hold = 'a PRIM Ready, b SECOND Ready', for = '40s'");
    }
    configure(&mut w, A, fast);
    configure(&mut w, B, fast);
    assert_eq!(w.refusals(since), [""; 0]);
    w.run_ms(40_000);
    w.play("power_cut = 'a'\n expect = 'b ALONE Ready', within = '700ms'");
}

#[test]
fn a_configuration_change_that_needs_a_stop_is_refused_while_the_module_runs() {
    let mut w = TestCluster::pair(mirror(Policy::None));
    let since = w.mark();
    w.configure(A, |config| config.service.failover = false);
    assert!(w.refusals(since).last().is_some_and(|text| text.contains("needs a stop")));
    w.configure(A, |config| config.user = None);
    assert_eq!(w.refusals(since).len(), 1, "scripts may be removed while the module runs");
    assert!(w.is("a PRIM Ready"));
    let mut w = TestCluster::pair(mirror(Policy::Lease));
    let since = w.mark();
    w.configure(A, |config| {
        config.heart.heartbeats[0].timing.timeout = Duration::from_millis(900);
    });
    assert_eq!(
        w.refusals(since).len(),
        1,
        "the lease length must not change while the module runs"
    );
}

#[test]
fn failover_on_ends_the_wait_if_a_witness_knows_the_copy_to_be_the_newest() {
    for (policy, end) in [(Policy::Lease, "b ALONE Ready"), (Policy::None, "b WAIT")] {
        let mut pair = TestCluster::pair(mirror(policy));
        pair.play("ask = 'b', do = 'failover off'\nafter = '1s', power_cut = 'a'");
        pair.play("after = '15s', expect = 'b WAIT'\nask = 'b', do = 'failover on'");
        pair.play(&format!("after = '15s', expect = '{end}'"));
    }
}
