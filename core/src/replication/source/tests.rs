//! Example-based tests of the source alone. `havre-sim` tests the source together with a target.

use std::{assert_matches, time::Duration};

use super::*;
use crate::{
    config::module::{BarrierAcknowledgement, WriteMode},
    generation::Origin,
    ids::{ModuleId, NodeId},
    replication::{
        intent::{DirtyRegionId, DirtyRegionSet},
        stream::{ResumedStream, STREAM_PROTOCOL, STREAM_PROTOCOL_OLDEST, StreamHello},
        window::WINDOW_BYTES_MAX,
    },
    testkit,
};

const GENERATION: Generation =
    Generation { number: 1, creator: NodeId(0), nonce: 1, origin: Origin::Forced };
const NEXT: Generation = Generation { number: 2, ..GENERATION };
const T: RequestTicket = RequestTicket(0);
const U: RequestTicket = RequestTicket(1);

fn config(contract: BarrierAcknowledgement, mode: WriteMode) -> SourceConfig {
    SourceConfig {
        module: ModuleId(1),
        signature: 7,
        contract,
        mode,
        lock_timeout: Duration::from_secs(100),
        send_timeout: Duration::from_secs(30),
        resync_bytes_per_second_max: None,
        item_bytes_max: 4 << 20,
        checkpoint_period: CHECKPOINT_PERIOD,
        syncs_prove: true,
    }
}

/// A source with a simulated clock and a buffer for the source's actions.
struct Bench {
    source: ReplicationSource,
    now: Instant,
    out: Out<SourceAction>,
}

impl Bench {
    fn standalone(contract: BarrierAcknowledgement, mode: WriteMode) -> Self {
        let intent = Intent::recovered([DirtyRegionId(1)]);
        let source =
            ReplicationSource::new(config(contract, mode), GENERATION, intent, Rng::new(1));
        Self { source, now: Instant::from_millis(5), out: Out::new() }
    }

    /// Returns a source whose target is in sync. Dirty region 1 is durable in the write-intent log.
    fn in_sync(contract: BarrierAcknowledgement, mode: WriteMode) -> Self {
        let mut bench = Self::standalone(contract, mode);
        bench.command(SourceCommand::Admit { full: false });
        bench.peer(PeerInput::Connected(hello(GENERATION)));
        bench.peer(PeerInput::DirtyRegions { dirty_regions: vec![], last: true });
        bench.input(SourceInput::Resync(ResyncInput::Step { item: DirtyRegionId(1), bytes: 0 }));
        bench.done(DirtyRegionId(1));
        bench.ack(2, 2);
        bench.ack(3, 3);
        assert_eq!(bench.source.mode(), SourceMode::InSync);
        bench
    }

    fn input(&mut self, input: SourceInput) -> Vec<SourceAction> {
        self.source.handle(self.now, input, &mut self.out);
        self.out.drain().collect()
    }

    fn peer(&mut self, input: PeerInput) -> Vec<SourceAction> {
        self.input(SourceInput::Peer(input))
    }

    fn ack(&mut self, received: u64, durable: u64) -> Vec<SourceAction> {
        self.peer(PeerInput::Ack { received: Seq(received), durable: Seq(durable) })
    }

    fn done(&mut self, item: DirtyRegionId) -> Vec<SourceAction> {
        let done = ResyncInput::Done { item, bytes_compared: 100, bytes_copied: 0 };
        self.input(SourceInput::Resync(done))
    }

    fn command(&mut self, command: SourceCommand) -> Vec<SourceAction> {
        self.input(SourceInput::Command { op: OpId(1), command })
    }

    fn submit(
        &mut self,
        ticket: RequestTicket,
        kind: SourceRequestKind,
        dirty_region: u64,
    ) -> Vec<SourceAction> {
        self.submit_bytes(ticket, kind, dirty_region, 100)
    }

    fn submit_bytes(
        &mut self,
        ticket: RequestTicket,
        kind: SourceRequestKind,
        dirty_region: u64,
        bytes: u32,
    ) -> Vec<SourceAction> {
        let dirty_regions = match kind {
            SourceRequestKind::Barrier => DirtyRegionSet::default(),
            _ => DirtyRegionSet::one(DirtyRegionId(dirty_region)),
        };
        self.input(SourceInput::Submit {
            ticket,
            change: SourceRequest { kind, bytes, dirty_regions, commutes: false },
        })
    }

