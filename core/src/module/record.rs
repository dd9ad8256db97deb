//! Keeps a module's durable record. Changes are written one after the other, and each is reported
//! once it is durable: nothing is believed before its fsync.

use std::collections::VecDeque;

use crate::{
    effect::{ApplicationCondition, Effect, ModuleRecord, Record, TakeoverFailure, UnfinishedWork},
    generation::{CopyState, Editions, Generation, Lineage},
    ids::{Epoch, ModuleId, OpId},
    machine::Out,
};

/// Changes that may wait for an earlier one to become durable.
const QUEUE_MAX: usize = 32;

/// Numbers the orders of one module, so that completions find their way back.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct CommandNumbers {
    module: ModuleId,
    next: u64,
}

impl CommandNumbers {
    /// The first order gets the number behind `last`.
    pub const fn new(module: ModuleId, last: u64) -> Self {
        Self { module, next: last }
    }

    /// The module to which an order belongs.
    pub const fn module_of(op: OpId) -> ModuleId {
        ModuleId((op.0 >> 48) as u16)
    }

    pub fn take(&mut self) -> OpId {
        self.next += 1;
        OpId((self.module.0 as u64) << 48 | self.next)
    }
}

/// A change of the record.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum RecordChange {
    /// This node begins a generation, alone.
    Advance(Generation),
    /// The copy is being overwritten by a resynchronisation.
    Inconsistent,
    /// The peer goes on without this copy.
    Outdated,
    /// The directories hold another copy than the record describes: its history is forgotten.
    Renounced,
    /// From now on barriers of the primary return when this node has received their bytes.
    NotFlushed,
    /// Everything that was received is durable.
    Settled,
    /// The copy equals the source's, whose lineage this is.
    Adopt(Lineage),
    /// The peer holds every acknowledged write too.
    PeerInSync,
    /// The module was started, or stopped by an administrator.
    Started(bool),
    /// The last of the two to be primary was this node, or the other.
    WasPrimary(bool),
    /// The right to run was held under this epoch.
    Epoch(Epoch),
    /// The witness has a generation on record that this node committed and did not yet begin.
    Recorded(Generation),
    /// Nothing was written in the generation that this node began: this history stands again.
    Retract(Lineage),
    /// The editions of both nodes are at least these.
    Editions(Editions),
    /// The peer runs a release without editions, and has forgotten both numbers.
    ForgetEditions,
    Application(ApplicationCondition),
}

impl RecordChange {
    fn apply(&self, record: &mut ModuleRecord) {
        let lineage = &mut record.lineage;
        record.unflushed = match self {
            Self::Outdated => record.unflushed || lineage.copy == CopyState::NotFlushed,
            Self::Settled | Self::Advance(_) | Self::Adopt(_) => false,
            _ => record.unflushed,
        };
        match self {
            Self::Advance(generation) => lineage.advance(*generation),
            Self::Recorded(generation) => {
                let copy = lineage.copy;
                lineage.advance(*generation);
                lineage.copy = copy;
            }
            Self::Inconsistent => lineage.copy = CopyState::Inconsistent,
            Self::Outdated if lineage.copy.is_whole() => lineage.copy = CopyState::Outdated,
            Self::NotFlushed if lineage.copy == CopyState::Consistent => {
                lineage.copy = CopyState::NotFlushed;
            }
            Self::Settled if lineage.copy == CopyState::NotFlushed => {
                lineage.copy = CopyState::Consistent;
            }
            Self::Outdated | Self::NotFlushed | Self::Settled => {}
            Self::Renounced => *lineage = Lineage::blank(),
            Self::Adopt(source) => lineage.adopt(source),
            Self::Retract(before) => {
                let copy = if lineage.copy.is_whole() { before.copy } else { lineage.copy };
                *lineage = Lineage { copy, ..before.clone() };
            }
            Self::Editions(Editions { own, peer }) => {
                let known = record.editions;
                record.editions =
                    Editions { own: known.own.max(*own), peer: known.peer.max(*peer) };
            }
            Self::ForgetEditions => record.editions = Editions::default(),
            Self::Application(condition) => record.application = *condition,
            Self::PeerInSync => lineage.peer_in_sync = true,
            Self::Started(started) => record.started = *started,
            Self::WasPrimary(was) => record.was_primary = *was,
            Self::Epoch(epoch) => record.epoch = record.epoch.max(*epoch),
        }
    }
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
struct RecordWrite<P> {
    op: OpId,
    record: ModuleRecord,
    purpose: P,
}

/// The record and what is on its way to the disk. `P` tells what a change was for.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct RecordWriter<P> {
    module: ModuleId,
    durable: ModuleRecord,
    queue: VecDeque<(Vec<RecordChange>, P)>,
    flight: Option<RecordWrite<P>>,
    /// Part of every write, so that the next one makes up for one that has failed.
    reminders: (TakeoverFailure, UnfinishedWork),
}

