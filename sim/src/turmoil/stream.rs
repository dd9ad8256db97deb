//! Carries the replication streams over turmoil's TCP. Handles connecting, framing, timeouts and
//! closing.
//!
//! Segments cross turmoil's network without delay, and are queued at the receiver until the
//! simulated network permits their delivery. While the queue is full, the receiver stops reading,
//! so a blocked stream applies backpressure to its sender. The end of a stream is queued behind the
//! earlier segments.

use std::{
    collections::VecDeque,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    time::Duration,
};

use ::turmoil::net::{
    TcpStream,
    tcp::{OwnedReadHalf, OwnedWriteHalf},
};
use anyhow::anyhow;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::mpsc,
    task::JoinHandle,
    time::timeout,
};

use super::{host_of, ip_of};
use crate::{
    net::HostId,
    port::{DaemonPort, DaemonRequest, Permit},
    volume::VolumeFrame,
};

/// The TCP port on which the data paths listen.
pub(super) const STREAM_PORT: u16 = 4_810;
/// The timeout for a TCP connect, counted after the simulated network has permitted the connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// If there is no buffer space, a frame may wait this long to be sent.
const WRITE_LIMIT: Duration = Duration::from_secs(20);
/// The maximum number of queued segments. At this limit, the receiver stops reading.
const WAITING_MAX: usize = 1_024;
/// The size of the read buffer.
const READ_BYTES: usize = 64 << 10;

/// An event on a stream.
pub(super) enum StreamEvent {
    /// The connection is established.
    Open(TcpStream, mpsc::UnboundedReceiver<Permit>),
    /// A frame arrived.
    Frame(VolumeFrame),
    /// The stream was lost or could not be opened, for this reason.
    Gone(String),
}

/// The channel for the events of all streams. Each event comes with the ID of its stream.
pub(super) type Events = mpsc::UnboundedSender<(u64, StreamEvent)>;

/// The replication role of one end of a stream. The role decides which type of frames that end
/// receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamEnd {
    /// The end that accepted the connection. It belongs to the replication source.
    Source,
    /// The end that opened the connection. It belongs to the replication target.
    Target,
}

/// One end of a stream. After it is dropped, queued frames are still sent, but nothing more is
/// received.
pub(super) struct TurmoilStream {
    pub(super) id: u64,
    port: Rc<DaemonPort>,
    outgoing: Option<mpsc::UnboundedSender<Vec<u8>>>,
    task: JoinHandle<()>,
}

impl Drop for TurmoilStream {
    fn drop(&mut self) {
        self.task.abort();
        self.port.leave(self.id);
    }
}

impl TurmoilStream {
    /// Opens a stream. First waits for the simulated network's permission, and then connects over
    /// TCP.
    pub(super) fn open(port: &Rc<DaemonPort>, to: HostId, events: Events) -> Self {
        let (id, mut permits) = port.stream();
        port.queue_request(DaemonRequest::Knock { stream: id, to });
        let task = tokio::task::spawn_local(async move {
            let event = match permits.recv().await {
                Some(Permit::Pass) => {
                    let address = SocketAddr::from((ip_of(to), STREAM_PORT));
                    match timeout(CONNECT_LIMIT, TcpStream::connect(address)).await {
                        Ok(Ok(tcp)) => StreamEvent::Open(tcp, permits),
                        Ok(Err(error)) => StreamEvent::Gone(format!("cannot connect: {error}")),
                        Err(_) => StreamEvent::Gone("cannot connect: no answer".into()),
                    }
                }
                _ => StreamEvent::Gone("cannot connect: the host does not answer".into()),
            };
            let _ = events.send((id, event));
        });
        Self { id, port: Rc::clone(port), outgoing: None, task }
    }

    /// Wraps a connection that the peer has opened.
    pub(super) fn accepted(
        port: &Rc<DaemonPort>,
        tcp: TcpStream,
        from: IpAddr,
        events: Events,
    ) -> Self {
        let (id, permits) = port.stream();
        let mut stream = Self { id, port: Rc::clone(port), outgoing: None, task: spawn_nothing() };
        stream.start_io(tcp, permits, host_of(from), StreamEnd::Source, events);
        stream
    }