    fn applied(&mut self, ticket: RequestTicket, applied: ApplyOutcome) -> Vec<SourceAction> {
        self.input(SourceInput::Applied { ticket, applied })
    }

    fn flushed(&mut self, ticket: RequestTicket) -> Vec<SourceAction> {
        self.input(SourceInput::Flushed { ticket, ok: true })
    }

    /// Advances the clock by `span`, and runs the source's timeouts as they become due.
    fn wait(&mut self, span: Duration) -> Vec<SourceAction> {
        let end = self.now + span;
        let mut all = Vec::new();
        while let Some(due) = self.source.deadline().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.source.handle_timeout(self.now, &mut self.out);
            all.extend(self.out.drain());
        }
        self.now = end;
        all
    }
}

fn hello(generation: Generation) -> StreamHello {
    StreamHello {
        protocol: STREAM_PROTOCOL,
        module: ModuleId(1),
        signature: 7,
        generation,
        resume: None,
    }
}

fn done(ticket: RequestTicket) -> SourceAction {
    SourceAction::Complete { ticket, verdict: RequestDisposition::AsApplied }
}

fn ship(ticket: RequestTicket, seq: u64, sync: bool) -> SourceAction {
    SourceAction::Ship { ticket, seq: Seq(seq), sync }
}

#[test]
fn a_change_is_applied_only_once_its_dirty_region_is_durable() {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    let batch = BatchId(1);
    let dirty_regions = vec![DirtyRegionId(5)];
    let persist = SourceAction::PersistDirtyRegions { batch, dirty_regions };
    assert_eq!(bench.submit(T, SourceRequestKind::Change, 5), [persist]);
    assert_eq!(bench.submit(U, SourceRequestKind::Change, 1), [SourceAction::Apply { ticket: U }]);
    let result = Ok(());
    let persisted = SourceInput::DirtyRegionsPersisted { batch, result };
    assert_eq!(bench.input(persisted), [SourceAction::Apply { ticket: T }]);
    assert_eq!(bench.applied(T, ApplyOutcome::Changed), [done(T)]);
}

#[test]
fn an_intent_log_that_cannot_be_written_stops_every_change() {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.submit(T, SourceRequestKind::Change, 5);
    let result = Err(crate::replication::StoreFailure("EIO".to_string()));
    let actions = bench.input(SourceInput::DirtyRegionsPersisted { batch: BatchId(1), result });
    let failed = SourceAction::Complete { ticket: T, verdict: RequestDisposition::LocalFailure };
    assert_matches!(&actions[0], SourceAction::Event(VolumeEvent::Failed { .. }));
    assert_eq!(actions[1..], [failed]);
    let failed = SourceAction::Complete { ticket: U, verdict: RequestDisposition::LocalFailure };
    assert_eq!(bench.submit(U, SourceRequestKind::Change, 1), [failed]);
}

#[test]
fn write_back_completes_a_change_when_it_is_applied_and_ships_it() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    assert_eq!(bench.submit(T, SourceRequestKind::Change, 1), [SourceAction::Apply { ticket: T }]);
    assert_eq!(bench.applied(T, ApplyOutcome::Changed), [ship(T, 4, false), done(T)]);
}

#[test]
fn write_through_completes_a_change_when_the_target_has_received_it() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Durable, WriteMode::Through);
    bench.submit(T, SourceRequestKind::Change, 1);
    assert_eq!(bench.applied(T, ApplyOutcome::Changed), [ship(T, 4, false)]);
    assert_eq!(bench.ack(4, 3), [done(T)]);
}

#[test]
fn a_barrier_waits_for_the_local_disk_and_for_receipt() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.submit(T, SourceRequestKind::ChangeAndBarrier, 1);
    let flush = SourceAction::Flush { ticket: T };
    assert_eq!(bench.applied(T, ApplyOutcome::Changed), [ship(T, 4, false), flush]);
    assert_eq!(bench.flushed(T), []);
    assert_eq!(bench.ack(3, 3), []);
    assert_eq!(bench.ack(4, 3), [done(T)]);
}

