//! What the target says to the source of a block volume.

use havre_core::{
    effect::VolumeNews,
    replication::{
        intent::MarkId,
        source::{PeerInput, SourceInput},
        stream::{ItemKey, StreamMessage as _, ToSource},
    },
};

use super::BlockSource;
use crate::block::{
    frame::{key_of, number_in, numbers_in},
    request::{mark_of, place_of},
};

impl BlockSource {
    pub(super) fn take_peer(&mut self) -> bool {
        if let Some((connection, ToSource::Hello(hello))) = self.peer.receive(self.now) {
            self.peer.connection = Some(connection);
            self.input(SourceInput::Peer(PeerInput::Connected(hello)));
        }
        if let Some(reason) = self.peer.complaint.take() {
            self.reports.news.push(VolumeNews::Trouble { reason });
        }
        let Some(connection) = &mut self.peer.connection else { return false };
        let came = connection.fill().map_err(|error| format!("the connection ended: {error}"));
        let is_active = came != Ok(false);
        if let Err(reason) = came.and_then(|_| self.take_messages()) {
            self.lose_peer(reason);
        }
        is_active
    }

    fn take_messages(&mut self) -> Result<(), String> {
        const MALFORMED: &str = "the other node speaks of regions that no disk has";
        while let Some(message) = self.peer.message()? {
            let input = match message {
                ToSource::Hello(hello) => PeerInput::Connected(hello),
                ToSource::Marks { items, everything, last } => {
                    let marks = items.iter().map(|item| self.nearest_mark(item));
                    let marks = marks.chain(everything.then_some(Some(MarkId::EVERYTHING)));
                    PeerInput::Marks { marks: marks.collect::<Option<_>>().ok_or(MALFORMED)?, last }
                }
                ToSource::Ack { received, durable } => PeerInput::Ack { received, durable },
                ToSource::Answer { item, body } if item == key_of(MarkId::EVERYTHING) => {
                    self.survey_answered(numbers_in(&body).ok_or(MALFORMED)?).ok_or(MALFORMED)?;
                    continue;
                }
                ToSource::Answer { item, body } => {
                    let (item, pieces) =
                        number_in(&item.0).zip(number_in(&body)).ok_or(MALFORMED)?;
                    self.copies.answered(MarkId(item), pieces);
                    continue;
                }
                ToSource::Verified(body) => {
                    self.verification.answered(self.now, &body)?;
                    continue;
                }
                // Only the target of a directory asks this.
                ToSource::SizesWanted => return Err(MALFORMED.into()),
                ToSource::Failed { reason } => {
                    let reason = format!("the other node says: {reason}");
                    self.reports.news.push(VolumeNews::Trouble { reason: reason.clone() });
                    return Err(reason);
                }
            };
            self.input(SourceInput::Peer(input));
        }
        self.kept.release(self.machine.received());
        Ok(())
    }

    /// A mark beyond the end stands for the last region: comparing that shows the other size.
    fn nearest_mark(&self, item: &ItemKey) -> Option<MarkId> {
        let (disk, region) = place_of(MarkId(number_in(&item.0)?));
        Some(mark_of(disk, region.min(self.queue.disks().regions(disk).checked_sub(1)?)))
    }

    pub(super) fn tell_marks(&mut self, marks: &[MarkId], cleared: bool) {
        for message in self.machine.marked_messages(marks.iter().copied().map(key_of), cleared) {
            self.peer.output().into_iter().for_each(|output| message.encode(0, output));
        }
    }

    pub(super) fn flush_peer(&mut self) -> bool {
        let sent = self.peer.connection.as_mut().map(|connection| self.kept.send(connection));
        let Some(Err(error)) = sent else { return false };
        self.lose_peer(format!("the connection broke: {error}"));
        true
    }

    fn lose_peer(&mut self, reason: String) {
        self.input(SourceInput::Peer(PeerInput::Gone { reason }));
        self.peer.connection = None;
    }
}
