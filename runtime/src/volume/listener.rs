//! The target's connection, as a source sees it: a port at which anybody may knock.

use std::{
    io,
    net::{IpAddr, SocketAddr, TcpListener},
    sync::Arc,
    time::Duration,
};

use havre_core::{
    machine::earliest,
    replication::stream::{ToSource, split_frame},
    time::Instant,
};
use havre_replication::ReplicationError;
use rustix::event::{PollFd, PollFlags};

use super::{
    link::{PeerLink, port_in_words},
    stream::{ConnectionSecurity, OutgoingFrame, StreamConnection, connection_in_words},
};
use crate::network::transport::{
    self,
    visitors::{FailedConnections, UnverifiedConnection, must_go},
};

/// Time in which a new connection must have proven itself and said hello.
const HELLO_LIMIT: Duration = Duration::from_secs(10);
/// How often a busy loop looks at connections that have not said hello.
const LOOK_PERIOD: Duration = Duration::from_millis(10);
/// Connections accepted at one look: fewer than may be there, so that each has its chance.
const ACCEPTED_MAX: usize = 16;
/// Connections that may wait to be accepted.
const BACKLOG: i32 = 1024;

/// A connection that has not said hello yet.
#[derive(Debug)]
struct UnidentifiedConnection {
    connection: StreamConnection,
    from: IpAddr,
    until: Instant,
}

/// Listens for the target, and holds its connection.
#[derive(Debug)]
pub struct TargetConnection {
    address: SocketAddr,
    security: ConnectionSecurity,
    listener: Option<TcpListener>,
    pub connection: Option<StreamConnection>,
    outsiders: Vec<UnidentifiedConnection>,
    refusals: FailedConnections,
    /// When connections without a hello are looked at next, if nothing wakes the loop before.
    look_at: Instant,
    /// Where the target is expected.
    expected: SocketAddr,
    /// Why the target was not let in, if that is to be told.
    pub complaint: Option<String>,
}

impl TargetConnection {
    pub fn new(PeerLink { listen: address, peer: expected, security }: PeerLink) -> Self {
        Self {
            address,
            security,
            listener: None,
            connection: None,
            outsiders: Vec::new(),
            refusals: FailedConnections::default(),
            look_at: Instant::ZERO,
            expected,
            complaint: None,
        }
    }

    /// Somebody may be waiting to be let in: the loop was woken.
    pub fn look(&mut self) {
        self.look_at = Instant::ZERO;
    }

    /// Lets the target connect.
    pub fn listen(&mut self) -> Result<(), ReplicationError> {
        if self.listener.is_none() {
            let explain = |error: io::Error| ReplicationError::Connection {
                advice: port_in_words(&error, self.address, "port"),
                kind: error.kind(),
            };
            let listener = transport::listen(self.address, BACKLOG).map_err(explain)?;
            self.listener = Some(listener);
        }
        Ok(())
    }

