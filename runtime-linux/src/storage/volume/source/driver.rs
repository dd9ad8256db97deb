//! What the driver of `havre_replication` asks of the mounts, the threads and the connection.

use havre_core::{
    effect::Outcome,
    ids::{OpId, Seq},
    replication::{
        intent::{BatchId, MarkId},
        item::StepAnswer,
        source::{RequestTicket, RequestVerdict, ResyncInput, SourceInput, SourceOrder},
        stream::{ItemKey, ToTarget},
    },
    status::ResyncProgress,
    time::Instant,
};
use havre_replication::driver::{SourceDriver, SourceDriverState, SourceLink};

use super::SourceDataPath;
use crate::daemon::clock;

impl SourceLink for SourceDataPath {
    fn listen(&mut self) -> Result<(), String> {
        self.peer.listen()
    }

    fn send(&mut self, message: &ToTarget) {
        // Dirty regions leave together with the next element.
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

    fn command(&mut self, op: OpId, order: SourceOrder) {
        match order {
            SourceOrder::Close { .. } => {
                self.closing = Some((op, order));
                self.write_back();
            }
            SourceOrder::Admit { .. } if self.looking.is_some() && self.listen().is_ok() => {
                self.admissions.push((op, order));
                self.state.reports.finished.push((op, Outcome::Done));
            }
            _ => self.obey(op, order),
        }
    }

    fn key_of(&self, mark: MarkId) -> Option<ItemKey> {
        self.files.key_of(mark)
    }

    fn marks_of_target(&mut self, items: &[ItemKey]) -> Result<Vec<MarkId>, String> {
        self.files.marks_of_target(items)
    }

    fn persist_marks(&mut self, batch: BatchId, marks: Vec<MarkId>) {
        let result = self.files.dirty.persist(&marks);
        self.tell(SourceInput::MarksPersisted { batch, result });
    }

    fn clear_marks(&mut self, marks: Vec<MarkId>) {
        marks.iter().for_each(|mark| self.files.history.forget(*mark));
        self.files.dirty.clear(&marks);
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

    fn complete(&mut self, ticket: RequestTicket, verdict: RequestVerdict) {
        self.reply(ticket, verdict);
    }

    fn sync_all(&mut self) {
        self.sync_file_systems();
    }

    fn enumerate(&mut self, _: bool) {
        let items = self.files.whole_copy();
        self.copying.measure();
        self.tell(SourceInput::Resync(ResyncInput::Items { items, last: true }));
    }

    fn copy_item(&mut self, item: MarkId) {
        match self.files.copy_order(item) {
            Some(order) => self.copying.order(item, order),
            None => {
                let done = ResyncInput::Done { item, bytes_compared: 0, bytes_copied: 0 };
                self.tell(SourceInput::Resync(done));
            }
        }
    }

    fn ship_item(&mut self, seq: Seq) {
        self.ship_step(seq);
    }

    fn step_answered(&mut self, _: &ItemKey, body: &[u8]) -> Result<(), String> {
        self.copying.answer(StepAnswer::decode(body).map_err(|error| error.to_string())?);
        // The target has carried out all that was sent before the question.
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

    fn caught_up(&mut self) {
        self.files.dirty.void_hints();
        self.end_round();
    }

    fn verified(&mut self, body: &[u8]) -> Result<(), String> {
        self.verification.answered(clock::now(), body)
    }

    fn sizes_wanted(&mut self) -> Result<(), String> {
        self.copying.measure_directories();
        Ok(())
    }
}
