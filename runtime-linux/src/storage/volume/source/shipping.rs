//! Sends changes to the target, and keeps their frames for retransmission until the target has
//! received them.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use bytes::{Bytes, BytesMut};
use havre_core::{
    ids::Seq,
    replication::{
        source::RequestTicket,
        stream::{ItemKey, StreamElement, StreamMessage as _, ToTarget},
    },
};
use havre_replication::driver::SourceDriver as _;
use havre_runtime::volume::{bandwidth, listener::TargetConnection, stream::OutgoingFrame};

use super::{PendingOperation, SourceDataPath};

/// The retransmit buffer: the frames that the target has not yet received.
#[derive(Debug, Default)]
pub(super) struct Shipping {
    kept: VecDeque<(Seq, UnreceivedFrame)>,
    spare: Vec<Vec<u8>>,
}

/// A frame that the target has not received.
#[derive(Debug)]
struct UnreceivedFrame {
    frame: Arc<OutgoingFrame>,
    lender: Option<BufferLender>,
}

/// The owner of a buffer that a frame has borrowed.
#[derive(Debug, Clone, Copy)]
pub(super) enum BufferLender {
    Mount(u8),
    Copy,
}

/// The payload for a new frame.
pub(super) enum FramePayload<'a> {
    /// Bytes that are copied into the frame.
    Copied(&'a [u8]),
    /// A range of a borrowed buffer, which is later returned to its owner.
    Lent(BufferLender, BytesMut, Range<usize>),
}

/// Buffers to return to their owners, because the target has received the frames that borrowed
/// them. A buffer is `None` if the connection still uses it, so that it cannot be returned.
pub(super) type ReturnedBuffers = Vec<(BufferLender, Option<BytesMut>)>;

/// The maximum number of frame buffers that are kept for reuse.
const SPARE_MAX: usize = 64;
/// The size of the largest frame buffer that is kept for reuse.
const SPARE_BYTES: usize = 40 << 10;
/// Payloads up to this length are copied, because borrowing would tie up a much larger FUSE buffer.
const COPIED_BYTES_MAX: usize = 32 << 10;

impl Shipping {
    /// Sends a message. If the message is a stream element, keeps it for retransmission.
    pub(super) fn send(&mut self, message: &ToTarget, peer: &mut TargetConnection) {
        if let ToTarget::Element { seq, .. } = message {
            self.send_and_keep(*seq, message, FramePayload::Copied(&[]), peer);
        } else if let Some(output) = peer.output() {
            message.encode(0, output);
        }
    }

    /// Sends a stream element with a payload, and keeps it for retransmission.
    pub(super) fn send_element(
        &mut self,
        seq: Seq,
        element: StreamElement,
        payload: FramePayload<'_>,
        peer: &mut TargetConnection,
    ) {
        self.send_and_keep(seq, &ToTarget::Element { seq, element }, payload, peer);
    }

    fn send_and_keep(
        &mut self,
        seq: Seq,
        message: &ToTarget,
        payload: FramePayload<'_>,
        peer: &mut TargetConnection,
    ) {
        let mut head = self.spare.pop().unwrap_or_default();
        let (rest, lender) = match payload {
            FramePayload::Copied(bytes) => {
                message.encode(bytes.len(), &mut head);
                head.extend_from_slice(bytes);
                (None, None)
            }
            FramePayload::Lent(lender, buffer, range) => {
                message.encode(range.len(), &mut head);
                (Some((buffer, range)), Some(lender))
            }
        };
        let frame = Arc::new(OutgoingFrame { head, rest });
        peer.send(&frame);
        self.kept.push_back((seq, UnreceivedFrame { frame, lender }));
    }

    #[cfg(test)]
    pub(super) fn kept_bytes(&self) -> usize {
        self.kept.iter().map(|(_, kept)| kept.frame.bytes()).sum()
    }

    /// Retransmits the frames whose sequence number is greater than `after`.
    pub(super) fn resend(&mut self, after: Seq, peer: &mut TargetConnection) {
        for (seq, kept) in &self.kept {
            if *seq > after {
                peer.send(&kept.frame);
            }
        }
    }

