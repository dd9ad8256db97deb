//! Tests of the [`Checks`] state machine.

use std::{assert_matches, time::Duration};

use proptest::prelude::*;

use super::*;
use crate::{
    checks_record::MaintenanceSwitch,
    config::{
        checker::{CheckerKind, CustomChecker, InterfaceChecker, PingChecker, TcpChecker},
        module::{
            CheckAction, CheckerClass, CheckerConfig, ChecksConfig, ErrdConfig, FailoverConfig,
            ProcConfig, ProcessAction, StartFailure,
        },
    },
    effect::RestartLimitCommand,
    ids::RequestId,
    probe::Probe,
    testkit,
};

const M: ModuleId = ModuleId(1);

fn proc(action: ProcessAction) -> ProcConfig {
    ProcConfig {
        name: "app".into(),
        service: false,
        name_regex: None,
        arg_regex: None,
        class: CheckerClass::Prim,
        action,
        restart_services: None,
        at_least: Some(1),
        at_max: None,
        start_after: 0,
    }
}

fn ping(shared: bool) -> CheckerConfig {
    CheckerConfig {
        ident: "gw".into(),
        when: CheckerClass::Pre,
        action: CheckAction::Wait,
        shared,
        interval: Duration::from_secs(10),
        timeout: Duration::from_secs(5),
        kind: CheckerKind::Ping(PingChecker { addr: "192.0.2.1".into() }),
    }
}

fn settings(action: ProcessAction, shared: bool) -> ChecksSettings {
    let poll = Duration::from_secs(30);
    let checks = ChecksConfig {
        errd: Some(ErrdConfig { poll, procs: vec![proc(action)] }),
        checkers: vec![ping(shared)],
        failover: FailoverConfig::default(),
    };
    ChecksSettings::of(
        "db",
        &checks,
        settings::RepairSettings {
            restart_limit: restart_limit::LoopSettings {
                max: 3,
                interval: Duration::from_hours(24),
                retry: None,
            },
            reboot: false,
            on_start_failure: StartFailure::Stop,
            boot_by_switch: true,
            exclusive: true,
        },
    )
}

fn fresh(action: ProcessAction) -> Checks {
    Checks::new(M, settings(action, false), ChecksRecord::default(), Instant::ZERO)
}

fn primary() -> ChecksInput {
    let classes = RunningClasses { pre: true, prim: true, both: true, second: false, sec: true };
    ChecksInput::Posture { classes, running: true }
}

fn waiting() -> ChecksInput {
    ChecksInput::Posture { classes: RunningClasses::PRE, running: false }
}

fn at(second: u64) -> Instant {
    Instant::from_millis(second * 1_000)
}

#[track_caller]
fn feed(checks: &mut Checks, second: u64, input: ChecksInput) -> Vec<ChecksOutput> {
    let mut out = Out::new();
    checks.handle(at(second), input, &mut out);
    out.drain().collect()
}

fn calls(actions: &[ChecksOutput]) -> Vec<&ModuleCall> {
    let call = |action: &'_ ChecksOutput| matches!(action, ChecksOutput::Call(_));
    let of = actions.iter().filter(|a| call(a));
    of.filter_map(|a| if let ChecksOutput::Call(call) = a { Some(call) } else { None }).collect()
}

fn write_of(actions: &[ChecksOutput]) -> Option<(OpId, u32)> {
    actions.iter().find_map(|action| match action {
        ChecksOutput::Effect(Effect::Persist { op, record: Record::Checks { record, .. } }) => {
            Some((*op, record.count))
        }
        _ => None,
    })
}

fn process_count(number: u32) -> ChecksInput {
    ChecksInput::Checked(CheckerId(0), Finding::Count(number))
}

#[test]
fn a_death_is_repaired_only_when_its_count_is_durable() {
    let mut checks = fresh(ProcessAction::Restart);
    feed(&mut checks, 0, primary());
    feed(&mut checks, 1, process_count(1));
    let found = feed(&mut checks, 2, process_count(0));
    assert_eq!(calls(&found), Vec::<&ModuleCall>::new());
    let (op, count) = write_of(&found).expect("the count is written first");
    assert_eq!(count, 1);
    let done = feed(&mut checks, 3, ChecksInput::Completed(op, Outcome::Done));
    let [call] = calls(&done)[..] else { panic!("one call: {done:?}") };
    assert_eq!(call.verb, ModuleAction::Restart);
    let Actor::Detected(cause) = &call.by else { panic!("by a detection: {call:?}") };
    assert_eq!((cause.detector.as_str(), cause.count, cause.max), ("errd", 1, 3));
    assert_eq!(cause.resources, ["proc.app: 0 running"]);
}

