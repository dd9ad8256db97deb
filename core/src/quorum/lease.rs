//! The lease holder's side of a lease. It tracks how long this node may still run the application,
//! and which request to send to the witness next.
//!
//! All times use the holder's clock. The witness's grant and the peer's promise both arrive as
//! replies to a message from this node. Their validity is measured from the time at which that
//! message was *sent*. It is then shortened to allow for clock drift.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use super::RecordedGeneration;
use crate::{
    generation::Generation,
    ids::{Epoch, NodeId},
    mutant::{self, Mutant},
    time::{Instant, shortened_by_drift},
    wire::message::WitnessVerb,
};

/// The send times of this many requests to the witness are remembered.
const REQUESTS_MAX: usize = 32;

type InSyncRecord = (Generation, BTreeSet<NodeId>);

/// A request that was sent to the witness. Its reply may still arrive.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
struct SentRequest {
    nonce: u64,
    sent: Instant,
    /// The epoch in the request.
    epoch: Option<Epoch>,
    /// The generation and the in-sync nodes that the request asked the witness to record.
    record: Option<InSyncRecord>,
}

/// The state of this node's lease under the policy `lease`.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Lease {
    length: Duration,
    resend: Duration,
    node: NodeId,
    epoch: Option<Epoch>,
    witness_until: Instant,
    peer_until: Instant,
    began: Instant,
    consented: bool,
    asked: VecDeque<SentRequest>,
    next_acquire: Instant,
    next_renew: Instant,
    next_record: Instant,
    /// The generation and the in-sync nodes that the witness should have in its record.
    wanted: Option<InSyncRecord>,
    /// The record that retires the witness. It takes the place of `wanted`.
    last: Option<InSyncRecord>,
    /// The generation that was in the witness's record when the lease was granted.
    recorded: Option<RecordedGeneration>,
    /// The last known content of the witness's record.
    written: Option<InSyncRecord>,
}

impl Lease {
    pub fn new(length: Duration, resend: Duration, node: NodeId) -> Self {
        Self {
            length,
            resend,
            node,
            epoch: None,
            witness_until: Instant::ZERO,
            peer_until: Instant::ZERO,
            began: Instant::ZERO,
            consented: false,
            asked: VecDeque::new(),
            next_acquire: Instant::ZERO,
            next_renew: Instant::ZERO,
            next_record: Instant::ZERO,
            wanted: None,
            last: None,
            recorded: None,
            written: None,
        }
    }

    /// Returns the end of the lease. The lease lasts until both the witness's grant and the peer's
    /// promise have expired.
    pub fn until(&self) -> Instant {
        let until = self.witness_until.max(self.peer_until);
        if mutant::active(Mutant::LeaseOutlivesPromise) { until + self.length } else { until }
    }

    /// Returns the time at which this node must start fencing, so that the virtual IP address and
    /// the application are gone before the lease ends.
    pub fn fence_at(&self) -> Instant {
        self.until().before(self.length / 8)
    }

    pub fn witness_until(&self) -> Instant {
        self.witness_until
    }

    pub fn epoch(&self) -> Option<Epoch> {
        self.epoch
    }

    /// Returns the generation that was in the witness's record when the lease was granted.
    pub fn recorded(&self) -> Option<RecordedGeneration> {
        self.recorded
    }

    /// Records that the lease was obtained at `now`. Acknowledgements of heartbeats that were sent
    /// earlier do not extend the lease.
    pub fn begin(&mut self, now: Instant) {
        self.began = now;
        self.next_renew = now + self.length / 3;
        self.next_record = now;
    }

    /// Records the peer's consent to a claim that was sent at `sent`. The consent binds the peer
    /// for one lease length. It also allows this node to obtain the witness's lease even if the
    /// witness has not recorded this node as in sync.
    pub fn consented(&mut self, sent: Instant) {
        self.consented = true;
        self.peer_until = sent + shortened_by_drift(self.length);
    }

    /// Extends the lease, because the peer has promised again not to take over. The promise came in
    /// reply to a heartbeat that was sent at `sent`.
    pub fn backed(&mut self, sent: Instant) {
        if sent >= self.began {
            self.peer_until = self.peer_until.max(sent + shortened_by_drift(self.length));
        }
    }

    /// Remembers a request and its send time.
    pub fn asked(&mut self, nonce: u64, now: Instant, verb: &WitnessVerb) {
        if self.asked.len() == REQUESTS_MAX {
            self.asked.pop_front();
        }
        let (epoch, record) = match verb {
            WitnessVerb::Commit { epoch, generation, in_sync } => {
                (Some(*epoch), Some((*generation, in_sync.iter().copied().collect())))
            }
            WitnessVerb::Renew { epoch, .. } | WitnessVerb::Release { epoch } => {
                (Some(*epoch), None)
            }
            WitnessVerb::Acquire { .. } | WitnessVerb::AcquireWithHistory { .. } => (None, None),
        };
        self.asked.push_back(SentRequest { nonce, sent: now, epoch, record });
    }

    /// Returns the send time of the request with this number, if the request is still remembered.
    pub fn answered(&self, nonce: u64) -> Option<Instant> {
        self.request(nonce).map(|request| request.sent)
    }

    fn request(&self, nonce: u64) -> Option<&SentRequest> {
        self.asked.iter().find(|request| request.nonce == nonce)
    }

    /// Records that the witness granted or renewed the lease, in reply to a request that was sent
    /// at `sent`.
    pub fn granted(
        &mut self,
        epoch: Epoch,
        sent: Instant,
        generation: Option<Generation>,
        in_sync: &[NodeId],
    ) {
        self.epoch = Some(epoch);
        let shared = in_sync.len() > 1;
        self.recorded = generation.map(|generation| RecordedGeneration { generation, shared });
        let found = generation.map(|g| (g, in_sync.iter().copied().collect()));
        // The witness may have stored the wanted record although its confirmation was lost. This
        // node still needs that confirmation. Leaving `written` unchanged makes this node repeat
        // its request.
        if found.as_ref() != self.due() {
            self.written = found;
        }
        self.witness_until = self.witness_until.max(sent + shortened_by_drift(self.length));
    }

