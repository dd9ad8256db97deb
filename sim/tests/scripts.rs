//! Tests what happens to the application when its scripts hang or fail.

use std::time::Duration;

use havre_core::{
    config::module::StartFailure,
    effect::{Command, ModuleCommand, ScriptName, VolumeEvent, VolumeRequest},
    status::Phase,
};
use havre_sim::{
    direct::MODULE,
    fact::Fact,
    plan::{ClusterSetup, Policy},
};

use crate::cluster::{A, B, TestCluster, mirror};

/// Starts a mirror node without its peer, with `fault` injected into one of its scripts.
#[track_caller]
fn with_script_fault(fault: &str, follows: StartFailure) -> TestCluster {
    let mut setup = mirror(Policy::None);
    setup.restart_limit.on_start_failure = follows;
    let mut w = TestCluster::new(setup);
    w.replace(A, |config| {
        if let Some(user) = &mut config.user {
            user.start_timeout =
                (follows != StartFailure::Ignore).then_some(Duration::from_mins(2));
        }
    });
    w.play(&format!(
        r#"
        script = "a", fault = "{fault}", times = 99
        order = "a", do = "prim"
        "#
    ));
    w.run_ms(2_000);
    w
}

#[test]
fn a_hanging_start_script_is_killed_at_its_timeout_and_counts_as_failed() {
    for fault in ["prestart hangs", "start hangs"] {
        let mut w = with_script_fault(fault, StartFailure::Stop);
        w.run_ms(110_000);
        assert_eq!(w.status(A).phase, Phase::Transient);
        w.play("expect = 'a STOP NotReady', within = '15s'");
    }
}

#[test]
fn a_hanging_start_script_without_a_timeout_delays_a_stop_only_for_a_limited_time() {
    for fault in ["prestart hangs", "start hangs"] {
        let mut w = with_script_fault(fault, StartFailure::Ignore);
        w.play("after = '600s', order = 'a', do = 'stop'");
        w.run_ms(4_900);
        assert_eq!(w.status(A).phase, Phase::Transient, "it may still end");
        w.play("expect = 'a STOP NotReady', within = '1s'");
        assert!(!w.is("a holds address"));
    }
}

#[test]
fn a_running_application_is_not_killed_because_an_auxiliary_script_hangs() {
    let mut w = TestCluster::pair(mirror(Policy::None));
    w.play(
        r#"
        script = "a", fault = "start_sec hangs"
        power_cut = "b"
        after = "5s", order = "a", do = "stop"
        expect = "a STOP NotReady", within = "10s"
        "#,
    );
    let ended = |fact: &Fact| matches!(fact, Fact::AppStopped(A, "by its stop script"));
    assert!(w.timeline().iter().any(|(_, fact)| ended(fact)), "{}", w.story());
}

#[test]
fn the_application_does_not_start_after_a_failed_prestart_unless_failures_are_ignored() {
    let started = |w: &TestCluster| w.scripts(0, A, ScriptName::StartPrim) > 0;
    let stopped = with_script_fault("prestart fails", StartFailure::Stop);
    assert!(stopped.is("a STOP NotReady") && !started(&stopped), "{}", stopped.story());
    let mut tried = with_script_fault("prestart fails", StartFailure::Failover);
    tried.run_ms(10_000);
    assert!(tried.is("a STOP NotReady") && !started(&tried), "maxloop stops the retries");
    let safekits_way = with_script_fault("prestart fails", StartFailure::Ignore);
    assert!(safekits_way.is("a ALONE Ready"), "{}", safekits_way.story());
}

#[test]
fn a_failed_start_script_is_reported_until_it_has_run_again() {
    let mut w = TestCluster::new(mirror(Policy::None));
    w.play(
        r#"
        script = "a", fault = "start fails"
        after = "1s", order = "a", do = "prim"
        expect = "a ALONE Ready", within = "2s"
        "#,
    );
    let problem = w.status(A).problem.expect("the application may not run");
    assert!(problem.contains("start_prim failed"), "{problem}");
    w.play("order = 'a', do = 'restart'\n after = '2s', expect = 'a ALONE Ready'");
    assert_eq!(w.status(A).problem, None);
}

