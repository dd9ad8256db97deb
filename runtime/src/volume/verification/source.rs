//! The primary's half of a verification. A *run* is one comparison of the two copies of a module's
//! data. This file decides when a run starts and how fast it reads. It also drives the steps of a
//! repair:
//!
//! ```text
//!   the secondary stores the differences -> the stream ends -> resync -> a complete run
//! ```

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
    time::{Duration, UNIX_EPOCH},
};

use havre_core::{
    effect::VolumeEvent,
    generation::Generation,
    replication::{source::SynchronisedStream, stream::STREAM_PROTOCOL_VERIFY},
    status::{Refusal, RefusalCode},
    time::Instant,
};
use havre_replication::{
    ReplicationError,
    files::geometry::FileGeometry,
    verify::{
        CopySide, DifferenceKind, VerifiedItem,
        repair::RepairRounds,
        walk::{CopyVerifier, VerifyProgress},
    },
};

use super::{
    RequestedRepair, VerificationActivity, VerificationSetup, VerifyCommand,
    message::{VerificationRecord, VerifyReply, VerifyRequest, decode, encode},
    node::VerifyingNode,
};
use crate::{terminal::bytes, volume::helper::HelperThread};

/// The maximum number of pending requests in a run at full speed.
const OPEN_MAX: usize = 4;
/// After each request, a scheduled run pauses. The pause is the request's duration multiplied by
/// this factor, but at most [`REST_MAX`].
const REST_FACTOR: u32 = 60;
const REST_MAX: Duration = Duration::from_mins(1);
/// How long the secondary must have been in sync before a run starts automatically. The delay
/// exists because the disks are still busy after a resync.
pub(super) const START_DELAY: Duration = Duration::from_mins(10);
const PUBLISH_PERIOD: Duration = Duration::from_millis(200);
const SAVE_PERIOD: Duration = Duration::from_secs(10);

/// An action that the data path must perform for the verification.
#[derive(Debug)]
pub enum VerificationStep {
    /// Send this message body in the replication stream.
    Ship(Vec<u8>),
    /// Compare `item` while no change to it is in progress. First wait until every started change
    /// to the item has been sent. Then call [`SourceVerification::describe_now`], and send its
    /// result before the next change starts.
    Exact {
        number: u64,
        item: VerifiedItem,
    },
    /// End the stream with this reason, so that a resync of the secondary follows.
    Resync(String),
    Event(VolumeEvent),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RepairStage {
    Sent,
    /// The secondary has stored the request, and repairs its copy in the next resync. The value is
    /// the generation before that resync, so a new generation shows that the repair is over.
    Resyncing(Generation),
}

pub struct SourceVerification {
    /// The total size to compare. Dropping this field makes the counting thread stop. It is
    /// declared before `counter`, so that it is dropped first.
    total: Arc<OnceLock<u64>>,
    counter: HelperThread<()>,
    node: VerifyingNode,
    verifier: CopyVerifier,
    /// The stored record. Its `progress` field is not used, because `verifier` holds the progress.
    record: VerificationRecord,
    stream: Option<SynchronisedStream>,
    /// The generation in which the secondary was last in sync.
    generation: Option<Generation>,
    repair: Option<RepairStage>,
    /// Present from the command to repair until the verification that follows the last round.
    rounds: Option<RepairRounds>,
    /// The intervals at which this node and the secondary need runs, because they cannot detect
    /// every out-of-band write.
    demands: [Option<Duration>; 2],
    steps: VecDeque<VerificationStep>,
    now: Instant,
    schedule_at: Instant,
    asked_at: Instant,
    rest_until: Instant,
    publish_at: Instant,
    save_at: Instant,
}

fn wall_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

impl SourceVerification {
    pub fn new(setup: VerificationSetup) -> Self {
        // Discard any pending repair, because this node's copy is the reference from now on.
        drop(RequestedRepair::take(&setup.folder));
        let counter = HelperThread::new("havre-measure", setup.waker.clone());
        let (node, mut record) = VerifyingNode::new(setup);
        let verifier =
            CopyVerifier::new(std::mem::take(&mut record.progress), FileGeometry::SERVER);
        let mut verification = Self {
            total: Arc::default(),
            counter,
            node,
            verifier,
            record,
            stream: None,
            generation: None,
            repair: None,
            rounds: None,
            demands: [None; 2],
            steps: VecDeque::new(),
            now: Instant::ZERO,
            schedule_at: Instant::ZERO,
            asked_at: Instant::ZERO,
            rest_until: Instant::ZERO,
            publish_at: Instant::ZERO,
            save_at: Instant::ZERO,
        };
        verification.publish(None);
        verification
    }

