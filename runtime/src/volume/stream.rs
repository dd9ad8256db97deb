//! One TCP connection between the two data paths, nonblocking, under TLS 1.3.
//!
//! The connection is driven by the poll loop of the module's thread: [`StreamConnection::fill`]
//! takes what the socket has, [`StreamConnection::flush`] gives it what was queued. What is queued
//! between two flushes leaves in one write (corked), the socket itself never delays
//! (`TCP_NODELAY`). Frames are those of `havre_core::replication::stream`; how much may be queued
//! is bounded by the source's window.
//!
//! Both sides authenticate: the certificate must be signed by the cluster's own authority *and*
//! name the node that is expected, so that another node of the cluster cannot take a peer's place.

use std::{
    io::{self, BufRead as _, ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    ops::Range,
    sync::Arc,
    time::Duration,
};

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

use crate::{network::transport::tls, node::net::PeerAddresses};

mod outgoing;
#[cfg(test)]
mod tests;

pub use outgoing::OutgoingFrame;
use outgoing::OutgoingQueue;

/// Bytes read from the socket in one go.
const READ_BYTES: usize = 128 << 10;
/// Bytes after which one [`StreamConnection::fill`] ends: they are used while the processor's
/// second cache has them.
const FILL_BYTES_MAX: usize = 64 << 10;
/// Plain bytes handed to TLS before it must have written them.
const TLS_CHUNK: usize = 128 << 10;
/// Length of the source's TLS records. No multiple of a page: buffers of 16 KiB come to lie a few
/// bytes more than whole pages apart, and between such the C library copies 25 times slower on
/// AMD's Zen 3 (measured: 1.6 against 40 GB/s).
const RECORD_BYTES: usize = 15_000;
/// Silence of the network after which the kernel gives the connection up.
#[cfg(target_os = "linux")]
const USER_TIMEOUT: Duration = Duration::from_secs(30);

/// How the two data paths trust each other.
#[derive(Debug, Clone)]
pub enum ConnectionSecurity {
    /// Not at all: tests within one process only.
    Plain,
    /// TLS 1.3 in both directions.
    Tls {
        /// Presents this node's certificate when it connects.
        client: Arc<rustls::ClientConfig>,
        /// Presents this node's certificate when it is connected to; asks for the peer's.
        server: Arc<rustls::ServerConfig>,
        /// The name that the peer's certificate must carry.
        peer: ServerName<'static>,
        /// Where the peer is by now, if its address may change.
        whereabouts: PeerAddresses,
    },
}

impl ConnectionSecurity {
    /// Where to look for the peer that was expected there.
    fn find(&self, expected: SocketAddr) -> SocketAddr {
        match self {
            Self::Plain => expected,
            Self::Tls { whereabouts, .. } => whereabouts.next(expected),
        }
    }
}

/// One connection; see the module's description.
#[derive(Debug)]
pub struct StreamConnection {
    socket: TcpStream,
    session: StreamSession,
    connecting: bool,
    /// What one read of the socket gave.
    wire: Vec<u8>,
    input: Vec<u8>,
    input_start: usize,
    output: OutgoingQueue,
}

#[derive(Debug)]
enum StreamSession {
    Plain,
    Client(Box<ClientConnection>),
    Server { tls: Box<ServerConnection>, peer: ServerName<'static>, verified: bool },
}

impl StreamConnection {
    /// Begins to connect to the source at `to`, or where it is by now, from the local address
    /// `from`.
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
            ConnectionSecurity::Tls { client, peer, .. } => {
                let tls = ClientConnection::new(Arc::clone(client), peer.clone())
                    .map_err(io::Error::other)?;
                StreamSession::Client(Box::new(tls))
            }
        };
        Self::new(socket, session, connecting)
    }

    /// Takes over a connection that the listening socket accepted.
    pub fn accepted(socket: TcpStream, security: &ConnectionSecurity) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let session = match security {
            ConnectionSecurity::Plain => StreamSession::Plain,
            ConnectionSecurity::Tls { server, peer, whereabouts, .. } => {
                // A clone has the peer's certificate, and its stream would replace the peer's.
                if whereabouts.is_refused(socket.peer_addr()?.ip()) {
                    return Err(io::Error::other("a second machine claims to be the other node"));
                }
                let mut server = rustls::ServerConfig::clone(server);
                server.max_fragment_size = Some(RECORD_BYTES);
                let tls = ServerConnection::new(Arc::new(server)).map_err(io::Error::other)?;
                StreamSession::Server { tls: Box::new(tls), peer: peer.clone(), verified: false }
            }
        };
        Self::new(socket.into(), session, false)
    }

    fn new(socket: Socket, session: StreamSession, connecting: bool) -> io::Result<Self> {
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
            input: Vec::new(),
            input_start: 0,
            output: OutgoingQueue::default(),
        })
    }

    /// Whether the other end is connected and has proven who it is.
    pub fn is_established(&self) -> bool {
        !self.connecting
            && match &self.session {
                StreamSession::Plain => true,
                StreamSession::Client(tls) => !tls.is_handshaking(),
                StreamSession::Server { verified, .. } => *verified,
            }
    }

    /// Whether the other end has begun to identify itself. Under TLS that takes more than some
    /// bytes.
    pub fn introduces_itself(&self) -> bool {
        match &self.session {
            StreamSession::Plain => !self.input().is_empty(),
            StreamSession::Client(_) => true,
            StreamSession::Server { tls, .. } => tls.server_name().is_some(),
        }
    }

    /// Where to append frames that the next [`flush`](Self::flush) sends.
    pub fn output(&mut self) -> &mut Vec<u8> {
        self.output.bytes()
    }

    /// Appends a frame that is kept elsewhere too.
    pub fn send(&mut self, frame: Arc<OutgoingFrame>) {
        self.output.frame(frame);
    }

    /// Whether the loop must wait until the socket takes more.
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

    /// What the loop waits for on this connection's behalf.
    pub fn awaited(&self) -> PollFd<'_> {
        let writing = if self.wants_write() { PollFlags::OUT } else { PollFlags::empty() };
        PollFd::new(&self.socket, PollFlags::IN | writing)
    }

    /// Gives the socket what it takes now.
    ///
    /// Fails if the connection is gone or the peer is not who it must be.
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
                Ok(_) => {}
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

    /// Takes what the socket has now; says whether anything came.
    ///
    /// Fails if the connection is gone (an orderly end is `UnexpectedEof`) or the peer is not who
    /// it must be.
    pub fn fill(&mut self) -> io::Result<bool> {
        if self.connecting && !self.finish_connecting()? {
            return Ok(false);
        }
        if self.input_start > 0 {
            self.input.drain(..self.input_start);
            self.input_start = 0;
        }
        let before = self.input.len();
        while self.input.len() - before < FILL_BYTES_MAX {
            let read = self.socket.read(&mut self.wire);
            let wire = &self.wire[..*read.as_ref().unwrap_or(&0)];
            match &mut self.session {
                StreamSession::Plain => self.input.extend_from_slice(wire),
                StreamSession::Client(tls) => {
                    let taken = take_wire(tls, wire, &mut self.input, |_| Ok(()));
                    taken.inspect_err(|_| say_why(tls, &mut self.socket))?;
                }
                StreamSession::Server { tls, peer, verified } => {
                    let taken = take_wire(tls, wire, &mut self.input, |tls| {
                        if !*verified && !tls.is_handshaking() {
                            verify_peer(tls, peer)?;
                            *verified = true;
                        }
                        Ok(())
                    });
                    taken.inspect_err(|_| say_why(tls, &mut self.socket))?;
                }
            }
            match read {
                // What arrived before the end counts: the next call reports the end.
                Ok(0) | Err(_) if self.input.len() > before => break,
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                // The socket is empty: asking again would only say so.
                Ok(count) if count < READ_BYTES => break,
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(self.input.len() > before)
    }

    /// Sends what is queued and says that nothing follows. Keep the connection and
    /// [`discard`](Self::discard) what arrives until that fails: closing it at once would make
    /// the kernel throw away what the other end has not read.
    pub fn finish(&mut self) {
        // Queued bytes go first, because nothing after the notice is read. Failures do not matter:
        // the connection is given up.
        let _ = self.flush();
        match &mut self.session {
            StreamSession::Plain => {}
            StreamSession::Client(tls) => tls.send_close_notify(),
            StreamSession::Server { tls, .. } => tls.send_close_notify(),
        }
        let _ = self.flush();
        let _ = self.socket.shutdown(std::net::Shutdown::Write);
    }

    /// Takes what arrives and forgets it.
    pub fn discard(&mut self) -> io::Result<()> {
        self.fill()?;
        self.consume(self.input().len());
        Ok(())
    }

    /// What arrived and was not consumed.
    pub fn input(&self) -> &[u8] {
        &self.input[self.input_start..]
    }

    /// Lends the buffer, and says where in it [`input`](Self::input) lies.
    pub fn lend_input(&mut self) -> (Vec<u8>, Range<usize>) {
        let arrived = self.input_start..self.input.len();
        (std::mem::take(&mut self.input), arrived)
    }

    /// Takes that buffer back, of whose input `used` bytes are done.
    pub fn return_input(&mut self, input: Vec<u8>, used: usize) {
        assert!(self.input.is_empty(), "nothing is read meanwhile");
        self.input = input;
        self.consume(used);
    }

    /// Drops the first `count` bytes of [`input`](Self::input).
    pub fn consume(&mut self, count: usize) {
        self.input_start = (self.input_start + count).min(self.input.len());
    }
}

/// Why a connection to the other data path at `peer` failed, and what to do.
pub fn connection_in_words(error: &io::Error, peer: SocketAddr) -> String {
    let inner = error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>());
    match error.kind() {
        _ if inner => tls::explain(error, &format!("the other node ({})", peer.ip())).to_string(),
        io::ErrorKind::ConnectionRefused => format!(
            "{peer} on the primary refuses connections: see `havre log` there, and let TCP port {} \
             pass between the nodes",
            peer.port()
        ),
        io::ErrorKind::TimedOut
        | io::ErrorKind::HostUnreachable
        | io::ErrorKind::NetworkUnreachable => format!(
            "{peer} on the primary is not reached ({error}): let TCP port {} pass between the \
             nodes",
            peer.port()
        ),
        _ => format!("{peer}: {error}"),
    }
}

