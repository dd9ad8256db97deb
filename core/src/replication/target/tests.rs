//! Example-based tests of the target alone. `havre-sim` tests the target together with a source.

use std::{assert_matches, time::Duration};

use super::*;
use crate::{
    generation::Origin,
    ids::{ModuleId, NodeId},
    replication::stream::ResumedStream,
    testkit,
};

const GENERATION: Generation =
    Generation { number: 1, creator: NodeId(0), nonce: 1, origin: Origin::Forced };

fn fresh() -> ReplicationTarget {
    let config = TargetConfig {
        module: ModuleId(1),
        signature: 7,
        generation: GENERATION,
        answer_timeout: Duration::from_secs(30),
        contract: BarrierAcknowledgement::Durable,
    };
    ReplicationTarget::new(config, Instant::ZERO)
}

struct Bench {
    target: ReplicationTarget,
    now: Instant,
    out: Out<TargetAction>,
}

impl Bench {
    fn new() -> Self {
        Self { target: fresh(), now: Instant::ZERO, out: Out::new() }
    }

    /// Returns a target whose resync has begun after position 10.
    fn syncing() -> Self {
        let mut bench = Self::new();
        assert_eq!(bench.wait(Duration::ZERO), [TargetAction::Connect]);
        bench.input(TargetInput::Connected);
        let actions = bench.input(accept(10, false));
        assert_eq!(actions, [TargetAction::SendDirtyRegions]);
        bench
    }

    /// Returns a target that became in sync at position 11.
    fn following() -> Self {
        let mut bench = Self::syncing();
        bench.receive(11, CAUGHT_UP);
        assert_eq!(bench.applied(11), [TargetAction::SyncAll]);
        let actions = bench.input(TargetInput::Synced { ok: true });
        let event = VolumeEvent::CaughtUp { generation: GENERATION, bytes_copied: 5 };
        assert_eq!(actions, [TargetAction::Event(event), ack(11, 11)]);
        assert_eq!(bench.target.state(), TargetState::Following);
        bench
    }

    fn input(&mut self, input: TargetInput) -> Vec<TargetAction> {
        self.target.handle(self.now, input, &mut self.out);
        self.out.drain().collect()
    }

    fn receive(&mut self, seq: u64, kind: ElementKind) -> Vec<TargetAction> {
        self.input(TargetInput::Received { seq: Seq(seq), kind })
    }

    fn applied(&mut self, seq: u64) -> Vec<TargetAction> {
        self.input(TargetInput::Applied { seq: Seq(seq), result: Ok(()) })
    }

    fn wait(&mut self, span: Duration) -> Vec<TargetAction> {
        let end = self.now + span;
        let mut all = Vec::new();
        while let Some(due) = self.target.deadline().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.target.handle_timeout(self.now, &mut self.out);
            all.extend(self.out.drain());
        }
        self.now = end;
        all
    }
}

const WORK: ElementKind = ElementKind::Work { sync: false };
const SYNC_WORK: ElementKind = ElementKind::Work { sync: true };
const CAUGHT_UP: ElementKind = ElementKind::CaughtUp { generation: GENERATION, bytes_copied: 5 };

fn accept(after: u64, resumed: bool) -> TargetInput {
    let after = Seq(after);
    TargetInput::Message(ToTarget::Accept { protocol: 1, session: 3, after, resumed, full: false })
}

fn ack(received: u64, durable: u64) -> TargetAction {
    TargetAction::Send(ToSource::Ack { received: Seq(received), durable: Seq(durable) })
}

fn apply(seq: u64) -> TargetAction {
    TargetAction::Apply { seq: Seq(seq) }
}

#[test]
fn elements_are_carried_out_in_order_and_acknowledged_together() {
    let mut bench = Bench::following();
    assert_eq!(bench.receive(12, WORK), [apply(12)]);
    assert_eq!(bench.receive(13, WORK), [apply(13)]);
    assert_eq!(bench.input(TargetInput::BatchEnd), [ack(13, 11)]);
    assert_eq!(bench.input(TargetInput::BatchEnd), [], "nothing new");
}

