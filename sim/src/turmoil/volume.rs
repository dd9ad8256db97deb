//! Runs the simulated data path on a turmoil host, as one event loop that replicates over TCP.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    rc::Rc,
};

use ::turmoil::net::{TcpListener, TcpStream};
use havre_core::{ids::NodeId, machine::Out, rng::Rng};
use havre_runtime::node::agent::Inbox;
use tokio::sync::mpsc;

use super::stream::{Events, STREAM_PORT, StreamEnd, StreamEvent, TurmoilStream};
use crate::{
    direct::MODULE,
    net::HostId,
    port::{DaemonPort, DaemonRequest},
    volume::{SimVolume, VolumeAction, VolumeConfig, VolumeInput},
};

/// The data path of one host.
struct HostedVolume {
    port: Rc<DaemonPort>,
    volume: SimVolume,
    out: Out<VolumeAction>,
    inbox: Inbox,
    events: Events,
    stream: Option<TurmoilStream>,
    peer: HostId,
}

/// The event that woke the loop.
enum VolumeWakeup {
    Input(VolumeInput),
    Stream(u64, StreamEvent),
    Accepted(TcpStream, SocketAddr),
    Time,
}

/// Runs the data path until the daemon dies.
pub(super) async fn run(
    port: Rc<DaemonPort>,
    config: VolumeConfig,
    mut inputs: mpsc::UnboundedReceiver<VolumeInput>,
    inbox: Inbox,
) -> anyhow::Result<()> {
    let any = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    let listener = TcpListener::bind((any, STREAM_PORT)).await?;
    let (events, mut volume_event) = mpsc::unbounded_channel();
    let mut volume = SimVolume::new(config, Rng::new(port.birth.secret ^ 1));
    if port.distrusts_cache.get() {
        volume.distrust_cache();
    }
    let peer = port.host.other();
    let mut path = HostedVolume {
        port: Rc::clone(&port),
        volume,
        out: Out::new(),
        inbox,
        events,
        stream: None,
        peer,
    };
    loop {
        let deadline = path.volume.deadline();
        let woken = tokio::select! {
            biased;
            Some(input) = inputs.recv() => VolumeWakeup::Input(input),
            Some((stream, event)) = volume_event.recv() => VolumeWakeup::Stream(stream, event),
            accepted = listener.accept() => {
                let (tcp, from) = accepted?;
                VolumeWakeup::Accepted(tcp, from)
            }
            () = port.volume_alarm.wait(deadline) => VolumeWakeup::Time,
        };
        path.woken(woken);
    }
}

impl HostedVolume {
    fn woken(&mut self, woken: VolumeWakeup) {
        match woken {
            VolumeWakeup::Input(input) => self.input(input),
            VolumeWakeup::Stream(stream, event) => self.stream_event(stream, event),
            VolumeWakeup::Accepted(tcp, from) => {
                let events = self.events.clone();
                // This drops any earlier stream, which the peer has abandoned.
                self.stream = Some(TurmoilStream::accepted(&self.port, tcp, from.ip(), events));
                self.input(VolumeInput::Connected);
            }
            VolumeWakeup::Time => {}
        }
        let now = self.port.now();
        if self.volume.deadline().is_some_and(|deadline| deadline <= now) {
            self.volume.handle_timeout(now, &mut self.out);
            self.perform();
        }
    }

    fn stream_event(&mut self, id: u64, event: StreamEvent) {
        let Some(stream) = self.stream.as_mut().filter(|stream| stream.id == id) else { return };
        match event {
            StreamEvent::Open(tcp, permits) => {
                stream.start_io(tcp, permits, self.peer, StreamEnd::Target, self.events.clone());
                self.input(VolumeInput::Connected);
            }
            StreamEvent::Frame(frame) => self.input(VolumeInput::Frame(frame)),
            StreamEvent::Gone(reason) => {
                self.stream = None;
                self.input(VolumeInput::Disconnected { reason });
            }
        }
    }

    fn input(&mut self, input: VolumeInput) {
        self.volume.handle(self.port.now(), input, &mut self.out);
        self.port.distrusts_cache.set(self.volume.distrusts_cache());
        self.perform();
    }

    fn perform(&mut self) {
        let actions: Vec<VolumeAction> = self.out.drain().collect();
        for action in actions {
            match action {
                VolumeAction::Disk { id, op } => {
                    self.port.queue_request(DaemonRequest::Disk { id, op })
                }
                VolumeAction::Connect { peer: NodeId(peer) } => {
                    self.stream = None;
                    let to = HostId(peer as u8);
                    self.stream = Some(TurmoilStream::open(&self.port, to, self.events.clone()));
                }
                VolumeAction::Send(frame) => {
                    if let Some(stream) = &self.stream {
                        stream.send(&frame);
                    }
                }
                VolumeAction::Disconnect => self.stream = None,
                VolumeAction::Answer { id, answer } => {
                    self.port.queue_request(DaemonRequest::Called { id, answer });
                }
                VolumeAction::Completed { op, outcome } => self.port.completed(op, outcome),
                VolumeAction::Event(event) => {
                    self.port.queue_request(DaemonRequest::Told(event.clone()));
                    self.inbox.volume_event(MODULE, event);
                }
            }
        }
    }
}