#[test]
fn a_barrier_under_async_none_waits_for_both_disks() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Durable, WriteMode::Back);
    bench.submit(T, SourceRequestKind::Change, 1);
    bench.applied(T, ApplyOutcome::Changed);
    let actions = bench.submit(T, SourceRequestKind::Barrier, 0);
    let point = ToTarget::Element { seq: Seq(5), element: StreamElement::SyncPoint };
    assert_eq!(actions, [SourceAction::Send(point), SourceAction::Flush { ticket: T }]);
    assert_eq!(bench.ack(5, 3), []);
    assert_eq!(bench.flushed(T), []);
    assert_eq!(bench.ack(5, 5), [done(T)]);
}

#[test]
fn the_target_syncs_a_change_early_when_a_barrier_is_expected() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Durable, WriteMode::Back);
    bench.submit(T, SourceRequestKind::ChangeBeforeBarrier, 1);
    let actions = bench.applied(T, ApplyOutcome::Changed);
    assert_eq!(actions, [ship(T, 4, true), done(T)]);
    assert_eq!(bench.submit(T, SourceRequestKind::Barrier, 0), [SourceAction::Flush { ticket: T }]);
    assert_eq!(bench.flushed(T), []);
    assert_eq!(bench.ack(4, 3), []);
    assert_eq!(bench.ack(4, 4), [done(T)]);
}

#[test]
fn a_barrier_with_nothing_new_asks_nothing_of_the_target() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Durable, WriteMode::Back);
    assert_eq!(bench.submit(T, SourceRequestKind::Barrier, 0), [SourceAction::Flush { ticket: T }]);
    assert_eq!(bench.flushed(T), [done(T)]);
}

#[test]
fn a_change_that_was_refused_is_not_shipped() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Through);
    bench.submit(T, SourceRequestKind::ChangeAndBarrier, 1);
    assert_eq!(bench.applied(T, ApplyOutcome::Refused), [done(T)]);
}

#[test]
fn a_full_window_holds_changes_until_the_target_has_received_some() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.submit_bytes(T, SourceRequestKind::Change, 1, WINDOW_BYTES_MAX as u32);
    assert_eq!(bench.submit(U, SourceRequestKind::Change, 1), []);
    bench.applied(T, ApplyOutcome::Changed);
    assert_eq!(bench.ack(4, 3), [SourceAction::Apply { ticket: U }]);
}

#[test]
fn a_checkpoint_keeps_the_dirty_regions_of_held_changes() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.submit_bytes(T, SourceRequestKind::Change, 1, WINDOW_BYTES_MAX as u32);
    bench.applied(T, ApplyOutcome::Changed);
    assert_eq!(bench.submit(U, SourceRequestKind::Change, 1), [], "held: the window is full");
    assert!(bench.wait(2 * CHECKPOINT_PERIOD).contains(&SourceAction::SyncAll));
    assert_eq!(bench.input(SourceInput::Synced { ok: true }), []);
    assert_eq!(bench.ack(4, 4), [SourceAction::Apply { ticket: U }]);
}

#[test]
fn a_refused_change_frees_its_window_space_for_the_next_change() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.submit_bytes(T, SourceRequestKind::Change, 1, WINDOW_BYTES_MAX as u32);
    assert_eq!(bench.submit(U, SourceRequestKind::Change, 1), []);
    let next = SourceAction::Apply { ticket: U };
    assert_eq!(bench.applied(T, ApplyOutcome::Refused), [done(T), next]);
}

#[test]
fn a_target_that_times_out_is_lost_and_barriers_block_until_standalone() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.submit(T, SourceRequestKind::ChangeAndBarrier, 1);
    bench.applied(T, ApplyOutcome::Changed);
    bench.flushed(T);
    assert!(!bench.wait(Duration::from_secs(29)).contains(&SourceAction::Disconnect));
    let actions = bench.wait(Duration::from_secs(2));
    assert!(actions.contains(&SourceAction::Disconnect));
    assert_matches!(actions.last(), Some(SourceAction::Event(VolumeEvent::PeerLost { .. })));
    assert_eq!(bench.wait(Duration::from_secs(1_000)), []);
    let finished = SourceAction::Finished { op: OpId(1), outcome: Outcome::Done };
    let actions = bench.command(SourceCommand::Standalone(NEXT));
    assert_eq!(actions, [SourceAction::Discard, done(T), finished]);
}

