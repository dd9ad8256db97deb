//! The secondary: carries out the stream at once, and syncs only when it is told to.

use havre_core::{
    ids::Seq,
    replication::{
        item::{MarkedItem, ResyncStep},
        record::ReplicatedChange,
        stream::{ItemKey, StreamElement, ToSource, ToTarget},
    },
};
use havre_replication::{
    files::{
        apply::ChangeApplier, dirty_set::DirtySet, links::under_other_names, resync::ResyncTarget,
    },
    verify::{CopyDifference, repair::prepare_repair},
};

use super::node::FileNode;

pub(super) struct Secondary {
    pub(super) node: FileNode,
    dirty: DirtySet,
    applier: ChangeApplier,
    resync: ResyncTarget,
    /// What it has received and what is durable, while it is connected.
    stream: Option<(Seq, Seq)>,
}

impl Secondary {
    pub(super) fn new(node: FileNode) -> Self {
        let (dirty, applier) = (node.dirty_set(), ChangeApplier::new(node.places(), usize::MAX));
        Self { node, dirty, applier, resync: ResyncTarget::default(), stream: None }
    }

    pub(super) fn mark(&mut self, item: MarkedItem) {
        let mark = self.dirty.id(item);
        self.dirty.persist(&[mark]).expect("the log takes everything");
    }

    pub(super) fn prepare_repair(&mut self, differences: &[CopyDifference]) {
        let failed = prepare_repair(self.applier.places(), &mut self.dirty, differences, "verify");
        let failed = failed.expect("the log takes everything");
        assert!(failed.is_empty(), "the disk works: {failed:?}");
    }

    pub(super) fn sync(&mut self) -> Option<ToSource> {
        let (received, durable) = self.stream.as_mut()?;
        self.node.fs.sync_all();
        *durable = *received;
        Some(ToSource::Ack { received: *received, durable: *durable })
    }

    pub(super) fn receive(&mut self, message: ToTarget, payload: &[u8]) -> Vec<ToSource> {
        match message {
            ToTarget::Accept { after, protocol, .. } => {
                // A daemon syncs what an earlier role or stream has left in the cache.
                self.node.fs.sync_all();
                self.stream = Some((after, after));
                self.applier.unbind_all();
                self.resync = ResyncTarget::new(None, 0, protocol);
                let items: Vec<_> = self.dirty.items().cloned().collect();
                let more =
                    under_other_names(self.applier.places(), &items).expect("it can be read");
                more.into_iter().for_each(|item| self.mark(item));
                let marks = self.dirty.marks();
                let items = marks.iter().filter_map(|mark| self.dirty.item(*mark));
                let items = items.map(|item| ItemKey(item.encode())).collect();
                return vec![ToSource::Marks {
                    items,
                    everything: self.dirty.is_everything(),
                    last: true,
                }];
            }
            _ if self.stream.is_none() => {}
            ToTarget::MarksHeld => self.dirty.clear_all(),
            ToTarget::Marked { items, cleared } => {
                let items = items.iter().map(|item| MarkedItem::decode(&item.0).expect("an item"));
                let marks: Vec<_> = items.map(|item| self.dirty.id(item)).collect();
                if cleared {
                    self.dirty.clear_told(&marks);
                } else {
                    self.dirty.persist_told(&marks).expect("the log takes everything");
                }
            }
            ToTarget::Element { seq, element } => return self.take(seq, &element, payload),
            _ => {}
        }
        Vec::new()
    }

    fn take(&mut self, seq: Seq, element: &StreamElement, payload: &[u8]) -> Vec<ToSource> {
        let answer = match self.carry_out(element, payload) {
            Ok(answer) => answer,
            Err(reason) => {
                self.stream = None;
                return vec![ToSource::Failed { reason }];
            }
        };
        let durable = self.stream.map_or(seq, |(_, durable)| durable);
        self.stream = Some((seq, durable));
        let ack = if element.wants_sync() {
            self.sync()
        } else {
            Some(ToSource::Ack { received: seq, durable })
        };
        answer.into_iter().chain(ack).collect()
    }

    fn carry_out(
        &mut self,
        element: &StreamElement,
        payload: &[u8],
    ) -> Result<Option<ToSource>, String> {
        match element {
            StreamElement::Change { change, .. } => {
                let mut bytes = &change[..];
                while !bytes.is_empty() {
                    let (change, used) = ReplicatedChange::decode(bytes).expect("a change");
                    bytes = &bytes[used..];
                    self.applier.apply(&change, payload).map_err(|error| error.to_string())?;
                }
                self.applier.mark_leftovers(&mut self.dirty).map(|()| None)
            }
            StreamElement::Item { item, body } => {
                let step = ResyncStep::decode(body).expect("a step");
                let answer =
                    self.resync.step(self.applier.places(), &mut self.dirty, &step, payload);
                let answer = answer.map_err(|error| format!("{error}, at {step:?}"))?;
                Ok(answer
                    .map(|answer| ToSource::Answer { item: item.clone(), body: answer.encode() }))
            }
            StreamElement::CaughtUp { .. } => {
                self.node.fs.sync_all();
                self.dirty.resync_ended();
                Ok(None)
            }
            StreamElement::SyncPoint | StreamElement::Verify(_) => Ok(None),
        }
    }
}
