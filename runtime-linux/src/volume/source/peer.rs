//! What the target says to a source.

use havre_core::{
    effect::VolumeNews,
    replication::{
        intent::MarkId,
        item::{MarkedItem, StepAnswer},
        record::{PATH_BYTES_MAX, PATH_BYTES_MAX_BEFORE},
        source::{PeerInput, SourceInput},
        stream::{ItemKey, ToSource},
    },
};

use super::SourceDataPath;
use crate::clock;

impl SourceDataPath {
    /// The messages leave together with the next element.
    pub(super) fn tell_marks(&mut self, marks: &[MarkId], cleared: bool) {
        let items = marks.iter().filter_map(|mark| self.table.item(*mark));
        let items = items.map(|item| ItemKey(item.encode()));
        for message in self.machine.marked_messages(items, cleared) {
            self.shipping.send(&message, &mut self.peer);
        }
    }

    pub(super) fn take_peer(&mut self) -> bool {
        let now = clock::now();
        let mut active = false;
        if let Some((connection, message)) = self.peer.receive(now) {
            active = true;
            if let ToSource::Hello(hello) = message {
                self.limit_paths(hello.protocol);
                self.copying.protocol = hello.protocol;
                self.peer.connection = Some(connection);
                self.input(SourceInput::Peer(PeerInput::Connected(hello)));
                self.run();
            }
        }
        if let Some(reason) = self.peer.complaint.take() {
            self.news.push(VolumeNews::Trouble { reason });
        }
        let Some(connection) = &mut self.peer.connection else { return active };
        if !self.cork.listens(now) && !self.machine.awaits_target() && !active {
            return false;
        }
        match connection.fill() {
            Ok(came) => active |= came,
            Err(error) => {
                self.lose_peer(&format!("the connection ended: {error}"));
                self.run();
                return true;
            }
        }
        self.take_messages();
        active
    }

    /// A target that speaks version 1 of the stream takes shorter paths only.
    fn limit_paths(&mut self, protocol: u16) {
        let bytes = if protocol < 2 { PATH_BYTES_MAX_BEFORE } else { PATH_BYTES_MAX };
        self.sessions.iter_mut().for_each(|session| session.limit_paths(bytes));
    }

    fn take_messages(&mut self) {
        while let Some(message) = self.peer.message().transpose() {
            match message {
                Ok(message) => self.take_message(message),
                Err(error) => self.lose_peer(&error),
            }
            self.run();
        }
    }

    fn take_message(&mut self, message: ToSource) {
        let input = match message {
            ToSource::Hello(hello) => PeerInput::Connected(hello),
            ToSource::Marks { items, everything, last } => {
                let mut marks: Vec<MarkId> = Vec::with_capacity(items.len() + 1);
                for item in items {
                    match MarkedItem::decode(&item.0) {
                        Ok(item) => marks.push(self.table.id(item)),
                        Err(error) => return self.lose_peer(&error.to_string()),
                    }
                }
                marks.extend(everything.then_some(MarkId::EVERYTHING));
                self.note_target_marks(&marks);
                PeerInput::Marks { marks, last }
            }
            ToSource::Ack { received, durable } => PeerInput::Ack { received, durable },
            ToSource::Answer { body, .. } => match StepAnswer::decode(&body) {
                Ok(answer) => {
                    // It has carried out all that was sent before the question.
                    self.table.void_hints();
                    return self.copying.answer(answer);
                }
                Err(error) => PeerInput::Gone { reason: error.to_string() },
            },
            ToSource::Verified(body) => match self.verification.answered(clock::now(), &body) {
                Ok(()) => return,
                Err(reason) => PeerInput::Gone { reason },
            },
            ToSource::SizesWanted => return self.copying.measure_directories(),
            ToSource::Failed { reason } => {
                let reason = format!("the other node says: {reason}");
                self.news.push(VolumeNews::Trouble { reason: reason.clone() });
                PeerInput::Gone { reason }
            }
        };
        self.input(SourceInput::Peer(input));
    }

    pub(super) fn lose_peer(&mut self, reason: &str) {
        let reason = reason.to_owned();
        self.input(SourceInput::Peer(PeerInput::Gone { reason }));
        self.peer.connection = None;
    }

    pub(super) fn flush_peer(&mut self) {
        self.cork.flushed();
        let Some(connection) = &mut self.peer.connection else { return };
        if let Err(error) = connection.flush() {
            self.lose_peer(&format!("the connection broke: {error}"));
            self.run();
        }
    }
}
