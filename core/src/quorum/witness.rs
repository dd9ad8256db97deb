//! The arbiter: grants each module of each cluster to one node at a time, and remembers which
//! nodes hold every acknowledged write.
//!
//! ```text
//!   free --Acquire--> granting (record being made durable) --durable--> held --expiry--> free
//! ```
//!
//! Everything that the witness promises is durable before the answer leaves. After its own
//! restart it lets the longest lease it may have granted run out before it grants to another
//! node. Leases run on the witness's own clock.
//!
//! After a restart the witness cannot tell a question of the holder from a delayed repetition. It
//! answers with a new epoch. A holder that names this epoch next has shown that it lives, and keeps
//! its lease; any other loses it with the end of that first lease.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    effect::WitnessRecord,
    ids::{Epoch, Incarnation, NodeId, OpId},
    machine::{Machine, Out},
    mutant::{self, Mutant},
    time::Instant,
    wire::message::{WitnessAnswer, WitnessReply, WitnessRequest, WitnessVerb},
};

/// Longest lease that is granted, whatever is asked, in milliseconds.
const LEASE_MS_MAX: u32 = 60_000;
/// Grants in a row to a holder that never shows that it heard one, before another node that asks
/// goes first.
const UNHEARD_MAX: u32 = 30;
/// Runs of nodes, per module, whose last question number is remembered.
const RUNS_MAX: usize = 8;

/// Inputs. `K` names a module of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WitnessInput<K> {
    /// A node asks.
    Asked {
        /// The module.
        key: K,
        from: NodeId,
        request: WitnessRequest,
    },
    /// A record is durable, or could not be made so.
    Persisted {
        op: OpId,
        /// Whether it is durable.
        ok: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WitnessAction<K> {
    /// Make a record durable.
    Persist {
        /// Reported by [`WitnessInput::Persisted`].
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
    /// Grants to the present holder since it last showed that it heard one.
    unheard: u32,
    /// When another node was last refused only because of the present holder.
    rival: Option<Instant>,
    runs: Vec<(NodeId, Incarnation, u64)>,
    /// The epoch of a lease that was granted before this witness started, until its holder shows
    /// that it hears this witness. A question that names this epoch may be a delayed repetition.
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

/// The arbiter of any number of modules.
#[derive(Debug, Clone)]
pub struct Witness<K> {
    entries: BTreeMap<K, WitnessEntry>,
    started: Instant,
    next_op: OpId,
}

impl<K: Ord + Clone> Witness<K> {
    /// Starts at `now` with what was durable.
    pub fn new(now: Instant, saved: BTreeMap<K, WitnessRecord>) -> Self {
        let entries = saved
            .into_iter()
            .map(|(key, record)| {
                let before = record.holder.map(|_| record.epoch);
                (key, WitnessEntry { record, before, ..WitnessEntry::default() })
            })
            .collect();
        Self { entries, started: now, next_op: OpId(1) }
    }

    /// What is on record for a module.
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
        let started = self.started;
        let entry = self.entries.entry(key.clone()).or_default();
        // One record at a time; whoever is not answered asks again.
        if entry.pending.is_some() || !entry.is_new(from, &request) {
            return;
        }
        let nonce = request.nonce;
        entry.note(now, started, from, &request.verb);
        match entry.judge(now, started, from, &request.verb) {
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
        let pending = entry.pending.take().expect("the entry was found by its pending order");
        if !ok {
            // Nothing was promised; the node asks again.
            return;
        }
        if matches!(pending.verdict, WitnessAnswer::Granted { .. }) {
            let again = entry.record.holder == pending.record.holder;
            entry.unheard = if again { entry.unheard + 1 } else { 1 };
            entry.rival = entry.rival.filter(|_| again);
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
    }
}

enum Judgement {
    Answer(WitnessAnswer),
    Extend { verdict: WitnessAnswer, lease: Duration },
    Record { record: WitnessRecord, verdict: WitnessAnswer, lease: Option<Duration> },
    Silence,
}

impl WitnessEntry {
    /// Whether a question is new. Numbers of one run only grow: a late repetition is dropped.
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

    /// Notes whether the holder hears this witness, and whether another node waits for it.
    fn note(&mut self, now: Instant, started: Instant, from: NodeId, verb: &WitnessVerb) {
        match verb {
            WitnessVerb::Renew { epoch, .. } | WitnessVerb::Commit { epoch, .. }
                if self.holds(from, *epoch) && self.before != Some(*epoch) =>
            {
                self.unheard = 0;
                self.before = None;
            }
            WitnessVerb::Acquire { forced, .. }
                if self.record.holder.is_some_and(|holder| holder != from)
                    && !self.remaining(now, started).is_zero()
                    && (*forced || self.record.in_sync.contains(&from)) =>
            {
                self.rival = Some(now);
            }
            _ => {}
        }
    }

    /// Whether the holder must let another node go first that waits: it asks again and again
    /// without showing that it hears the answers, or has not shown itself since this witness
    /// started.
    fn must_yield(&self, now: Instant, from: NodeId) -> bool {
        let span = Duration::from_millis(self.record.lease_ms_max.into()) * 2;
        self.record.holder == Some(from)
            && (self.unheard >= UNHEARD_MAX || self.before.is_some())
            && self.rival.is_some_and(|at| now.since(at) < span)
    }

    /// How long another node than the holder must wait; zero if the lease is free.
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
            WitnessVerb::Acquire { lease_ms, forced } => {
                self.judge_acquire(now, started, from, *lease_ms, *forced)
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
                    // A late repetition: the record has moved on.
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
        forced: bool,
    ) -> Judgement {
        let record = &self.record;
        let remaining = self.remaining(now, started);
        // The holder of record may come back at any time: the old lease was its own.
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
        if record.generation.is_some() && !record.in_sync.contains(&from) && !forced {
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
        // Holder and epoch are durable already; a longer lease than any before would not be.
        let lease = Duration::from_millis(lease_ms.min(self.record.lease_ms_max).into());
        let verdict = WitnessAnswer::Granted {
            epoch,
            generation: self.record.generation,
            in_sync: self.record.in_sync.clone(),
        };
        Judgement::Extend { verdict, lease }
    }

    /// A question under an epoch from before this witness's start. A holder that lives asks several
    /// times within one lease, and then knows the new epoch.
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