    /// Does the work that is due. Afterwards the data path must call [`next_step`](Self::next_step)
    /// until it returns `None`.
    pub fn turn(&mut self, now: Instant, stream: Option<SynchronisedStream>) {
        self.now = now;
        if stream != self.stream {
            self.stream_changed(stream);
        }
        for (command, reply) in self.node.desk.take_commands() {
            let done = self.execute(command);
            self.publish(None);
            // The caller may no longer be waiting for the reply.
            let _ = reply.send(done);
        }
        while let Some((number, description)) = self.node.finished_read() {
            self.handle_reply(|verifier| {
                verifier.described(number, CopySide::Primary, description)
            });
        }
        if !self.can_ask() {
            return;
        }
        let period = self.demands.into_iter().chain([self.node.setup.period]).flatten().min();
        self.schedule_at = self.schedule_at.min(now + period.unwrap_or(START_DELAY));
        if now >= self.schedule_at && !self.verifier.is_running() {
            self.schedule_at = now + Duration::from_secs(1);
            let age = Duration::from_millis(wall_ms().abs_diff(self.record.ended_ms));
            if self.record.is_owed || period.is_some_and(|period| age >= period) {
                self.start(false);
            }
        }
        let most =
            if self.record.is_urgent { OPEN_MAX } else { usize::from(now >= self.rest_until) };
        while self.verifier.open_questions() < most
            && let Some((number, question)) = self.verifier.next_request()
        {
            self.asked_at = now;
            if question.is_exact {
                self.steps.push_back(VerificationStep::Exact { number, item: question.item });
            } else {
                self.node.begin_read(number, question.item.clone());
                self.ship(&VerifyRequest::Describe { number, question });
            }
        }
    }

    /// Sets the interval at which this node needs runs, in addition to the schedule.
    pub const fn demand(&mut self, period: Option<Duration>) {
        self.demands[0] = period;
    }

    /// Records that the application has renamed a file or directory, or created a hard link.
    pub const fn names_moved(&mut self) {
        self.verifier.names_moved();
    }

    pub fn next_step(&mut self) -> Option<VerificationStep> {
        self.steps.pop_front()
    }

    /// If the run is pausing between two requests, returns the time at which it continues. The
    /// schedule needs no deadline, because a data path wakes every few seconds anyway.
    pub fn deadline(&self) -> Option<Instant> {
        let rests = self.verifier.is_running() && self.verifier.open_questions() == 0;
        (rests && self.can_ask()).then_some(self.rest_until)
    }

    /// Performs a [`VerificationStep::Exact`]. Reads the item on the caller's thread, and returns
    /// the body of the request for the secondary. Returns `None` if the request is no longer
    /// pending.
    pub fn describe_now(&mut self, number: u64) -> Option<Vec<u8>> {
        let question = self.verifier.question(number)?.clone();
        let description = self.node.setup.reader.describe(&question.item);
        self.verifier.described(number, CopySide::Primary, description);
        Some(encode(&VerifyRequest::Describe { number, question }))
    }

    /// Handles the body of a `ToSource::Verified` message. Fails if the secondary has violated the
    /// protocol.
    pub fn answered(&mut self, now: Instant, body: &[u8]) -> Result<(), ReplicationError> {
        self.now = now;
        match (decode(body)?, self.stream) {
            (VerifyReply::Described { number, description }, _) => {
                self.handle_reply(|it| it.described(number, CopySide::Secondary, description));
            }
            (VerifyReply::Demand(period), _) => self.demands[1] = period,
            (VerifyReply::RepairNoted(_), _) if self.repair != Some(RepairStage::Sent) => {}
            (VerifyReply::RepairNoted(Ok(())), Some(stream)) => {
                self.repair = Some(RepairStage::Resyncing(stream.generation));
                let reason = "`havre verify --repair` is repairing the secondary's copy";
                self.steps.push_back(VerificationStep::Resync(reason.to_owned()));
            }
            (VerifyReply::RepairNoted(Err(error)), _) => {
                (self.repair, self.rounds) = (None, None);
                self.publish(Some(format!("the secondary cannot prepare the repair: {error}")));
            }
            (VerifyReply::RepairNoted(Ok(())), None) => {}
        }
        Ok(())
    }