    /// Drops the frames that the target has received.
    pub(super) fn drop_received(&mut self, received: Seq) -> ReturnedBuffers {
        let mut returned = ReturnedBuffers::new();
        while self.kept.front().is_some_and(|(seq, _)| *seq <= received) {
            let Some((_, UnreceivedFrame { frame, lender })) = self.kept.pop_front() else { break };
            // The connection may still hold a reference to the frame, but only if the connection is
            // being closed.
            let frame = Arc::into_inner(frame);
            let (head, rest) = frame.map_or((None, None), |frame| (Some(frame.head), frame.rest));
            if let Some(lender) = lender {
                returned.push((lender, rest.map(|(buffer, _)| buffer)));
            }
            if let Some(mut head) = head
                && self.spare.len() < SPARE_MAX
                && head.capacity() <= SPARE_BYTES
            {
                head.clear();
                self.spare.push(head);
            }
        }
        returned
    }
}

impl SourceDataPath {
    /// Sends an applied write to the target, with the bytes that it wrote.
    pub(super) fn ship_operation(&mut self, ticket: RequestTicket, seq: Seq, sync: bool) {
        let Some(PendingOperation::Done(root, applied)) = self.pending.get_mut(&ticket) else {
            unreachable!("what is shipped has been applied");
        };
        let root = *root;
        let files = self.sessions[usize::from(root)].files();
        let encoded = self.files.encoder.encode(ticket, root, applied.changes());
        if encoded.needs_resync {
            let named = applied.changes().iter().flat_map(|change| change.locations()).flatten();
            let path = named.last().map_or(&[][..], |place| &place.path).escape_ascii();
            let directory = self.directories[usize::from(root)].display();
            let reason = format!(
                "{directory}/{path} needs a resync: the secondary does not have the file or \
                 directory that was moved there"
            );
            return self.give_up_stream(reason);
        }
        let writes = applied.changes().iter().any(|change| change.payload_len() > 0);
        let long = writes && applied.payload().len() > COPIED_BYTES_MAX;
        let payload = match (&encoded.payload, long.then(|| files.lend(applied)).flatten()) {
            (_, Some((buffer, range))) => {
                FramePayload::Lent(BufferLender::Mount(root), buffer, range)
            }
            (Some(instead), None) => FramePayload::Copied(instead),
            (None, None) if writes => FramePayload::Copied(applied.payload()),
            (None, None) => FramePayload::Copied(&[]),
        };
        let change = encoded.changes;
        match &payload {
            FramePayload::Copied(bytes) if self.flushing.hurried != Some(ticket) => {
                self.cork.add(change.len() + bytes.len())
            }
            _ => self.cork.pull(),
        }
        self.state.meter.counters.sent(match &payload {
            FramePayload::Copied(bytes) => change.len() + bytes.len(),
            FramePayload::Lent(_, _, range) => change.len() + range.len(),
        });
        let element = StreamElement::Change { change, sync };
        self.shipping.send_element(seq, element, payload, &mut self.peer);
    }

    /// Sends the resync step that is currently being submitted to the state machine.
    pub(super) fn ship_step(&mut self, seq: Seq) {
        let step = self.copying.step.take().expect("a step is shipped while it is being submitted");
        let bytes = step.body.len() + step.payload.len();
        self.state.meter.counters.sent(bytes);
        bandwidth::meter_of(self.settings.module).count_resync(bytes);
        // Replies arrive in the order of the requests, so a step need not name its item.
        let element = StreamElement::Item { item: ItemKey::default(), body: step.body };
        let payload = match step.payload.len() {
            ..=COPIED_BYTES_MAX => FramePayload::Copied(&step.payload),
            len => FramePayload::Lent(BufferLender::Copy, Bytes::from(step.payload).into(), 0..len),
        };
        self.shipping.send_element(seq, element, payload, &mut self.peer);
    }

    /// Returns borrowed buffers to their owners.
    pub(super) fn give_back(&mut self, returned: ReturnedBuffers) {
        for (lender, buffer) in returned {
            match lender {
                BufferLender::Mount(root) => {
                    self.sessions[usize::from(root)].files().give_back(buffer)
                }
                BufferLender::Copy => {
                    buffer.into_iter().for_each(|buffer| self.copying.give_back(buffer.into()))
                }
            }
        }
    }
}