/// The stop scripts must also run after a forced stop and after the daemon was killed. Only they
/// can stop a container or a virtual machine.
#[test]
fn stop_scripts_follow_a_forced_stop_and_a_killed_daemon() {
    for disruption in ["order = 'a', do = 'forcestop'", "crash = 'a', back_after = '15s'"] {
        let mut w = TestCluster::pair(mirror(Policy::Lease));
        let before = w.scripts(0, A, ScriptName::StopPrim);
        w.play(disruption);
        w.run_ms(20_000);
        assert_eq!(
            w.scripts(0, A, ScriptName::StopPrim),
            before + 1,
            "{disruption}: {}",
            w.story()
        );
    }
}

#[test]
fn a_forced_stop_does_not_wait_for_a_stop_script_and_the_next_start_repeats_it() {
    let mut w = TestCluster::pair(mirror(Policy::Lease));
    w.play("script = 'a', fault = 'stop hangs', times = 1\norder = 'a', do = 'forcestop'");
    w.play("expect = 'a STOP NotReady', within = '7s'");
    let since = w.mark();
    w.play("order = 'a', do = 'start'\nexpect = 'a SECOND Ready', within = '30s'");
    assert_eq!(w.scripts(since, A, ScriptName::StopPrim), 1, "{}", w.story());
}

#[test]
fn neither_prestart_nor_a_second_forced_stop_prevents_a_failback() {
    let mut setup = mirror(Policy::Lease);
    setup.restart_limit.on_start_failure = StartFailure::Stop;
    let mut w = TestCluster::pair(setup);
    w.play(
        r#"
        script = "b", fault = "start hangs", times = 1
        script = "b", fault = "prestart fails", times = 99
        order = "a", do = "swap"
        after = "5s", order = "b", do = "forcestop"
        after = "1ms", order = "b", do = "forcestop"
        after = "1s", expect = "a ALONE Ready, b STOP", within = "30s"
        "#,
    );
}

#[test]
fn a_node_that_cannot_start_the_application_hands_its_data_over() {
    let away = "power_cut = 'a', back_after = '60s'\nafter = '10s', expect = 'b ALONE Ready'";
    let retry = "script = 'b', fault = 'start fails', times = 1\n\
                 power_cut = 'a', back_after = '60s'\nafter = '15s', expect = 'b STOP'\n\
                 script = 'b', fault = 'start hangs'\norder = 'b', do = 'start'";
    let step_lists = [
        format!(
            "{away}\norder = 'b', do = 'stop'\nscript = 'b', fault = 'prestart fails', times = 9\n\
             after = '5s', order = 'b', do = 'start'"
        ),
        format!(
            "{away}\norder = 'b', do = 'stop'\nafter = '5s', order = 'b', do = 'start'\n\
             order = 'b', do = 'stop'"
        ),
        format!("{retry}\nafter = '10s', order = 'b', do = 'forcestop'"),
        "script = 'b', fault = 'start hangs'\norder = 'a', do = 'swap'\n\
         after = '5s', order = 'b', do = 'forcestop'\nafter = '100ms', order = 'b', do = 'stop'"
            .to_owned(),
    ];
    for policy in [StartFailure::Stop, StartFailure::Failover] {
        for story in &step_lists[..if policy == StartFailure::Stop { 4 } else { 2 }] {
            let mut setup = mirror(Policy::Lease);
            setup.restart_limit.on_start_failure = policy;
            let mut w = TestCluster::pair(setup);
            w.play(story);
            w.play("after = '1s', expect = 'a ALONE Ready, b STOP', within = '90s'");
        }
    }
}

#[test]
fn a_shutdown_during_a_failing_start_waits_for_the_failback_and_brings_no_retry() {
    let mut setup = ClusterSetup { script_us: (1_000_000, 1_000_000), ..mirror(Policy::Lease) };
    setup.restart_limit.on_start_failure = StartFailure::Stop;
    setup.restart_limit.retry = Some(Duration::from_secs(5));
    let mut w = TestCluster::pair(setup);
    w.play("script = 'b', fault = 'start fails'\norder = 'a', do = 'swap'");
    w.play("expect = 'b holds address', within = '10s'\nafter = '100ms', load = 'on'");
    w.ask(B, Command::Module { module: MODULE, command: ModuleCommand::Shutdown });
    w.play("expect = 'b STOP', within = '30s'\ncut = 'b | others'");
    w.play("expect = 'a ALONE Ready', within = '15s'\nhold = 'b STOP', for = '60s'");
}