    /// Handles the witness's confirmation that an update of its record is durable. Returns the new
    /// content of the record, or `None` if the request is unknown or belongs to another epoch.
    pub fn committed(&mut self, nonce: u64, epoch: Epoch) -> Option<InSyncRecord> {
        if self.epoch != Some(epoch) {
            return None;
        }
        let record = self.request(nonce)?.record.clone()?;
        self.written = Some(record.clone());
        Some(record)
    }

    /// Handles the witness's refusal of the epoch in a request. If that epoch is the current epoch,
    /// this node no longer has the witness's lease.
    pub fn epoch_refused(&mut self, nonce: u64) {
        if self.request(nonce).is_some_and(|request| request.epoch == self.epoch) {
            self.epoch = None;
            self.witness_until = Instant::ZERO;
        }
    }

    /// Forgets the previous witness. Its last grant stays valid.
    pub fn change_witness(&mut self, now: Instant) {
        (self.epoch, self.written, self.last, self.next_acquire) = (None, None, None, now);
        self.asked.clear();
    }

    /// Gives the holder one lease length to reach a new witness, which no other node can use yet.
    pub fn presume_grant(&mut self, now: Instant) {
        self.witness_until = now + shortened_by_drift(self.length);
    }

    pub fn withhold_shared_record(&mut self) {
        self.wanted.take_if(|(_, in_sync)| in_sync.len() > 1);
    }

    /// Asks for the record that retires the witness. It names the witness itself beside both nodes,
    /// which a witness of any release accepts.
    pub fn retire(&mut self, generation: Generation, peer: NodeId) {
        self.last = Some((generation, BTreeSet::from([self.node, peer, NodeId::WITNESS])));
        self.next_record = Instant::ZERO;
    }

    /// Returns the members that a request asked the witness to record.
    pub fn named_in(&self, nonce: u64) -> Vec<NodeId> {
        let record = self.request(nonce).and_then(|it| it.record.as_ref());
        record.into_iter().flat_map(|(_, named)| named).copied().collect()
    }

    fn due(&self) -> Option<&InSyncRecord> {
        self.last.as_ref().or(self.wanted.as_ref())
    }

    /// Delays the next request for the lease by `span`, but by no more than one lease length.
    pub fn retry_after(&mut self, now: Instant, span: Duration) {
        self.next_acquire = now + span.clamp(Duration::from_millis(1), self.length);
    }

    /// Sets the generation and the in-sync nodes that the witness should record.
    pub fn record(&mut self, generation: Generation, in_sync: BTreeSet<NodeId>) {
        self.wanted = Some((generation, in_sync));
        self.next_record = Instant::ZERO;
    }

    /// Returns whether the witness has confirmed that its record is up to date.
    pub fn is_on_record(&self) -> bool {
        self.epoch.is_some() && self.due() == self.written.as_ref()
    }

    /// Resets the lease. Returns the request that releases it at the witness, if the witness's
    /// grant has not expired.
    pub fn release(&mut self, now: Instant) -> Option<WitnessVerb> {
        let held_epoch = self.epoch.filter(|_| self.witness_until > now);
        *self = Self::new(self.length, self.resend, self.node);
        held_epoch.map(|epoch| WitnessVerb::Release { epoch })
    }

    /// Returns the request that acquires the lease, if that request is due.
    pub fn acquire_request(&mut self, now: Instant, forced: bool) -> Option<WitnessVerb> {
        if now < self.next_acquire {
            return None;
        }
        self.next_acquire = now + self.resend;
        Some(WitnessVerb::Acquire { lease_ms: self.lease_ms(), forced: forced || self.consented })
    }

    /// Returns the request that renews the lease, if that request is due. If this node has only the
    /// peer's consent so far, the request acquires the witness's lease instead.
    pub fn renew_request(&mut self, now: Instant) -> Option<WitnessVerb> {
        let Some(epoch) = self.epoch else { return self.acquire_request(now, true) };
        if now < self.next_renew {
            return None;
        }
        // The lease is renewed every third of its length, and more often when it is about to
        // expire.
        let urgent = self.witness_until.since(now) < self.length / 2;
        self.next_renew = now + if urgent { self.resend } else { self.length / 3 };
        Some(WitnessVerb::Renew { lease_ms: self.lease_ms(), epoch })
    }

    /// Returns the request that updates the witness's record, if that request is due.
    pub fn record_request(&mut self, now: Instant) -> Option<WitnessVerb> {
        let epoch = self.epoch?;
        if self.due() == self.written.as_ref() || now < self.next_record {
            return None;
        }
        let (generation, in_sync) = self.due()?.clone();
        self.next_record = now + self.resend;
        Some(WitnessVerb::Commit { epoch, generation, in_sync: in_sync.into_iter().collect() })
    }

    /// Returns the time of the next request to acquire the lease.
    pub fn next_acquire(&self) -> Instant {
        self.next_acquire
    }

    /// Returns the time of the next request while the lease is held.
    pub fn next_held(&self) -> Instant {
        let lease = if self.epoch.is_some() { self.next_renew } else { self.next_acquire };
        if self.epoch.is_some() && self.due().is_some_and(|it| Some(it) != self.written.as_ref()) {
            return lease.min(self.next_record);
        }
        lease
    }

    fn lease_ms(&self) -> u32 {
        u32::try_from(self.length.as_millis()).unwrap_or(u32::MAX)
    }
}