#[test]
fn a_scan_from_before_the_start_of_the_process_is_no_death() {
    for is_watch_first in [true, false] {
        let mut checks = fresh(ProcessAction::Restart);
        let sent = [feed(&mut checks, 0, primary()), time_passes(&mut checks, 0)];
        let op = sent.iter().flatten().find_map(|it| match it {
            ChecksOutput::Effect(Effect::Probe { op, checker: CheckerId(0), .. }) => Some(*op),
            _ => None,
        });
        let probed = |count| {
            ChecksInput::Completed(op.expect("a probe"), Outcome::Probed(Finding::Count(count)))
        };
        let (new, old) = if is_watch_first {
            (process_count(1), probed(0))
        } else {
            (probed(1), process_count(0))
        };
        feed(&mut checks, 0, new);
        assert_eq!(write_of(&feed(&mut checks, 0, old)), None);
    }
}

#[test]
fn a_full_disk_does_not_keep_an_application_from_being_repaired() {
    let mut checks = fresh(ProcessAction::StopStart);
    feed(&mut checks, 0, primary());
    feed(&mut checks, 1, process_count(1));
    let (op, _) = write_of(&feed(&mut checks, 2, process_count(0))).expect("a write");
    let failed = feed(&mut checks, 3, ChecksInput::Completed(op, Outcome::Failed("full".into())));
    assert_eq!(calls(&failed).len(), 1);
}

#[test]
fn a_failed_write_of_the_record_is_repeated_until_it_succeeds() {
    let mut checks = fresh(ProcessAction::Restart);
    feed(&mut checks, 0, primary());
    feed(&mut checks, 1, process_count(1));
    let (op, _) = write_of(&feed(&mut checks, 2, process_count(0))).expect("a write");
    feed(&mut checks, 2, ChecksInput::Completed(op, Outcome::Failed("no space".to_owned())));
    let (op, count) = write_of(&time_passes(&mut checks, 3)).expect("another write");
    feed(&mut checks, 3, ChecksInput::Completed(op, Outcome::Done));
    assert_eq!((count, write_of(&time_passes(&mut checks, 4))), (1, None));
}

#[test]
fn the_fourth_detection_stops_the_module_and_an_administrator_resets_the_count() {
    let mut checks = fresh(ProcessAction::Restart);
    let mut verbs = Vec::new();
    for round in 0..4u64 {
        feed(&mut checks, round * 10, primary());
        feed(&mut checks, round * 10 + 1, process_count(1));
        let (op, _) =
            write_of(&feed(&mut checks, round * 10 + 2, process_count(0))).expect("a write");
        let done = feed(&mut checks, round * 10 + 3, ChecksInput::Completed(op, Outcome::Done));
        verbs.extend(calls(&done).iter().map(|call| call.verb));
        feed(&mut checks, round * 10 + 4, waiting());
    }
    assert_eq!(
        verbs,
        [ModuleAction::Restart, ModuleAction::Restart, ModuleAction::Restart, ModuleAction::Stop]
    );
    assert!(checks.status(at(60)).restart_limit.reached);
    feed(&mut checks, 61, ChecksInput::Administered(ModuleCommand::Start));
    assert_eq!(checks.status(at(61)).restart_limit.count, 0);
}

#[test]
fn a_start_at_boot_clears_the_record_of_a_stop_by_maxloop() {
    let record = ChecksRecord { count: 4, stopped: true, ..ChecksRecord::default() };
    let mut checks = Checks::new(M, settings(ProcessAction::Restart, false), record, at(0));
    assert!(write_of(&feed(&mut checks, 1, ChecksInput::Stage(RetryStage::HasRole))).is_some());
    assert_eq!((checks.record().count, checks.record().stopped), (4, false));
}

#[test]
fn a_process_that_is_late_to_appear_is_not_dead() {
    let mut checks = fresh(ProcessAction::Restart);
    feed(&mut checks, 0, primary());
    assert_eq!(write_of(&feed(&mut checks, 0, process_count(0))), None);
    let mut failures =
        |second| write_of(&feed(&mut checks, second, process_count(0))).map(|it| it.1);
    assert_eq!(failures(5), Some(0), "only the unfinished start is stored");
    assert_eq!(failures(31), Some(1), "the process never appeared");
}

