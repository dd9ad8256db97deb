//! Simulates the connections of a replication source or target: the stream to the peer, and the
//! application's iSCSI session.

use std::collections::VecDeque;

use havre_core::{
    effect::VolumeRequest,
    ids::{NodeId, Seq},
    replication::{
        stream::{StreamElement, ToSource, ToTarget},
        target::TargetInput,
    },
    time::Instant,
};
use havre_replication::{
    ReplicationError,
    blocks::{
        BlockBuffer, BlockDisks, BlockFault, BlockOperation, BlockRequest, BlockSource,
        BlockSourceHost, BlockTarget, BlockTargetHost, DiskExtent, REQUESTS_MAX,
    },
    driver::{SourceDriver as _, SourceLink, TargetDriver as _, TargetLink},
};

use super::{
    ApplicationCall, CallAnswer, CallId, VolumeAction, VolumeFrame, VolumeInput, image::OpenDisk,
};
use crate::disk::Block;

#[derive(Clone)]
pub struct SimulatedHost {
    pub(super) disk: OpenDisk,
    pub(super) actions: Vec<VolumeAction>,
    /// The queued inputs. On a source they wait for a free request tag. On a target they wait for a
    /// free buffer.
    pub(super) arrived: VecDeque<VolumeInput>,
    pub(super) has_caught_up: bool,
    pub(super) new_signature: Option<u64>,
    /// For a target, the node that is its source.
    peer: NodeId,
    is_connected: bool,
    /// The frames that are kept for retransmission after a reconnection.
    kept: VecDeque<(Seq, VolumeFrame)>,
    /// The pending application calls, indexed by their request tags.
    calls: [Option<CallId>; REQUESTS_MAX],
}

impl SimulatedHost {
    pub(super) fn new(disk: OpenDisk, request: &VolumeRequest) -> Self {
        let peer =
            if let VolumeRequest::Follow { source, .. } = request { *source } else { NodeId(0) };
        let (actions, arrived, kept, calls) = Default::default();
        Self {
            disk,
            actions,
            arrived,
            has_caught_up: false,
            new_signature: None,
            peer,
            is_connected: false,
            kept,
            calls,
        }
    }

    /// Closes the stream and the session, and returns the remaining actions.
    pub(super) fn end(mut self) -> Vec<VolumeAction> {
        let waiting = self.arrived.into_iter().filter_map(|input| match input {
            VolumeInput::Call { id, .. } => Some(id),
            _ => None,
        });
        let open = self.calls.into_iter().flatten().chain(waiting);
        self.actions
            .extend(open.map(|id| VolumeAction::Answer { id, answer: CallAnswer::Refused }));
        self.actions.push(VolumeAction::Disconnect);
        self.actions
    }

    fn send_frame(&mut self, frame: VolumeFrame) {
        if self.is_connected {
            self.actions.push(VolumeAction::Send(frame));
        }
    }

    /// Converts the next queued application call into a request. Returns `None` if no call is
    /// queued or no tag is free.
    fn next_request(&mut self) -> Option<BlockRequest> {
        self.arrived.front()?;
        let tag = self.calls.iter().position(Option::is_none)?;
        let VolumeInput::Call { id, call } = self.arrived.pop_front()? else { return None };
        self.calls[tag] = Some(id);
        let mut buffer = BlockBuffer::new(Block::BYTES);
        let (operation, block) = match call {
            ApplicationCall::Write { block, content, sync } => {
                buffer.copy_from_slice(&content.to_bytes());
                (if sync { BlockOperation::WriteThrough } else { BlockOperation::Write }, block)
            }
            ApplicationCall::Barrier => (BlockOperation::Flush, 0),
            ApplicationCall::Read { block } => (BlockOperation::Read, block),
        };
        let (offset, len) = (block * Block::BYTES as u64, Block::BYTES as u32);
        let extent = DiskExtent { disk: 0, offset, len };
        Some(BlockRequest { tag: tag as u32, operation, extent, buffer })
    }
}

pub(super) fn to_source(source: &mut BlockSource<SimulatedHost>, input: VolumeInput) {
    match input {
        VolumeInput::Frame(VolumeFrame::ToSource(message)) => {
            source.host.is_connected |= matches!(message, ToSource::Hello(_));
            if source.host.is_connected {
                source.receive(message);
            }
        }
        VolumeInput::Disconnected { reason } => {
            source.lose_peer(reason);
            source.run();
        }
        VolumeInput::Call { .. } => source.host.arrived.push_back(input),
        // Ignore `Connected`, because a source waits for the target's `Hello`.
        _ => {}
    }
}