    fn is_supported(&self) -> bool {
        self.stream.is_some_and(|stream| stream.protocol >= STREAM_PROTOCOL_VERIFY)
    }

    fn can_ask(&self) -> bool {
        self.is_supported() && self.repair.is_none()
    }

    fn ship(&mut self, request: &VerifyRequest) {
        if self.is_supported() {
            self.steps.push_back(VerificationStep::Ship(encode(request)));
        }
    }

    fn stream_changed(&mut self, stream: Option<SynchronisedStream>) {
        self.stream = stream;
        self.verifier.interrupt();
        self.steps.retain(|step| matches!(step, VerificationStep::Event(_)));
        let Some(SynchronisedStream { generation, .. }) = stream else {
            self.publish(None);
            return;
        };
        (self.schedule_at, self.demands[1]) = (self.now + START_DELAY, None);
        let was_resynced = self.generation.replace(generation) != Some(generation);
        let is_repaired = self.repair.is_some_and(
            |stage| matches!(stage, RepairStage::Resyncing(before) if before != generation),
        );
        let differences = self.verifier.progress().differences();
        if !self.is_supported() {
            (self.repair, self.rounds) = (None, None);
            if !std::mem::replace(&mut self.record.is_owed, true) {
                self.save();
            }
        } else if self.repair == Some(RepairStage::Sent) {
            self.ship(&VerifyRequest::Repair(differences));
        } else if is_repaired || was_resynced && !differences.is_empty() {
            // Only a complete run can show whether the resync has removed the differences.
            self.repair = None;
            self.start(is_repaired);
            if is_repaired {
                self.verifier.after_repair();
            }
            return;
        } else if self.verifier.is_running() && self.total.get().is_none() {
            self.count();
        }
        self.send_results();
        self.publish(None);
    }

    fn execute(&mut self, command: VerifyCommand) -> Result<(), Refusal> {
        let differences = self.verifier.progress().differences();
        let is_primary_damaged =
            differences.iter().any(|found| found.kind == DifferenceKind::UnreadableOnPrimary);
        let refusal = match command {
            VerifyCommand::Stop => {
                let was_active = self.repair.take().is_some() || self.verifier.is_running();
                self.verifier.stop();
                self.rounds = None;
                self.end(was_active.then(|| "verification was stopped".to_owned()));
                return Ok(());
            }
            _ if self.repair.is_some() => return Ok(()),
            _ if self.stream.is_none() => "the secondary is not in sync: wait for SECOND Ready",
            _ if !self.is_supported() => "the secondary runs an older release: update it first",
            VerifyCommand::Start if self.verifier.is_running() => {
                self.record.is_urgent = true;
                return Ok(());
            }
            VerifyCommand::Start => {
                self.start(true);
                return Ok(());
            }
            VerifyCommand::Repair if differences.is_empty() => {
                "no difference is known, so there is nothing to repair"
            }
            VerifyCommand::Repair if is_primary_damaged => {
                "the primary cannot read its own copy: switch over with `havre swap`, then verify \
                 and repair again"
            }
            VerifyCommand::Repair => {
                self.verifier.stop();
                self.rounds = Some(RepairRounds::default());
                self.begin_round();
                return Ok(());
            }
        };
        let code = if self.stream.is_none() {
            RefusalCode::SecondaryNotInSync
        } else {
            RefusalCode::Conflict
        };
        Err(Refusal::new(code, refusal))
    }

    /// Asks the secondary for the next round of a repair. Returns whether a round has begun.
    fn begin_round(&mut self) -> bool {
        let progress = self.verifier.progress();
        let Some(differences) = self.rounds.as_mut().and_then(|it| it.next_round(progress)) else {
            self.rounds = None;
            return false;
        };
        self.repair = Some(RepairStage::Sent);
        self.ship(&VerifyRequest::Repair(differences));
        true
    }

