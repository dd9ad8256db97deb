//! The target's half of a data path: follows a source, carries out the orders of
//! `havre_core::replication::target`.
//!
//! While it follows, the directory is read-only for everybody else: a read-only bind mount lies
//! over it, so that readers see what is replicated at once and without this process; changes go
//! through descriptors opened before. What arrives in one batch is acknowledged first and carried
//! out then; syncs run beside.

use std::{
    collections::VecDeque,
    ops::Range,
    os::fd::{BorrowedFd, OwnedFd},
    sync::Arc,
};

use havre_core::{
    effect::{Outcome, VolumeNews},
    generation::Generation,
    ids::{OpId, Seq},
    machine::{Machine as _, Out, earliest},
    replication::{
        intent::MarkId,
        item::{MarkedItem, ResyncStep},
        record::{FileId, ReplicatedChange},
        stream::{ItemKey, StreamElement, ToSource, ToTarget, split_frame},
        target::{ReplicationTarget, TargetAction, TargetConfig, TargetInput, TargetOrder},
    },
    time::Instant,
};
use havre_replication::files::{
    apply::ChangeApplier, directories::ReplicatedDirectories, dirty_set::DirtySet,
    exclusions::ExcludedEntries, resync::ResyncTarget,
};
use havre_runtime::{
    verification::TargetVerification,
    volume::{
        dialer::{ANSWER_LIMIT, FromSource, SourceConnection},
        helper::HelperThread,
        pace::SyncPace,
    },
};
use rustix::event::PollFd;

mod dirty;
pub(super) mod duty;
mod marks;
mod quarantine;
mod strangers;

use self::{dirty::Dirty, marks::MarksSearch, quarantine::TargetQuarantine};
use super::{
    fs::{descriptor, root_handle},
    readonly,
    settings::VolumeSettings,
    strangers::ForeignWriters,
    unseen::BackgroundSearch,
    uring::FlushRing,
    usable, verification,
};
use crate::{clock, waker::Waker};

/// How many files a target keeps open.
fn open_max() -> usize {
    usize::try_from(crate::open_files::raise() / 2).unwrap_or(usize::MAX).min(16_384)
}

/// An element that waits for its turn.
struct WaitingElement {
    seq: Seq,
    element: StreamElement,
    payload: Range<usize>,
}

/// A data path that is target.
pub(super) struct TargetDataPath {
    machine: ReplicationTarget,
    out: Out<TargetAction>,
    table: DirtySet,
    /// The search for what others changed before the start. No connection is made before it ends.
    looking: Option<BackgroundSearch>,
    strangers: ForeignWriters,
    applier: ChangeApplier,
    fixer: ResyncTarget,
    quarantine: TargetQuarantine,
    settings: VolumeSettings,
    peer: SourceConnection,
    waiting: VecDeque<WaitingElement>,
    due: VecDeque<Seq>,
    /// Marks of the source that must be durable here before the elements in `due` are carried out.
    unsaved: Vec<MarkId>,
    dirty: Dirty,
    ring: FlushRing,
    flushes: usize,
    flushes_ok: bool,
    pace: SyncPace,
    syncer: HelperThread<bool>,
    marks_search: MarksSearch,
    verification: TargetVerification,
    pub(super) news: Vec<VolumeNews>,
    pub(super) finished: Vec<(OpId, Outcome)>,
}

impl TargetDataPath {
    /// Covers the directories and begins to connect.
    #[expect(clippy::result_large_err, reason = "the table is given back, once in a role")]
    pub(super) fn start(
        settings: &VolumeSettings,
        mut table: DirtySet,
        generation: Generation,
        waker: &Arc<Waker>,
    ) -> Result<Self, (DirtySet, String)> {
        let parts = Self::prepare(settings, waker).and_then(|(places, ring, syncer)| {
            Ok((TargetQuarantine::begin(settings, &places, waker)?, places, ring, syncer))
        });
        let (mut quarantine, mut places, ring, syncer) = match parts {
            Ok(parts) => parts,
            Err(error) => {
                settings.rfs.directories.iter().for_each(|dir| readonly::uncover(&dir.dir));
                return Err((table, error));
            }
        };
        let repair = verification::prepare_repair(settings, &mut places, &mut table);
        quarantine.has_news |= repair.is_some();
        // What an earlier role wrote may be in the cache only, and later syncs may cover only files
        // that change from here on.
        let mut applier = ChangeApplier::new(places, open_max());
        let synced = settings.trust.sync_everything(applier.places());
        if synced.is_err() && table.persist(&[MarkId::EVERYTHING]).is_err() {
            settings.rfs.directories.iter().for_each(|dir| readonly::uncover(&dir.dir));
            return Err((table, "the local disk cannot be synced".into()));
        }
        let looking = BackgroundSearch::begin(&mut table, applier.places(), waker);
        let config = TargetConfig {
            module: settings.module,
            signature: settings.signature,
            generation,
            answer_timeout: ANSWER_LIMIT,
        };
        Ok(Self {
            machine: ReplicationTarget::new(config, clock::now()),
            out: Out::new(),
            table,
            looking,
            strangers: ForeignWriters::begin(settings, applier.places(), waker, false),
            verification: TargetVerification::new(verification::setup(
                settings,
                applier.places(),
                waker,
            )),
            applier,
            fixer: ResyncTarget::default(),
            quarantine,
            settings: settings.clone(),
            peer: SourceConnection::new(settings.link()),
            waiting: VecDeque::new(),
            due: VecDeque::new(),
            unsaved: Vec::new(),
            dirty: Dirty::default(),
            ring,
            flushes: 0,
            flushes_ok: true,
            pace: SyncPace::default(),
            syncer,
            marks_search: MarksSearch::new(waker),
            news: repair.unwrap_or_default(),
            finished: Vec::new(),
        })
    }