    /// Starts sending and receiving frames on an established connection.
    pub(super) fn start_io(
        &mut self,
        tcp: TcpStream,
        permits: mpsc::UnboundedReceiver<Permit>,
        peer: HostId,
        side: StreamEnd,
        events: Events,
    ) {
        let (read, write) = tcp.into_split();
        let (outgoing, frames) = mpsc::unbounded_channel();
        self.outgoing = Some(outgoing);
        tokio::task::spawn_local(send(self.id, write, frames, events.clone()));
        let incoming = Incoming {
            id: self.id,
            port: Rc::clone(&self.port),
            peer,
            side,
            buffer: Vec::new(),
            events,
        };
        self.task = tokio::task::spawn_local(incoming.receive(read, permits));
    }

    /// Sends a frame, if the connection is established.
    pub(super) fn send(&self, frame: &VolumeFrame) {
        if let Some(outgoing) = &self.outgoing {
            // Ignore the error. If the sending task has stopped, it has already reported the
            // reason.
            let _ = outgoing.send(frame.encode());
        }
    }
}

fn spawn_nothing() -> JoinHandle<()> {
    tokio::task::spawn_local(async {})
}

/// Sends frames until the stream is dropped, then closes the connection.
async fn send(
    id: u64,
    mut write: OwnedWriteHalf,
    mut frames: mpsc::UnboundedReceiver<Vec<u8>>,
    events: Events,
) {
    while let Some(frame) = frames.recv().await {
        let reason = match timeout(WRITE_LIMIT, write.write_all(&frame)).await {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => format!("cannot send: {error}"),
            Err(_) => "cannot send: the peer is not reading".into(),
        };
        let _ = events.send((id, StreamEvent::Gone(reason)));
        return;
    }
    let _ = timeout(WRITE_LIMIT, write.shutdown()).await;
}

/// The receiving half of a stream.
struct Incoming {
    id: u64,
    port: Rc<DaemonPort>,
    peer: HostId,
    side: StreamEnd,
    buffer: Vec<u8>,
    events: Events,
}

impl Incoming {
    async fn receive(
        mut self,
        mut read: OwnedReadHalf,
        mut permits: mpsc::UnboundedReceiver<Permit>,
    ) {
        let mut waiting: VecDeque<anyhow::Result<Vec<u8>>> = VecDeque::new();
        let mut ended = false;
        let mut bytes = vec![0; READ_BYTES];
        loop {
            tokio::select! {
                biased;
                permit = permits.recv() => {
                    let passed = match permit {
                        Some(Permit::Pass) => waiting.pop_front(),
                        _ => Some(Err(anyhow!("the connection timed out"))),
                    };
                    let outcome = passed.map_or(Ok(()), |passed| self.pass(passed));
                    if let Err(reason) = outcome {
                        let _ = self.events.send((self.id, StreamEvent::Gone(reason.to_string())));
                        return;
                    }
                }
                read = read.read(&mut bytes), if !ended && waiting.len() < WAITING_MAX => {
                    waiting.push_back(match read {
                        Ok(0) => Err(anyhow!("the connection ended")),
                        Ok(length) => Ok(bytes[..length].to_vec()),
                        Err(error) => Err(anyhow!("the connection broke: {error}")),
                    });
                    ended = matches!(waiting.back(), Some(Err(_)));
                    let segment = DaemonRequest::Segment { stream: self.id, from: self.peer };
                    self.port.queue_request(segment);
                }
            }
        }
    }

    /// Handles a segment that the network has let through: decodes its frames and delivers them. An
    /// error ends the stream.
    fn pass(&mut self, segment: anyhow::Result<Vec<u8>>) -> anyhow::Result<()> {
        self.buffer.extend_from_slice(&segment?);
        loop {
            let decoded = match self.side {
                StreamEnd::Source => VolumeFrame::decode_to_source(&self.buffer),
                StreamEnd::Target => VolumeFrame::decode_to_target(&self.buffer),
            };
            let Some((frame, used)) = decoded? else {
                return Ok(());
            };
            self.buffer.drain(..used);
            let _ = self.events.send((self.id, StreamEvent::Frame(frame)));
        }
    }
}