/// Lets `a` write alone after the steps `parting`, and then plays `meeting` with `fault` in the
/// start of `a`. Returns whether the next resync that reaches `b` quarantines.
fn is_quarantined(fault: &str, policy: Policy, parting: &str, meeting: &str) -> Option<bool> {
    let mut setup = ClusterSetup { script_us: (2_000_000, 3_000_000), ..mirror(policy) };
    setup.restart_limit.on_start_failure = StartFailure::Stop;
    let mut w = TestCluster::new(setup);
    w.play(&format!(
        r#"
        order = "a", do = "prim"
        order = "b", do = "start"
        expect = "a PRIM Ready", within = "60s"
        load = "on"
        {parting}
        after = "2s", script = "a", fault = "{fault}", times = 99
        "#
    ));
    let since = w.mark();
    w.play(meeting);
    w.run_ms(60_000);
    let mut quarantines = false;
    for (_, fact) in &w.timeline()[since..] {
        match fact {
            Fact::VolumeCommanded(B, VolumeRequest::Follow { quarantine_as, .. }) => {
                quarantines = quarantine_as.is_some();
            }
            Fact::VolumeTold(B, VolumeEvent::Progress(_) | VolumeEvent::CaughtUp { .. }) => {
                return Some(quarantines);
            }
            _ => {}
        }
    }
    None
}

#[test]
fn an_outdated_copy_is_quarantined_if_the_start_finds_the_current_one_damaged() {
    let start = "order = 'a', do = 'stop'\nexpect = 'a STOP NotReady', within = '30s'\n\
                 order = 'a', do = 'start'";
    let restart = "order = 'a', do = 'restart'";
    let reboot = format!("{start}\nafter = '30s', power_cut = 'a'\nafter = '1s', power_on = 'a'");
    let stopped =
        ("order = 'b', do = 'stop'\nafter = '18s', load = 'on'", "order = 'b', do = 'start'");
    let cut_off =
        ("cut = 'b | others'", "heal = 'all'\ncut = 'a > b'\nafter = '300ms', heal = 'all'");
    let resyncing =
        ("weather = 'a | b', drops = 'tcp'\nafter = '18s', load = 'on'", "weather = 'a | b'");
    for policy in [Policy::Lease, Policy::None] {
        for ((parting, back), begin, pause) in [
            (stopped, start, 0),
            (stopped, start, 30),
            (stopped, &reboot, 0),
            (stopped, restart, 1),
            (stopped, restart, 30),
            (cut_off, start, 1),
            (cut_off, restart, 0),
            (resyncing, start, 0),
            (resyncing, restart, 1),
            (resyncing, restart, 30),
        ] {
            if (parting, policy) == (cut_off.0, Policy::None) {
                // Without a witness, the node that is cut off takes over.
                continue;
            }
            let meeting = format!("{begin}\nafter = '{pause}s', {back}");
            let [damaged, failing] = ["start finds damage", "start fails"]
                .map(|fault| is_quarantined(fault, policy, parting, &meeting) == Some(true));
            assert!(damaged && !failing, "{damaged}, {failing}, {policy:?}, {meeting}");
        }
    }
}

/// Lets `b` miss writes, and begins a resync that takes several seconds.
pub(crate) const SLOW_RESYNC: &str = "order = 'b', do = 'stop'\nafter = '18s', load = 'on'\n\
    weather = 'a | b', spread = ['400ms', '400ms']\norder = 'b', do = 'start'";

#[test]
fn a_restart_interrupts_a_resync_until_the_start_has_seen_the_data() {
    let restart = "order = 'a', do = 'restart'";
    // The interrupted data path keeps connecting, and could be admitted before it is replaced.
    let slow_disk = "order = 'a', do = 'restart'\nafter = '1s', weather = 'a | b'\n\
                   after = '2s', disk = 'b', fault = 'slow 200'";
    for meeting in [restart, slow_disk] {
        let found = is_quarantined("start finds damage", Policy::Lease, SLOW_RESYNC, meeting);
        assert_eq!(found, Some(true), "{meeting}");
    }
}

#[test]
fn endless_restarts_do_not_keep_a_resync_from_ending() {
    let mut setup = ClusterSetup { script_us: (1_000_000, 1_000_000), ..mirror(Policy::Lease) };
    setup.restart_limit.on_start_failure = StartFailure::Stop;
    let mut w = TestCluster::pair(setup);
    w.play(&format!("load = 'on'\n{SLOW_RESYNC}"));
    for _ in 0..10 {
        w.play("order = 'a', do = 'restart'");
        w.run_ms(2_500);
    }
    w.play("expect = 'b SECOND Ready', within = '100ms'");
}