#[test]
fn a_target_with_another_configuration_or_generation_is_refused() {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    let refused = |bench: &mut Bench, hello| {
        let actions = bench.peer(PeerInput::Connected(hello));
        actions.iter().any(|a| matches!(a, SourceAction::Send(ToTarget::Refused { .. })))
            && actions.contains(&SourceAction::Disconnect)
    };
    assert!(refused(&mut bench, hello(GENERATION)), "no target has been admitted");
    bench.command(SourceCommand::Admit { full: false });
    assert!(refused(&mut bench, StreamHello { signature: 8, ..hello(GENERATION) }));
    assert!(refused(&mut bench, hello(NEXT)));
    assert!(!refused(&mut bench, hello(GENERATION)));
    assert_eq!(bench.source.mode(), SourceMode::Resyncing);
}

#[test]
fn a_cut_stream_is_resumed_after_what_the_target_received() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    let session = bench.source.session;
    bench.peer(PeerInput::Gone { reason: "cut".into() });
    bench.submit(T, SourceRequestKind::ChangeAndBarrier, 1);
    let flush = SourceAction::Flush { ticket: T };
    assert_eq!(bench.applied(T, ApplyOutcome::Changed), [ship(T, 4, false), flush]);
    assert_eq!(bench.flushed(T), [], "the peer is lost");
    let resume = Some(ResumedStream { session, received: Seq(3) });
    let actions = bench.peer(PeerInput::Connected(StreamHello { resume, ..hello(GENERATION) }));
    assert_eq!(
        actions[1],
        SourceAction::TellDirtyRegions { dirty_regions: vec![DirtyRegionId(1)] }
    );
    assert_eq!(actions[2], SourceAction::Resend { after: Seq(3) });
    assert_eq!(bench.source.mode(), SourceMode::InSync);
    assert_eq!(bench.ack(4, 3), [done(T)]);
}

#[test]
fn a_fenced_source_completes_nothing_until_it_serves_again() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.submit(T, SourceRequestKind::Change, 1);
    bench.command(SourceCommand::Fence);
    let fenced = |ticket| SourceAction::Complete { ticket, verdict: RequestDisposition::Fenced };
    assert_eq!(bench.applied(T, ApplyOutcome::Changed), [fenced(T)]);
    assert_eq!(bench.submit(U, SourceRequestKind::Barrier, 0), [fenced(U)]);
    bench.command(SourceCommand::Serve { generation: NEXT, held: false });
    assert_eq!(bench.submit(U, SourceRequestKind::Change, 1), [SourceAction::Apply { ticket: U }]);
}

#[test]
fn a_source_that_holds_barriers_acknowledges_nothing_before_its_generation_is_on_record() {
    let held = SourceAction::Event(VolumeEvent::BarrierHeld);
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.source.hold_barriers(true);
    bench.submit(T, SourceRequestKind::Change, 1);
    assert_eq!(bench.applied(T, ApplyOutcome::Changed), [done(T)]);
    assert!(bench.submit(T, SourceRequestKind::Barrier, 0).contains(&held));
    assert_eq!(bench.flushed(T), []);
    assert!(bench.command(SourceCommand::Standalone(GENERATION)).contains(&done(T)));

    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Through);
    bench.source.hold_barriers(true);
    bench.submit(T, SourceRequestKind::Change, 1);
    assert_eq!(bench.applied(T, ApplyOutcome::Changed), [held]);
    assert!(bench.command(SourceCommand::Standalone(GENERATION)).contains(&done(T)));
}

#[test]
fn a_failed_flush_makes_the_source_fail_permanently() {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.submit(T, SourceRequestKind::Barrier, 0);
    let actions = bench.input(SourceInput::Flushed { ticket: T, ok: false });
    let failed = SourceAction::Complete { ticket: T, verdict: RequestDisposition::LocalFailure };
    assert_matches!(&actions[0], SourceAction::Event(VolumeEvent::Failed { .. }));
    assert_eq!(actions.last(), Some(&failed));
    let answer = bench.command(SourceCommand::Serve { generation: NEXT, held: false });
    assert_matches!(&answer[..], [SourceAction::Finished { outcome: Outcome::Failed(_), .. }]);
    assert_eq!(bench.submit(T, SourceRequestKind::Barrier, 0), [failed]);
}