#[test]
fn a_repair_program_has_a_timeout() {
    let mut checks = fresh(ProcessAction::Handler("mend".into()));
    feed(&mut checks, 0, primary());
    feed(&mut checks, 1, process_count(1));
    let begun = feed(&mut checks, 2, process_count(0));
    let limit = begun.iter().find_map(|action| match action {
        ChecksOutput::Effect(Effect::Probe { what: Probe::Repair { .. }, limit, .. }) => *limit,
        _ => None,
    });
    assert_eq!(limit, Some(Duration::from_mins(10)));
}

/// Returns the operation that starts a repair program, if there is one.
fn repair(actions: &[ChecksOutput]) -> Option<OpId> {
    actions.iter().find_map(|action| match action {
        ChecksOutput::Effect(Effect::Probe { op, what: Probe::Repair { .. }, .. }) => Some(*op),
        _ => None,
    })
}

#[test]
fn a_process_started_by_a_repair_has_one_interval_to_appear() {
    let mut checks = fresh(ProcessAction::Handler("mend".into()));
    feed(&mut checks, 0, primary());
    feed(&mut checks, 1, process_count(1));
    let op = repair(&feed(&mut checks, 2, process_count(0)))
        .expect("the repair program starts immediately");
    feed(&mut checks, 3, ChecksInput::Completed(op, Outcome::Probed(Finding::Up)));
    for second in 4..33 {
        assert_eq!(repair(&feed(&mut checks, second, process_count(0))), None, "second {second}");
    }
    assert!(
        repair(&feed(&mut checks, 34, process_count(0))).is_some(),
        "the process never appeared"
    );
}

#[test]
fn a_repair_that_does_not_help_or_not_for_long_is_followed_by_a_stopstart() {
    for lives in [false, true] {
        let mut checks = fresh(ProcessAction::Handler("mend".into()));
        feed(&mut checks, 0, primary());
        feed(&mut checks, 1, process_count(1));
        let mut now = 2;
        for _ in 0..3 {
            let op = repair(&feed(&mut checks, now, process_count(0)))
                .expect("the repair program starts");
            feed(&mut checks, now, ChecksInput::Completed(op, Outcome::Probed(Finding::Up)));
            if lives {
                feed(&mut checks, now + 1, process_count(1));
            }
            now += if lives { 2 } else { 31 };
        }
        let found = feed(&mut checks, now, process_count(0));
        assert_eq!(repair(&found), None, "the repair program has used all its attempts");
        let (op, _) = write_of(&found).expect("the restart limit counts the failure");
        let done = feed(&mut checks, now, ChecksInput::Completed(op, Outcome::Done));
        assert_eq!(calls(&done)[0].verb, ModuleAction::StopStart);
    }
}

#[test]
fn a_repair_that_lasts_can_be_repeated_without_limit() {
    let mut checks = fresh(ProcessAction::Handler("mend".into()));
    feed(&mut checks, 0, primary());
    for day in 0..9u64 {
        let now = day * 86_400 + 1;
        feed(&mut checks, now, process_count(1));
        let op = repair(&feed(&mut checks, now + 1, process_count(0)))
            .expect("the repair program starts");
        feed(&mut checks, now + 2, ChecksInput::Completed(op, Outcome::Probed(Finding::Up)));
    }
}

#[test]
fn a_started_module_is_held_until_its_checkers_have_reported() {
    let mut checks = fresh(ProcessAction::Restart);
    let begun = feed(&mut checks, 0, waiting());
    assert!(begun.contains(&ChecksOutput::Hold(Some(WaitReason::Transition))));
    let ping_op = begun.iter().find_map(|action| match action {
        ChecksOutput::Effect(Effect::Probe { op, what: Probe::Ping { .. }, .. }) => Some(*op),
        _ => None,
    });
    let op = ping_op.expect("the gateway is pinged immediately");
    let up = feed(&mut checks, 1, ChecksInput::Completed(op, Outcome::Probed(Finding::Up)));
    assert!(up.contains(&ChecksOutput::Hold(None)), "{up:?}");
}

