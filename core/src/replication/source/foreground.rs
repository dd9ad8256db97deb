//! Handles the application's requests on a source. Each request is admitted, applied to the local
//! copy, shipped to the target and completed. A change is *held* while it waits for admission, for
//! example because the *window* of unacknowledged data is full.

use std::collections::BTreeSet;

use super::{
    ApplyOutcome, GenerationRecord, OpenRequest, ReplicationSource, RequestDisposition,
    RequestStage, RequestTicket, SourceAction, SourceHealth, SourceRequest, SourceRequestKind,
    SourceState, TICKETS_MAX,
};
use crate::{
    config::module::{BarrierAcknowledgement, WriteMode},
    effect::VolumeEvent,
    ids::Seq,
    machine::Out,
    mutant::{Mutant, active},
    replication::{
        StoreFailure,
        intent::{BatchId, DirtyRegionId},
    },
    time::Instant,
};

/// Later changes may overtake the oldest held change until their total size reaches this limit.
const OVERTAKING_BYTES_MAX: u32 = 128 << 10;

impl ReplicationSource {
    pub(super) fn submit(
        &mut self,
        now: Instant,
        ticket: RequestTicket,
        change: SourceRequest,
        out: &mut Out<SourceAction>,
    ) {
        let index = ticket.0 as usize;
        assert!(ticket.0 < TICKETS_MAX, "a ticket number exceeds the limit");
        if index >= self.tickets.len() {
            self.tickets.resize(index + 1, None);
        }
        assert!(self.tickets[index].is_none(), "a ticket was submitted while it was still in use");
        if !self.is_sound() || self.closing.is_some() {
            out.push(SourceAction::Complete { ticket, verdict: self.ending_verdict() });
            return;
        }
        self.open += 1;
        self.report_activity(out);
        let barrier = change.kind == SourceRequestKind::Barrier;
        let held = !barrier && (!self.held.is_empty() || self.must_hold(now, change.bytes));
        self.tickets[index] =
            Some(OpenRequest { change, stage: RequestStage::Held, reserved: false });
        if barrier {
            self.begin_barrier(now, ticket, out);
        } else if !held {
            self.overtaking_bytes = 0;
            self.admit(now, ticket, out);
        } else if self.may_overtake(change) {
            self.overtaking_bytes += change.bytes;
            self.admit(now, ticket, out);
        } else {
            self.held.push_back(ticket);
        }
    }

    /// Returns whether a change may overtake the held changes. Without overtaking, a small write
    /// such as a database commit would have to wait until a large write has crossed a slow link.
    fn may_overtake(&self, change: SourceRequest) -> bool {
        let commutes = |ticket: &RequestTicket| {
            self.tickets[ticket.0 as usize].is_some_and(|open| open.change.commutes)
        };
        change.commutes && self.has_room_to_overtake(change.bytes) && self.held.iter().all(commutes)
    }

    fn has_room_to_overtake(&self, bytes: u32) -> bool {
        matches!(self.mode, SourceState::InSync)
            && bytes <= OVERTAKING_BYTES_MAX - self.overtaking_bytes
            && self.window.has_room(bytes)
    }

    /// Lets small held changes overtake, the smallest first, if there is now room for them. This
    /// helps a commit that could not overtake on arrival because the window was full. It would
    /// otherwise wait for every large write ahead of it.
    fn admit_overtakers(&mut self, now: Instant, out: &mut Out<SourceAction>) {
        loop {
            let changes = self.held.iter().filter_map(|ticket| self.tickets[ticket.0 as usize]);
            let free = changes.map(|open| open.change).take_while(|change| change.commutes);
            let smallest = free.map(|change| change.bytes).zip(0..).min();
            let Some((bytes, place @ 1..)) = smallest else { return };
            if !self.has_room_to_overtake(bytes) {
                return;
            }
            let ticket = self.held.remove(place).expect("the place was just found");
            self.overtaking_bytes += bytes;
            self.admit(now, ticket, out);
        }
    }

    fn is_sound(&self) -> bool {
        self.health == SourceHealth::Sound
            || (active(Mutant::FenceIgnored) && self.health == SourceHealth::Fenced)
    }

    /// Returns the result for requests that must be failed now.
    fn ending_verdict(&self) -> RequestDisposition {
        if self.is_sound() { RequestDisposition::Fenced } else { self.health.verdict() }
    }

    /// Returns whether changes are put into the stream and barriers wait for the target.
    pub const fn ships(&self) -> bool {
        matches!(self.mode, SourceState::InSync | SourceState::PeerLost)
    }

