//! Accepts the replication connection on the source (the primary). Any host can connect to the
//! port, so the code here must tell the target (the secondary) apart from unauthenticated clients.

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
    precopy::PrecopyTarget,
    stream::{ConnectionSecurity, OutgoingFrame, StreamConnection, connection_in_words},
};
use crate::network::transport::{
    self,
    visitors::{FailedConnections, UnverifiedConnection, must_go},
};

/// The time within which a new connection must authenticate and send its `Hello` message.
const HELLO_LIMIT: Duration = Duration::from_secs(10);
/// A busy loop checks at this interval for new connections and for their `Hello` messages.
const CHECK_PERIOD: Duration = Duration::from_millis(10);
/// The maximum number of connections that one check accepts. It is less than the number of
/// unidentified connections that may stay open. Otherwise, a connection could be evicted in the
/// same check that accepted it.
const ACCEPTED_MAX: usize = 16;
/// The maximum number of connections that may wait to be accepted.
const BACKLOG: i32 = 1024;

/// A connection that has not sent a `Hello` yet.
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
    /// The time of the next check of unidentified connections, unless the loop is woken earlier.
    look_at: Instant,
    /// The address from which the target is expected to connect.
    expected: SocketAddr,
    /// The reason why the target was refused, if it must be reported to the administrator.
    pub complaint: Option<String>,
    /// The next secondary, which uses the same port during a pre-copy.
    pub(super) precopy: Option<PrecopyTarget>,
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
            precopy: None,
        }
    }

    /// Makes the next [`receive`](Self::receive) check for new connections, because a new
    /// connection may be what woke the loop.
    pub fn check_soon(&mut self) {
        self.look_at = Instant::ZERO;
    }

    /// Adopts the link of the latest membership change, if there is a newer one. Returns the
    /// module's new signature in that case.
    pub fn renew(&mut self) -> Option<u64> {
        let (link, signature) = self.renewed()?;
        // A connection that is still open is kept, so that the source's state machine sees its end.
        *self = Self { connection: self.connection.take(), ..Self::new(link) };
        Some(signature)
    }

    /// Starts to accept connections from the target.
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
        let outsiders = self.outsiders.iter().map(|candidate| &candidate.connection);
        listener.chain(self.connection.iter().chain(outsiders).map(StreamConnection::awaited))
    }

    pub fn deadline(&self) -> Instant {
        let outsiders = self.outsiders.iter().map(|candidate| candidate.until).min();
        earliest(outsiders, self.refusals.deadline()).unwrap_or(Instant::FAR_FUTURE)
    }

    /// Returns the next message that has arrived from the target, if there is any.
    pub fn message(&mut self) -> Result<Option<ToSource>, ReplicationError> {
        let Some(connection) = &mut self.connection else { return Ok(None) };
        let frame = split_frame(connection.input())?;
        let Some((message, _, used)) = frame else { return Ok(None) };
        connection.consume(used);
        Ok(Some(message))
    }

    /// Returns the buffer to which outgoing frames are appended, or `None` if the target is not
    /// connected.
    pub fn output(&mut self) -> Option<&mut Vec<u8>> {
        self.connection.as_mut().map(StreamConnection::output)
    }

    pub fn send(&mut self, frame: &Arc<OutgoingFrame>) {
        if let Some(connection) = &mut self.connection {
            connection.send(Arc::clone(frame));
        }
    }

    /// Sends as much of the queued output as the socket accepts now, and closes the connection.
    pub fn disconnect(&mut self) {
        if let Some(mut connection) = self.connection.take() {
            // An error does not matter, because the target notices the closed connection in any
            // case.
            let _ = connection.flush();
        }
    }

    /// Returns the target's new connection and its first message. Returns `None` if no new
    /// connection has both authenticated as the target and sent a message.
    pub fn receive(&mut self, now: Instant) -> Option<(StreamConnection, ToSource)> {
        if now < self.look_at {
            return None;
        }
        self.look_at = now + CHECK_PERIOD;
        self.accept(now);
        let greeted = if self.outsiders.is_empty() { None } else { self.greet(now) };
        if let Some(refused) = self.refusals.report(now) {
            tracing::warn!(port = self.address.port(), "refused at the data port: {refused}");
        }
        let (connection, message) = greeted?;
        match &self.security {
            ConnectionSecurity::Tls { peer, .. } if connection.client_name() != Some(peer) => {
                self.precopy.as_ref()?.hand_over(connection, message);
                None
            }
            _ => Some((connection, message)),
        }
    }

    fn renewed(&self) -> Option<(PeerLink, u64)> {
        let (listen, peer, security) = (self.address, self.expected, self.security.clone());
        PeerLink { listen, peer, security }.renewed()
    }

    pub(super) const fn port(&self) -> u16 {
        self.address.port()
    }

    fn accept(&mut self, now: Instant) {
        for _ in 0..ACCEPTED_MAX {
            let accepted = self.listener.as_ref().map(TcpListener::accept);
            let Some(Ok((socket, from))) = accepted else { return };
            let from = from.ip();
            let connection =
                StreamConnection::accepted(socket, &self.security).and_then(|mut one| {
                    self.precopy.iter().for_each(|target| one.allow(&target.name));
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

    /// Stores a new connection. If there are too many, an earlier connection is evicted.
    fn admit(&mut self, candidate: UnidentifiedConnection) {
        let visitor = |one: &UnidentifiedConnection| UnverifiedConnection {
            from: one.from,
            introduces_itself: one.connection.introduces_itself(),
        };
        let present: Vec<UnverifiedConnection> = self.outsiders.iter().map(visitor).collect();
        if let Some(index) = must_go(&present, candidate.from, &[self.expected.ip()]) {
            let gone = self.outsiders.remove(index);
            self.refusals
                .count(gone.from, "the connection was closed to make room for newer connections");
        }
        self.outsiders.push(candidate);
    }

    /// Removes and returns the first waiting connection that has sent its `Hello`.
    fn greet(&mut self, now: Instant) -> Option<(StreamConnection, ToSource)> {
        let mut greeted = None;
        let mut kept = Vec::new();
        for mut candidate in std::mem::take(&mut self.outsiders) {
            let connection = &mut candidate.connection;
            let alive = connection.flush().and_then(|()| connection.fill());
            if let Err(error) = alive {
                self.refuse(candidate.from, &error);
                continue;
            }
            let hello = match split_frame::<ToSource>(connection.input()) {
                Ok(Some((message, _, used))) => Some((message, used)),
                Ok(None) => None,
                Err(error) => {
                    self.refusals.count(candidate.from, error);
                    continue;
                }
            };
            match hello {
                Some((message, used)) if greeted.is_none() && connection.is_established() => {
                    connection.consume(used);
                    greeted = Some((candidate.connection, message));
                }
                _ if candidate.until > now => kept.push(candidate),
                _ => self.refusals.count(candidate.from, "the client sent no greeting in time"),
            }
        }
        self.outsiders = kept;
        greeted
    }

    /// Counts a refused connection. The administrator is alerted only if the connection came from
    /// the other node, because any host may scan ports.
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