    fn start(&mut self, is_urgent: bool) {
        self.verifier.start(self.node.setup.reader.beginning());
        (self.record.is_owed, self.record.is_urgent) = (true, is_urgent);
        self.rest_until = Instant::ZERO;
        self.count();
        self.save();
        self.send_results();
        self.publish(None);
    }

    fn count(&mut self) {
        self.total = Arc::default();
        let (total, reader) = (Arc::downgrade(&self.total), Arc::clone(&self.node.setup.reader));
        self.counter.run(move |_| {
            let bytes = reader.size(&|| total.strong_count() > 0);
            if let (Some(bytes), Some(total)) = (bytes, total.upgrade()) {
                total.get_or_init(|| bytes);
            }
        });
    }

    fn end(&mut self, note: Option<String>) {
        (self.record.is_owed, self.record.is_urgent) = (false, false);
        (self.record.ended_ms, self.total) = (wall_ms(), Arc::default());
        self.save();
        self.send_results();
        self.publish(note);
    }

    /// Passes a reply to the verifier, and then updates the pause, the report and the stored
    /// record.
    fn handle_reply(&mut self, answer: impl FnOnce(&mut CopyVerifier)) {
        let (was_running, open) = (self.verifier.is_running(), self.verifier.open_questions());
        answer(&mut self.verifier);
        if !self.record.is_urgent && self.verifier.open_questions() < open {
            self.rest_until =
                self.now + (self.now.since(self.asked_at) * REST_FACTOR).min(REST_MAX);
        }
        if was_running && !self.verifier.is_running() {
            self.record.completed_ms = Some(wall_ms());
            // Continuous runs would fill the log with their results.
            let is_routine = self.demands != [None; 2]
                && !self.record.is_urgent
                && self.verifier.progress().differences().is_empty();
            let note = match self.begin_round() {
                true => {
                    "verification: further differences were found, so the repair goes on".into()
                }
                false => result_in_words(self.verifier.progress()),
            };
            self.end((!is_routine).then_some(note));
        } else if was_running && self.now >= self.publish_at {
            // Send a new difference immediately, because the secondary must know it before any
            // failover.
            let has_event = self.publish(None);
            if has_event {
                self.send_results();
            }
            if has_event || self.now >= self.save_at {
                self.save();
            }
        }
    }

    fn with_progress(&self, progress: VerifyProgress) -> VerificationRecord {
        VerificationRecord { progress, ..self.record.clone() }
    }

    fn save(&mut self) {
        self.save_at = self.now + SAVE_PERIOD;
        self.node.save(self.with_progress(self.verifier.saved()));
    }

    fn send_results(&mut self) {
        let record = self.with_progress(self.verifier.progress().without_walk());
        self.ship(&VerifyRequest::Results(record));
    }

    /// Publishes the current report. Returns whether an event was queued for the control loop.
    fn publish(&mut self, note: Option<String>) -> bool {
        self.publish_at = self.now + PUBLISH_PERIOD;
        let record = self.with_progress(self.verifier.progress().without_walk());
        let mut report = self.node.report(&record);
        (report.is_primary, report.bytes_total) = (true, self.total.get().copied());
        report.activity = match self.verifier.is_running() {
            _ if self.repair.is_some() => VerificationActivity::Repairing,
            false => VerificationActivity::Idle,
            true if !self.is_supported() => VerificationActivity::Paused,
            true if self.record.is_urgent => VerificationActivity::Running,
            true => VerificationActivity::RunningSlowly,
        };
        let event = self.node.event(report.differences.len(), note);
        self.node.desk.publish(report);
        event.map(|event| self.steps.push_back(VerificationStep::Event(event))).is_some()
    }
}

fn result_in_words(progress: &VerifyProgress) -> String {
    match progress.differences().len() {
        0 => format!("verification: the copies are equal ({} compared)", bytes(progress.bytes)),
        count => {
            format!("verification: {count} difference(s) found; `havre verify --status` lists them")
        }
    }
}