    pub fn awaited(&self) -> impl Iterator<Item = PollFd<'_>> {
        let listener = self.listener.iter().map(|listener| PollFd::new(listener, PollFlags::IN));
        let outsiders = self.outsiders.iter().map(|outsider| &outsider.connection);
        listener.chain(self.connection.iter().chain(outsiders).map(StreamConnection::awaited))
    }

    pub fn deadline(&self) -> Instant {
        let outsiders = self.outsiders.iter().map(|outsider| outsider.until).min();
        earliest(outsiders, self.refusals.deadline()).unwrap_or(Instant::FAR_FUTURE)
    }

    /// The next message of the target among those that have arrived.
    pub fn message(&mut self) -> Result<Option<ToSource>, ReplicationError> {
        let Some(connection) = &mut self.connection else { return Ok(None) };
        let frame = split_frame(connection.input())?;
        let Some((message, _, used)) = frame else { return Ok(None) };
        connection.consume(used);
        Ok(Some(message))
    }

    /// Where to append frames, if somebody is connected.
    pub fn output(&mut self) -> Option<&mut Vec<u8>> {
        self.connection.as_mut().map(StreamConnection::output)
    }

    pub fn send(&mut self, frame: &Arc<OutgoingFrame>) {
        if let Some(connection) = &mut self.connection {
            connection.send(Arc::clone(frame));
        }
    }

    /// Closes the connection after what was sent, as far as the socket takes it now.
    pub fn disconnect(&mut self) {
        if let Some(mut connection) = self.connection.take() {
            // The other end learns of it one way or the other.
            let _ = connection.flush();
        }
    }

    /// Takes the connection that has proved to be the target's and has said hello, if there is one.
    pub fn receive(&mut self, now: Instant) -> Option<(StreamConnection, ToSource)> {
        if now < self.look_at {
            return None;
        }
        self.look_at = now + LOOK_PERIOD;
        self.accept(now);
        let greeted = if self.outsiders.is_empty() { None } else { self.greet(now) };
        if let Some(refused) = self.refusals.report(now) {
            tracing::warn!(port = self.address.port(), "refused at the data port: {refused}");
        }
        greeted
    }

    fn accept(&mut self, now: Instant) {
        for _ in 0..ACCEPTED_MAX {
            let accepted = self.listener.as_ref().map(TcpListener::accept);
            let Some(Ok((socket, from))) = accepted else { return };
            let from = from.ip();
            let connection =
                StreamConnection::accepted(socket, &self.security).and_then(|mut one| {
                    one.fill()?;
                    Ok(one)
                });
            match connection {
                Ok(connection) => self.admit(UnidentifiedConnection {
                    connection,
                    from,
                    until: now + HELLO_LIMIT,
                }),
                Err(error) => self.refuse(from, &error),
            }
        }
    }

    /// Keeps a new connection; an earlier one may have to make room.
    fn admit(&mut self, outsider: UnidentifiedConnection) {
        let visitor = |one: &UnidentifiedConnection| UnverifiedConnection {
            from: one.from,
            introduces_itself: one.connection.introduces_itself(),
        };
        let present: Vec<UnverifiedConnection> = self.outsiders.iter().map(visitor).collect();
        if let Some(index) = must_go(&present, outsider.from, &[self.expected.ip()]) {
            let gone = self.outsiders.remove(index);
            self.refusals.count(gone.from, "it had to make room for further ones");
        }
        self.outsiders.push(outsider);
    }

    /// Takes the first connection that has said hello from those that wait.
    fn greet(&mut self, now: Instant) -> Option<(StreamConnection, ToSource)> {
        let mut greeted = None;
        let mut kept = Vec::new();
        for mut outsider in std::mem::take(&mut self.outsiders) {
            let connection = &mut outsider.connection;
            let alive = connection.flush().and_then(|()| connection.fill());
            if let Err(error) = alive {
                self.refuse(outsider.from, &error);
                continue;
            }
            let hello = match split_frame::<ToSource>(connection.input()) {
                Ok(Some((message, _, used))) => Some((message, used)),
                Ok(None) => None,
                Err(error) => {
                    self.refusals.count(outsider.from, error);
                    continue;
                }
            };
            match hello {
                Some((message, used)) if greeted.is_none() && connection.is_established() => {
                    connection.consume(used);
                    greeted = Some((outsider.connection, message));
                }
                _ if outsider.until > now => kept.push(outsider),
                _ => self.refusals.count(outsider.from, "it said nothing"),
            }
        }
        self.outsiders = kept;
        greeted
    }

    /// Counts a refused connection. Only a failure of the other node is shown to the administrator:
    /// anybody may scan ports.
    fn refuse(&mut self, from: IpAddr, error: &io::Error) {
        self.refusals.count(from, error);
        let distrust = error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>());
        if distrust && from == self.expected.ip() {
            self.complaint = Some(connection_in_words(error, self.expected));
        }
    }
}

#[cfg(test)]
mod tests;