#[test]
fn a_second_connection_closes_both_and_reconnecting_waits_for_pending_elements() {
    let mut bench = Bench::syncing();
    bench.receive(11, WORK);
    bench.receive(12, WORK);
    bench.applied(11);
    let actions = bench.input(TargetInput::Connected);
    let [TargetAction::Disconnect, TargetAction::Event(VolumeEvent::PeerLost { .. })] =
        &actions[..]
    else {
        panic!("{actions:?}");
    };
    assert_eq!(bench.input(accept(12, false)), [], "messages on both connections are ignored");
    let actions = bench.wait(RECONNECT_PERIOD * 4);
    assert_eq!(actions, [TargetAction::SyncAll], "element 12 is still under way");
    bench.applied(12);
    bench.input(TargetInput::Synced { ok: true });
    assert!(bench.wait(RECONNECT_PERIOD).contains(&TargetAction::Connect));
}

#[test]
fn durable_is_acknowledged_only_after_the_disk_has_synced() {
    let mut bench = Bench::following();
    bench.receive(12, SYNC_WORK);
    bench.receive(13, WORK);
    assert_eq!(bench.applied(12), [TargetAction::SyncAll]);
    assert_eq!(bench.applied(13), []);
    assert_eq!(bench.input(TargetInput::Synced { ok: true }), [ack(13, 12)]);
}

#[test]
fn an_out_of_band_change_fails_the_target_and_informs_the_source() {
    let spoiled = || TargetInput::Spoiled { error: "a shell wrote there".into() };
    assert_eq!(Bench::new().input(spoiled()), [], "the first resync will compare the copy anyway");
    let mut bench = Bench::following();
    let failed = ToSource::Failed { reason: "a shell wrote there".into() };
    let event = VolumeEvent::Failed { error: "a shell wrote there".into() };
    let expected =
        [TargetAction::Send(failed), TargetAction::Disconnect, TargetAction::Event(event)];
    assert_eq!(bench.input(spoiled()), expected);
}

#[test]
fn a_copy_that_is_changed_while_the_stream_is_cut_neither_resumes_nor_takes_over() {
    let mut bench = Bench::following();
    bench.input(TargetInput::Disconnected { reason: "cut".into() });
    let actions = bench.input(TargetInput::Spoiled { error: "a shell wrote there".into() });
    let failed = VolumeEvent::Failed { error: "a shell wrote there".into() };
    assert_eq!(actions, [TargetAction::Event(failed)]);
    assert_eq!(bench.input(TargetInput::Connected), [TargetAction::Disconnect]);
}

#[test]
fn a_change_that_is_found_during_a_promotion_fails_it() {
    let mut bench = Bench::following();
    bench.input(TargetInput::Command { op: OpId(4), command: TargetCommand::Settle });
    let actions = bench.input(TargetInput::Spoiled { error: "a shell wrote there".into() });
    assert_matches!(&actions[..], [TargetAction::Finished { outcome: Outcome::Failed(_), .. }, _]);
    assert_eq!(bench.input(TargetInput::Synced { ok: true }), []);
}

#[test]
fn a_change_without_a_sync_request_is_synced_within_the_sync_period() {
    let mut bench = Bench::following();
    bench.receive(12, WORK);
    bench.applied(12);
    assert_eq!(bench.wait(SYNC_PERIOD), [TargetAction::SyncAll]);
}

#[test]
fn a_gap_in_the_stream_ends_the_connection_and_nothing_after_it_is_carried_out() {
    let mut bench = Bench::following();
    let actions = bench.receive(13, WORK);
    assert_eq!(actions[0], TargetAction::Disconnect);
    assert_matches!(actions[1], TargetAction::Event(VolumeEvent::PeerLost { .. }));
    assert_eq!(bench.receive(12, WORK), []);
}

