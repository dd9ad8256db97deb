//! A block volume that is source: carries out the orders of `havre_core::replication::source`.

mod copying;
mod peer;
mod requests;
mod shipping;

use std::sync::Arc;

use anyhow::Result;
use havre_core::{
    effect::{Outcome, VolumeNews},
    generation::Generation,
    ids::{OpId, Seq},
    machine::{Machine as _, Out},
    replication::{
        intent::{BatchId, Intent},
        source::{
            ReplicationSource, RequestTicket, SourceAction, SourceConfig, SourceInput, SourceOrder,
        },
        stream::{StreamMessage as _, ToTarget},
    },
    rng::Rng,
    time::Instant,
};
use rustix::event::PollFd;

use self::{copying::RegionCopies, requests::TakenRequest, shipping::KeptFrames};
use super::{
    BlockBuffer, BlockSettings, DiskAccess, DiskImage, REQUESTS_MAX,
    disks::ModuleDisks,
    port::IscsiPort,
    queue::{DiskQueue, ImageJob},
    request::REGION_BYTES,
    role::RoleReports,
    verification,
    waker::LoopWaker,
    work::DiskWork,
};
use crate::{
    cluster::random,
    iscsi::IscsiPortal,
    verification::{SourceVerification, VerificationStep},
    volume::listener::TargetConnection,
};

#[derive(Debug, Clone, Copy)]
enum SourceJob {
    Apply(RequestTicket),
    Flush(RequestTicket),
    Marks(BatchId),
    Sync,
    Copy { round: u64 },
    Verify { number: u64 },
}

pub(super) struct BlockSource {
    pub(super) machine: ReplicationSource,
    /// The machine's orders, and the room for those that follow from carrying them out.
    out: Out<SourceAction>,
    spare: Out<SourceAction>,
    now: Instant,
    portal: IscsiPortal,
    /// By their tags.
    taken: [Option<TakenRequest>; REQUESTS_MAX],
    peer: TargetConnection,
    kept: KeptFrames,
    copies: RegionCopies,
    verification: SourceVerification,
    queue: DiskQueue<SourceJob>,
    complain_at: Instant,
    /// Reads fail too then: the other node may have newer data.
    pub(super) is_fenced: bool,
    pub(super) reports: RoleReports,
}

impl BlockSource {
    /// Opens the images, and lets initiators in.
    pub(super) fn start(
        settings: &BlockSettings,
        generation: Generation,
        port: &mut IscsiPort,
        waker: &Arc<LoopWaker>,
    ) -> Result<Self> {
        let queue = DiskQueue::start(ModuleDisks::to_serve(settings, generation)?, waker)?;
        let sizes = queue.disks().images().iter().map(DiskImage::size).collect();
        let mut access = DiskAccess::kept_or_drawn(settings, sizes)?;
        let listener = port.serve()?;
        access.portal = listener.local_addr()?;
        let portal = IscsiPortal::new(listener, &access)?;
        access.publish(&settings.notes)?;
        let config =
            SourceConfig::new(settings.module, settings.signature, &settings.rfs, REGION_BYTES);
        let intent = Intent::recovered(queue.disks().marks());
        let rng = Rng::new(u64::from_le_bytes(random()?));
        Ok(Self {
            machine: ReplicationSource::new(config, generation, intent, rng),
            out: Out::new(),
            spare: Out::new(),
            now: (settings.system.clock)(),
            portal,
            taken: Default::default(),
            peer: TargetConnection::new(settings.link.clone()),
            kept: KeptFrames::new(),
            copies: RegionCopies::new(),
            verification: SourceVerification::new(verification::setup(
                settings,
                Arc::clone(queue.disks()),
                waker,
            )),
            queue,
            complain_at: Instant::ZERO,
            is_fenced: false,
            reports: RoleReports::default(),
        })
    }

    pub(super) fn order(&mut self, now: Instant, op: OpId, order: SourceOrder) {
        self.now = now;
        self.is_fenced |= order == SourceOrder::Fence;
        if let SourceOrder::Admit { .. } = order
            && let Err(error) = self.peer.listen()
        {
            return self.reports.finished.push((op, Outcome::Failed(error)));
        }
        self.input(SourceInput::Order { op, order });
    }

    /// Does what can be done now; says whether it did anything.
    pub(super) fn turn(&mut self, now: Instant) -> bool {
        self.now = now;
        let mut active = self.take_peer() | self.portal.receive(now);
        self.machine.handle_timeout(now, &mut self.out);
        self.run();
        while let Some(request) = self.portal.next_request() {
            active = true;
            self.submit(request);
        }
        self.go_on_copying();
        active |= self.go_on_verifying();
        // Before a job that the loop does itself: peer and initiator must not wait for that.
        active |= self.flush_peer() | self.portal.send();
        self.queue.dispatch(now);
        while let Some(job) = self.queue.take_done() {
            active = true;
            self.job_ended(job);
        }
        active | self.flush_peer() | self.portal.send()
    }