#[test]
fn no_node_waits_for_a_shared_target_that_both_nodes_have_lost() {
    let settings = settings(ProcessAction::Nothing, true);
    let mut checks = Checks::new(M, settings, ChecksRecord::default(), Instant::ZERO);
    assert_eq!(checks.exported(), [ResourceState::Init]);
    feed(&mut checks, 0, ChecksInput::PeerHeard(true));
    feed(&mut checks, 0, ChecksInput::PeerResources(vec![ResourceState::Down]));
    feed(&mut checks, 0, primary());
    feed(&mut checks, 1, ChecksInput::Checked(CheckerId(1), Finding::Down("silent".into())));
    assert_eq!(checks.status(at(1)).rule, None, "the peer cannot reach the target either");
    feed(&mut checks, 2, ChecksInput::PeerResources(vec![ResourceState::Up]));
    let rule = checks.status(at(2)).rule.expect("the peer can reach the target");
    assert_eq!((rule.rule.as_str(), rule.at), ("p_gw", Some(at(17))));
}

#[test]
fn a_shared_interface_makes_a_node_wait_only_while_its_peer_has_a_link() {
    let nic = |ident: &str, shared| CheckerConfig {
        ident: ident.into(),
        kind: CheckerKind::Interface(InterfaceChecker { local_addr: [192, 0, 2, 1].into() }),
        ..ping(shared)
    };
    let config = ChecksConfig {
        checkers: vec![nic("lan", true), nic("own", false)],
        ..ChecksConfig::default()
    };
    let repair_settings = settings::RepairSettings {
        restart_limit: settings(ProcessAction::Nothing, false).restart_limit,
        reboot: false,
        on_start_failure: StartFailure::Ignore,
        boot_by_switch: true,
        exclusive: true,
    };
    let settings = ChecksSettings::of("db", &config, repair_settings);
    let mut checks = Checks::new(M, settings, ChecksRecord::default(), at(0));
    let down = |id| ChecksInput::Checked(CheckerId(id), Finding::Down("no link".into()));
    let fires = |checks: &Checks| checks.status(at(1)).rule.is_some();
    feed(&mut checks, 0, ChecksInput::PeerHeard(true));
    feed(&mut checks, 0, ChecksInput::PeerResources(vec![ResourceState::Down]));
    feed(&mut checks, 0, primary());
    feed(&mut checks, 1, down(0));
    assert!(!fires(&checks), "the peer has no link either");
    feed(&mut checks, 1, ChecksInput::PeerResources(vec![ResourceState::Up]));
    assert!(fires(&checks));
    feed(&mut checks, 1, ChecksInput::PeerResources(vec![ResourceState::Down]));
    assert!(!fires(&checks));
    feed(&mut checks, 1, down(1));
    assert!(fires(&checks), "the second interface is not shared");
}

#[test]
fn switches_stop_checkers_and_are_durable() {
    let mut checks = fresh(ProcessAction::Restart);
    feed(&mut checks, 0, primary());
    feed(&mut checks, 1, process_count(1));
    let off =
        ChecksInput::Asked(RequestId(1), ChecksCommand::Switch(MaintenanceSwitch::Errd, false));
    let off = feed(&mut checks, 2, off);
    let module = M;
    let unwatch = ChecksOutput::Effect(Effect::Unwatch { module, checker: CheckerId(0) });
    assert!(off.contains(&unwatch), "{off:?}");
    assert!(write_of(&off).is_some());
    assert_eq!(write_of(&feed(&mut checks, 3, process_count(0))), None, "the checker is off");
    let again =
        Checks::new(M, settings(ProcessAction::Restart, false), checks.record().clone(), at(4));
    assert!(!again.status(at(4)).switches.errd);
}

/// Returns the checks of a primary after a command has disabled the checkers of class `prim`.
fn with_a_class_disabled() -> Checks {
    let mut checks = fresh(ProcessAction::Restart);
    feed(&mut checks, 0, primary());
    feed(&mut checks, 1, process_count(1));
    let off = ChecksCommand::Class("prim".into(), false);
    assert!(write_of(&feed(&mut checks, 2, ChecksInput::Asked(RequestId(1), off))).is_some());
    assert_eq!(write_of(&feed(&mut checks, 3, process_count(0))), None, "the checker is off");
    checks
}