#[test]
fn closing_without_the_target_applies_held_changes_but_fails_barriers() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.peer(PeerInput::Gone { reason: "cut".into() });
    bench.submit(U, SourceRequestKind::Barrier, 0);
    bench.input(SourceInput::Flushed { ticket: U, ok: true });
    let all = u32::try_from(WINDOW_BYTES_MAX).expect("it is small");
    bench.submit_bytes(T, SourceRequestKind::Change, 1, all);
    bench.applied(T, ApplyOutcome::Changed);
    assert_eq!(bench.submit(T, SourceRequestKind::Change, 1), []);
    assert!(bench.source.is_held_up());
    let actions = bench.input(SourceInput::Part);
    assert_eq!(actions.last(), Some(&SourceAction::Apply { ticket: T }));
    let applied = SourceAction::Complete { ticket: T, verdict: RequestDisposition::AsApplied };
    assert_eq!(bench.applied(T, ApplyOutcome::Changed), [applied]);
    let refused = bench.peer(PeerInput::Connected(hello(GENERATION)));
    assert_matches!(refused[0], SourceAction::Send(ToTarget::Refused { .. }));
    let actions = bench.command(SourceCommand::Close { clean: true });
    let failed = SourceAction::Complete { ticket: U, verdict: RequestDisposition::Fenced };
    assert_eq!(actions, [failed, SourceAction::SyncAll]);
    let actions = bench.input(SourceInput::Synced { ok: true });
    assert!(!actions.iter().any(|action| matches!(action, SourceAction::ClearDirtyRegions { .. })));
    assert_eq!(bench.source.intent().count(), 1);
}

#[test]
fn a_clean_close_waits_for_the_target_and_leaves_no_dirty_region() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.submit(T, SourceRequestKind::Change, 1);
    bench.applied(T, ApplyOutcome::Changed);
    let point = ToTarget::Element { seq: Seq(5), element: StreamElement::SyncPoint };
    assert_eq!(bench.command(SourceCommand::Close { clean: true }), [SourceAction::Send(point)]);
    assert_eq!(bench.ack(5, 4), []);
    assert_eq!(bench.ack(5, 5), [SourceAction::SyncAll]);
    let actions = bench.input(SourceInput::Synced { ok: true });
    assert_eq!(
        actions[0],
        SourceAction::ClearDirtyRegions { dirty_regions: vec![DirtyRegionId(1)] }
    );
    let finished = SourceAction::Finished { op: OpId(1), outcome: Outcome::Done };
    assert_eq!(actions.last(), Some(&finished));
    assert_eq!(bench.source.intent().count(), 0);
}

#[test]
fn a_clean_close_clears_no_dirty_region_if_syncs_are_unreliable() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.source.config.syncs_prove = false;
    bench.submit(T, SourceRequestKind::Change, 1);
    bench.applied(T, ApplyOutcome::Changed);
    bench.command(SourceCommand::Close { clean: true });
    bench.ack(5, 5);
    let actions = bench.input(SourceInput::Synced { ok: true });
    assert!(!actions.iter().any(|action| matches!(action, SourceAction::ClearDirtyRegions { .. })));
    assert_eq!(bench.source.intent().count(), 1);
}

#[test]
fn a_resync_respects_its_bandwidth_limit() {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.source.config.resync_bytes_per_second_max = Some(1_000);
    bench.source.intent = Intent::recovered((0..20).map(DirtyRegionId));
    bench.command(SourceCommand::Admit { full: false });
    bench.peer(PeerInput::Connected(hello(GENERATION)));
    let mut commands = bench.peer(PeerInput::DirtyRegions { dirty_regions: vec![], last: true });
    let mut copied = 0;
    for _ in 0..100 {
        let items: Vec<DirtyRegionId> = commands
            .iter()
            .filter_map(|command| match command {
                SourceAction::CopyItem { item } => Some(*item),
                _ => None,
            })
            .collect();
        commands.clear();
        for item in items {
            copied += 500;
            bench.input(SourceInput::Resync(ResyncInput::Step { item, bytes: 500 }));
            let done = ResyncInput::Done { item, bytes_compared: 500, bytes_copied: 500 };
            commands.extend(bench.input(SourceInput::Resync(done)));
        }
        commands.extend(bench.wait(Duration::from_millis(100)));
    }
    assert_eq!(copied, 20 * 500);
    let elapsed = bench.now.since(Instant::from_millis(5));
    assert!(elapsed >= Duration::from_secs(9), "20 items in {elapsed:?}");
}