    /// What to wait for. Whoever knocks at the data port meanwhile is looked at in the next turn.
    pub(super) fn before_sleep(&mut self) -> impl Iterator<Item = PollFd<'_>> {
        self.peer.look();
        self.portal.awaited().chain(self.peer.awaited())
    }

    pub(super) fn deadline(&self) -> Instant {
        let others = [
            self.machine.deadline(),
            self.portal.deadline(),
            Some(self.queue.deadline()),
            self.verification.deadline(),
        ];
        others.into_iter().flatten().fold(self.peer.deadline(), Instant::min)
    }

    fn go_on_verifying(&mut self) -> bool {
        self.verification.turn(self.now, self.machine.synchronised());
        let mut active = false;
        while let Some(step) = self.verification.next_step() {
            active = true;
            match step {
                VerificationStep::Ship(body) => self.input(SourceInput::Verify(body)),
                VerificationStep::Exact { number, item } => {
                    self.order_disk(Some(SourceJob::Verify { number }), verification::hold(&item));
                }
                VerificationStep::Resync(reason) => {
                    self.input(SourceInput::Marked { marks: Vec::new(), reason });
                }
                VerificationStep::News(news) => self.reports.news.push(news),
            }
        }
        active
    }

    fn tell(&mut self, input: SourceInput) {
        self.machine.handle(self.now, input, &mut self.out);
    }

    fn input(&mut self, input: SourceInput) {
        self.tell(input);
        self.run();
    }

    fn run(&mut self) {
        while !self.out.is_empty() {
            let mut actions = std::mem::replace(&mut self.out, std::mem::take(&mut self.spare));
            actions.drain().for_each(|action| self.act(action));
            self.spare = actions;
        }
    }

    fn act(&mut self, action: SourceAction) {
        match action {
            SourceAction::PersistMarks { batch, marks } => {
                self.tell_marks(&marks, false);
                self.order_disk(Some(SourceJob::Marks(batch)), DiskWork::Mark(marks));
            }
            SourceAction::TellMarks { marks } => self.tell_marks(&marks, false),
            SourceAction::ClearMarks { marks } => {
                self.tell_marks(&marks, true);
                self.order_disk(None, DiskWork::Unmark(marks));
            }
            SourceAction::Apply { ticket } => self.apply(ticket),
            SourceAction::Flush { ticket } => self.flush(ticket),
            SourceAction::Ship { ticket, seq, sync } => self.ship(ticket, seq, sync),
            SourceAction::Complete { ticket, verdict } => self.complete(ticket, verdict),
            SourceAction::SyncAll => self.order_disk(Some(SourceJob::Sync), DiskWork::FlushAll),
            SourceAction::Send(ToTarget::Element { seq, element }) => {
                self.kept.push(seq, element, [&[], &[]]);
            }
            SourceAction::Send(mut message) => {
                if let ToTarget::Progress(progress) = &mut message {
                    *progress = self.whole_progress(*progress);
                }
                if let Some(output) = self.peer.output() {
                    message.encode(0, output);
                }
            }
            // Done by the step that asked for it, which has the bytes.
            SourceAction::ShipItem { .. } => {}
            SourceAction::Resend { after } => self.kept.rewind(after),
            SourceAction::Discard => {
                self.kept.rewind(Seq(u64::MAX));
                self.copies.forget();
            }
            SourceAction::CopyItem { item } => {
                self.copies.begin(self.queue.disks().extent_of(item))
            }
            SourceAction::Enumerate { restart } => self.list_regions(restart),
            SourceAction::Disconnect => self.peer.disconnect(),
            SourceAction::News(mut news) => {
                match &mut news {
                    VolumeNews::CaughtUp { .. } => self.copies.forget(),
                    VolumeNews::Progress(progress) => *progress = self.whole_progress(*progress),
                    _ => {}
                }
                self.reports.news.push(news);
            }
            SourceAction::Finished { op, outcome } => self.reports.finished.push((op, outcome)),
        }
    }

    fn order_disk(&mut self, purpose: Option<SourceJob>, work: DiskWork) {
        self.queue.push(purpose, work, BlockBuffer::default());
    }

    fn job_ended(&mut self, ImageJob { purpose, work, buffer, result }: ImageJob<SourceJob>) {
        let ok = result.is_ok();
        match purpose {
            Some(SourceJob::Apply(ticket)) => self.applied(ticket, buffer, result),
            Some(SourceJob::Flush(ticket)) => self.input(SourceInput::Flushed { ticket, ok }),
            Some(SourceJob::Marks(batch)) => {
                let result = result.map_err(|error| error.to_string());
                self.input(SourceInput::MarksPersisted { batch, result });
            }
            Some(SourceJob::Sync) => self.input(SourceInput::Synced { ok }),
            Some(SourceJob::Copy { round }) => self.copy_was_read(round, &work, buffer, result),
            // No write of that block begins before the queue's next dispatch.
            Some(SourceJob::Verify { number }) => {
                if let Some(body) = self.verification.describe_now(number) {
                    self.input(SourceInput::Verify(body));
                }
            }
            // It goes on serving: a removed image that is still open may be the only copy.
            None => {
                if let Err(error) = result {
                    self.warn(|_| format!("{error}: swap when the other node is SECOND Ready"));
                }
            }
        }
    }
}
