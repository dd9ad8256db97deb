//! Implements the source driver traits of `havre_replication`, using the mounts, the helper threads
//! and the connection to the target.

use havre_core::replication::StoreFailure;
use havre_core::{
    effect::Outcome,
    ids::{OpId, Seq},
    replication::{
        intent::{BatchId, DirtyRegionId},
        item::StepAnswer,
        source::{
            PassReport, RequestDisposition, RequestTicket, ResyncInput, SourceCommand, SourceInput,
        },
        stream::{ItemKey, ToTarget},
    },
    status::ResyncProgress,
    time::Instant,
};
use havre_replication::{
    ReplicationError,
    driver::{PrecopyPass, PrecopySender, SourceDriver, SourceDriverState, SourceLink},
    files::precopy,
};

use super::SourceDataPath;
use crate::{daemon::clock, storage::volume::quarantined::directory_sizes};

impl SourceLink for SourceDataPath {
    fn listen(&mut self) -> Result<(), ReplicationError> {
        self.peer.listen()
    }

    fn renew(&mut self) -> Option<u64> {
        self.peer.renew()
    }

    fn send(&mut self, message: &ToTarget) {
        // A message about dirty regions is not urgent, so it can be sent with the next stream
        // element.
        if !matches!(message, ToTarget::Marked { .. }) {
            self.cork.pull();
        }
        self.shipping.send(message, &mut self.peer);
    }

    fn resend(&mut self, after: Seq) {
        self.shipping.resend(after, &mut self.peer);
    }

    fn release(&mut self, received: Seq) {
        let returned = self.shipping.drop_received(received);
        self.give_back(returned);
    }

    fn disconnect(&mut self) {
        self.peer.disconnect();
    }

    fn precopy(&mut self) -> Option<&mut dyn PrecopySender> {
        Some(self)
    }
}

impl PrecopySender for SourceDataPath {
    fn begin_pass(&mut self, pass: PrecopyPass, certificate_name: &str) {
        let places = self.files.places.clone();
        self.precopy.begin(&mut self.peer, certificate_name, move |mut link, hello| {
            precopy::run_pass(pass, hello, &mut link, places, directory_sizes)
        });
    }

    fn pass_report(&mut self) -> PassReport {
        self.precopy.report()
    }

    fn cancel_pass(&mut self) {
        self.precopy.cancel(&mut self.peer);
    }
}

impl SourceDriver for SourceDataPath {
    fn state(&mut self) -> &mut SourceDriverState {
        &mut self.state
    }

    fn link(&mut self) -> &mut impl SourceLink {
        self
    }

    fn now(&self) -> Instant {
        clock::now()
    }

    fn command(&mut self, op: OpId, command: SourceCommand) {
        match command {
            SourceCommand::Close { .. } => {
                self.closing = Some((op, command));
                self.rescue_mounts();
            }
            SourceCommand::Admit { .. } if self.offline_scan.is_some() && self.listen().is_ok() => {
                self.admissions.push((op, command));
                self.state.reports.finished.push((op, Outcome::Done));
            }
            _ => self.obey(op, command),
        }
    }

    fn inherited_regions(&mut self) -> std::collections::BTreeSet<DirtyRegionId> {
        self.files.dirty.marked_by_primary().collect()
    }

    fn key_of(&self, dirty_region: DirtyRegionId) -> Option<ItemKey> {
        self.files.key_of(dirty_region)
    }

    fn dirty_regions_of_target(
        &mut self,
        items: &[ItemKey],
    ) -> Result<Vec<DirtyRegionId>, ReplicationError> {
        self.files.dirty_regions_of_target(items)
    }

    fn persist_dirty_regions(&mut self, batch: BatchId, dirty_regions: Vec<DirtyRegionId>) {
        let result = self.files.dirty.persist(&dirty_regions);
        self.feed(SourceInput::DirtyRegionsPersisted {
            batch,
            result: result.map_err(StoreFailure::of),
        });
    }

    fn clear_dirty_regions(&mut self, dirty_regions: Vec<DirtyRegionId>) {
        dirty_regions.iter().for_each(|dirty_region| self.files.history.forget(*dirty_region));
        self.files.dirty.clear(&dirty_regions);
    }

    fn apply(&mut self, ticket: RequestTicket) {
        self.apply_operation(ticket);
    }

    fn flush(&mut self, ticket: RequestTicket) {
        self.flush_barrier(ticket);
    }

    fn ship(&mut self, ticket: RequestTicket, seq: Seq, sync: bool) {
        self.ship_operation(ticket, seq, sync);
    }

    fn complete(&mut self, ticket: RequestTicket, verdict: RequestDisposition) {
        self.reply(ticket, verdict);
    }

    fn sync_all(&mut self) {
        self.sync_file_systems();
    }

    fn enumerate(&mut self, _: bool) {
        let items = self.files.whole_copy();
        self.copying.measure();
        self.feed(SourceInput::Resync(ResyncInput::Items { items, last: true }));
    }

    fn copy_item(&mut self, item: DirtyRegionId) {
        match self.files.copy_request(item) {
            Some(command) => self.copying.command(item, command),
            None => {
                let done = ResyncInput::Done { item, bytes_compared: 0, bytes_copied: 0 };
                self.feed(SourceInput::Resync(done));
            }
        }
    }

    fn ship_item(&mut self, seq: Seq) {
        self.ship_step(seq);
    }

    fn step_answered(&mut self, _: &ItemKey, body: &[u8]) -> Result<(), ReplicationError> {
        self.copying.answer(StepAnswer::decode(body)?);
        // Hints are the renames and links that the target had missed, and a resync sends them
        // first. Any reply therefore proves that the target has applied them. Discard the hints, so
        // that they are never applied twice.
        self.files.dirty.void_hints();
        Ok(())
    }

    fn progress(&self, counted: ResyncProgress) -> ResyncProgress {
        self.copying.progress(counted)
    }

    fn discard(&mut self) {
        self.files.encoder.discard();
        self.end_round();
    }

    fn forget_target(&mut self) {
        self.files.forget_target(&self.state.machine);
    }

    fn caught_up(&mut self) {
        self.out_of_band_writers.note_resynchronised();
        self.files.dirty.void_hints();
        self.end_round();
    }

    fn verified(&mut self, body: &[u8]) -> Result<(), ReplicationError> {
        self.verification.answered(clock::now(), body)
    }

    fn room_reported(&mut self, free_bytes: u64) {
        self.use_peer_room(free_bytes);
    }

    fn sizes_wanted(&mut self) -> Result<(), ReplicationError> {
        self.copying.measure_directories();
        Ok(())
    }
}