#[test]
fn a_full_resynchronisation_marks_everything_before_it_copies_and_walks_the_copy() {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.command(SourceCommand::Admit { full: true });
    let actions = bench.peer(PeerInput::Connected(hello(GENERATION)));
    let dirty_regions = vec![DirtyRegionId::EVERYTHING];
    let batch = BatchId(1);
    assert_eq!(actions.last(), Some(&SourceAction::PersistDirtyRegions { batch, dirty_regions }));
    assert_eq!(bench.peer(PeerInput::DirtyRegions { dirty_regions: vec![], last: true }), []);
    let actions = bench.input(SourceInput::DirtyRegionsPersisted { batch, result: Ok(()) });
    assert_eq!(actions[0], SourceAction::Send(ToTarget::DirtyRegionsHeld));
    assert_eq!(actions.last(), Some(&SourceAction::Enumerate { restart: true }));
}

#[test]
fn a_full_resync_covers_all_dirty_regions_and_clears_them_immediately() {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.source.intent = Intent::recovered([DirtyRegionId(1), DirtyRegionId::EVERYTHING]);
    bench.command(SourceCommand::Admit { full: false });
    bench.peer(PeerInput::Connected(hello(GENERATION)));
    let actions = bench.peer(PeerInput::DirtyRegions { dirty_regions: vec![], last: true });
    assert_eq!(actions[1..], [SourceAction::Enumerate { restart: true }]);
    bench.wait(Duration::from_millis(1));
    bench.input(SourceInput::Resync(ResyncInput::Items { items: vec![], last: true }));
    assert_eq!(bench.source.mode(), SourceMode::InSync);
    assert_eq!(bench.wait(Duration::from_millis(1)), [SourceAction::SyncAll]);
    bench.ack(1, 1);
    let dirty_regions = vec![DirtyRegionId(1), DirtyRegionId::EVERYTHING];
    assert_eq!(
        bench.input(SourceInput::Synced { ok: true }),
        [SourceAction::ClearDirtyRegions { dirty_regions }]
    );
}

/// Runs two passes with the given durations, and returns whether the application is throttled
/// afterwards. The application changes all four items during each pass.
fn is_slowed_after_passes(seconds: [u64; 2]) -> bool {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.source.intent = Intent::recovered((0..4).map(DirtyRegionId));
    bench.command(SourceCommand::Admit { full: false });
    bench.peer(PeerInput::Connected(hello(GENERATION)));
    bench.peer(PeerInput::DirtyRegions { dirty_regions: vec![], last: true });
    for seconds in seconds.into_iter().chain([0]) {
        for dirty_region in 0..4 {
            if bench.submit(T, SourceRequestKind::Change, dirty_region).is_empty() {
                return true;
            }
            bench.applied(T, ApplyOutcome::Changed);
        }
        bench.wait(Duration::from_secs(seconds));
        (0..4).for_each(|dirty_region| drop(bench.done(DirtyRegionId(dirty_region))));
    }
    false
}

#[test]
fn scattered_writes_are_slowed_down_only_if_the_passes_do_not_get_shorter() {
    assert!(!is_slowed_after_passes([8, 2]));
    assert!(is_slowed_after_passes([8, 8]));
}

#[test]
fn a_region_marked_dirty_before_the_target_is_admitted_is_copied() {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    let (batch, dirty_regions) = (BatchId(1), vec![DirtyRegionId(5)]);
    let actions = bench.input(marked(dirty_regions.clone()));
    assert_eq!(actions, [SourceAction::PersistDirtyRegions { batch, dirty_regions }]);
    bench.input(SourceInput::DirtyRegionsPersisted { batch, result: Ok(()) });
    bench.command(SourceCommand::Admit { full: false });
    bench.peer(PeerInput::Connected(hello(GENERATION)));
    let actions = bench.peer(PeerInput::DirtyRegions { dirty_regions: vec![], last: true });
    assert_eq!(actions.last(), Some(&SourceAction::CopyItem { item: DirtyRegionId(5) }));
}

fn marked(dirty_regions: Vec<DirtyRegionId>) -> SourceInput {
    SourceInput::Marked { dirty_regions, reason: "a shell wrote there".into() }
}