    fn barriers_wait(&self) -> bool {
        match &self.mode {
            SourceState::Standalone => self.parted || self.record != GenerationRecord::Durable,
            SourceState::InSync => true,
            SourceState::Resyncing(it) => it.stalled || self.record != GenerationRecord::Durable,
            SourceState::PeerLost => !active(Mutant::CompleteBarrierWhilePeerLost),
        }
    }

    fn must_hold(&self, now: Instant, bytes: u32) -> bool {
        match &self.mode {
            SourceState::Standalone => false,
            SourceState::Resyncing(resync) => resync.holds(now),
            SourceState::InSync => !self.window.has_room(bytes) || self.window.is_busy(now),
            SourceState::PeerLost => !self.window.has_room(bytes),
        }
    }

    fn slot(&mut self, ticket: RequestTicket) -> &mut OpenRequest {
        self.tickets[ticket.0 as usize].as_mut().expect("the ticket is open")
    }

    fn admit(&mut self, now: Instant, ticket: RequestTicket, out: &mut Out<SourceAction>) {
        let change = self.slot(ticket).change;
        let ships = self.ships();
        let settled = ships.then(|| self.window.last());
        let mut batch: Option<BatchId> = None;
        for dirty_region in change.dirty_regions.as_slice() {
            batch = batch.max(self.intent.touch(*dirty_region, settled));
        }
        self.admitted += 1;
        if ships {
            self.window.reserve(change.bytes);
        }
        if let SourceState::Resyncing(resync) = &mut self.mode {
            resync.admitted(now);
        }
        let waits = batch.is_some() && !active(Mutant::IntentNotAwaited);
        let open = self.slot(ticket);
        open.reserved = ships;
        open.stage = if waits { RequestStage::Marking } else { RequestStage::Applying };
        if let (Some(batch), true) = (batch, waits) {
            self.marking.push_back((batch, ticket));
        } else {
            out.push(SourceAction::Apply { ticket });
        }
        if batch.is_some() {
            self.persist_dirty_regions(out);
        }
    }

    /// Marks regions as dirty because they were changed outside replication, and disconnects the
    /// target. Neither a running resync nor the stream would deliver those changes, so a new resync
    /// is needed.
    pub(super) fn marked(
        &mut self,
        now: Instant,
        dirty_regions: &[DirtyRegionId],
        reason: String,
        out: &mut Out<SourceAction>,
    ) {
        for dirty_region in dirty_regions {
            self.intent.add(*dirty_region);
        }
        self.persist_dirty_regions(out);
        self.lose(now, reason, out);
        self.session = self.rng.next_u64();
    }

    pub(super) fn persist_dirty_regions(&mut self, out: &mut Out<SourceAction>) {
        if let Some((batch, dirty_regions)) = self.intent.take_batch() {
            out.push(SourceAction::PersistDirtyRegions { batch, dirty_regions });
        }
    }

    pub(super) fn dirty_regions_persisted(
        &mut self,
        now: Instant,
        batch: BatchId,
        result: Result<(), StoreFailure>,
        out: &mut Out<SourceAction>,
    ) {
        if let Err(error) = result {
            self.poison(format!("the write-intent log cannot be written: {error}"), out);
            return;
        }
        self.intent.durable(batch);
        // Release every change of this batch, or newer changes to the same regions would overtake
        // it. Search the whole queue, because changes of the next batch may come first.
        for _ in 0..self.marking.len() {
            let Some((waits_for, ticket)) = self.marking.pop_front() else { break };
            if waits_for > batch {
                self.marking.push_back((waits_for, ticket));
                continue;
            }
            self.slot(ticket).stage = RequestStage::Applying;
            out.push(SourceAction::Apply { ticket });
        }
        self.persist_dirty_regions(out);
        self.pump(now, out);
    }

