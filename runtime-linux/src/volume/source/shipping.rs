//! Putting changes into the stream: file ids bound before their first use, frames kept until the
//! target has received them.

use std::{
    collections::{HashMap, VecDeque},
    ops::Range,
    sync::Arc,
};

use havre_core::{
    ids::Seq,
    replication::{
        record::{AttributeTarget, FileId, FileTime, Location, ReplicatedChange},
        source::RequestTicket,
        stream::{ItemKey, StreamElement, StreamMessage as _, ToTarget},
    },
};
use havre_runtime::volume::{listener::TargetConnection, stream::OutgoingFrame};

use super::{
    PendingOperation, SourceDataPath,
    crossing::{self, Crossing, crosses},
};
use crate::{
    fuse::{AppliedOperation, Operation, ServedFiles},
    volume::{
        identity::{BoundFiles, CrossingCount, global, map_ids},
        place::ReplicatedDirectories,
    },
};

/// What the target holds open, and what it has not received.
#[derive(Debug, Default)]
pub(super) struct Shipping {
    bound: BoundFiles,
    /// What must be shipped with a change that is being applied, as it was before that.
    prefixes: HashMap<RequestTicket, ShippedContext>,
    kept: VecDeque<(Seq, UnreceivedFrame)>,
    spare: Vec<Vec<u8>>,
}

#[derive(Debug, Default)]
struct ShippedContext {
    opens: Vec<ReplicatedChange>,
    /// The count of crossed names when the change was submitted.
    names: CrossingCount,
    /// Shipped in place of the change.
    instead: Option<Crossing>,
    /// Follows the change.
    times: Option<ReplicatedChange>,
    /// The file that loses its last name by this change.
    orphan: Option<FileId>,
    /// The change names a file that the target cannot have.
    impossible: bool,
}

/// A frame that the target has not received.
#[derive(Debug)]
struct UnreceivedFrame {
    frame: Arc<OutgoingFrame>,
    lender: Option<BufferLender>,
}

/// Who has lent a buffer to a frame.
#[derive(Debug, Clone, Copy)]
pub(super) enum BufferLender {
    Mount(u8),
    Copy,
}

/// A payload on its way into a frame.
pub(super) enum FramePayload<'a> {
    /// To be copied.
    Copied(&'a [u8]),
    /// In a buffer that the lender gets back.
    Lent(BufferLender, Vec<u8>, Range<usize>),
}

/// Buffers of frames that the target has, with their lenders; `None`: the buffer is lost, because
/// the connection still has it.
pub(super) type ReturnedBuffers = Vec<(BufferLender, Option<Vec<u8>>)>;

/// Frames whose memory is used again.
const SPARE_MAX: usize = 64;
/// Longest frame whose memory is worth keeping.
const SPARE_BYTES: usize = 40 << 10;
/// Payloads up to this length are copied: a buffer of the mount is much longer.
const COPIED_BYTES_MAX: usize = 32 << 10;

impl Shipping {
    /// Notes, before an operation is applied, where the files are that it names.
    pub(super) fn before(
        &mut self,
        ticket: RequestTicket,
        root: u8,
        operation: &Operation,
        files: &ServedFiles,
        places: &ReplicatedDirectories,
    ) {
        let mut prefix = ShippedContext { names: self.bound.names(), ..ShippedContext::default() };
        let last = operation.last_name_of();
        prefix.orphan = last.map(|id| global(root, id));
        for id in operation
            .changes()
            .iter()
            .flat_map(|change| change.ids().into_iter().flatten())
            .chain(last)
        {
            let name = global(root, id);
            if self.bound.contains(name) {
                continue;
            }
            match files.location(id) {
                Some(location) => prefix.opens.push(ReplicatedChange::Open { id: name, location }),
                None => prefix.impossible = true,
            }
        }
        let links = |change: &ReplicatedChange| matches!(change, ReplicatedChange::LinkOpen { .. });
        prefix.impossible &= operation.changes().iter().any(links);
        let excluded = |place: &Location| places.excludes_as(place, || false);
        let arrives = |change: &ReplicatedChange| match change {
            ReplicatedChange::Link { from, to } => excluded(from) && !excluded(to),
            _ => false,
        };
        prefix.impossible |= operation.changes().iter().any(arrives);
        if !prefix.opens.is_empty() || prefix.orphan.is_some() || prefix.impossible {
            self.prefixes.insert(ticket, prefix);
        }
    }

    /// Notes, after an operation was applied, which modification time the file has got by it: the
    /// kernel tells only of those that it keeps itself.
    pub(super) fn after(
        &mut self,
        ticket: RequestTicket,
        root: u8,
        id: FileId,
        modified: FileTime,
    ) {
        let target = AttributeTarget::Id(global(root, id));
        let times = ReplicatedChange::SetTimes { target, accessed: None, modified: Some(modified) };
        self.prefixes.entry(ticket).or_default().times = Some(times);
    }

    /// Finds, after an operation was applied, what is shipped of a rename between what is
    /// replicated and what is not.
    pub(super) fn cross(
        &mut self,
        ticket: RequestTicket,
        applied: &AppliedOperation,
        places: &mut ReplicatedDirectories,
    ) {
        let renamed =
            |change: &&ReplicatedChange| matches!(change, ReplicatedChange::Rename { .. });
        let Some(rename) = applied.changes().iter().find(renamed) else { return };
        if !crosses(places, rename) {
            return;
        }
        self.bound.names_crossed();
        let prefix = self.prefixes.entry(ticket).or_default();
        match crossing::of(places, rename) {
            Some(mut crossing) => {
                let others = applied.changes().iter().filter(|change| !renamed(change));
                crossing.changes.extend(others.cloned());
                prefix.instead = Some(crossing);
            }
            None => prefix.impossible = true,
        }
    }