#[test]
fn a_custom_class_is_reported_until_it_is_enabled() {
    let mut settings = settings(ProcessAction::Restart, false);
    let watched = settings.checkers.iter_mut().find(|checker| checker.by == "errd");
    watched.expect("a process is watched").class = CheckerClass::User("primary".into());
    let mut checks = Checks::new(M, settings, ChecksRecord::default(), at(0));
    feed(&mut checks, 0, primary());
    let idle = checks.status(at(0)).never_enabled;
    assert_matches!(&idle[..], [one] if one.resource == "proc.app" && one.class == "primary");
    let on = ChecksCommand::Class("primary".into(), true);
    feed(&mut checks, 1, ChecksInput::Asked(RequestId(1), on));
    assert_eq!(checks.status(at(1)).never_enabled, []);
}

#[test]
fn a_class_stays_disabled_when_a_running_module_is_configured() {
    let mut checks = with_a_class_disabled();
    checks.configure(at(4), settings(ProcessAction::StopStart, false), &mut Out::new());
    feed(&mut checks, 4, primary());
    feed(&mut checks, 5, process_count(1));
    assert_eq!(write_of(&feed(&mut checks, 6, process_count(0))), None);
}

#[test]
fn a_class_stays_disabled_until_the_application_stops_for_any_reason() {
    let record = with_a_class_disabled().record().clone();
    let again = || Checks::new(M, settings(ProcessAction::Restart, false), record.clone(), at(4));
    let finds_a_death = |checks: &mut Checks| {
        feed(checks, 5, primary());
        feed(checks, 6, process_count(1));
        write_of(&feed(checks, 7, process_count(0))).is_some()
    };
    let mut resumed = again();
    assert!(!finds_a_death(&mut resumed), "only the daemon was restarted");
    feed(&mut resumed, 8, ChecksInput::Posture { classes: RunningClasses::NONE, running: false });
    assert!(finds_a_death(&mut resumed));
    let mut after_a_power_cut = again();
    feed(&mut after_a_power_cut, 4, waiting());
    assert!(finds_a_death(&mut after_a_power_cut));
}

#[test]
fn built_in_resources_cannot_be_set_by_a_command() {
    let mut checks = fresh(ProcessAction::Restart);
    for (name, accepted) in [("custom.page", true), ("proc.app", false), ("rfs.uptodate", false)] {
        let command = ChecksCommand::Set {
            resource: name.parse().expect("a name"),
            state: ResourceState::Down,
            by: "root".into(),
            history: true,
        };
        let outputs = feed(&mut checks, 1, ChecksInput::Asked(RequestId(1), command));
        let answer = outputs.iter().any(|action| {
            matches!(action, ChecksOutput::Effect(Effect::Answer { answer, .. })
                if *answer == crate::effect::Answer::Accepted)
        });
        assert_eq!(answer, accepted, "{name}");
    }
}

/// Returns checks with one `<custom>` program that runs in every state. `limit` is the program's
/// timeout in seconds.
fn with_program(limit: u64) -> Checks {
    let custom = CheckerConfig {
        ident: "page".into(),
        timeout: Duration::from_secs(limit),
        kind: CheckerKind::Custom(CustomChecker { exec: "page".into(), args: Vec::new() }),
        ..ping(false)
    };
    let mut settings = settings(ProcessAction::Restart, false);
    let checks = ChecksConfig { checkers: vec![custom], ..ChecksConfig::default() };
    let repair_settings = settings::RepairSettings {
        restart_limit: settings.restart_limit,
        reboot: false,
        on_start_failure: settings.on_start_failure,
        boot_by_switch: true,
        exclusive: true,
    };
    settings = ChecksSettings::of("db", &checks, repair_settings);
    Checks::new(M, settings, ChecksRecord::default(), at(0))
}

