//! Receives the target's messages on a source, and flushes the connection to the target.

use havre_core::{
    effect::VolumeEvent,
    replication::{
        record::{PATH_BYTES_MAX, PATH_BYTES_MAX_BEFORE},
        stream::ToSource,
    },
};
use havre_replication::driver::SourceDriver as _;

use super::SourceDataPath;
use crate::daemon::clock;

impl SourceDataPath {
    pub(super) fn take_peer(&mut self) -> bool {
        let now = clock::now();
        let mut active = false;
        if let Some((connection, message)) = self.peer.receive(now) {
            active = true;
            if let ToSource::Hello(hello) = &message {
                self.limit_paths(hello.protocol);
                self.copying.protocol = hello.protocol;
                self.peer.connection = Some(connection);
                self.receive(message);
            }
        }
        if let Some(reason) = self.peer.complaint.take() {
            self.state.reports.events.push(VolumeEvent::Trouble { reason });
        }
        let Some(connection) = &mut self.peer.connection else { return active };
        if !self.cork.listens(now) && !self.state.machine.awaits_target() && !active {
            return false;
        }
        match connection.fill() {
            Ok(came) => active |= came,
            Err(error) => {
                self.lose_peer(format!("the connection ended: {error}"));
                self.run();
                return true;
            }
        }
        self.take_messages();
        active
    }

    /// Limits the length of paths, because a target with stream protocol 1 accepts only shorter
    /// paths.
    fn limit_paths(&mut self, protocol: u16) {
        let bytes = if protocol < 2 { PATH_BYTES_MAX_BEFORE } else { PATH_BYTES_MAX };
        self.sessions.iter_mut().for_each(|session| session.limit_paths(bytes));
    }

    fn take_messages(&mut self) {
        while let Some(message) = self.peer.message().transpose() {
            match message {
                Ok(message) => self.receive(message),
                Err(error) => self.lose_peer(error.to_string()),
            }
        }
        self.run();
    }

    pub(super) fn flush_peer(&mut self) {
        self.cork.flushed();
        let Some(connection) = &mut self.peer.connection else { return };
        if let Err(error) = connection.flush() {
            self.lose_peer(format!("the connection broke: {error}"));
            self.run();
        }
    }
}