    /// Decides when a change that was applied locally returns to the application. A plain write
    /// returns now. Synced writes and write-through mode also wait for the secondary.
    pub(super) fn applied(
        &mut self,
        now: Instant,
        ticket: RequestTicket,
        applied: ApplyOutcome,
        out: &mut Out<SourceAction>,
    ) {
        let open = *self.slot(ticket);
        assert_eq!(open.stage, RequestStage::Applying, "a change must be applied only once");
        self.admitted -= 1;
        if open.reserved {
            self.window.unreserve(open.change.bytes);
        }
        // Only plain writes commute. A deletion that succeeds does not show that data can be saved.
        if applied != ApplyOutcome::Changed {
            self.failures.extend(now);
        } else if open.change.commutes && open.change.bytes > 0 {
            self.failures = Default::default();
        }
        if applied == ApplyOutcome::Refused {
            for dirty_region in open.change.dirty_regions.as_slice() {
                self.intent.unchanged(*dirty_region);
            }
            let verdict = self.fenced_verdict();
            self.complete(ticket, verdict, out);
            // The refused change has freed space in the window, so admit held changes now. Do not
            // wait for the next acknowledgement, because there may be none.
            self.pump(now, out);
            return;
        }
        if applied == ApplyOutcome::DiskFailed {
            self.poison("the local disk failed a write".into(), out);
        }
        let synced = open.change.kind == SourceRequestKind::ChangeAndBarrier;
        let ships =
            self.ships() && matches!(applied, ApplyOutcome::Changed | ApplyOutcome::Incomplete);
        let seq = ships.then(|| self.allot(now, open.change.bytes));
        if let Some(seq) = seq {
            let early = open.change.kind == SourceRequestKind::ChangeBeforeBarrier;
            let sync = (synced || early) && self.config.contract == BarrierAcknowledgement::Durable;
            if sync {
                self.sync_shipped = seq;
            }
            out.push(SourceAction::Ship { ticket, seq, sync });
        }
        for dirty_region in open.change.dirty_regions.as_slice() {
            self.intent.applied(*dirty_region, seq);
            if let SourceState::Resyncing(resync) = &mut self.mode {
                resync.dirty.insert(*dirty_region);
            }
        }
        if !self.is_sound() || applied == ApplyOutcome::Unsure {
            let verdict = self.fenced_verdict();
            self.complete(ticket, verdict, out);
            self.pump(now, out);
        } else if synced {
            self.wait_for_barrier(ticket, seq.unwrap_or(self.window.last()), out);
        } else if self.config.mode == WriteMode::Through
            && (seq.is_some() || self.record != GenerationRecord::Durable)
        {
            self.slot(ticket).stage = RequestStage::Waiting { flushed: true, peer: false };
            self.awaiting_receipt.push_back((self.window.last(), ticket));
            self.ask_for_generation(out);
        } else {
            self.complete(ticket, RequestDisposition::AsApplied, out);
        }
    }

    fn fenced_verdict(&self) -> RequestDisposition {
        if self.is_sound() { RequestDisposition::AsApplied } else { self.health.verdict() }
    }

    fn begin_barrier(&mut self, now: Instant, ticket: RequestTicket, out: &mut Out<SourceAction>) {
        let upto = if self.ships() && self.config.contract == BarrierAcknowledgement::Durable {
            self.ship_sync_point(now, out)
        } else {
            self.window.last()
        };
        self.wait_for_barrier(ticket, upto, out);
    }

    /// Holds a barrier back until the local flush has finished and the secondary has confirmed
    /// everything up to `upto`.
    fn wait_for_barrier(&mut self, ticket: RequestTicket, upto: Seq, out: &mut Out<SourceAction>) {
        let held_by_peer = match self.config.contract {
            BarrierAcknowledgement::Received => self.window.received(),
            BarrierAcknowledgement::Durable => self.window.durable(),
        };
        let in_sync = matches!(self.mode, SourceState::InSync);
        // Without a connection, a barrier must wait even if the target already has the data,
        // because the target may be taking over.
        let peer = !self.barriers_wait()
            || (in_sync && held_by_peer >= upto)
            || active(Mutant::AckBeforeReceipt);
        self.slot(ticket).stage = RequestStage::Waiting { flushed: false, peer };
        if !peer {
            match self.config.contract {
                BarrierAcknowledgement::Received => self.awaiting_receipt.push_back((upto, ticket)),
                BarrierAcknowledgement::Durable => self.awaiting_durable.push_back((upto, ticket)),
            }
            self.ask_for_generation(out);
        }
        out.push(SourceAction::Flush { ticket });
    }

    pub(super) fn report_activity(&mut self, out: &mut Out<SourceAction>) {
        if std::mem::take(&mut self.reports_activity) {
            out.push(SourceAction::Event(VolumeEvent::BarrierHeld));
        }
    }

    fn ask_for_generation(&mut self, out: &mut Out<SourceAction>) {
        if self.record == GenerationRecord::Deferred {
            self.record = GenerationRecord::Awaited;
            out.push(SourceAction::Event(VolumeEvent::BarrierHeld));
        }
    }