/// Hands plain bytes to TLS if it has nothing left to write.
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

/// Has TLS take what came from the socket; `check` is called before anything is believed.
fn take_wire<Data>(
    tls: &mut rustls::ConnectionCommon<Data>,
    mut wire: &[u8],
    input: &mut Vec<u8>,
    mut check: impl FnMut(&rustls::ConnectionCommon<Data>) -> io::Result<()>,
) -> io::Result<()> {
    while !wire.is_empty() {
        // It takes a few KiB at a time.
        tls.read_tls(&mut wire)?;
        tls.process_new_packets().map_err(io::Error::other)?;
        check(tls)?;
        drain_plain(tls.reader(), input)?;
    }
    Ok(())
}

/// Lets the other end know why this one hangs up, as far as the socket takes it now.
fn say_why<Data>(tls: &mut rustls::ConnectionCommon<Data>, socket: &mut TcpStream) {
    while tls.wants_write() && tls.write_tls(socket).is_ok_and(|count| count > 0) {}
}

/// Copies what was decrypted. Reading into the buffer would clear its memory each time first.
fn drain_plain(mut reader: rustls::Reader<'_>, input: &mut Vec<u8>) -> io::Result<()> {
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

/// Checks that a client's certificate names the expected node: rustls checks that of a server only.
fn verify_peer(
    tls: &rustls::ConnectionCommon<ServerConnectionData>,
    peer: &ServerName<'static>,
) -> io::Result<()> {
    let certificate = tls
        .peer_certificates()
        .and_then(<[_]>::first)
        .ok_or_else(|| io::Error::other("the peer shows no certificate"))?;
    let parsed = ParsedCertificate::try_from(certificate).map_err(io::Error::other)?;
    rustls::client::verify_server_name(&parsed, peer).map_err(io::Error::other)
}
