//! The sockets and threads of a block volume in the source role, which is its role on the primary.

use std::sync::Arc;

use anyhow::Result;
use havre_core::{
    effect::VolumeEvent,
    generation::Generation,
    ids::Seq,
    replication::{
        intent::Intent,
        source::{PassReport, ReplicationSource, SourceConfig, SourceInput},
        stream::{StreamElement, StreamMessage as _, ToSource, ToTarget},
    },
    rng::Rng,
    time::Instant,
};
use havre_replication::{
    ReplicationError,
    blocks::{BlockDisks, BlockSource, BlockSourceHost, JobQueue, REGION_BYTES},
    driver::{PrecopyPass, PrecopySender, SourceDriver as _, SourceLink},
};
use rustix::event::PollFd;

use super::{
    BlockFault, BlockRequest, BlockSettings, DiskAccess, DiskImage,
    disks::ModuleDisks,
    frozen,
    port::IscsiPort,
    precopy,
    shipping::KeptFrames,
    verification,
    waker::LoopWaker,
    workers::{DiskWorkers, EDITION_PERIOD},
};
use crate::{
    iscsi::IscsiPortal,
    network::cluster::random,
    volume::{
        bandwidth::{self, BandwidthMeter},
        frozen::FrozenKeeper,
        listener::TargetConnection,
        precopy::PrecopyThread,
        traffic::{self, TrafficCounters},
        verification::{SourceVerification, VerificationStep},
    },
};

pub(super) type ServedSource = BlockSource<SourceHost>;

pub(super) struct SourceHost {
    portal: IscsiPortal,
    peer: TargetConnection,
    kept: KeptFrames,
    precopy: PrecopyThread,
    traffic: Arc<TrafficCounters>,
    meter: Arc<BandwidthMeter>,
    verification: SourceVerification,
    frozen: Option<FrozenKeeper>,
    pub(super) workers: DiskWorkers,
}

/// Opens the images and starts to accept initiators.
pub(super) fn start(
    settings: &BlockSettings,
    generation: Generation,
    port: &mut IscsiPort,
    waker: &Arc<LoopWaker>,
) -> Result<ServedSource> {
    let workers = DiskWorkers::start(ModuleDisks::to_serve(settings, generation)?, waker)?;
    let sizes = workers.disks().images().iter().map(DiskImage::size).collect();
    let mut access = DiskAccess::with_reused_or_new_secret(settings, sizes)?;
    let listener = port.serve()?;
    access.portal = listener.local_addr()?;
    let portal = IscsiPortal::new(listener, &access)?;
    access.publish(&settings.notes)?;
    let config =
        SourceConfig::new(settings.module, settings.signature, &settings.rfs, REGION_BYTES);
    let intent = Intent::recovered(workers.disks().dirty_regions());
    let machine =
        ReplicationSource::new(config, generation, intent, Rng::new(u64::from_le_bytes(random()?)));
    let setup = verification::setup(settings, Arc::clone(workers.disks()), waker);
    let host = SourceHost {
        portal,
        peer: TargetConnection::new(settings.link.clone()),
        kept: KeptFrames::new(),
        precopy: PrecopyThread::new(settings.system.clock),
        traffic: traffic::of(settings.module),
        meter: bandwidth::meter_of(settings.module),
        verification: SourceVerification::new(setup),
        frozen: frozen::keeper(settings, waker),
        workers,
    };
    let now = (settings.system.clock)();
    let mut source = BlockSource::new(machine, host, JobQueue::new(EDITION_PERIOD), now);
    source.state().meter.counters = traffic::of(settings.module);
    Ok(source)
}

/// Does all work that is possible without blocking. Returns whether there was any.
pub(super) fn turn(source: &mut ServedSource, now: Instant) -> bool {
    let mut active = take_peer(source) | source.host.portal.receive(now);
    source.handle_timeout(now);
    while let Some(request) = source.host.portal.next_request() {
        active = true;
        source.submit(request);
    }
    source.go_on_copying();
    active |= go_on_verifying(source);
    let (has_refreshed, warning) =
        frozen::turn(&mut source.host.frozen, &mut source.jobs, now, true);
    active |= has_refreshed;
    warning.into_iter().for_each(|warning| source.event(warning));
    // Send before calling `dispatch`, which may run a disk job on this thread. The peer and the
    // initiator must not wait for that job.
    active |= flush_peer(source) | source.host.portal.send();
    source.host.workers.dispatch(&mut source.jobs, now);
    while let Some((job, result)) = source.host.workers.take_done() {
        active = true;
        source.job_ended(job, result);
    }
    active | flush_peer(source) | source.host.portal.send()
}