    pub(super) fn flushed(&mut self, ticket: RequestTicket, ok: bool, out: &mut Out<SourceAction>) {
        if !ok {
            self.poison(
                "the local disk failed to flush data for a barrier (such as fsync)".into(),
                out,
            );
        }
        let RequestStage::Waiting { flushed: false, peer } = self.slot(ticket).stage else {
            unreachable!("a barrier must be flushed only once");
        };
        if !self.is_sound() {
            let verdict = self.health.verdict();
            self.complete(ticket, verdict, out);
        } else if peer {
            self.complete(ticket, RequestDisposition::AsApplied, out);
        } else {
            self.slot(ticket).stage = RequestStage::Waiting { flushed: true, peer };
        }
    }

    /// Completes the requests that the target has acknowledged, in stream order.
    pub(super) fn release_acknowledged(&mut self, out: &mut Out<SourceAction>) {
        let (received, durable) = (self.window.received(), self.window.durable());
        while let Some((seq, ticket)) = self.awaiting_receipt.front().copied() {
            if seq > received {
                break;
            }
            self.awaiting_receipt.pop_front();
            self.peer_has(ticket, out);
        }
        while let Some((seq, ticket)) = self.awaiting_durable.front().copied() {
            if seq > durable {
                break;
            }
            self.awaiting_durable.pop_front();
            self.peer_has(ticket, out);
        }
    }

    /// Releases every request that is waiting for the target, because that wait is no longer
    /// needed.
    pub(super) fn release_from_peer(&mut self, out: &mut Out<SourceAction>) {
        while let Some((_, ticket)) = self.awaiting_receipt.pop_front() {
            self.peer_has(ticket, out);
        }
        while let Some((_, ticket)) = self.awaiting_durable.pop_front() {
            self.peer_has(ticket, out);
        }
    }

    fn peer_has(&mut self, ticket: RequestTicket, out: &mut Out<SourceAction>) {
        let RequestStage::Waiting { flushed, peer: false } = self.slot(ticket).stage else {
            unreachable!("a request that waits for the target must be in the stage Waiting");
        };
        if flushed {
            let verdict = self.fenced_verdict();
            self.complete(ticket, verdict, out);
        } else {
            self.slot(ticket).stage = RequestStage::Waiting { flushed, peer: true };
        }
    }

    fn complete(
        &mut self,
        ticket: RequestTicket,
        verdict: RequestDisposition,
        out: &mut Out<SourceAction>,
    ) {
        self.tickets[ticket.0 as usize] = None;
        self.open -= 1;
        out.push(SourceAction::Complete { ticket, verdict });
    }

    /// Admits held changes in order, until one of them must keep waiting.
    pub(super) fn pump(&mut self, now: Instant, out: &mut Out<SourceAction>) {
        loop {
            self.admit_overtakers(now, out);
            let Some(ticket) = self.held.front().copied() else { break };
            let bytes = self.slot(ticket).change.bytes;
            if self.must_hold(now, bytes) {
                break;
            }
            self.held.pop_front();
            self.overtaking_bytes = 0;
            self.admit(now, ticket, out);
        }
    }

    /// Returns the dirty regions of the changes that have not been admitted yet.
    pub(super) fn held_dirty_regions(&self) -> BTreeSet<DirtyRegionId> {
        let held = self.held.iter().filter_map(|ticket| self.tickets[ticket.0 as usize].as_ref());
        held.flat_map(|open| open.change.dirty_regions.as_slice()).copied().collect()
    }

    pub(super) fn fail_held(&mut self, verdict: RequestDisposition, out: &mut Out<SourceAction>) {
        while let Some(ticket) = self.held.pop_front() {
            self.complete(ticket, verdict, out);
        }
    }

    /// Fails the open requests. If the data path is applying or flushing a request, that request
    /// fails later, when the data path reports its result.
    pub(super) fn fail_waiting(&mut self, out: &mut Out<SourceAction>) {
        let verdict = self.ending_verdict();
        self.fail_held(verdict, out);
        while let Some((_, ticket)) = self.marking.pop_front() {
            let open = *self.slot(ticket);
            self.admitted -= 1;
            if open.reserved {
                self.window.unreserve(open.change.bytes);
            }
            for dirty_region in open.change.dirty_regions.as_slice() {
                self.intent.unchanged(*dirty_region);
            }
            self.complete(ticket, verdict, out);
        }
        let mut waiting = std::mem::take(&mut self.awaiting_receipt);
        waiting.append(&mut self.awaiting_durable);
        for (_, ticket) in waiting {
            if let RequestStage::Waiting { flushed: true, .. } = self.slot(ticket).stage {
                self.complete(ticket, verdict, out);
            } else {
                self.slot(ticket).stage = RequestStage::Waiting { flushed: false, peer: true };
            }
        }
    }
}
