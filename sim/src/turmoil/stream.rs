//! Streams of the data paths over turmoil's TCP: framing, opening, time limits, the end.
//!
//! Segments cross turmoil's network at once and wait where they arrive until the simulated network
//! lets them pass. While too many wait, nothing more is read, so that a blocked stream holds its
//! sender back. The end of a stream waits its turn behind the segments before it.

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

/// Port of the data paths.
pub(super) const STREAM_PORT: u16 = 4_810;
/// How long the kernel is given to open a stream once the way is free.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// How long one frame may wait for room.
const WRITE_LIMIT: Duration = Duration::from_secs(20);
/// Segments that may wait to pass; beyond it the sender is held back.
const WAITING_MAX: usize = 1_024;
/// Bytes read at once.
const READ_BYTES: usize = 64 << 10;

/// News of a stream.
pub(super) enum StreamEvent {
    /// It is established.
    Open(TcpStream, mpsc::UnboundedReceiver<Permit>),
    /// A frame arrived.
    Frame(VolumeFrame),
    /// It is gone, or could not be opened.
    Gone(String),
}

/// Takes the events of all streams, each with the number of its stream.
pub(super) type Events = mpsc::UnboundedSender<(u64, StreamEvent)>;

/// Which frames this end receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamEnd {
    /// The end that listened: frames for a source.
    Source,
    /// The end that connected: frames for a target.
    Target,
}

/// One end of a stream. After it is dropped, what was sent still leaves, but nothing more comes in.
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
    /// Asks first the simulated network and then the kernel for a stream.
    pub(super) fn open(port: &Rc<DaemonPort>, to: HostId, events: Events) -> Self {
        let (id, mut permits) = port.stream();
        port.wish(DaemonRequest::Knock { stream: id, to });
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

    /// Takes a stream that the peer has opened.
    pub(super) fn accepted(
        port: &Rc<DaemonPort>,
        tcp: TcpStream,
        from: IpAddr,
        events: Events,
    ) -> Self {
        let (id, permits) = port.stream();
        let mut stream = Self { id, port: Rc::clone(port), outgoing: None, task: spawn_nothing() };
        stream.stands(tcp, permits, host_of(from), StreamEnd::Source, events);
        stream
    }

    /// The connection is established: begins to send and to receive frames.
    pub(super) fn stands(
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
            // If the sending task has given up, it has reported that itself.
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
            Err(_) => "cannot send: the peer takes nothing".into(),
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
                    self.port.wish(DaemonRequest::Segment { stream: self.id, from: self.peer });
                }
            }
        }
    }

    /// Takes a segment that may pass; an error ends the stream.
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
