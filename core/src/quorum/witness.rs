//! The witness, which is the third voter of a mirror. For each module of each cluster, the witness
//! grants the lease to one node at a time. It also remembers which nodes hold every acknowledged
//! write.
//!
//! ```text
//!   free --Acquire--> granting (record being made durable) --durable--> held --expiry--> free
//! ```
//!
//! The witness makes every promise durable before it sends the reply. Leases are timed on the
//! witness's own clock. After a restart, the witness does not grant the lease to a different node
//! immediately. It first waits until its longest possible lease has expired.
//!
//! A restarted witness cannot tell a current request of the lease holder from a delayed duplicate.
//! It therefore replies with a new *epoch* (lease number). A live holder uses the new epoch in its
//! next request, and keeps the lease. If no such request arrives, the lease expires.

use std::{collections::BTreeMap, time::Duration};

use super::twins::witness_run;
use crate::{
    effect::WitnessRecord,
    ids::{Epoch, Incarnation, NodeId, OpId},
    machine::{Machine, Out},
    mutant::{self, Mutant},
    time::Instant,
    wire::message::{WitnessAnswer, WitnessReply, WitnessRequest, WitnessVerb},
};

/// The maximum length of a lease in milliseconds, regardless of the length requested.
const LEASE_MS_MAX: u32 = 60_000;
/// The holder confirms a grant by using its epoch in a later request. After this many unconfirmed
/// grants in a row, the holder probably receives no replies. Another node that asks for the lease
/// then gets priority.
const UNCONFIRMED_GRANTS_MAX: u32 = 30;
/// For each module, the witness remembers the last request number from this many daemon runs.
const RUNS_MAX: usize = 8;

