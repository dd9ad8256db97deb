//! Tests of a restarted witness, which must distinguish a live lease holder from delayed duplicates
//! of its requests.

use super::*;
use crate::generation::{Generation, Origin};

const LEASE_MS: u64 = 1_000;
const HOLDER: NodeId = NodeId(0);
const OTHER: NodeId = NodeId(1);
const BEFORE: Epoch = Epoch(5);

fn at(ms: u64) -> Instant {
    Instant::from_millis(ms)
}

/// A witness that starts at time zero. Its record has a lease holder, and both nodes are in sync.
#[derive(Clone)]
struct Restarted {
    witness: Witness<()>,
    nonce: u64,
}

impl Restarted {
    fn new() -> Self {
        let generation =
            Generation { number: 3, creator: HOLDER, nonce: 1, origin: Origin::Standalone };
        let record = WitnessRecord {
            epoch: BEFORE,
            holder: Some(HOLDER),
            lease_ms_max: LEASE_MS as u32,
            generation: Some(generation),
            in_sync: vec![HOLDER, OTHER],
            forced: false,
        };
        Self { witness: Witness::new(at(0), BTreeMap::from([((), record)])), nonce: 0 }
    }

    /// Sends a new request, and returns the reply.
    fn ask(&mut self, ms: u64, from: NodeId, verb: WitnessVerb) -> Option<WitnessAnswer> {
        self.nonce += 1;
        let request = WitnessRequest { nonce: self.nonce, incarnation: Incarnation(1), verb };
        let mut out = Out::new();
        self.witness.handle(at(ms), WitnessInput::Asked { key: (), from, request }, &mut out);
        loop {
            let action = out.drain().next()?;
            match action {
                WitnessAction::Reply { to, reply, .. } => {
                    assert_eq!(to, from);
                    return Some(reply.verdict);
                }
                WitnessAction::Persist { op, .. } => {
                    let durable = WitnessInput::Persisted { op, ok: true };
                    self.witness.handle(at(ms), durable, &mut out);
                }
            }
        }
    }
}

fn renew(epoch: Epoch) -> WitnessVerb {
    WitnessVerb::Renew { lease_ms: LEASE_MS as u32, epoch }
}

fn acquire() -> WitnessVerb {
    WitnessVerb::Acquire { lease_ms: LEASE_MS as u32, forced: false }
}

fn epoch_of(verdict: Option<WitnessAnswer>) -> Option<Epoch> {
    match verdict {
        Some(WitnessAnswer::Granted { epoch, .. }) => Some(epoch),
        _ => None,
    }
}

/// Returns the time at which the other node gets the lease, if the holder is dead but the request
/// `repeated` keeps arriving in its name.
fn taken_over_at(repeated: &WitnessVerb) -> u64 {
    let mut restarted = Restarted::new();
    for ms in (0..60_000).step_by(100) {
        restarted.ask(ms, HOLDER, repeated.clone());
        if epoch_of(restarted.ask(ms, OTHER, acquire())).is_some() {
            return ms;
        }
    }
    panic!("repeated requests kept the lease of a dead holder for ever");
}

#[test]
fn repeated_requests_keep_the_lease_of_a_dead_holder_only_briefly() {
    let with_wrong_epoch = taken_over_at(&renew(Epoch(1)));
    assert_eq!(with_wrong_epoch, LEASE_MS, "the last lease runs out first");
    assert!(taken_over_at(&renew(BEFORE)) <= 2 * LEASE_MS);
    assert!(taken_over_at(&acquire()) <= 2 * LEASE_MS);
    let (epoch, in_sync) = (BEFORE, vec![HOLDER]);
    let generation =
        Generation { number: 4, creator: HOLDER, nonce: 2, origin: Origin::Standalone };
    assert!(taken_over_at(&WitnessVerb::Commit { epoch, generation, in_sync }) <= 2 * LEASE_MS);
}

#[test]
fn a_holder_that_lives_keeps_its_lease_when_the_witness_is_restarted() {
    let mut restarted = Restarted::new();
    // The first replies are lost.
    for ms in [100, 200, 300] {
        assert_eq!(epoch_of(restarted.ask(ms, HOLDER, renew(BEFORE))), Some(Epoch(6)));
        assert_eq!(epoch_of(restarted.ask(ms, OTHER, acquire())), None);
    }
    for ms in (400..60_000).step_by(300) {
        assert_eq!(epoch_of(restarted.ask(ms, HOLDER, renew(Epoch(6)))), Some(Epoch(6)));
        assert_eq!(epoch_of(restarted.ask(ms, OTHER, acquire())), None);
    }
    // The holder has proved that it is alive, so its old epoch is no longer accepted.
    let refused = restarted.ask(60_000, HOLDER, renew(BEFORE));
    assert_eq!(refused, Some(WitnessAnswer::RefusedEpoch { epoch: Epoch(6) }));
}

#[test]
fn a_commit_is_recorded_only_after_the_holder_uses_the_new_epoch() {
    let mut restarted = Restarted::new();
    let generation =
        Generation { number: 4, creator: HOLDER, nonce: 2, origin: Origin::Standalone };
    let commit = |epoch| WitnessVerb::Commit { epoch, generation, in_sync: vec![HOLDER] };
    assert_eq!(epoch_of(restarted.ask(100, HOLDER, commit(BEFORE))), Some(Epoch(6)));
    let record = |restarted: &Restarted| {
        restarted.witness.record(&()).cloned().expect("the module has a record")
    };
    assert_eq!(record(&restarted).in_sync, [HOLDER, OTHER]);
    let committed = restarted.ask(200, HOLDER, commit(Epoch(6)));
    assert_eq!(committed, Some(WitnessAnswer::Committed { epoch: Epoch(6) }));
    assert_eq!(record(&restarted).in_sync, [HOLDER]);
}

#[test]
fn a_release_that_arrives_during_a_write_frees_the_lease_afterwards() {
    let (mut it, mut out) = (Restarted::new(), Out::new());
    for (nonce, verb) in [(1, acquire()), (2, WitnessVerb::Release { epoch: BEFORE.next() })] {
        let request = WitnessRequest { nonce, incarnation: Incarnation(1), verb };
        it.witness.handle(at(10), WitnessInput::Asked { key: (), from: HOLDER, request }, &mut out);
    }
    for op in [OpId(1), OpId(2)] {
        it.witness.handle(at(20), WitnessInput::Persisted { op, ok: true }, &mut out);
    }
    assert!(epoch_of(it.ask(30, OTHER, acquire())).is_some());
}

#[test]
fn a_copy_of_the_running_memory_gives_another_reply_before_it_could_grant_the_lease() {
    let mut original = Restarted::new();
    let epoch = epoch_of(original.ask(100, HOLDER, renew(BEFORE))).expect("a grant");
    let identity = original.ask(100, OTHER, WitnessVerb::TEST);
    let mut copy = original.clone();
    original.ask(600, HOLDER, renew(epoch));
    assert_eq!(original.ask(100 + LEASE_MS, HOLDER, WitnessVerb::TEST), identity);
    assert_ne!(copy.ask(100 + LEASE_MS, OTHER, WitnessVerb::TEST), identity);

    let identity = original.ask(5_000, HOLDER, WitnessVerb::TEST);
    assert!(epoch_of(original.ask(5_000, OTHER, acquire())).is_some());
    assert_ne!(original.ask(5_000, OTHER, WitnessVerb::TEST), identity);
}