fn take_peer(source: &mut ServedSource) -> bool {
    if let Some((connection, hello @ ToSource::Hello(_))) = source.host.peer.receive(source.now) {
        source.host.peer.connection = Some(connection);
        source.receive(hello);
    }
    if let Some(reason) = source.host.peer.complaint.take() {
        source.event(VolumeEvent::Trouble { reason });
    }
    let Some(connection) = &mut source.host.peer.connection else { return false };
    let came = connection.fill().map_err(|error| ReplicationError::Connection {
        advice: format!("the connection ended: {error}"),
        kind: error.kind(),
    });
    let is_active = !matches!(came, Ok(false));
    let taken = came.and_then(|_| {
        while let Some(message) = source.host.peer.message()? {
            source.receive(message);
        }
        Ok(())
    });
    if let Err(error) = taken {
        source.lose_peer(error.to_string());
        source.run();
    }
    is_active
}

fn flush_peer(source: &mut ServedSource) -> bool {
    let SourceHost { peer, kept, .. } = &mut source.host;
    let sent = peer.connection.as_mut().map(|connection| kept.send(connection));
    let Some(Err(error)) = sent else { return false };
    source.lose_peer(format!("the connection broke: {error}"));
    source.run();
    true
}

fn go_on_verifying(source: &mut ServedSource) -> bool {
    let stream = source.machine().synchronised();
    source.host.verification.turn(source.now, stream);
    let mut active = false;
    while let Some(step) = source.host.verification.next_step() {
        active = true;
        match step {
            VerificationStep::Ship(body) => source.input(SourceInput::Verify(body)),
            VerificationStep::Exact { number, item } => {
                source.hold(number, verification::block_of(&item));
            }
            VerificationStep::Resync(reason) => {
                source.input(SourceInput::Marked { dirty_regions: Vec::new(), reason });
            }
            VerificationStep::Event(event) => source.event(event),
        }
    }
    active
}

impl SourceHost {
    /// Returns the sockets to poll. A new connection to the replication port is handled in the next
    /// iteration.
    pub(super) fn before_sleep(&mut self) -> impl Iterator<Item = PollFd<'_>> {
        self.peer.check_soon();
        self.portal.awaited().chain(self.peer.awaited())
    }

    pub(super) fn deadline(&self) -> Instant {
        let others = [self.portal.deadline(), self.verification.deadline()];
        others.into_iter().flatten().fold(self.peer.deadline(), Instant::min)
    }
}

impl SourceLink for SourceHost {
    fn listen(&mut self) -> Result<(), ReplicationError> {
        self.peer.listen()
    }

    fn renew(&mut self) -> Option<u64> {
        self.peer.renew()
    }

    fn send(&mut self, message: &ToTarget) {
        if let ToTarget::Element { seq, element } = message {
            self.kept.push(*seq, element.clone(), [&[], &[]]);
        } else if let Some(output) = self.peer.output() {
            message.encode(0, output);
        }
    }

    fn resend(&mut self, after: Seq) {
        self.kept.rewind(after);
    }

    fn release(&mut self, received: Seq) {
        self.kept.release(received);
    }

    fn disconnect(&mut self) {
        self.peer.disconnect();
    }

    fn precopy(&mut self) -> Option<&mut dyn PrecopySender> {
        Some(self)
    }
}

impl PrecopySender for SourceHost {
    fn begin_pass(&mut self, pass: PrecopyPass, certificate_name: &str) {
        let disks = Arc::clone(self.workers.disks());
        self.precopy.begin(&mut self.peer, certificate_name, move |link, hello| {
            precopy::run_pass(pass, hello, link, &disks)
        });
    }

    fn pass_report(&mut self) -> PassReport {
        self.precopy.report()
    }

    fn cancel_pass(&mut self) {
        self.precopy.cancel(&mut self.peer);
    }
}

impl BlockSourceHost for SourceHost {
    fn disks(&self) -> &impl BlockDisks {
        &**self.workers.disks()
    }

    fn ship(&mut self, seq: Seq, element: StreamElement, payload: [&[u8]; 2]) {
        let bytes = payload[0].len() + payload[1].len();
        self.traffic.sent(bytes);
        if matches!(element, StreamElement::Item { .. }) {
            self.meter.count_resync(bytes);
        }
        self.kept.push(seq, element, payload);
    }

    fn complete(&mut self, request: BlockRequest, result: Result<(), BlockFault>) {
        self.portal.complete(request, result);
    }

    fn verified(&mut self, now: Instant, body: &[u8]) -> Result<(), ReplicationError> {
        self.verification.answered(now, body)
    }

    fn describe_held(&mut self, number: u64) -> Option<Vec<u8>> {
        self.verification.describe_now(number)
    }
}