    fn prepare(
        settings: &VolumeSettings,
        waker: &Arc<Waker>,
    ) -> Result<(ReplicatedDirectories, FlushRing, HelperThread<bool>), String> {
        let mut roots = Vec::new();
        for config in &settings.rfs.directories {
            let explain = |error: std::io::Error| format!("{}: {error}", config.dir.display());
            roots.push((root_handle(&config.dir).map_err(explain)?, ExcludedEntries::new(config)?));
            readonly::cover(&config.dir).map_err(explain)?;
        }
        let ring = FlushRing::new(waker);
        let syncer = HelperThread::new("havre-sync", Arc::clone(waker));
        Ok((ReplicatedDirectories::new(roots), ring, syncer))
    }

    pub(super) fn places(&mut self) -> &ReplicatedDirectories {
        self.applier.places()
    }

    /// Takes an order of the control loop; its end is in `finished`.
    pub(super) fn order(&mut self, op: OpId, order: TargetOrder) {
        self.input(TargetInput::Order { op, order });
        self.run();
    }

    /// Ends: uncovers the directories, and gives the marks back.
    pub(super) fn end(mut self) -> DirtySet {
        self.strangers.end(&mut self.table);
        self.settings.rfs.directories.iter().for_each(|dir| readonly::uncover(&dir.dir));
        self.table
    }

