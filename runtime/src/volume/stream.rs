//! A non-blocking TCP connection with TLS 1.3 between the data paths of the two nodes.
//!
//! The poll loop of the module's thread drives the connection. [`StreamConnection::fill`] reads
//! from the socket, and [`StreamConnection::flush`] writes the queued data to it. Everything that
//! is queued between two flushes is sent in one write, and the socket adds no delay
//! (`TCP_NODELAY`). `havre_core::replication::stream` defines the frames. The queue has no limit of
//! its own, because the source (the primary) limits how much data is in transit.
//!
//! Both sides authenticate. A certificate must be signed by the cluster's CA (certificate
//! authority) *and* name the expected node, so that another node of the cluster cannot pose as the
//! peer.

use std::{
    io::{self, BufRead as _, ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use bytes::BytesMut;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
};
use rustls::{
    ClientConnection, ServerConnection,
    pki_types::ServerName,
    server::{ParsedCertificate, ServerConnectionData},
};
use socket2::{Domain, Socket, TcpKeepalive, Type};
use tokio::sync::watch;

use crate::{
    network::transport::tls,
    node::net::PeerAddresses,
    volume::{bandwidth::BandwidthMeter, link::LinkRenewal},
};

mod incoming;
mod outgoing;
#[cfg(test)]
mod tests;

pub use incoming::DIRECT_BYTES_MIN;
use incoming::IncomingBytes;
pub use outgoing::OutgoingFrame;
use outgoing::OutgoingQueue;

/// The maximum number of bytes in one read from the socket.
const READ_BYTES: usize = 128 << 10;
/// [`StreamConnection::fill`] returns after this many bytes, so that the caller processes them
/// while they are still in the CPU's second-level cache.
const FILL_BYTES_MAX: usize = 64 << 10;
/// The most that one call of [`StreamConnection::fill`] can add, including a buffered TLS record.
const FILLED_BYTES_MAX: usize = FILL_BYTES_MAX + READ_BYTES + (16 << 10);
/// The maximum amount of plaintext that is passed to TLS at a time. TLS gets more only after it has
/// written that data to the socket.
const TLS_CHUNK: usize = 128 << 10;
/// The length of the source's TLS records. It is deliberately not a multiple of the page size. With
/// records of 16 KiB, the C library's `memcpy` is 25 times slower on AMD's Zen 3 (measured: 1.6
/// GB/s instead of 40 GB/s). The slowdown occurs when the two buffers of a copy lie a whole number
/// of pages plus a few bytes apart.
const RECORD_BYTES: usize = 15_000;
/// The kernel closes the connection if the peer does not respond for this long.
#[cfg(target_os = "linux")]
const USER_TIMEOUT: Duration = Duration::from_secs(30);

/// How the two data paths authenticate each other.
#[derive(Debug, Clone)]
pub enum ConnectionSecurity {
    /// No authentication or encryption. This is only for tests within one process.
    Plain,
    /// TLS 1.3 with mutual authentication.
    Tls {
        /// This node's certificate and the CAs that it trusts. Each new connection reads them,
        /// because a renewal or a membership change may have replaced them.
        certificates: watch::Receiver<tls::StreamSecurity>,
        /// The name that the peer's certificate must carry.
        peer: ServerName<'static>,
        /// The current addresses of the peer, if its address can change.
        whereabouts: PeerAddresses,
        renewal: LinkRenewal,
        /// Counts the bytes of the connections.
        meter: Option<Arc<BandwidthMeter>>,
    },
}

impl ConnectionSecurity {
    /// Returns the address at which to try the peer, whose configured address is `expected`.
    fn find(&self, expected: SocketAddr) -> SocketAddr {
        match self {
            Self::Plain => expected,
            Self::Tls { whereabouts, .. } => whereabouts.next(expected),
        }
    }

    fn meter(&self) -> Arc<BandwidthMeter> {
        match self {
            Self::Tls { meter: Some(meter), .. } => Arc::clone(meter),
            _ => Arc::default(),
        }
    }
}

/// A connection between the two data paths. See the documentation at the top of this file.
#[derive(Debug)]
pub struct StreamConnection {
    socket: TcpStream,
    session: StreamSession,
    connecting: bool,
    /// The buffer for the raw bytes of one read from the socket.
    wire: Vec<u8>,
    input: IncomingBytes,
    output: OutgoingQueue,
    meter: Arc<BandwidthMeter>,
}

#[derive(Debug)]
enum StreamSession {
    Plain,
    Client(Box<ClientConnection>),
    /// `peers` are the acceptable names. Once `verified`, only the client's name is left.
    Server {
        tls: Box<ServerConnection>,
        peers: Vec<ServerName<'static>>,
        verified: bool,
    },
}

impl StreamConnection {
    /// Starts to connect to the source from the local address `from`. The source's address is `to`,
    /// unless it is known to have changed.
    pub fn connect(
        to: SocketAddr,
        from: Option<SocketAddr>,
        security: &ConnectionSecurity,
    ) -> io::Result<Self> {
        let to = security.find(to);
        let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        if let Some(mut from) = from {
            from.set_port(0);
            socket.bind(&from.into())?;
        }
        let connecting = match rustix::net::connect(&socket, &to) {
            Ok(()) => false,
            Err(Errno::INPROGRESS | Errno::WOULDBLOCK) => true,
            Err(error) => return Err(error.into()),
        };
        let session = match security {
            ConnectionSecurity::Plain => StreamSession::Plain,
            ConnectionSecurity::Tls { certificates, peer, .. } => {
                let tls = ClientConnection::new(certificates.borrow().client(), peer.clone())
                    .map_err(io::Error::other)?;
                StreamSession::Client(Box::new(tls))
            }
        };
        Self::new(socket, session, connecting, security.meter())
    }

    /// Takes over a connection that the listening socket accepted.
    pub fn accepted(socket: TcpStream, security: &ConnectionSecurity) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let session = match security {
            ConnectionSecurity::Plain => StreamSession::Plain,
            ConnectionSecurity::Tls { certificates, peer, whereabouts, .. } => {
                // Reject a cloned machine. It has the peer's certificate, so its stream would
                // otherwise replace the real peer's stream.
                if whereabouts.is_refused(socket.peer_addr()?.ip()) {
                    return Err(io::Error::other("a second machine claims to be the other node"));
                }
                let mut server = Arc::unwrap_or_clone(certificates.borrow().server());
                server.max_fragment_size = Some(RECORD_BYTES);
                let tls = ServerConnection::new(Arc::new(server)).map_err(io::Error::other)?;
                StreamSession::Server {
                    tls: Box::new(tls),
                    peers: vec![peer.clone()],
                    verified: false,
                }
            }
        };
        Self::new(socket.into(), session, false, security.meter())
    }

    fn new(
        socket: Socket,
        session: StreamSession,
        connecting: bool,
        meter: Arc<BandwidthMeter>,
    ) -> io::Result<Self> {
        socket.set_tcp_nodelay(true)?;
        let period = Duration::from_secs(5);
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(period).with_interval(period))?;
        #[cfg(target_os = "linux")]
        socket.set_tcp_user_timeout(Some(USER_TIMEOUT))?;
        Ok(Self {
            socket: TcpStream::from(socket),
            session,
            connecting,
            wire: vec![0; READ_BYTES],
            input: IncomingBytes::default(),
            output: OutgoingQueue::default(),
            meter,
        })
    }

    /// Lets the client of a newly accepted connection also be the node with this name.
    pub(super) fn allow(&mut self, name: &ServerName<'static>) {
        if let StreamSession::Server { peers, verified: false, .. } = &mut self.session {
            peers.push(name.clone());
        }
    }

    /// Returns the authenticated name of the client.
    pub(super) fn client_name(&self) -> Option<&ServerName<'static>> {
        match &self.session {
            StreamSession::Server { peers, verified: true, .. } => peers.first(),
            _ => None,
        }
    }

    /// Returns whether the other end is connected and authenticated.
    pub fn is_established(&self) -> bool {
        !self.connecting
            && match &self.session {
                StreamSession::Plain => true,
                StreamSession::Client(tls) => !tls.is_handshaking(),
                StreamSession::Server { verified, .. } => *verified,
            }
    }

    /// Returns whether the other end has started to identify itself. With TLS, the client must have
    /// sent a server name. Arbitrary bytes are not enough.
    pub fn introduces_itself(&self) -> bool {
        match &self.session {
            StreamSession::Plain => !self.input().is_empty(),
            StreamSession::Client(_) => true,
            StreamSession::Server { tls, .. } => tls.server_name().is_some(),
        }
    }

    /// Returns the buffer to which outgoing frames are appended. The next [`flush`](Self::flush)
    /// sends them.
    pub fn output(&mut self) -> &mut Vec<u8> {
        self.output.bytes()
    }

    /// Queues a frame that is shared with its owner, without copying it.
    pub fn send(&mut self, frame: Arc<OutgoingFrame>) {
        self.output.frame(frame);
    }

    /// Returns whether the loop must wait for the socket to become writable.
    pub fn wants_write(&self) -> bool {
        self.connecting
            || match &self.session {
                StreamSession::Plain => !self.output.is_empty(),
                StreamSession::Client(tls) => {
                    tls.wants_write() || (!tls.is_handshaking() && !self.output.is_empty())
                }
                StreamSession::Server { tls, verified, .. } => {
                    tls.wants_write() || (*verified && !self.output.is_empty())
                }
            }
    }

    /// Returns the poll entry for this connection.
    pub fn awaited(&self) -> PollFd<'_> {
        let writing = if self.wants_write() { PollFlags::OUT } else { PollFlags::empty() };
        PollFd::new(&self.socket, PollFlags::IN | writing)
    }

    /// Writes as much of the queued data as the socket accepts now.
    ///
    /// Fails if the connection is lost or the peer is not the expected node.
    pub fn flush(&mut self) -> io::Result<()> {
        if self.connecting && !self.finish_connecting()? {
            return Ok(());
        }
        loop {
            let written = match &mut self.session {
                StreamSession::Plain => {
                    if self.output.is_empty() {
                        break;
                    }
                    let socket = &mut self.socket;
                    let taken =
                        self.output.peek(usize::MAX, |slices| socket.write_vectored(slices));
                    if let Ok(count) = &taken {
                        self.output.consume(*count);
                    }
                    taken
                }
                StreamSession::Client(tls) => {
                    let ready = !tls.is_handshaking();
                    feed(tls, ready, &mut self.output)?;
                    if !tls.wants_write() {
                        break;
                    }
                    tls.write_tls(&mut self.socket)
                }
                StreamSession::Server { tls, verified, .. } => {
                    feed(tls, *verified, &mut self.output)?;
                    if !tls.wants_write() {
                        break;
                    }
                    tls.write_tls(&mut self.socket)
                }
            };
            match written {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => self.meter.count_sent(count),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn finish_connecting(&mut self) -> io::Result<bool> {
        let mut socket = [PollFd::new(&self.socket, PollFlags::OUT)];
        let has_ended = poll(&mut socket, Some(&Timespec::default())) == Ok(1);
        if let Some(error) = self.socket.take_error()? {
            return Err(error);
        }
        self.connecting = !has_ended;
        Ok(!self.connecting)
    }

    /// Reads the data that is available now, and returns whether there was any.
    ///
    /// Fails if the connection is lost or the peer is not the expected node. A clean close is
    /// reported as `UnexpectedEof`.
    pub fn fill(&mut self) -> io::Result<bool> {
        if self.connecting && !self.finish_connecting()? {
            return Ok(false);
        }
        self.input.compact(FILLED_BYTES_MAX);
        let before = self.input.buffer.len();
        while self.input.buffer.len() - before < FILL_BYTES_MAX {
            let read = self.socket.read(&mut self.wire);
            let wire = &self.wire[..*read.as_ref().unwrap_or(&0)];
            self.meter.count_received(wire.len());
            match &mut self.session {
                StreamSession::Plain => self.input.buffer.extend_from_slice(wire),
                StreamSession::Client(tls) => {
                    let taken = take_wire(tls, wire, &mut self.input.buffer, |_| Ok(()));
                    taken.inspect_err(|_| send_alert(tls, &mut self.socket))?;
                }
                StreamSession::Server { tls, peers, verified } => {
                    let taken = take_wire(tls, wire, &mut self.input.buffer, |tls| {
                        if !*verified && !tls.is_handshaking() {
                            let known = peers.iter().find(|name| verify_peer(tls, name).is_ok());
                            *peers = vec![known.unwrap_or(&peers[0]).clone()];
                            verify_peer(tls, &peers[0])?;
                            *verified = true;
                        }
                        Ok(())
                    });
                    taken.inspect_err(|_| send_alert(tls, &mut self.socket))?;
                }
            }
            match read {
                // The stream has ended or failed. First deliver the data that arrived earlier. The
                // next call reports the end.
                Ok(0) | Err(_) if self.input.buffer.len() > before => break,
                Ok(0) => {
                    let text = "the other node closed the connection";
                    return Err(io::Error::new(ErrorKind::UnexpectedEof, text));
                }
                // A short read means that the socket is empty, so another read is unnecessary.
                Ok(count) if count < READ_BYTES => break,
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(self.input.buffer.len() > before)
    }

    /// Sends the queued data and signals the end of the stream. The caller must keep the connection
    /// and call [`discard`](Self::discard) until `discard` fails. Closing the socket immediately
    /// would make the kernel drop data that the other end has not read yet.
    pub fn finish(&mut self) {
        // Flush first, because the other end reads nothing after the close notification. Errors are
        // ignored, because the connection is being closed anyway.
        let _ = self.flush();
        match &mut self.session {
            StreamSession::Plain => {}
            StreamSession::Client(tls) => tls.send_close_notify(),
            StreamSession::Server { tls, .. } => tls.send_close_notify(),
        }
        let _ = self.flush();
        let _ = self.socket.shutdown(std::net::Shutdown::Write);
    }

    /// Reads the available data and discards it.
    pub fn discard(&mut self) -> io::Result<()> {
        self.fill()?;
        self.consume(self.input().len());
        Ok(())
    }

    /// Returns the received bytes that have not been consumed.
    pub fn input(&self) -> &[u8] {
        self.input.pending()
    }

    /// Lends the input buffer to the caller, with the range that holds [`input`](Self::input).
    pub fn lend_input(&mut self) -> (BytesMut, Range<usize>) {
        let IncomingBytes { buffer, start } = std::mem::take(&mut self.input);
        let arrived = start..buffer.len();
        (buffer, arrived)
    }

    /// Takes back the buffer from [`lend_input`](Self::lend_input), whose bytes before `start` have
    /// been consumed. A connection that is closed meanwhile need not get its buffer back.
    pub fn return_input(&mut self, buffer: BytesMut, start: usize) {
        assert!(self.input.buffer.is_empty(), "nothing is read while the buffer is lent");
        self.input = IncomingBytes { buffer, start };
    }

    /// Continues with another buffer, because the caller keeps the one that it borrowed. `pending`
    /// are the bytes that the caller has not consumed.
    pub fn replace_input(&mut self, buffer: BytesMut, pending: &[u8]) {
        assert!(self.input.buffer.is_empty(), "nothing is read while the buffer is lent");
        self.input = IncomingBytes::copied(pending, buffer, FILLED_BYTES_MAX);
    }

    /// Drops the first `count` bytes of [`input`](Self::input).
    pub fn consume(&mut self, count: usize) {
        self.input.start = (self.input.start + count).min(self.input.buffer.len());
    }
}

/// Explains why a connection to the other node's data path at `peer` failed, and what to do.
pub fn connection_in_words(error: &io::Error, peer: SocketAddr) -> String {
    let inner = error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>());
    match error.kind() {
        _ if inner => tls::explain(error, &format!("the other node ({})", peer.ip())).to_string(),
        io::ErrorKind::ConnectionRefused => format!(
            "{peer} on the primary refuses connections: see `havre log` there, and allow TCP port \
             {} between the nodes",
            peer.port()
        ),
        io::ErrorKind::TimedOut
        | io::ErrorKind::HostUnreachable
        | io::ErrorKind::NetworkUnreachable => format!(
            "{peer} on the primary is not reachable ({error}): if that node is on, allow TCP port \
             {} between the nodes",
            peer.port()
        ),
        _ => format!("{peer}: {error}"),
    }
}

/// Passes plaintext to TLS if TLS has nothing left to write.
fn feed<Data>(
    tls: &mut rustls::ConnectionCommon<Data>,
    ready: bool,
    output: &mut OutgoingQueue,
) -> io::Result<()> {
    if ready && !tls.wants_write() && !output.is_empty() {
        let count = output.peek(TLS_CHUNK, |slices| tls.writer().write_vectored(slices))?;
        output.consume(count);
    }
    Ok(())
}

/// Decrypts bytes from the socket into `input`. `check` is called before any decrypted data is
/// accepted.
fn take_wire<Data>(
    tls: &mut rustls::ConnectionCommon<Data>,
    mut wire: &[u8],
    input: &mut BytesMut,
    mut check: impl FnMut(&rustls::ConnectionCommon<Data>) -> io::Result<()>,
) -> io::Result<()> {
    while !wire.is_empty() {
        // rustls accepts only a few KiB at a time.
        tls.read_tls(&mut wire)?;
        tls.process_new_packets().map_err(io::Error::other)?;
        check(tls)?;
        drain_plain(tls.reader(), input)?;
    }
    Ok(())
}

/// Sends the pending TLS alert, which tells the other end why the connection is closed. It sends
/// only as much as the socket accepts now.
fn send_alert<Data>(tls: &mut rustls::ConnectionCommon<Data>, socket: &mut TcpStream) {
    while tls.wants_write() && tls.write_tls(socket).is_ok_and(|count| count > 0) {}
}

/// Appends the decrypted data to `input`. It copies from the reader's buffer, because `read` would
/// require zeroing the destination first.
fn drain_plain(mut reader: rustls::Reader<'_>, input: &mut BytesMut) -> io::Result<()> {
    loop {
        match reader.fill_buf() {
            Ok([]) => return Ok(()),
            Ok(chunk) => {
                input.extend_from_slice(chunk);
                let len = chunk.len();
                reader.consume(len);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

/// Checks that a client's certificate names the expected node. rustls checks the name only in a
/// server's certificate.
fn verify_peer(
    tls: &rustls::ConnectionCommon<ServerConnectionData>,
    peer: &ServerName<'static>,
) -> io::Result<()> {
    let certificate = tls
        .peer_certificates()
        .and_then(<[_]>::first)
        .ok_or_else(|| io::Error::other("the peer presented no certificate"))?;
    let parsed = ParsedCertificate::try_from(certificate).map_err(io::Error::other)?;
    rustls::client::verify_server_name(&parsed, peer).map_err(io::Error::other)
}