    /// The operation changed nothing.
    pub(super) fn forget(&mut self, ticket: RequestTicket) {
        self.prefixes.remove(&ticket);
    }

    /// A file is not used any more.
    pub(super) fn closed(&mut self, id: FileId) {
        self.bound.close(id);
    }

    /// Sends a message; an element is kept.
    pub(super) fn send(&mut self, message: &ToTarget, peer: &mut TargetConnection) {
        if let ToTarget::Element { seq, .. } = message {
            self.send_and_keep(*seq, message, FramePayload::Copied(&[]), peer);
        } else if let Some(output) = peer.output() {
            message.encode(0, output);
        }
    }

    /// Sends an element with payload, and keeps it.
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

    /// Sends the kept frames that follow `after` again.
    pub(super) fn resend(&mut self, after: Seq, peer: &mut TargetConnection) {
        for (seq, kept) in &self.kept {
            if *seq > after {
                peer.send(&kept.frame);
            }
        }
    }

    /// Forgets the stream: nothing of it will be sent again.
    pub(super) fn discard(&mut self) -> ReturnedBuffers {
        self.bound.clear();
        self.prefixes.clear();
        self.drop_received(Seq(u64::MAX))
    }

    /// Drops the frames that the target has received.
    pub(super) fn drop_received(&mut self, received: Seq) -> ReturnedBuffers {
        let mut returned = ReturnedBuffers::new();
        while self.kept.front().is_some_and(|(seq, _)| *seq <= received) {
            let Some((_, UnreceivedFrame { frame, lender })) = self.kept.pop_front() else { break };
            // The connection still has it only while it is being given up.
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

    /// Encodes the changes of one operation, with what must precede them.
    fn encode(
        &mut self,
        prefix: &ShippedContext,
        root: u8,
        changes: &[ReplicatedChange],
    ) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        for id in self.bound.take_closing() {
            ReplicatedChange::Close { id }.encode(&mut bytes);
        }
        for open in &prefix.opens {
            if let ReplicatedChange::Open { id, .. } = open {
                self.bound.bind(*id, prefix.names);
            }
            open.encode(&mut bytes);
        }
        for change in changes {
            let mut change = change.clone();
            map_ids(&mut change, |id| global(root, id));
            if let ReplicatedChange::Create { id, .. } | ReplicatedChange::Temporary { id, .. } =
                &change
            {
                self.bound.bind(*id, prefix.names);
                if matches!(change, ReplicatedChange::Temporary { .. }) {
                    self.bound.keep(*id);
                }
            }
            for id in change.ids().into_iter().flatten() {
                self.bound.used(id);
            }
            change.encode(&mut bytes);
        }
        if let Some(times) = &prefix.times {
            times.encode(&mut bytes);
        }
        if let Some(orphan) = prefix.orphan {
            self.bound.keep(orphan);
        }
        bytes
    }
}

impl SourceDataPath {
    /// Sends an applied write to the target, with the bytes that it wrote.
    pub(super) fn ship(&mut self, ticket: RequestTicket, seq: Seq, sync: bool) {
        let Some(PendingOperation::Done(root, applied)) = self.pending.get_mut(&ticket) else {
            unreachable!("what is shipped has been applied");
        };
        let root = *root;
        let files = self.sessions[usize::from(root)].files();
        let prefix = self.shipping.prefixes.remove(&ticket).unwrap_or_default();
        let writes = applied.changes().iter().any(|change| change.payload_len() > 0);
        let (change, payload) = match &prefix.instead {
            Some(crossing) => {
                let mut change = self.shipping.encode(&prefix, root, &[]);
                crossing.encode(&mut change);
                (change, FramePayload::Copied(&crossing.payload))
            }
            None => {
                let change = self.shipping.encode(&prefix, root, applied.changes());
                let long = writes && applied.payload().len() > COPIED_BYTES_MAX;
                let payload = match if long { files.lend(applied) } else { None } {
                    Some((buffer, range)) => {
                        FramePayload::Lent(BufferLender::Mount(root), buffer, range)
                    }
                    None if writes => FramePayload::Copied(applied.payload()),
                    None => FramePayload::Copied(&[]),
                };
                (change, payload)
            }
        };
        match &payload {
            FramePayload::Copied(bytes) if self.flushing.hurried != Some(ticket) => {
                self.cork.add(change.len() + bytes.len())
            }
            _ => self.cork.pull(),
        }
        let element = StreamElement::Change { change, sync };
        self.shipping.send_element(seq, element, payload, &mut self.peer);
        if prefix.impossible {
            self.lose_peer("a file that the other node does not have got a name");
        }
    }

    /// Sends the step of a resynchronisation that the machine was told of.
    pub(super) fn ship_step(&mut self, seq: Seq) {
        let step = self.copying.step.take().expect("a step is shipped while it is told");
        // Answers come in the order of their questions, so no step needs to name its item.
        let element = StreamElement::Item { item: ItemKey::default(), body: step.body };
        let payload = match step.payload.len() {
            ..=COPIED_BYTES_MAX => FramePayload::Copied(&step.payload),
            len => FramePayload::Lent(BufferLender::Copy, step.payload, 0..len),
        };
        self.shipping.send_element(seq, element, payload, &mut self.peer);
    }

    /// Gives the lenders their buffers back.
    pub(super) fn give_back(&mut self, returned: ReturnedBuffers) {
        for (lender, buffer) in returned {
            match lender {
                BufferLender::Mount(root) => {
                    self.sessions[usize::from(root)].files().give_back(buffer)
                }
                BufferLender::Copy => {
                    buffer.into_iter().for_each(|buffer| self.copying.give_back(buffer))
                }
            }
        }
    }
}
