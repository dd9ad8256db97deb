//! The connection from the target (the secondary) to the source (the primary). This file opens the
//! connection, uses it and closes it cleanly.

use std::{io, time::Duration};

use havre_core::{
    machine::earliest,
    replication::stream::{StreamMessage as _, ToSource},
    time::Instant,
};
use havre_replication::ReplicationError;
use rustix::event::PollFd;

use super::{
    link::PeerLink,
    stream::{StreamConnection, connection_in_words},
};

/// The time limit for connecting and for the TLS handshake.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// How long a closing connection is kept open so that its last messages reach the source.
const LEAVE_LIMIT: Duration = Duration::from_secs(2);
/// How long the target's state machine waits for the source to answer. It exceeds `CONNECT_LIMIT`,
/// so that a failed connection is reported with its real cause instead of as a timeout.
pub const ANSWER_LIMIT: Duration = CONNECT_LIMIT.saturating_add(LEAVE_LIMIT);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FromSource {
    Nothing,
    /// Both ends have just authenticated each other.
    Established,
    Bytes,
}

/// The connection to the source. If a method fails, its error holds a message for the
/// administrator, and the caller must [drop](Self::drop_connection) the connection.
#[derive(Debug)]
pub struct SourceConnection {
    link: PeerLink,
    pub connection: Option<StreamConnection>,
    connecting: Option<Instant>,
    /// A closing connection whose last messages are still being delivered, and the time at which to
    /// drop it.
    leaving: Option<(StreamConnection, Instant)>,
}

impl SourceConnection {
    pub const fn new(link: PeerLink) -> Self {
        Self { link, connection: None, connecting: None, leaving: None }
    }

    /// Uses the link of the latest membership change for the next connection, if there is a newer
    /// one. Returns the module's new signature in that case.
    pub fn renew(&mut self) -> Option<u64> {
        let (link, signature) = self.link.renewed()?;
        self.link = link;
        Some(signature)
    }

    pub fn connect(&mut self, now: Instant) -> Result<(), ReplicationError> {
        let from = Some(self.link.listen).filter(|from| !from.ip().is_unspecified());
        let made = StreamConnection::connect(self.link.peer, from, &self.link.security);
        self.connection = Some(made.map_err(|error| failure(&error, self.link.peer))?);
        self.connecting = Some(now + CONNECT_LIMIT);
        Ok(())
    }

    /// Closes the connection after the queued messages have been sent.
    pub fn disconnect(&mut self, now: Instant) {
        self.connecting = None;
        if let Some(mut connection) = self.connection.take() {
            connection.finish();
            self.leaving = Some((connection, now + LEAVE_LIMIT));
        }
    }

    pub fn drop_connection(&mut self) {
        (self.connection, self.connecting) = (None, None);
    }

    pub fn send(&mut self, message: &ToSource) {
        if let Some(connection) = &mut self.connection {
            message.encode(0, connection.output());
        }
    }

    pub fn flush(&mut self) -> Result<(), ReplicationError> {
        let flushed = self.connection.as_mut().map_or(Ok(()), StreamConnection::flush);
        flushed.map_err(|error| failure(&error, self.link.peer))
    }

    /// Reads the data that is available on the socket.
    pub fn receive(&mut self, now: Instant) -> Result<FromSource, ReplicationError> {
        self.leaving.take_if(|(connection, until)| connection.discard().is_err() || *until <= now);
        let explain = |error: io::Error| failure(&error, self.link.peer);
        if self.connecting.is_some_and(|until| until <= now) {
            return Err(explain(io::ErrorKind::TimedOut.into()));
        }
        let Some(connection) = &mut self.connection else { return Ok(FromSource::Nothing) };
        let came = connection.flush().and_then(|()| connection.fill()).map_err(explain)?;
        if self.connecting.take_if(|_| connection.is_established()).is_some() {
            return Ok(FromSource::Established);
        }
        Ok(if came { FromSource::Bytes } else { FromSource::Nothing })
    }

    pub fn awaited(&self) -> impl Iterator<Item = PollFd<'_>> {
        let leaving = self.leaving.iter().map(|(connection, _)| connection);
        self.connection.iter().chain(leaving).map(StreamConnection::awaited)
    }

    pub fn deadline(&self) -> Option<Instant> {
        earliest(self.connecting, self.leaving.as_ref().map(|(_, until)| *until))
    }
}

fn failure(error: &io::Error, peer: std::net::SocketAddr) -> ReplicationError {
    ReplicationError::Connection { advice: connection_in_words(error, peer), kind: error.kind() }
}