#[test]
fn a_port_that_opens_a_moment_after_the_start_script_is_no_failure() {
    let tcp = CheckerConfig {
        ident: "web".into(),
        when: CheckerClass::Prim,
        action: CheckAction::Restart,
        kind: CheckerKind::Tcp(TcpChecker { addr: "127.0.0.1".into(), port: 80 }),
        ..ping(false)
    };
    let repair_settings = settings::RepairSettings {
        restart_limit: settings(ProcessAction::Restart, false).restart_limit,
        reboot: false,
        on_start_failure: StartFailure::Ignore,
        boot_by_switch: true,
        exclusive: true,
    };
    let config = ChecksConfig { checkers: vec![tcp], ..ChecksConfig::default() };
    let settings = ChecksSettings::of("db", &config, repair_settings);
    let mut checks = Checks::new(M, settings, ChecksRecord::default(), at(0));
    let state = |checks: &Checks| checks.status(at(0)).resources[0].state;
    let refused = || ChecksInput::Checked(CheckerId(0), Finding::Down("refused".into()));
    feed(&mut checks, 0, primary());
    feed(&mut checks, 1, refused());
    assert_eq!(state(&checks), ResourceState::Init, "the port may still open");
    feed(&mut checks, 11, refused());
    assert_eq!(state(&checks), ResourceState::Down, "the grace period is over");
    feed(&mut checks, 12, ChecksInput::Checked(CheckerId(0), Finding::Up));
    feed(&mut checks, 13, refused());
    assert_eq!(state(&checks), ResourceState::Down, "a port that has been up gets no grace period");
}

fn time_passes(checks: &mut Checks, second: u64) -> Vec<ChecksOutput> {
    let mut out = Out::new();
    checks.handle_timeout(at(second), &mut out);
    out.drain().collect()
}

#[test]
fn a_program_that_hangs_is_killed_but_one_that_sets_its_resource_may_keep_running() {
    let killed = |actions: &[ChecksOutput]| {
        actions.iter().any(|action| matches!(action, ChecksOutput::Effect(Effect::Unwatch { .. })))
    };
    let state = |checks: &Checks| checks.status(at(0)).resources[0].state;
    let mut silent = with_program(60);
    feed(&mut silent, 0, waiting());
    assert!(!killed(&time_passes(&mut silent, 59)));
    assert!(killed(&time_passes(&mut silent, 60)));
    assert_eq!(state(&silent), ResourceState::Down);

    let mut looping = with_program(60);
    feed(&mut looping, 0, waiting());
    let up = ChecksCommand::Set {
        resource: "custom.page".parse().expect("a name"),
        state: ResourceState::Up,
        by: "page".into(),
        history: true,
    };
    feed(&mut looping, 50, ChecksInput::Asked(RequestId(1), up));
    assert!(!killed(&time_passes(&mut looping, 3_600)));
    assert_eq!(state(&looping), ResourceState::Up);

    let mut unlimited = with_program(0);
    feed(&mut unlimited, 0, waiting());
    assert!(!killed(&time_passes(&mut unlimited, 3_600)));
}

