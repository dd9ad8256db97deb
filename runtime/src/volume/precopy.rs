//! The thread and the connection of a *pre-copy*, which fills a mirror's next secondary while the
//! present one stays in sync. That node connects to the ordinary data port, once for each pass.

use std::{
    io,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    task::Waker,
    time::Duration,
};

use havre_core::{
    ids::Seq,
    replication::{
        source::PassReport,
        stream::{StreamElement, StreamHello, StreamMessage as _, ToSource, ToTarget, split_frame},
    },
    time::Instant,
};
use havre_replication::{
    ReplicationError,
    driver::{PassLink, SourceLink},
};
use rustix::event::{Timespec, poll};
use rustls::pki_types::ServerName;

use super::{helper::HelperThread, listener::TargetConnection, stream::StreamConnection};

/// The time within which the next secondary must connect. It first measures its own files.
const CONNECT_LIMIT: Duration = Duration::from_secs(30);
/// The longest wait before a pass looks at its timeouts, and at whether it was cancelled.
const WAIT_MAX: Duration = Duration::from_millis(50);

type PassResult = Result<(), ReplicationError>;
type GreetedConnection = (StreamConnection, StreamHello);
/// The state of a pass. The pass is cancelled when its owner drops this value.
type SharedReport = Arc<Mutex<PassReport>>;

#[derive(Debug)]
pub(super) struct PrecopyTarget {
    pub(super) name: ServerName<'static>,
    pass: SyncSender<GreetedConnection>,
}

impl PrecopyTarget {
    /// Closes the connection unless a pass is waiting for it. The target then tries again.
    pub(super) fn hand_over(&self, connection: StreamConnection, message: ToSource) {
        if let ToSource::Hello(hello) = message
            && connection.client_name() == Some(&self.name)
        {
            drop(self.pass.try_send((connection, hello)));
        }
    }
}

pub struct PrecopyThread {
    /// This field is dropped first, which ends the pass that dropping the thread waits for.
    report: Option<SharedReport>,
    thread: HelperThread<()>,
    clock: fn() -> Instant,
}

impl PrecopyThread {
    pub fn new(clock: fn() -> Instant) -> Self {
        Self {
            report: None,
            thread: HelperThread::new("havre-precopy", Waker::noop().clone()),
            clock,
        }
    }

    /// Runs `pass` as soon as the node with this certificate has connected to `listener`.
    pub fn begin(
        &mut self,
        listener: &mut TargetConnection,
        certificate_name: &str,
        pass: impl FnOnce(PassConnection, StreamHello) -> PassResult + Send + 'static,
    ) {
        let (sender, connections) = sync_channel(1);
        let name = ServerName::try_from(certificate_name.to_owned()).ok();
        listener.precopy = name.map(|name| PrecopyTarget { name, pass: sender });
        let running = Arc::new(Mutex::new(PassReport::Running { bytes: 0 }));
        let report = Arc::downgrade(self.report.insert(running));
        let (clock, port, listening) = (self.clock, listener.port(), listener.listen());
        self.thread.run(move |_| {
            let greeted = listening.and_then(|()| await_target(connections, &report, port));
            let result = greeted.and_then(|(stream, hello)| {
                pass(PassConnection { stream, report: report.clone(), clock }, hello)
            });
            let failed = |error: ReplicationError| PassReport::Failed(error.to_string());
            publish(&report, result.map_or_else(failed, |()| PassReport::Durable));
        });
    }

    pub fn report(&self) -> PassReport {
        // This call only propagates a panic of the thread.
        self.thread.result();
        let read = |it: &SharedReport| it.lock().unwrap_or_else(PoisonError::into_inner).clone();
        self.report.as_ref().map_or_else(|| PassReport::Failed(cancelled().to_string()), read)
    }

    pub fn cancel(&mut self, listener: &mut TargetConnection) {
        (self.report, listener.precopy) = (None, None);
    }
}

fn cancelled() -> ReplicationError {
    ReplicationError::Interrupted("the copy was cancelled".to_owned())
}

fn publish(report: &Weak<Mutex<PassReport>>, value: PassReport) {
    if let Some(report) = report.upgrade() {
        *report.lock().unwrap_or_else(PoisonError::into_inner) = value;
    }
}

fn await_target(
    connections: Receiver<GreetedConnection>,
    report: &Weak<Mutex<PassReport>>,
    port: u16,
) -> Result<GreetedConnection, ReplicationError> {
    let waits = 0..CONNECT_LIMIT.as_millis() / WAIT_MAX.as_millis();
    let mut wanted = waits.take_while(|_| report.strong_count() > 0);
    wanted.find_map(move |_| connections.recv_timeout(WAIT_MAX).ok()).ok_or_else(|| {
        let advice =
            format!("the new node did not connect: allow TCP port {port} between the nodes");
        ReplicationError::Connection { advice, kind: io::ErrorKind::TimedOut }
    })
}

/// The connection of one pass. Nothing is kept for retransmission, because a pass never resumes.
pub struct PassConnection {
    stream: StreamConnection,
    report: Weak<Mutex<PassReport>>,
    clock: fn() -> Instant,
}

impl PassConnection {
    fn take_frame(&mut self) -> Result<Option<ToSource>, ReplicationError> {
        let Some((message, _, used)) = split_frame(self.stream.input())? else { return Ok(None) };
        self.stream.consume(used);
        Ok(Some(message))
    }
}

impl SourceLink for PassConnection {
    fn listen(&mut self) -> Result<(), ReplicationError> {
        Ok(())
    }

    fn send(&mut self, message: &ToTarget) {
        message.encode(0, self.stream.output());
    }

    fn resend(&mut self, _: Seq) {}

    fn release(&mut self, _: Seq) {}

    fn disconnect(&mut self) {
        self.stream.finish();
    }
}

impl PassLink for PassConnection {
    fn now(&self) -> Instant {
        (self.clock)()
    }

    fn ship(&mut self, seq: Seq, element: StreamElement, payload: [&[u8]; 2]) {
        let output = self.stream.output();
        ToTarget::Element { seq, element }.encode(payload[0].len() + payload[1].len(), output);
        payload.iter().for_each(|part| output.extend_from_slice(part));
    }

    fn next_message(&mut self, until: Instant) -> Result<Option<ToSource>, ReplicationError> {
        self.report.upgrade().ok_or_else(cancelled)?;
        if let Some(message) = self.take_frame()? {
            return Ok(Some(message));
        }
        let flushed = self.stream.flush();
        let wait = until.since(self.now()).min(WAIT_MAX);
        if !wait.is_zero() {
            // After a failure, the caller only tries again sooner.
            let _ = poll(&mut [self.stream.awaited()], Timespec::try_from(wait).ok().as_ref());
        }
        let filled = self.stream.fill();
        // A target that has hung up may have sent its reason first.
        match (self.take_frame()?, flushed.and(filled)) {
            (None, Err(error)) => {
                let advice = format!("the connection ended: {error}");
                Err(ReplicationError::Connection { advice, kind: error.kind() })
            }
            (message, _) => Ok(message),
        }
    }

    fn show_progress(&mut self, bytes: u64) {
        publish(&self.report, PassReport::Running { bytes });
    }
}