#[test]
fn a_target_never_acknowledges_past_a_failure() {
    let mut bench = Bench::following();
    bench.receive(12, WORK);
    bench.receive(13, WORK);
    let result = Err(crate::replication::StoreFailure("no space left on device".to_string()));
    let actions = bench.input(TargetInput::Applied { seq: Seq(12), result });
    let reason = "no space left on device".to_string();
    assert_eq!(actions[0], TargetAction::Send(ToSource::Failed { reason }));
    assert_eq!(bench.applied(13), []);
    assert_eq!(bench.input(TargetInput::BatchEnd), []);
    assert_eq!(bench.target.state(), TargetState::Failed);
    let command = TargetCommand::Serve;
    let actions = bench.input(TargetInput::Command { op: OpId(4), command });
    assert_matches!(&actions[..], [TargetAction::Finished { outcome: Outcome::Failed(_), .. }]);
}

#[test]
fn a_promotion_ends_after_what_was_received_is_durable() {
    let mut bench = Bench::following();
    bench.receive(12, WORK);
    let command = TargetCommand::Serve;
    let actions = bench.input(TargetInput::Command { op: OpId(4), command });
    assert_eq!(actions, [TargetAction::Disconnect]);
    assert_eq!(bench.applied(12), [TargetAction::SyncAll]);
    let finished = TargetAction::Finished { op: OpId(4), outcome: Outcome::Done };
    assert_eq!(bench.input(TargetInput::Synced { ok: true }), [finished]);
}

#[test]
fn a_target_cut_in_the_middle_of_its_resynchronisation_starts_over() {
    let mut bench = Bench::syncing();
    bench.receive(11, WORK);
    bench.applied(11);
    let actions = bench.input(TargetInput::Disconnected { reason: "cut".into() });
    assert_matches!(&actions[..], [TargetAction::Event(VolumeEvent::PeerLost { .. })]);
    assert_eq!(bench.wait(RECONNECT_PERIOD), [TargetAction::Connect]);
    let actions = bench.input(TargetInput::Connected);
    let [TargetAction::Send(ToSource::Hello(hello))] = &actions[..] else {
        panic!("the target speaks first: {actions:?}");
    };
    assert_eq!(hello.resume, None);
}

#[test]
fn a_target_that_had_caught_up_resumes_and_skips_what_it_has() {
    let mut bench = Bench::following();
    bench.receive(12, WORK);
    bench.applied(12);
    bench.input(TargetInput::Disconnected { reason: "cut".into() });
    bench.wait(RECONNECT_PERIOD);
    let actions = bench.input(TargetInput::Connected);
    let [TargetAction::Send(ToSource::Hello(hello))] = &actions[..] else {
        panic!("the target speaks first: {actions:?}");
    };
    assert_eq!(hello.resume, Some(ResumedStream { session: 3, received: Seq(12) }));
    assert_eq!(bench.input(accept(12, true)), []);
    assert_eq!(bench.receive(12, WORK), []);
    assert_eq!(bench.receive(13, WORK), [apply(13)]);
}

#[test]
fn a_refusal_is_reported_once() {
    let mut bench = Bench { target: fresh(), now: Instant::ZERO, out: Out::new() };
    let mut event = 0;
    for _ in 0..5 {
        bench.wait(RECONNECT_PERIOD);
        bench.input(TargetInput::Connected);
        let reason = "not yet".to_string();
        let actions = bench.input(TargetInput::Message(ToTarget::Refused { reason }));
        event += actions.iter().filter(|a| matches!(a, TargetAction::Event(_))).count();
    }
    assert_eq!(event, 1);
}

#[test]
fn a_long_backlog_is_not_acknowledged_so_that_the_window_of_the_source_closes() {
    let mut bench = Bench::following();
    for seq in 12..12 + BACKLOG_MAX + 100 {
        bench.receive(seq, WORK);
    }
    assert_eq!(bench.input(TargetInput::BatchEnd), [ack(11 + BACKLOG_MAX, 11)]);
}