    pub(super) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        self.ring.fd().into_iter().collect()
    }

    pub(super) fn peer_poll(&self) -> Vec<PollFd<'_>> {
        self.peer.awaited().collect()
    }

    pub(super) fn deadline(&self) -> Instant {
        let machine = self.machine.deadline().filter(|_| !self.waits());
        let machine = earliest(machine, self.quarantine.deadline());
        earliest(machine, self.peer.deadline()).unwrap_or(Instant::FAR_FUTURE)
    }

    /// Does what can be done now; says whether it did anything.
    pub(super) fn turn(&mut self) -> bool {
        let now = clock::now();
        let mut active =
            self.take_strangers() | self.turn_quarantine(now) | self.take_searched_marks();
        if let Some(looking) = &self.looking {
            let ended = looking.ended(&mut self.table).is_some();
            self.looking.take_if(|_| ended);
            active |= ended;
        } else if !self.waits() && self.machine.deadline().is_some_and(|deadline| deadline <= now) {
            self.machine.handle_timeout(now, &mut self.out);
            self.run();
        }
        active |= self.take_peer(now);
        while let Some((_, result)) = self.ring.completed() {
            active = true;
            self.flushes -= 1;
            self.flushes_ok &= self.settings.trust.heed(result).is_ok();
            if self.flushes == 0 {
                let ok = self.flushes_ok;
                self.synced(ok);
            }
        }
        while let Some(ok) = self.syncer.result() {
            active = true;
            self.synced(ok);
        }
        while let Some(answer) = self.verification.next_answer() {
            self.peer.send(&answer);
        }
        self.news.extend(self.verification.news.take());
        self.flush();
        if let Err(error) = self.ring.submit() {
            tracing::error!(%error, "the disk ring takes nothing");
        }
        active
    }

    fn input(&mut self, input: TargetInput) {
        self.machine.handle(clock::now(), input, &mut self.out);
    }

    fn run(&mut self) {
        while !self.out.is_empty() {
            let orders: Vec<TargetAction> = self.out.drain().collect();
            for order in orders {
                self.act(order);
            }
        }
    }

    fn act(&mut self, order: TargetAction) {
        match order {
            TargetAction::Connect => {
                self.marks_search.cancel();
                if let Err(reason) = self.peer.connect(clock::now()) {
                    self.input(TargetInput::Disconnected { reason });
                }
            }
            TargetAction::Disconnect => {
                self.marks_search.cancel();
                self.peer.disconnect(clock::now());
            }
            TargetAction::Send(message) => self.peer.send(&message),
            TargetAction::SendMarks => {
                // A new stream: nothing of the last one is bound, compared or kept.
                self.applier.unbind_all();
                self.begin_stream();
            }
            TargetAction::ForgetMarks => self.table.clear_all(),
            TargetAction::Mark(items) => {
                let marks = self.marks_of(&items);
                self.unsaved.extend(marks);
            }
            TargetAction::Unmark(items) => {
                let marks = self.marks_of(&items);
                self.table.clear_told(&marks);
            }
            TargetAction::Apply { seq } => self.due.push_back(seq),
            TargetAction::SyncAll => self.sync_all(),
            TargetAction::News(news) => {
                match news {
                    VolumeNews::CaughtUp { .. } => self.caught_up(),
                    VolumeNews::PeerLost { .. } | VolumeNews::Failed { .. } => {
                        self.report_quarantine();
                    }
                    _ => {}
                }
                self.news.push(news);
            }
            TargetAction::Finished { op, outcome } => self.finished.push((op, outcome)),
        }
    }

    fn caught_up(&mut self) {
        self.settings.trust.restore();
        self.table.resync_ended();
        self.end_quarantine();
    }

    fn marks_of(&mut self, items: &[ItemKey]) -> Vec<MarkId> {
        let items = items.iter().map(|item| MarkedItem::decode(&item.0));
        let marks = items.map(|item| item.map_or(MarkId::EVERYTHING, |item| self.table.id(item)));
        marks.collect()
    }

    fn lose(&mut self, reason: &str) {
        self.peer.drop_connection();
        self.input(TargetInput::Disconnected { reason: reason.to_owned() });
        self.run();
        assert!(self.due.is_empty(), "what has arrived is carried out before a loss is noticed");
    }

    fn flush(&mut self) {
        if let Err(reason) = self.peer.flush() {
            self.lose(&reason);
        }
    }

    fn take_peer(&mut self, now: Instant) -> bool {
        match self.peer.receive(now) {
            Ok(FromSource::Nothing) => return false,
            Ok(FromSource::Established) => {
                self.input(TargetInput::Connected);
                self.run();
            }
            Ok(FromSource::Bytes) => self.take_batch(),
            Err(reason) => self.lose(&reason),
        }
        true
    }

    /// Takes everything that has arrived, acknowledges it, then carries it out.
    fn take_batch(&mut self) {
        let Some(connection) = &mut self.peer.connection else { return };
        let input = connection.take_input();
        let mut used = 0;
        let mut fault = None;
        while self.peer.connection.is_some() {
            match split_frame::<ToTarget>(&input[used..]) {
                Ok(Some((message, payload, len))) => {
                    let end = used + len;
                    self.take_message(message, end - payload.len()..end);
                    used = end;
                }
                Ok(None) => break,
                Err(error) => {
                    fault = Some(error.to_string());
                    break;
                }
            }
        }
        // Before the acknowledgement, so that the copy shows a change right after its barrier.
        let saved = self.save_marks();
        self.input(TargetInput::BatchEnd);
        self.run();
        if let Err(error) = self.peer.flush() {
            // Acted on below, after what has arrived was carried out with its bytes.
            fault.get_or_insert(error);
        }
        self.apply_due(&input, saved);
        self.input(TargetInput::BatchEnd);
        self.run();
        if let Some(connection) = &mut self.peer.connection {
            connection.give_back(input, used);
        }
        if let Some(fault) = fault {
            self.lose(&fault);
        }
    }

    fn take_message(&mut self, message: ToTarget, payload: Range<usize>) {
        match message {
            ToTarget::Element { seq, element } => {
                let kind = (&element).into();
                let before = self.due.len();
                self.waiting.push_back(WaitingElement { seq, element, payload });
                self.input(TargetInput::Received { seq, kind });
                self.run();
                if self.due.len() == before {
                    // Received already, or out of turn.
                    self.waiting.pop_back();
                }
            }
            ToTarget::Sizes(sizes) => self.compare_sizes(&sizes),
            other => {
                if let ToTarget::Accept { protocol, .. } = other {
                    self.quarantine.protocol = protocol;
                }
                self.input(TargetInput::Message(other));
                self.run();
            }
        }
    }

    fn save_marks(&mut self) -> Result<(), String> {
        let marks = std::mem::take(&mut self.unsaved);
        let saved = if marks.is_empty() { Ok(()) } else { self.table.persist_told(&marks) };
        saved.map_err(|error| format!("the mark log cannot be written: {error}"))
    }

    /// `saved`: whether the marks of these elements are durable.
    fn apply_due(&mut self, input: &[u8], saved: Result<(), String>) {
        while let Some(seq) = self.due.pop_front() {
            let Some(waiting) = self.waiting.pop_front() else { return };
            assert_eq!(waiting.seq, seq, "elements are carried out in order");
            let payload = input.get(waiting.payload.clone()).unwrap_or_default();
            let result = saved.clone().and_then(|()| self.carry_out(&waiting.element, payload));
            self.input(TargetInput::Applied { seq, result });
            self.run();
        }
        if let Err(error) = saved {
            self.input(TargetInput::Spoiled { error });
        }
    }

    fn carry_out(&mut self, element: &StreamElement, payload: &[u8]) -> Result<(), String> {
        match element {
            StreamElement::Change { change, .. } => self.apply_changes(change, payload),
            StreamElement::Item { item, body } => {
                if let Some(refusal) = self.quarantine.refusal() {
                    return Err(refusal);
                }
                self.dirty.everything = true;
                let step = ResyncStep::decode(body).map_err(|error| error.to_string())?;
                let places = self.applier.places();
                let answer =
                    self.fixer.step(places, &mut self.table, &step, payload).map_err(|error| {
                        let question = self.ask_for_room(&error);
                        question.unwrap_or_else(|| {
                            let at =
                                step.places()[0].map_or(String::new(), |at| format!(" at {at}"));
                            self.disk(&error, format!("resynchronisation: {error}{at}"))
                        })
                    })?;
                if let Some(answer) = answer {
                    self.peer.send(&ToSource::Answer { item: item.clone(), body: answer.encode() });
                }
                Ok(())
            }
            StreamElement::Verify(body) => {
                if let Some(question) = self.verification.take(body)? {
                    self.peer.send(&self.verification.answer_now(question));
                }
                Ok(())
            }
            StreamElement::SyncPoint | StreamElement::CaughtUp { .. } => Ok(()),
        }
    }

    fn disk(&self, error: &std::io::Error, otherwise: String) -> String {
        usable::disk_in_words(&self.settings, error, otherwise)
    }

    fn apply_changes(&mut self, mut bytes: &[u8], payload: &[u8]) -> Result<(), String> {
        while !bytes.is_empty() {
            let (change, used) =
                ReplicatedChange::decode(bytes).map_err(|error| error.to_string())?;
            bytes = &bytes[used..];
            self.dirty.note(&change);
            let len = change.payload_len() as usize;
            let payload = if len > 0 { payload } else { &[] };
            let applied = self.applier.apply(&change, payload);
            applied.map_err(|error| self.disk(&error.source, error.to_string()))?;
        }
        self.applier.mark_leftovers(&mut self.table)
    }

    /// Makes what was carried out durable: a few files by themselves, or everything.
    fn sync_all(&mut self) {
        let dirty = std::mem::take(&mut self.dirty);
        if dirty.is_few() {
            self.flushes_ok = true;
            if let [only] = &dirty.files[..]
                && self.pace.allows()
                && let Some(file) = self.descriptor_of(only.id)
            {
                let begun = std::time::Instant::now();
                let ok = self.settings.trust.sync_file(&file, only.only_data).is_ok();
                self.pace.took(begun.elapsed());
                return self.input(TargetInput::Synced { ok });
            }
            for (token, dirty) in dirty.files.iter().enumerate() {
                let Some(file) = self.descriptor_of(dirty.id) else { continue };
                match self.ring.flush(token as u64, file, dirty.only_data) {
                    Ok(()) => self.flushes += 1,
                    Err(_) => self.flushes_ok = false,
                }
            }
            if self.flushes == 0 {
                let ok = self.flushes_ok;
                self.input(TargetInput::Synced { ok });
            }
            return;
        }
        let places = self.applier.places().clone();
        let trust = self.settings.trust.clone();
        self.syncer.run(move |results| {
            let ok = trust.sync_everything(&places).is_ok();
            // The loop may have ended.
            let _ = results.send(ok);
        });
    }

    fn descriptor_of(&self, id: FileId) -> Option<Arc<OwnedFd>> {
        Some(Arc::clone(descriptor(&*self.applier.file(id).ok()??)))
    }

    fn synced(&mut self, ok: bool) {
        self.input(TargetInput::Synced { ok });
        self.run();
    }
}