pub(super) fn turn_source(source: &mut BlockSource<SimulatedHost>) {
    source.handle_timeout(source.now);
    while let Some(request) = source.host.next_request() {
        source.submit(request);
    }
    source.go_on_copying();
}

pub(super) fn turn_target(target: &mut BlockTarget<SimulatedHost>) {
    target.report_applied();
    target.handle_timeout(target.now);
    while target.has_room()
        && let Some(input) = target.host.arrived.pop_front()
    {
        let taken = match input {
            VolumeInput::Connected => {
                target.host.is_connected = true;
                target.input(TargetInput::Connected);
                Ok(())
            }
            VolumeInput::Frame(VolumeFrame::ToTarget(message, payload)) => {
                target.take(message, &payload)
            }
            VolumeInput::Disconnected { reason } => Err(ReplicationError::Connection {
                advice: reason,
                kind: std::io::ErrorKind::ConnectionReset,
            }),
            _ => Ok(()),
        };
        if let Err(reason) = taken {
            TargetLink::disconnect(&mut target.host, target.now);
            target.input(TargetInput::Disconnected { reason: reason.to_string() });
        }
        target.report_applied();
    }
    target.input(TargetInput::BatchEnd);
}

impl SourceLink for SimulatedHost {
    fn renew(&mut self) -> Option<u64> {
        self.new_signature.take()
    }

    fn listen(&mut self) -> Result<(), ReplicationError> {
        Ok(())
    }

    fn send(&mut self, message: &ToTarget) {
        match message {
            ToTarget::Element { seq, element } => self.ship(*seq, element.clone(), [&[], &[]]),
            _ => self.send_frame(VolumeFrame::ToTarget(message.clone(), Vec::new())),
        }
    }

    fn resend(&mut self, after: Seq) {
        let frames = self.kept.iter().filter(|(seq, _)| *seq > after);
        self.actions.extend(frames.map(|(_, frame)| VolumeAction::Send(frame.clone())));
    }

    fn release(&mut self, received: Seq) {
        while self.kept.pop_front_if(|(seq, _)| *seq <= received).is_some() {}
    }

    fn disconnect(&mut self) {
        if std::mem::take(&mut self.is_connected) {
            self.actions.push(VolumeAction::Disconnect);
        }
    }
}

impl BlockSourceHost for SimulatedHost {
    fn disks(&self) -> &impl BlockDisks {
        &self.disk
    }

    fn ship(&mut self, seq: Seq, element: StreamElement, payload: [&[u8]; 2]) {
        let frame = VolumeFrame::ToTarget(ToTarget::Element { seq, element }, payload.concat());
        self.kept.push_back((seq, frame.clone()));
        self.send_frame(frame);
    }

    fn complete(&mut self, request: BlockRequest, result: Result<(), BlockFault>) {
        let id = self.calls[request.tag as usize].take().expect("the tag is in use");
        let answer = match (result, request.operation) {
            (Ok(()), BlockOperation::Read) => {
                CallAnswer::Content(Block::from_bytes(&request.buffer))
            }
            (Ok(()), _) => CallAnswer::Done,
            (Err(BlockFault::Fenced), _) => CallAnswer::Refused,
            (Err(BlockFault::NoRoom | BlockFault::Failed), _) => CallAnswer::Failed,
        };
        self.actions.push(VolumeAction::Answer { id, answer });
    }
}

impl TargetLink for SimulatedHost {
    fn renew(&mut self) -> Option<u64> {
        self.new_signature.take()
    }

    fn connect(&mut self, _: Instant) -> Result<(), ReplicationError> {
        self.is_connected = false;
        self.arrived.clear();
        self.actions.push(VolumeAction::Connect { peer: self.peer });
        Ok(())
    }

    fn send(&mut self, message: &ToSource) {
        self.send_frame(VolumeFrame::ToSource(message.clone()));
    }

    fn disconnect(&mut self, _: Instant) {
        self.is_connected = false;
        self.arrived.clear();
        self.actions.push(VolumeAction::Disconnect);
    }
}

impl BlockTargetHost for SimulatedHost {
    fn disks(&self) -> &impl BlockDisks {
        &self.disk
    }

    fn caught_up(&mut self) {
        self.has_caught_up = true;
    }
}