#[test]
fn a_target_keeps_the_laws_of_machines() {
    let inputs = [
        TargetInput::Connected,
        accept(10, false),
        TargetInput::Message(ToTarget::DirtyRegionsHeld),
        TargetInput::Received { seq: Seq(11), kind: WORK },
        TargetInput::Received { seq: Seq(12), kind: CAUGHT_UP },
        TargetInput::Applied { seq: Seq(11), result: Ok(()) },
        TargetInput::Applied { seq: Seq(12), result: Ok(()) },
        TargetInput::Synced { ok: true },
        TargetInput::BatchEnd,
        TargetInput::Received { seq: Seq(40), kind: WORK },
        TargetInput::Connected,
        accept(7, true),
        TargetInput::Disconnected { reason: "cut".into() },
        TargetInput::Spoiled { error: "a shell wrote there".into() },
        TargetInput::Command { op: OpId(1), command: TargetCommand::Close },
        TargetInput::Synced { ok: false },
    ];
    // The pauses are shorter than every timeout. The fixed inputs above are replies to the target's
    // actions, and a timeout could change those actions.
    for pause in [0, 40, 700] {
        let pause = Duration::from_millis(pause);
        let steps: Vec<_> = inputs.iter().map(|input| (pause, Some(input.clone()))).collect();
        testkit::run(fresh, &steps);
    }
}

fn trouble(actions: &[TargetAction]) -> Vec<&str> {
    let reported = actions.iter().filter_map(|action| match action {
        TargetAction::Event(VolumeEvent::Trouble { reason }) => Some(reason.as_str()),
        _ => None,
    });
    reported.collect()
}

#[test]
fn a_failure_to_connect_is_reported_once_for_each_reason() {
    let mut bench = Bench::new();
    let refused = || TargetInput::Disconnected { reason: "refused".into() };
    let mut reported = Vec::new();
    for _ in 0..20 {
        reported.extend(bench.wait(RECONNECT_PERIOD));
        reported.extend(bench.input(refused()));
    }
    assert_eq!(trouble(&reported), ["refused"]);
    let again = bench.input(TargetInput::Disconnected { reason: "expired".into() });
    assert_eq!(trouble(&again), ["expired"]);
}

#[test]
fn a_source_of_an_unknown_version_is_not_followed() {
    for protocol in [STREAM_PROTOCOL_OLDEST - 1, STREAM_PROTOCOL + 1] {
        let mut bench = Bench::new();
        let mut actions = Vec::new();
        for _ in 0..8 {
            bench.wait(RECONNECT_PERIOD);
            bench.input(TargetInput::Connected);
            let (session, after, resumed, full) = (3, Seq(0), false, false);
            let accept = ToTarget::Accept { protocol, session, after, resumed, full };
            actions.extend(bench.input(TargetInput::Message(accept)));
            assert_eq!(bench.target.state(), TargetState::Connecting);
        }
        let reported = trouble(&actions);
        assert_matches!(reported[..], [one] if one.contains("no common version"));
        let upgrade = if protocol > STREAM_PROTOCOL { "this node" } else { "the other node" };
        assert!(reported[0].contains(&format!("upgrade {upgrade}")), "{reported:?}");
    }
}

#[test]
fn no_resync_changes_a_copy_that_may_take_over() {
    let mut bench = Bench::syncing();
    bench.target.limit_overwrites(OverwriteRight::UntilCaughtUp);
    for (seq, kind) in [(11, WORK), (12, CAUGHT_UP), (13, WORK)] {
        assert_eq!(bench.receive(seq, kind), [apply(seq)]);
        bench.applied(seq);
        bench.input(TargetInput::Synced { ok: true });
    }
    bench.input(TargetInput::Disconnected { reason: "the source gave the stream up".into() });
    bench.input(TargetInput::Connected);
    assert_eq!(bench.input(accept(20, false)), [TargetAction::SendDirtyRegions]);
    let actions = bench.receive(21, WORK);
    assert_matches!(actions[..], [TargetAction::Disconnect, TargetAction::Event(_)]);
}
