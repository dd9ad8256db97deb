//! Writes a module's record, which is the state that must survive a restart of the daemon.
//!
//! Changes are written one at a time. A change takes effect and is reported only after its fsync
//! has completed.

use std::collections::VecDeque;

use crate::{
    effect::{
        ApplicationCondition, Effect, ModuleCommand, ModuleRecord, Record, TakeoverFailure,
        UnfinishedWork,
    },
    generation::{CopyState, Editions, Generation, Lineage},
    ids::{Epoch, ModuleId, OpId},
    machine::Out,
};

/// The maximum number of writes that may be queued behind the write in progress.
const QUEUE_MAX: usize = 32;

/// Generates the ids of a module's commands. Each id contains the module's id, so that a completion
/// can be routed back to the module.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct CommandNumbers {
    module: ModuleId,
    next: u64,
}

impl CommandNumbers {
    /// Creates a generator whose first command gets the number `last + 1`.
    pub const fn new(module: ModuleId, last: u64) -> Self {
        Self { module, next: last }
    }

    /// Returns the module that issued the command `op`.
    pub const fn module_of(op: OpId) -> ModuleId {
        ModuleId((op.0 >> 48) as u16)
    }

    pub fn take(&mut self) -> OpId {
        self.next += 1;
        OpId((self.module.0 as u64) << 48 | self.next)
    }
}

/// A change to the record.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum RecordChange {
    /// This node begins a generation without the peer.
    Advance(Generation),
    /// A resync is overwriting the local copy.
    Inconsistent,
    /// The resync has not begun, so the local copy is only outdated.
    Untouched,
    /// The peer continues without the local copy.
    Outdated,
    /// The recorded history is discarded, because the directories do not hold the copy that the
    /// record describes.
    Renounced,
    /// From now on, the primary's barriers (such as `fsync`) return as soon as this node has
    /// received the data, so acknowledged writes may not be on the local disk yet.
    NotFlushed,
    /// All received data are durable.
    Settled,
    /// The local copy now equals the primary's copy, and takes over the primary's lineage.
    Adopt(Lineage),
    /// The peer also holds every acknowledged write.
    PeerInSync,
    /// The module was started (`true`), or was stopped by an administrator (`false`).
    Started(bool),
    /// The most recent primary was this node (`true`) or the peer (`false`).
    WasPrimary(bool),
    /// This node held the lease in this epoch.
    Epoch(Epoch),
    /// The witness recorded this generation at this node's request, but this node never began it.
    Recorded(Generation),
    /// The earlier lineage is restored, because nothing was written in the generation that this
    /// node began.
    Retract(Lineage),
    /// The recorded editions of both nodes are raised to at least these values. An edition is a
    /// counter that reveals a restored snapshot (see `mirror/edition.rs`).
    Editions(Editions),
    /// Both editions are reset, because the peer runs an older release that does not keep editions.
    ForgetEditions,
    Application(ApplicationCondition),
    /// A stop command was accepted (`true`), or another command has replaced it (`false`).
    StopRequested(bool),
}