impl<P: Clone> RecordWriter<P> {
    pub fn new(module: ModuleId, durable: ModuleRecord) -> Self {
        let reminders = (durable.takeover_failure.clone(), durable.unfinished);
        Self { module, durable, queue: VecDeque::new(), flight: None, reminders }
    }

    /// Sets what every later write says of these two. Returns whether that is news.
    pub fn remind(&mut self, failure: &TakeoverFailure, unfinished: UnfinishedWork) -> bool {
        let is_new = (&self.reminders.0, self.reminders.1) != (failure, unfinished);
        if is_new {
            self.reminders = (failure.clone(), unfinished);
        }
        is_new
    }

    pub fn durable(&self) -> &ModuleRecord {
        &self.durable
    }

    /// What each change that is not durable yet is for.
    pub fn pending(&self) -> impl Iterator<Item = &P> {
        self.flight.iter().map(|f| &f.purpose).chain(self.queue.iter().map(|(_, p)| p))
    }

    /// Whether a change that is not durable yet moves the copy on to another generation.
    pub fn advances(&self) -> bool {
        let moves = |change: &RecordChange| {
            matches!(
                change,
                RecordChange::Advance(_)
                    | RecordChange::Recorded(_)
                    | RecordChange::Adopt(_)
                    | RecordChange::Retract(_)
            )
        };
        let current = self.durable.lineage.current;
        self.flight.as_ref().is_some_and(|f| f.record.lineage.current != current)
            || self.queue.iter().any(|(changes, _)| changes.iter().any(moves))
    }

    /// Orders a change. Told about by [`completed`](Self::completed).
    pub fn submit(
        &mut self,
        changes: Vec<RecordChange>,
        purpose: P,
        ops: &mut CommandNumbers,
        out: &mut Out<impl From<Effect>>,
    ) {
        // While the disk hangs, each `start` and `forcestop` adds changes that nobody waits for.
        let full = self.queue.len() >= QUEUE_MAX;
        match self.queue.back_mut().filter(|_| full) {
            Some(last) => *last = ([std::mem::take(&mut last.0), changes].concat(), purpose),
            None => self.queue.push_back((changes, purpose)),
        }
        self.start(ops, out);
    }

    fn start(&mut self, ops: &mut CommandNumbers, out: &mut Out<impl From<Effect>>) {
        if self.flight.is_some() {
            return;
        }
        let Some((changes, purpose)) = self.queue.pop_front() else { return };
        let mut record = self.durable.clone();
        for change in &changes {
            change.apply(&mut record);
        }
        (record.takeover_failure, record.unfinished) = self.reminders.clone();
        let op = ops.take();
        let saved = Record::Module { module: self.module, record: record.clone() };
        out.push(Effect::Persist { op, record: saved }.into());
        self.flight = Some(RecordWrite { op, record, purpose });
    }

    /// Takes the end of a write. Returns what its change was for; `None`: the order was not one of
    /// these.
    pub fn completed(
        &mut self,
        op: OpId,
        ok: bool,
        ops: &mut CommandNumbers,
        out: &mut Out<impl From<Effect>>,
    ) -> Option<P> {
        let flight = self.flight.take_if(|f| f.op == op)?;
        if ok {
            self.durable = flight.record;
        }
        self.start(ops, out);
        Some(flight.purpose)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{generation::Origin, ids::NodeId};

    #[test]
    fn a_change_to_another_generation_is_known_before_it_is_durable() {
        let (mut ops, mut out) = (CommandNumbers::new(ModuleId(1), 0), Out::new());
        let mut record_writer = RecordWriter::new(ModuleId(1), ModuleRecord::blank());
        let generation =
            Generation { number: 1, creator: NodeId(0), nonce: 1, origin: Origin::Forced };
        record_writer.submit(vec![RecordChange::Started(true)], (), &mut ops, &mut out);
        assert!(!record_writer.advances());
        record_writer.submit(vec![RecordChange::Advance(generation)], (), &mut ops, &mut out);
        for _ in 0..2 {
            assert!(record_writer.advances());
            let Some(Effect::Persist { op, .. }) = out.drain().next_back() else {
                panic!("one change after the other is made durable");
            };
            record_writer.completed(op, true, &mut ops, &mut out);
        }
        assert!(!record_writer.advances());
    }
}