/// The inputs of the witness. `K` identifies a module of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WitnessInput<K> {
    /// A node sent a request.
    Asked {
        /// The module.
        key: K,
        from: NodeId,
        request: WitnessRequest,
    },
    /// The write of a record has finished or failed.
    Persisted {
        op: OpId,
        /// Whether the record is durable.
        ok: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WitnessAction<K> {
    /// Write a record durably.
    Persist {
        /// The id under which [`WitnessInput::Persisted`] reports the result.
        op: OpId,
        key: K,
        record: WitnessRecord,
    },
    Reply {
        /// The module.
        key: K,
        to: NodeId,
        reply: WitnessReply,
    },
}

#[derive(Debug, Clone, Default)]
struct WitnessEntry {
    record: WitnessRecord,
    until: Option<Instant>,
    pending: Option<PendingAnswer>,
    /// A release that has arrived during the pending write. Nodes do not repeat that request.
    release: Option<(NodeId, WitnessRequest)>,
    /// The number of consecutive grants that the current holder has not confirmed. The holder
    /// confirms a grant by using the grant's epoch in a request.
    unheard: u32,
    /// When another node last asked for the lease and was refused only because the lease was taken.
    rival: Option<Instant>,
    runs: Vec<(NodeId, Incarnation, u64)>,
    /// The epoch of a lease that was granted before this witness started. A request with this epoch
    /// may be a delayed duplicate. The field is cleared once the holder has shown that it receives
    /// this witness's replies.
    before: Option<Epoch>,
}

#[derive(Debug, Clone)]
struct PendingAnswer {
    op: OpId,
    record: WitnessRecord,
    from: NodeId,
    nonce: u64,
    verdict: WitnessAnswer,
    lease: Option<Duration>,
}

/// The state machine of a witness, which serves any number of modules.
#[derive(Debug, Clone)]
pub struct Witness<K> {
    entries: BTreeMap<K, WitnessEntry>,
    started: Instant,
    /// Identifies this process. It is the time of the start or of the last `DISTINGUISH`.
    identity: Instant,
    /// When a lease last got a new holder or expired. Copies of a witness that serve different
    /// nodes disagree on that, even if the running memory was copied.
    changed: Instant,
    next_op: OpId,
}

impl<K: Ord + Clone> Witness<K> {
    /// Creates a witness that starts at `now` with the saved records.
    pub fn new(now: Instant, saved: BTreeMap<K, WitnessRecord>) -> Self {
        let entries = saved
            .into_iter()
            .map(|(key, record)| {
                let before = record.holder.map(|_| record.epoch);
                (key, WitnessEntry { record, before, ..WitnessEntry::default() })
            })
            .collect();
        Self { entries, started: now, identity: now, changed: now, next_op: OpId(1) }
    }

    /// Returns the record of a module.
    pub fn record(&self, key: &K) -> Option<&WitnessRecord> {
        self.entries.get(key).map(|e| &e.record)
    }

    fn asked(
        &mut self,
        now: Instant,
        key: K,
        from: NodeId,
        request: WitnessRequest,
        out: &mut Out<WitnessAction<K>>,
    ) {
        if request.verb.is_test() {
            let held = self.entries.values().filter(|it| it.record.holder.is_some());
            let expiries = held.filter_map(|it| it.until.filter(|until| *until <= now));
            self.changed = expiries.fold(self.changed, Instant::max);
        }
        let started = self.started;
        let entry = self.entries.entry(key.clone()).or_default();
        // Only one record is written at a time. A node whose request is dropped will send it again.
        if entry.pending.is_some() && matches!(request.verb, WitnessVerb::Release { .. }) {
            entry.release = Some((from, request));
            return;
        }
        if entry.pending.is_some() || !entry.is_new(from, &request) {
            return;
        }
        if request.verb == WitnessVerb::DISTINGUISH && !mutant::active(Mutant::WitnessKeepsIdentity)
        {
            self.identity = now;
        }
        let nonce = request.nonce;
        entry.note(now, started, from, &request.verb);
        let judgement = match request.verb.is_test() {
            true => Judgement::Answer(WitnessAnswer::RefusedEpoch {
                epoch: Epoch(witness_run(self.identity, self.changed)),
            }),
            false => entry.judge(now, started, from, &request.verb),
        };
        match judgement {
            Judgement::Answer(verdict) => {
                out.push(WitnessAction::Reply {
                    key,
                    to: from,
                    reply: WitnessReply { nonce, verdict },
                });
            }
            Judgement::Record { record, verdict, lease } => {
                let op = self.next_op;
                self.next_op = op.next();
                out.push(WitnessAction::Persist { op, key: key.clone(), record: record.clone() });
                if mutant::active(Mutant::WitnessGrantsBeforeDurable) {
                    let reply = WitnessReply { nonce, verdict: verdict.clone() };
                    out.push(WitnessAction::Reply { key, to: from, reply });
                }
                entry.pending = Some(PendingAnswer { op, record, from, nonce, verdict, lease });
            }
            Judgement::Extend { verdict, lease } => {
                entry.until = Some(now + lease);
                out.push(WitnessAction::Reply {
                    key,
                    to: from,
                    reply: WitnessReply { nonce, verdict },
                });
            }
            Judgement::Silence => {}
        }
    }

    fn persisted(&mut self, now: Instant, op: OpId, ok: bool, out: &mut Out<WitnessAction<K>>) {
        let found =
            self.entries.iter_mut().find(|(_, e)| e.pending.as_ref().is_some_and(|p| p.op == op));
        let Some((key, entry)) = found else { return };
        let pending = entry.pending.take().expect("the entry was found by its pending write");
        let (key, release) = (key.clone(), entry.release.take());
        if !ok {
            // Send no reply, so nothing has been promised. The node will repeat its request.
            return;
        }
        if matches!(pending.verdict, WitnessAnswer::Granted { .. }) {
            let again = entry.record.holder == pending.record.holder;
            entry.unheard = if again { entry.unheard + 1 } else { 1 };
            entry.rival = entry.rival.filter(|_| again);
            self.changed = if again { self.changed } else { now };
        }
        entry.before = entry.before.filter(|_| entry.record.holder == pending.record.holder);
        entry.record = pending.record;
        if let Some(lease) = pending.lease {
            entry.until = Some(now + lease);
        }
        out.push(WitnessAction::Reply {
            key: key.clone(),
            to: pending.from,
            reply: WitnessReply { nonce: pending.nonce, verdict: pending.verdict },
        });
        if let Some((from, request)) = release {
            self.asked(now, key, from, request, out);
        }
    }
}

enum Judgement {
    Answer(WitnessAnswer),
    Extend { verdict: WitnessAnswer, lease: Duration },
    Record { record: WitnessRecord, verdict: WitnessAnswer, lease: Option<Duration> },
    Silence,
}

impl WitnessEntry {
    /// Returns whether a request is new. The request numbers of one run always increase, so a lower
    /// or equal number is a late duplicate.
    fn is_new(&mut self, from: NodeId, request: &WitnessRequest) -> bool {
        let run = self.runs.iter_mut().find(|(n, i, _)| *n == from && *i == request.incarnation);
        match run {
            Some((_, _, last)) if request.nonce <= *last => false,
            Some((_, _, last)) => {
                *last = request.nonce;
                true
            }
            None => {
                if self.runs.len() == RUNS_MAX {
                    self.runs.remove(0);
                }
                self.runs.push((from, request.incarnation, request.nonce));
                true
            }
        }
    }

    /// Tracks whether the holder receives this witness's replies, and whether another node is
    /// waiting for the lease.
    fn note(&mut self, now: Instant, started: Instant, from: NodeId, verb: &WitnessVerb) {
        match verb {
            WitnessVerb::Renew { epoch, .. } | WitnessVerb::Commit { epoch, .. }
                if self.holds(from, *epoch) && self.before != Some(*epoch) =>
            {
                self.unheard = 0;
                self.before = None;
            }
            WitnessVerb::Acquire { .. } | WitnessVerb::AcquireWithHistory { .. }
                if self.record.holder.is_some_and(|holder| holder != from)
                    && !self.remaining(now, started).is_zero()
                    && self.is_eligible(from, verb) =>
            {
                self.rival = Some(now);
            }
            _ => {}
        }
    }

    /// Returns whether a node that asks for the lease is forced or has every acknowledged write.
    fn is_eligible(&self, from: NodeId, verb: &WitnessVerb) -> bool {
        self.record.in_sync.contains(&from)
            || match verb {
                WitnessVerb::Acquire { forced, .. } => *forced,
                // To continue without that copy again, the primary would have recorded another
                // generation here, or that copy would have been recorded as outdated.
                WitnessVerb::AcquireWithHistory { history, .. } => {
                    self.record.generation.is_some_and(|it| history.contains(&it))
                        && !mutant::active(Mutant::WitnessIgnoresHistory)
                }
                _ => false,
            }
    }

    /// Returns whether the holder must yield to another node that is waiting for the lease. The
    /// holder must yield if it has left too many grants unconfirmed, or if it has confirmed no
    /// grant since this witness started.
    fn must_yield(&self, now: Instant, from: NodeId) -> bool {
        let span = Duration::from_millis(self.record.lease_ms_max.into()) * 2;
        self.record.holder == Some(from)
            && (self.unheard >= UNCONFIRMED_GRANTS_MAX || self.before.is_some())
            && self.rival.is_some_and(|at| now.since(at) < span)
    }

    /// Returns how long other nodes must still wait for the holder's lease to expire. The time is
    /// zero if the lease is free.
    fn remaining(&self, now: Instant, started: Instant) -> Duration {
        let boot_end = if mutant::active(Mutant::WitnessForgetsLeases) {
            started
        } else {
            started + Duration::from_millis(self.record.lease_ms_max.into())
        };
        let end = self.until.unwrap_or(boot_end);
        end.since(now)
    }

    fn judge(&self, now: Instant, started: Instant, from: NodeId, verb: &WitnessVerb) -> Judgement {
        match verb {
            WitnessVerb::Acquire { lease_ms, .. }
            | WitnessVerb::AcquireWithHistory { lease_ms, .. } => {
                self.judge_acquire(now, started, from, *lease_ms, verb)
            }
            WitnessVerb::Renew { lease_ms, epoch } if self.held_before(from, *epoch) => {
                self.judge_earlier(now, started, *lease_ms)
            }
            WitnessVerb::Commit { epoch, .. } if self.held_before(from, *epoch) => {
                self.judge_earlier(now, started, self.record.lease_ms_max)
            }
            WitnessVerb::Renew { lease_ms, epoch } => self.judge_renew(from, *lease_ms, *epoch),
            WitnessVerb::Commit { epoch, generation, in_sync } => {
                if !self.holds(from, *epoch) {
                    return self.wrong_epoch();
                }
                let record = &self.record;
                let old = record.generation;
                let grows =
                    old == Some(*generation) && record.in_sync.iter().all(|n| in_sync.contains(n));
                let follows = old.is_none_or(|g| generation.number > g.number);
                if !(grows || follows || record.forced) {
                    // The request is a late duplicate, because the record is already newer.
                    return Judgement::Silence;
                }
                let record = WitnessRecord {
                    generation: Some(*generation),
                    in_sync: in_sync.clone(),
                    forced: false,
                    ..record.clone()
                };
                let verdict = WitnessAnswer::Committed { epoch: *epoch };
                Judgement::Record { record, verdict, lease: None }
            }
            WitnessVerb::Release { epoch } => {
                if !self.holds(from, *epoch) {
                    return self.wrong_epoch();
                }
                let record = WitnessRecord { holder: None, ..self.record.clone() };
                let verdict = WitnessAnswer::RefusedEpoch { epoch: *epoch };
                Judgement::Record { record, verdict, lease: Some(Duration::ZERO) }
            }
        }
    }

    fn judge_acquire(
        &self,
        now: Instant,
        started: Instant,
        from: NodeId,
        lease_ms: u32,
        verb: &WitnessVerb,
    ) -> Judgement {
        let forced = matches!(verb, WitnessVerb::Acquire { forced: true, .. });
        let record = &self.record;
        let remaining = self.remaining(now, started);
        // The recorded holder never has to wait, because the old lease is its own.
        if !remaining.is_zero()
            && let Some(holder) = record.holder.filter(|h| *h != from)
        {
            let remaining_ms = u32::try_from(remaining.as_millis()).unwrap_or(u32::MAX).max(1);
            return Judgement::Answer(if self.until.is_some() {
                WitnessAnswer::RefusedHeld { holder, remaining_ms }
            } else {
                WitnessAnswer::RefusedStarting { remaining_ms }
            });
        }
        if self.must_yield(now, from) {
            let remaining_ms = record.lease_ms_max.max(1);
            return Judgement::Answer(WitnessAnswer::RefusedStarting { remaining_ms });
        }
        if record.generation.is_some() && !self.is_eligible(from, verb) {
            return Judgement::Answer(WitnessAnswer::RefusedNotInSync {
                in_sync: record.in_sync.clone(),
            });
        }
        if record.generation.is_none() && !forced {
            return Judgement::Answer(WitnessAnswer::RefusedNotInSync { in_sync: Vec::new() });
        }
        let lease_ms = lease_ms.min(LEASE_MS_MAX);
        let epoch = record.epoch.next();
        let next = WitnessRecord {
            epoch,
            holder: Some(from),
            lease_ms_max: record.lease_ms_max.max(lease_ms),
            forced,
            ..record.clone()
        };
        let verdict = WitnessAnswer::Granted {
            epoch,
            generation: record.generation,
            in_sync: record.in_sync.clone(),
        };
        Judgement::Record {
            record: next,
            verdict,
            lease: Some(Duration::from_millis(lease_ms.into())),
        }
    }

    fn judge_renew(&self, from: NodeId, lease_ms: u32, epoch: Epoch) -> Judgement {
        if !self.holds(from, epoch) {
            return self.wrong_epoch();
        }
        // No write is needed, because the holder and the epoch are already durable. The lease is
        // limited to `lease_ms_max`, because a longer lease would have to be recorded first.
        let lease = Duration::from_millis(lease_ms.min(self.record.lease_ms_max).into());
        let verdict = WitnessAnswer::Granted {
            epoch,
            generation: self.record.generation,
            in_sync: self.record.in_sync.clone(),
        };
        Judgement::Extend { verdict, lease }
    }

    /// Grants a new epoch in reply to a request whose epoch dates from before this witness started.
    /// The old epoch is accepted for only one lease length after the witness started. A live holder
    /// sends several requests in that time, and so learns the new epoch.
    fn judge_earlier(&self, now: Instant, started: Instant, lease_ms: u32) -> Judgement {
        let record = &self.record;
        if now >= started + Duration::from_millis(record.lease_ms_max.into()) {
            return self.wrong_epoch();
        }
        let first = self.before == Some(record.epoch);
        let epoch = if first { record.epoch.next() } else { record.epoch };
        let (generation, in_sync) = (record.generation, record.in_sync.clone());
        let verdict = WitnessAnswer::Granted { epoch, generation, in_sync };
        let lease = Duration::from_millis(lease_ms.min(record.lease_ms_max).into());
        if !first {
            return Judgement::Extend { verdict, lease };
        }
        let record = WitnessRecord { epoch, ..record.clone() };
        Judgement::Record { record, verdict, lease: Some(lease) }
    }

    fn held_before(&self, node: NodeId, epoch: Epoch) -> bool {
        self.record.holder == Some(node) && self.before == Some(epoch)
    }

    fn holds(&self, node: NodeId, epoch: Epoch) -> bool {
        self.record.holder == Some(node) && self.record.epoch == epoch
    }

    fn wrong_epoch(&self) -> Judgement {
        Judgement::Answer(WitnessAnswer::RefusedEpoch { epoch: self.record.epoch })
    }
}

impl<K: Ord + Clone> Machine for Witness<K> {
    type Input = WitnessInput<K>;
    type Action = WitnessAction<K>;

    fn handle(&mut self, now: Instant, input: WitnessInput<K>, out: &mut Out<WitnessAction<K>>) {
        match input {
            WitnessInput::Asked { key, from, request } => self.asked(now, key, from, request, out),
            WitnessInput::Persisted { op, ok } => self.persisted(now, op, ok, out),
        }
    }

    fn handle_timeout(&mut self, _now: Instant, _out: &mut Out<WitnessAction<K>>) {}

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

#[cfg(test)]
mod tests;
