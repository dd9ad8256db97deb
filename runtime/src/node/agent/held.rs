//! Holds back datagrams that must not be sent until a record has been written durably.

use std::collections::{BTreeMap, BTreeSet};

use havre_core::{
    effect::Route,
    ids::{NodeId, OpId},
    wire::message::Message,
};

/// The number of failed writes that are remembered. A datagram that depends on one of these writes
/// is dropped, even if the datagram is submitted after the write failed.
const FAILED_MAX: usize = 1024;

/// A datagram to be sent.
pub(super) type HeldDatagram = (NodeId, Route, Message);

/// The datagrams that are held back, grouped by the write that they wait for.
#[derive(Debug, Default)]
pub(super) struct HeldDatagrams {
    waiting: BTreeMap<OpId, Vec<HeldDatagram>>,
    failed: BTreeSet<OpId>,
}

impl HeldDatagrams {
    /// Registers that the write `op` has started.
    pub(super) fn expect(&mut self, op: OpId) {
        self.waiting.entry(op).or_default();
    }

    /// Returns the datagram if it may be sent now. If the write `after` is still in progress, the
    /// datagram is held. If that write failed, the datagram is dropped.
    pub(super) fn admit(
        &mut self,
        after: Option<OpId>,
        send: HeldDatagram,
    ) -> Option<HeldDatagram> {
        let Some(op) = after else { return Some(send) };
        if self.failed.contains(&op) {
            return None;
        }
        match self.waiting.get_mut(&op) {
            Some(queue) => {
                queue.push(send);
                None
            }
            None => Some(send),
        }
    }

    /// Records the result of a write, and returns the datagrams that may now be sent.
    pub(super) fn settle(&mut self, op: OpId, durable: bool) -> Vec<HeldDatagram> {
        let Some(queue) = self.waiting.remove(&op) else { return Vec::new() };
        if durable {
            return queue;
        }
        self.failed.insert(op);
        while self.failed.len() > FAILED_MAX {
            self.failed.pop_first();
        }
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use havre_core::{
        ids::ModuleId,
        wire::message::{ClaimDecision, Message},
    };

    use super::*;

    fn send(nonce: u64) -> HeldDatagram {
        let verdict = ClaimDecision::Granted;
        (NodeId(1), Route::All, Message::ClaimReply { module: ModuleId(1), nonce, verdict })
    }

    #[test]
    fn a_datagram_is_sent_when_its_record_is_durable() {
        let mut held = HeldDatagrams::default();
        held.expect(OpId(1));
        assert_eq!(held.admit(Some(OpId(1)), send(1)), None);
        assert_eq!(held.admit(None, send(2)), Some(send(2)));
        assert_eq!(held.settle(OpId(1), true), vec![send(1)]);
        assert_eq!(held.admit(Some(OpId(1)), send(3)), Some(send(3)));
    }

    #[test]
    fn a_datagram_whose_record_failed_is_never_sent() {
        let mut held = HeldDatagrams::default();
        held.expect(OpId(1));
        assert_eq!(held.admit(Some(OpId(1)), send(1)), None);
        assert_eq!(held.settle(OpId(1), false), vec![]);
        assert_eq!(held.admit(Some(OpId(1)), send(2)), None);
    }
}