impl RecordChange {
    fn apply(&self, record: &mut ModuleRecord) {
        let lineage = &mut record.lineage;
        record.unflushed = match self {
            Self::Outdated => record.unflushed || lineage.copy == CopyState::NotFlushed,
            Self::Settled | Self::Advance(_) | Self::Adopt(_) => false,
            _ => record.unflushed,
        };
        if lineage.peer_in_sync && matches!(self, Self::Advance(_) | Self::Recorded(_)) {
            record.last_shared = lineage.current;
        }
        match self {
            Self::Advance(generation) => lineage.advance_keeping(*generation, record.last_shared),
            Self::Recorded(generation) => {
                let copy = lineage.copy;
                lineage.advance_keeping(*generation, record.last_shared);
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
            Self::Untouched if lineage.copy == CopyState::Inconsistent => {
                lineage.copy = CopyState::Outdated;
            }
            Self::Outdated | Self::NotFlushed | Self::Settled | Self::Untouched => {}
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
            Self::Started(true) => (record.started, record.is_stop_requested) = (true, false),
            Self::Started(false) => record.started = false,
            Self::StopRequested(is_requested) => record.is_stop_requested = *is_requested,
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

/// The durable record, together with the changes that are waiting to be written. `P` identifies the
/// purpose of each change.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct RecordWriter<P> {
    module: ModuleId,
    durable: ModuleRecord,
    queue: VecDeque<(Vec<RecordChange>, P)>,
    flight: Option<RecordWrite<P>>,
    /// The latest instructions for the next daemon. Every write includes them.
    instructions: ModuleRecord,
    /// Whether a write has failed to store the instructions, and none has succeeded since.
    is_unstored: bool,
}

/// Returns `record` with everything that `source` tells the next daemon. Nothing else outlasts a
/// failed write, because the module has reacted to the failure of any other change.
fn with_instructions_of(record: &ModuleRecord, source: &ModuleRecord) -> ModuleRecord {
    ModuleRecord {
        started: source.started,
        is_stop_requested: source.is_stop_requested,
        application: source.application,
        takeover_failure: source.takeover_failure.clone(),
        unfinished: source.unfinished,
        ..record.clone()
    }
}

impl<P: Clone> RecordWriter<P> {
    pub fn new(module: ModuleId, durable: ModuleRecord) -> Self {
        let (instructions, queue) = (durable.clone(), VecDeque::new());
        Self { module, durable, queue, flight: None, instructions, is_unstored: false }
    }

    /// Sets the takeover failure and the unfinished work, which are included in every later write.
    /// Returns whether either value changed.
    pub fn remind(&mut self, failure: &TakeoverFailure, unfinished: UnfinishedWork) -> bool {
        let known = &mut self.instructions;
        let is_new = (&known.takeover_failure, known.unfinished) != (failure, unfinished);
        if is_new {
            (known.takeover_failure, known.unfinished) = (failure.clone(), unfinished);
        }
        is_new
    }

    pub fn durable(&self) -> &ModuleRecord {
        &self.durable
    }

    /// Returns the change that keeps the record's stop request in line with an accepted command.
    pub fn change_for(&self, command: ModuleCommand, is_stopped: bool) -> Option<RecordChange> {
        let may_be_set = self.durable.is_stop_requested || self.is_recording();
        match command {
            ModuleCommand::Stop | ModuleCommand::ForceStop => {
                Some(RecordChange::StopRequested(true))
            }
            ModuleCommand::Shutdown => None,
            // The start of a stopped module withdraws the request in its first step.
            _ => (may_be_set && !is_stopped).then_some(RecordChange::StopRequested(false)),
        }
    }

    /// Returns the purpose of each change that is not durable yet.
    pub fn pending(&self) -> impl Iterator<Item = &P> {
        self.flight.iter().map(|f| &f.purpose).chain(self.queue.iter().map(|(_, p)| p))
    }

    /// Returns whether a change is not durable yet, and will be written.
    pub fn is_recording(&self) -> bool {
        self.flight.is_some() || self.is_unstored
    }

    /// Returns whether a failed write must be repeated, because no other write follows it.
    pub fn is_behind(&self) -> bool {
        self.flight.is_none() && self.is_unstored
    }

    /// Returns whether any pending change moves the copy to another generation.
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

    /// Queues changes for writing. [`completed`](Self::completed) returns `purpose` when the write
    /// has finished.
    pub fn submit(
        &mut self,
        changes: Vec<RecordChange>,
        purpose: P,
        ops: &mut CommandNumbers,
        out: &mut Out<impl From<Effect>>,
    ) {
        // The queue can fill up while the disk hangs, because each `start` and `forcestop` adds
        // changes and no step waits for them. Make room by merging two queued writes. The merge
        // keeps all changes, but reports only one completion. Merge the oldest two, because the
        // current step may be waiting for a recent write.
        if self.queue.len() >= QUEUE_MAX
            && let Some((oldest, _)) = self.queue.pop_front()
            && let Some((next, _)) = self.queue.front_mut()
        {
            next.splice(..0, oldest);
        }
        self.queue.push_back((changes, purpose));
        self.start(ops, out);
    }

    fn start(&mut self, ops: &mut CommandNumbers, out: &mut Out<impl From<Effect>>) {
        if self.flight.is_some() {
            return;
        }
        let Some((changes, purpose)) = self.queue.pop_front() else { return };
        let mut record = with_instructions_of(&self.durable, &self.instructions);
        for change in &changes {
            change.apply(&mut record);
        }
        self.instructions = record.clone();
        let op = ops.take();
        let saved = Record::Module { module: self.module, record: record.clone() };
        out.push(Effect::Persist { op, record: saved }.into());
        self.flight = Some(RecordWrite { op, record, purpose });
    }

    /// Handles the completion of a write and returns the purpose of the write. Returns `None` if
    /// `op` is not a write of this record.
    pub fn completed(
        &mut self,
        op: OpId,
        ok: bool,
        ops: &mut CommandNumbers,
        out: &mut Out<impl From<Effect>>,
    ) -> Option<P> {
        let flight = self.flight.take_if(|f| f.op == op)?;
        if ok {
            (self.durable, self.is_unstored) = (flight.record, false);
        } else {
            self.is_unstored |= with_instructions_of(&self.durable, &flight.record) != self.durable;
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
    fn a_full_queue_keeps_every_change_and_the_latest_purposes() {
        let (mut ops, mut out) = (CommandNumbers::new(ModuleId(1), 0), Out::new());
        let mut record_writer = RecordWriter::new(ModuleId(1), ModuleRecord::blank());
        for purpose in 0..100 {
            let change = match purpose {
                1 => RecordChange::WasPrimary(true),
                _ => RecordChange::Started(purpose % 2 == 1),
            };
            record_writer.submit(vec![change], purpose, &mut ops, &mut out);
        }
        let mut completed = Vec::new();
        loop {
            let Some(Effect::Persist { op, .. }) = out.drain().next_back() else { break };
            completed.extend(record_writer.completed(op, true, &mut ops, &mut out));
        }
        assert!(completed.ends_with(&[97, 98, 99]), "{completed:?}");
        assert!(record_writer.durable().was_primary && record_writer.durable().started);
    }

    #[test]
    fn only_what_the_next_daemon_must_know_outlasts_a_failed_write() {
        let (mut ops, mut out) = (CommandNumbers::new(ModuleId(1), 0), Out::new());
        let mut record_writer = RecordWriter::new(ModuleId(1), ModuleRecord::blank());
        let lost = vec![RecordChange::Started(true), RecordChange::WasPrimary(true)];
        for (changes, ok) in [(lost, false), (Vec::new(), false), (Vec::new(), true)] {
            record_writer.submit(changes, (), &mut ops, &mut out);
            let Some(Effect::Persist { op, .. }) = out.drain().next_back() else {
                panic!("the write begins at once");
            };
            record_writer.completed(op, ok, &mut ops, &mut out);
            assert_eq!((record_writer.is_behind(), record_writer.is_recording()), (!ok, !ok));
        }
        assert!(record_writer.durable().started && !record_writer.durable().was_primary);
    }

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