fn any_input() -> impl Strategy<Value = ChecksInput> {
    let finding = prop_oneof![
        Just(Finding::Up),
        Just(Finding::Down("x".into())),
        (0u32..3).prop_map(Finding::Count),
        Just(Finding::Unable("y".into())),
    ];
    let state = prop_oneof![
        Just(ResourceState::Init),
        Just(ResourceState::Up),
        Just(ResourceState::Down),
        Just(ResourceState::Unknown),
    ];
    let op = (0u64..60).prop_map(|n| OpId(u64::from(M.0) << 48 | OP_BIT | n));
    let completed = |(op, outcome)| ChecksInput::Completed(op, outcome);
    prop_oneof![
        3 => Just(primary()),
        3 => Just(waiting()),
        1 => Just(ChecksInput::Posture { classes: RunningClasses::NONE, running: false }),
        4 => (0u16..3, finding.clone()).prop_map(|(id, f)| ChecksInput::Checked(CheckerId(id), f)),
        4 => (op.clone(), finding.prop_map(Outcome::Probed)).prop_map(completed),
        3 => (op.clone(), Just(Outcome::Done)).prop_map(completed),
        1 => (op, Just(Outcome::Failed("full".into()))).prop_map(completed),
        1 => any::<bool>().prop_map(ChecksInput::PeerHeard),
        1 => proptest::collection::vec(state, 0..3).prop_map(ChecksInput::PeerResources),
        1 => proptest::sample::select(&ModuleCommand::ALL[..]).prop_map(ChecksInput::Administered),
        2 => proptest::sample::select(&[RetryStage::HasRole, RetryStage::Stopped][..])
            .prop_map(ChecksInput::Stage),
        1 => Just(ChecksInput::Detected(RuleAction::Restart, "detector".into())),
        1 => Just(ChecksInput::StartFailed("start_prim")),
        1 => any::<bool>().prop_map(|on| {
            ChecksInput::Asked(RequestId(1), ChecksCommand::Switch(MaintenanceSwitch::Checker, on))
        }),
        1 => Just(
            ChecksInput::Asked(RequestId(2), ChecksCommand::Loop(RestartLimitCommand::Check))
        ),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn checks_obey_the_laws(
        steps in proptest::collection::vec(
            (0u64..20_000, proptest::option::of(any_input())),
            1..60,
        ),
        shared in any::<bool>(),
    ) {
        let steps: Vec<_> = steps
            .into_iter()
            .map(|(pause, input)| (Duration::from_millis(pause), input))
            .collect();
        let fresh = || {
            let settings = settings(ProcessAction::Restart, shared);
            Checks::new(M, settings, ChecksRecord::default(), Instant::ZERO)
        };
        testkit::run(fresh, &steps);
    }

    #[test]
    fn calls_never_exceed_maxloop_without_an_administrator(
        steps in proptest::collection::vec((0u64..20_000, any_input()), 1..80),
    ) {
        let mut checks = fresh(ProcessAction::Restart);
        let (mut now, mut repairs) = (Instant::ZERO, 0);
        let mut out = Out::new();
        for (pause, input) in steps {
            now += Duration::from_millis(pause);
            if matches!(input, ChecksInput::Administered(_)) {
                repairs = 0;
            }
            checks.handle_timeout(now, &mut out);
            checks.handle(now, input, &mut out);
            for action in out.drain() {
                if let ChecksOutput::Call(ModuleCall { by, verb, .. }) = action
                    && matches!(by, Actor::Detected(_))
                {
                    repairs += u32::from(verb != ModuleAction::Wait);
                }
            }
            prop_assert!(repairs <= 3 + 1, "{} repairs", repairs);
        }
    }
}

#[test]
fn a_start_is_in_vain_if_the_process_never_appears_or_dies_at_once() {
    for (first_count, death, is_in_vain) in [(0, 31, true), (1, 31, false), (1, 1, true)] {
        let mut checks = fresh(ProcessAction::StopStart);
        feed(&mut checks, 0, primary());
        feed(&mut checks, 1, process_count(first_count));
        feed(&mut checks, death, process_count(0));
        assert_eq!(checks.is_on_probation(), is_in_vain);
    }
}

#[test]
fn a_process_is_reported_as_late_until_it_appears() {
    let mut checks = fresh(ProcessAction::Restart);
    feed(&mut checks, 0, primary());
    feed(&mut checks, 1, process_count(0));
    assert_eq!(checks.status(at(1)).late, ["proc.app"]);
    feed(&mut checks, 5, process_count(1));
    assert!(checks.status(at(5)).late.is_empty());
}

#[test]
fn the_report_of_a_drill_is_acknowledged_only_when_it_is_durable() {
    let is_reply = |it: &ChecksOutput| matches!(it, ChecksOutput::Effect(Effect::Answer { .. }));
    let mut checks = fresh(ProcessAction::Restart);
    let report = ChecksCommand::Loop(RestartLimitCommand::Increment { by: DRILL_DETECTOR.into() });
    let asked = feed(&mut checks, 0, ChecksInput::Asked(RequestId(1), report));
    assert!(!asked.iter().any(is_reply));
    let (op, _) = write_of(&asked).expect("a write");
    assert!(feed(&mut checks, 1, ChecksInput::Completed(op, Outcome::Done)).iter().any(is_reply));
}

#[test]
fn the_proof_of_a_start_ends_although_a_probe_without_a_timeout_hangs() {
    let mut settings = settings(ProcessAction::Restart, false);
    settings.checkers.retain(|it| it.watches_application());
    let checker = &mut settings.checkers[0];
    (checker.watches, checker.limit, checker.interval) = (false, None, Duration::from_hours(1));
    let mut checks = Checks::new(M, settings, ChecksRecord::default(), Instant::ZERO);
    for output in feed(&mut checks, 0, primary()) {
        if let ChecksOutput::Effect(Effect::Probe { op, .. }) = output {
            feed(&mut checks, 0, ChecksInput::Completed(op, Outcome::Probed(Finding::Up)));
        }
    }
    for (second, is_unproven) in [(120, true), (139, true), (140, false)] {
        checks.handle_timeout(at(second), &mut Out::new());
        assert_eq!(checks.status(at(second)).is_unproven, is_unproven, "after {second} s");
    }
}