#[test]
fn an_out_of_band_change_forces_a_resync_instead_of_a_resumed_stream() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    let session = bench.source.session;
    let (batch, dirty_regions) = (BatchId(1), vec![DirtyRegionId(5)]);
    let actions = bench.input(marked(dirty_regions.clone()));
    assert_eq!(
        actions[..2],
        [SourceAction::PersistDirtyRegions { batch, dirty_regions }, SourceAction::Disconnect]
    );
    let lost = SourceAction::Event(VolumeEvent::PeerLost { reason: "a shell wrote there".into() });
    assert_eq!(actions[2..], [lost]);
    bench.input(SourceInput::DirtyRegionsPersisted { batch, result: Ok(()) });
    let resume = Some(ResumedStream { session, received: Seq(3) });
    bench.peer(PeerInput::Connected(StreamHello { resume, ..hello(GENERATION) }));
    assert_eq!(bench.source.mode(), SourceMode::Resyncing);
    let actions = bench.peer(PeerInput::DirtyRegions { dirty_regions: vec![], last: true });
    assert!(actions.contains(&SourceAction::CopyItem { item: DirtyRegionId(5) }), "{actions:?}");
}

#[test]
fn no_target_is_admitted_while_the_source_is_barred() {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.command(SourceCommand::Admit { full: false });
    let reason = "a shell writes there".to_owned();
    bench.input(SourceInput::Barred { reason: Some(reason.clone()) });
    let actions = bench.peer(PeerInput::Connected(hello(GENERATION)));
    let refused = SourceAction::Send(ToTarget::Refused { reason });
    assert_eq!(actions, [refused, SourceAction::Disconnect]);
    bench.input(SourceInput::Barred { reason: None });
    bench.peer(PeerInput::Connected(hello(GENERATION)));
    assert_eq!(bench.source.mode(), SourceMode::Resyncing);
}

#[test]
fn a_source_keeps_the_laws_of_machines() {
    let submit = |ticket, kind| SourceInput::Submit {
        ticket,
        change: SourceRequest {
            kind,
            bytes: 100,
            dirty_regions: DirtyRegionSet::one(DirtyRegionId(1)),
            commutes: false,
        },
    };
    let command = |command| SourceInput::Command { op: OpId(1), command };
    let ack = |received, durable| {
        SourceInput::Peer(PeerInput::Ack { received: Seq(received), durable: Seq(durable) })
    };
    let inputs = [
        command(SourceCommand::Admit { full: false }),
        SourceInput::Peer(PeerInput::Connected(hello(GENERATION))),
        SourceInput::Peer(PeerInput::DirtyRegions { dirty_regions: vec![], last: true }),
        SourceInput::Resync(ResyncInput::Step { item: DirtyRegionId(1), bytes: 0 }),
        submit(T, SourceRequestKind::ChangeAndBarrier),
        SourceInput::Resync(ResyncInput::Done {
            item: DirtyRegionId(1),
            bytes_compared: 9,
            bytes_copied: 9,
        }),
        SourceInput::Applied { ticket: T, applied: ApplyOutcome::Changed },
        SourceInput::Resync(ResyncInput::Failed { error: "stale or not".into() }),
        SourceInput::Flushed { ticket: T, ok: true },
        ack(1, 1),
        marked(vec![DirtyRegionId(5)]),
        ack(900, 7),
        SourceInput::Part,
        SourceInput::Peer(PeerInput::Connected(hello(NEXT))),
        command(SourceCommand::Fence),
        submit(U, SourceRequestKind::Barrier),
        command(SourceCommand::Close { clean: true }),
        command(SourceCommand::Close { clean: false }),
    ];
    for pause in [0, 40, 700, 31_000] {
        let pause = Duration::from_millis(pause);
        let steps: Vec<_> = inputs.iter().map(|input| (pause, Some(input.clone()))).collect();
        testkit::run(
            || Bench::standalone(BarrierAcknowledgement::Durable, WriteMode::Back).source,
            &steps,
        );
    }
}

#[test]
fn the_newest_common_version_of_the_stream_is_used() {
    for (theirs, spoken) in [(STREAM_PROTOCOL, STREAM_PROTOCOL), (u16::MAX, STREAM_PROTOCOL)] {
        let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
        bench.command(SourceCommand::Admit { full: false });
        let hello = StreamHello { protocol: theirs, ..hello(GENERATION) };
        let actions = bench.peer(PeerInput::Connected(hello));
        let accepted = actions.iter().find_map(|action| match action {
            SourceAction::Send(ToTarget::Accept { protocol, .. }) => Some(*protocol),
            _ => None,
        });
        assert_eq!(accepted, Some(spoken), "{actions:?}");
    }
}

