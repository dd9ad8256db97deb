//! One pass of the *pre-copy* of a block volume, which fills a mirror's next secondary. The pass is
//! a second block source that has no initiator, and that only reads the images.

use havre_core::{
    ids::Seq,
    replication::stream::{StreamElement, StreamHello, ToTarget},
    time::Instant,
};
use havre_replication::{
    ReplicationError,
    blocks::{BlockDisks, BlockSource, BlockSourceHost, DiskWork, JobQueue},
    driver::{PassLink as _, PrecopyPass, SourceDriver as _, SourceLink},
};

use super::{
    BlockBuffer, BlockFault, BlockRequest, TRANSFER_BYTES_MAX, disks::ModuleDisks, work::perform,
    workers::EDITION_PERIOD,
};
use crate::volume::precopy::PassConnection;

struct PassHost<'a> {
    link: PassConnection,
    disks: &'a ModuleDisks,
}

/// Runs a pass to the target that has sent `hello`, and returns when the data are durable there.
pub(super) fn run_pass(
    pass: PrecopyPass,
    hello: StreamHello,
    link: PassConnection,
    disks: &ModuleDisks,
) -> Result<(), ReplicationError> {
    let (now, jobs) = (link.now(), JobQueue::new(EDITION_PERIOD));
    let mut source = BlockSource::new(pass.machine(&hello), PassHost { link, disks }, jobs, now);
    let (mut scratch, mut bytes) = (BlockBuffer::new(TRANSFER_BYTES_MAX), 0);
    pass.begin(&mut source, hello)?;
    loop {
        source.go_on_copying();
        let mut until = source.deadline().unwrap_or(Instant::FAR_FUTURE);
        while let Some(mut job) = source.jobs.begin_next(source.now) {
            // The labels and the write-intent log belong to the serving source.
            let result = match job.work {
                DiskWork::Read(_) | DiskWork::Digest { .. } | DiskWork::Survey { .. } => {
                    perform(&mut job, disks, &mut scratch)
                }
                _ => Ok(()),
            };
            source.job_ended(job, result);
            until = Instant::ZERO;
        }
        if PrecopyPass::has_ended(&mut source, |done| bytes = done)? {
            return Ok(());
        }
        source.host.link.show_progress(bytes);
        let message = source.host.link.next_message(until)?;
        source.now = source.host.link.now();
        match message {
            Some(message) => source.receive(message),
            None => _ = source.handle_timeout(source.now),
        }
    }
}

impl SourceLink for PassHost<'_> {
    fn listen(&mut self) -> Result<(), ReplicationError> {
        Ok(())
    }

    fn send(&mut self, message: &ToTarget) {
        self.link.send(message);
    }

    fn resend(&mut self, _: Seq) {}

    fn release(&mut self, _: Seq) {}

    fn disconnect(&mut self) {
        self.link.disconnect();
    }
}

impl BlockSourceHost for PassHost<'_> {
    fn disks(&self) -> &impl BlockDisks {
        self.disks
    }

    fn ship(&mut self, seq: Seq, element: StreamElement, payload: [&[u8]; 2]) {
        self.link.ship(seq, element, payload);
    }

    fn complete(&mut self, _: BlockRequest, _: Result<(), BlockFault>) {}
}