#[test]
fn a_target_of_an_unknown_version_is_refused_and_both_sides_are_told_what_to_upgrade() {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.command(SourceCommand::Admit { full: false });
    let old = StreamHello { protocol: STREAM_PROTOCOL_OLDEST - 1, ..hello(GENERATION) };
    let actions = bench.peer(PeerInput::Connected(old));
    let [
        SourceAction::Event(VolumeEvent::Trouble { reason: here }),
        SourceAction::Send(ToTarget::Refused { reason: there }),
        SourceAction::Disconnect,
    ] = &actions[..]
    else {
        panic!("{actions:?}");
    };
    assert!(here.contains("this node speaks 1, the other node 0; upgrade the other"), "{here}");
    assert!(there.contains("this node speaks 0, the other node 1; upgrade this"), "{there}");
}

#[test]
fn small_writes_overtake_held_large_writes_up_to_a_limit_but_never_a_rename() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    let write = |bench: &mut Bench, ticket, bytes| {
        let (kind, dirty_regions) =
            (SourceRequestKind::Change, DirtyRegionSet::one(DirtyRegionId(1)));
        let change = SourceRequest { kind, bytes, dirty_regions, commutes: true };
        let ticket = RequestTicket(ticket);
        bench.input(SourceInput::Submit { ticket, change }) == [SourceAction::Apply { ticket }]
    };
    assert!(write(&mut bench, 0, 1 << 20) && !write(&mut bench, 1, 1 << 20));
    assert!(write(&mut bench, 2, 64 << 10) && write(&mut bench, 3, 64 << 10));
    assert!(!write(&mut bench, 4, 1), "the large write is not overtaken again");
    assert_eq!(bench.submit(RequestTicket(5), SourceRequestKind::Change, 1), []);
    assert!(!write(&mut bench, 6, 0), "the write does not overtake a rename");
}

#[test]
fn a_small_write_that_met_a_full_window_overtakes_as_soon_as_there_is_room() {
    let mut bench = Bench::in_sync(BarrierAcknowledgement::Received, WriteMode::Back);
    for (ticket, bytes) in (0..).zip([8 << 20, 8 << 20, 8 << 20, 4 << 10]) {
        let (kind, dirty_regions) =
            (SourceRequestKind::Change, DirtyRegionSet::one(DirtyRegionId(1)));
        let change = SourceRequest { kind, bytes, dirty_regions, commutes: true };
        let actions = bench.input(SourceInput::Submit { ticket: RequestTicket(ticket), change });
        assert_eq!(actions.is_empty(), ticket > 0, "only the first write fits into the window");
    }
    let shipped = bench.applied(RequestTicket(0), ApplyOutcome::Changed);
    let seq = shipped.iter().find_map(|action| match action {
        SourceAction::Ship { seq, .. } => Some(seq.0),
        _ => None,
    });
    let actions = bench.ack(seq.expect("the write is shipped"), 0);
    assert!(actions.contains(&SourceAction::Apply { ticket: RequestTicket(3) }), "{actions:?}");
}

#[test]
fn the_last_pass_holds_a_change_for_at_most_200_ms_or_warns() {
    let mut bench = Bench::standalone(BarrierAcknowledgement::Received, WriteMode::Back);
    bench.command(SourceCommand::Admit { full: false });
    bench.peer(PeerInput::Connected(hello(GENERATION)));
    bench.peer(PeerInput::DirtyRegions { dirty_regions: vec![], last: true });
    let is_warning = |it: &SourceAction| matches!(it, SourceAction::Event(VolumeEvent::Warning(_)));
    for attempt in 1..=8 {
        // The application writes during each pass, and the last pass never ends.
        let is_held = (0..20).any(|_| {
            bench.wait(Duration::from_millis(50));
            let is_held = bench.submit(T, SourceRequestKind::Change, 1).is_empty();
            if !is_held {
                bench.applied(T, ApplyOutcome::Changed);
                bench.done(DirtyRegionId(1));
            }
            is_held
        });
        assert!(is_held, "attempt {attempt}");
        let actions = bench.wait(Duration::from_millis(200));
        assert!(actions.contains(&SourceAction::Apply { ticket: T }), "attempt {attempt}");
        assert_eq!(actions.iter().any(is_warning), attempt == 8);
        bench.applied(T, ApplyOutcome::Changed);
    }
}
