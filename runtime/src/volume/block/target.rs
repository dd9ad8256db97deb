//! The socket and threads of a block volume in the target role, which is its role on the secondary.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use anyhow::Result;
use havre_core::{
    generation::Generation,
    ids::Seq,
    replication::{
        stream::{ToSource, split_frame},
        target::{ReplicationTarget, TargetConfig, TargetInput},
    },
    time::Instant,
};
use havre_replication::{
    ReplicationError,
    blocks::{BlockDisks, BlockTarget, BlockTargetHost, JobQueue},
    driver::{TargetDriver as _, TargetLink},
};

use super::{
    BlockSettings, DiskExtent,
    disks::ModuleDisks,
    frozen, quarantine, verification,
    waker::LoopWaker,
    workers::{DiskWorkers, EDITION_PERIOD},
};
use crate::volume::{
    dialer::{ANSWER_LIMIT, FromSource, SourceConnection},
    frozen::FrozenKeeper,
    verification::{ExactQuestion, TargetVerification},
};

pub(super) type ServedTarget = BlockTarget<TargetHost>;

pub(super) struct TargetHost {
    pub(super) peer: SourceConnection,
    verification: TargetVerification,
    frozen: Option<FrozenKeeper>,
    /// The verification requests that are waiting for the writes to their block to finish.
    held: BTreeMap<Seq, ExactQuestion>,
    pub(super) workers: DiskWorkers,
    /// The state directory of the volume. It becomes `None` when the first resync is complete.
    notes: Option<PathBuf>,
}

pub(super) fn start(
    settings: &BlockSettings,
    generation: Generation,
    quarantine_as: Option<Generation>,
    waker: &Arc<LoopWaker>,
) -> Result<ServedTarget> {
    let (module, now) = (settings.module, (settings.system.clock)());
    let (link, signature) =
        settings.link.renewed().unwrap_or((settings.link.clone(), settings.signature));
    let config = TargetConfig {
        module,
        signature,
        generation,
        answer_timeout: ANSWER_LIMIT,
        contract: settings.rfs.contract,
    };
    let disks = ModuleDisks::to_follow(settings, generation, quarantine_as)?;
    let workers = DiskWorkers::start(disks, waker)?;
    let setup = verification::setup(settings, Arc::clone(workers.disks()), waker);
    let verification = TargetVerification::new(setup);
    let warnings = verification::before_resync(settings, workers.disks());
    let host = TargetHost {
        peer: SourceConnection::new(link),
        verification,
        frozen: frozen::keeper(settings, waker),
        held: BTreeMap::new(),
        workers,
        notes: Some(settings.notes.clone()),
    };
    let machine = ReplicationTarget::new(config, now);
    let mut target = BlockTarget::new(machine, host, JobQueue::new(EDITION_PERIOD), now);
    warnings.into_iter().for_each(|warning| target.event(warning));
    Ok(target)
}

/// Does all work that is possible without blocking. Returns whether there was any.
pub(super) fn turn(target: &mut ServedTarget, now: Instant) -> bool {
    target.handle_timeout(now);
    while let Some(answer) = target.host.verification.next_answer() {
        target.host.peer.send(&answer);
    }
    target.host.verification.event.take().into_iter().for_each(|event| target.event(event));
    let mut active = exchange(target).unwrap_or_else(|reason| {
        target.host.peer.drop_connection();
        target.input(TargetInput::Disconnected { reason: reason.to_string() });
        true
    });
    let is_consistent = target.is_following();
    let (has_refreshed, warning) =
        frozen::turn(&mut target.host.frozen, &mut target.jobs, now, is_consistent);
    active |= has_refreshed;
    warning.into_iter().for_each(|warning| target.event(warning));
    target.host.workers.dispatch(&mut target.jobs, now);
    while let Some((job, result)) = target.host.workers.take_done() {
        active = true;
        target.job_ended(job, result);
    }
    active | target.report_applied()
}

/// Handles and acknowledges the messages that have arrived. Returns whether there were any.
fn exchange(target: &mut ServedTarget) -> Result<bool, ReplicationError> {
    let mut active = take_frames(target)?;
    if target.has_room() {
        let arrived = target.host.peer.receive(target.now)?;
        if arrived == FromSource::Established {
            target.input(TargetInput::Connected);
        }
        active |= take_frames(target)? || arrived != FromSource::Nothing;
    }
    target.input(TargetInput::BatchEnd);
    target.host.peer.flush().map(|()| active)
}

fn take_frames(target: &mut ServedTarget) -> Result<bool, ReplicationError> {
    let Some(connection) = &mut target.host.peer.connection else { return Ok(false) };
    let ((input, arrived), mut used) = (connection.lend_input(), 0);
    while target.has_room()
        && target.host.peer.connection.is_some()
        && let Some((message, payload, len)) =
            split_frame(&input[arrived.start + used..arrived.end])?
    {
        used += len;
        target.take(message, payload)?;
    }
    if let Some(connection) = &mut target.host.peer.connection {
        connection.return_input(input, arrived.start + used);
    }
    Ok(used > 0)
}

impl TargetLink for TargetHost {
    fn renew(&mut self) -> Option<u64> {
        self.peer.renew()
    }

    fn connect(&mut self, now: Instant) -> Result<(), ReplicationError> {
        self.peer.connect(now)
    }

    fn send(&mut self, message: &ToSource) {
        self.peer.send(message);
    }

    fn disconnect(&mut self, now: Instant) {
        self.peer.disconnect(now);
    }
}

impl BlockTargetHost for TargetHost {
    fn disks(&self) -> &impl BlockDisks {
        &**self.workers.disks()
    }

    fn dirty_regions_handed_over(&mut self) {
        self.workers.disks().dirty_regions_handed_over();
    }

    fn caught_up(&mut self) {
        self.notes.take().iter().for_each(|notes| quarantine::end_duty(notes));
    }

    fn verify(&mut self, seq: Seq, body: &[u8]) -> Result<Option<DiskExtent>, ReplicationError> {
        let Some(question) = self.verification.take(body)? else { return Ok(None) };
        let block = verification::block_of(&question.item);
        self.held.insert(seq, question);
        Ok(Some(block))
    }

    fn answer_held(&mut self, seq: Seq) {
        if let Some(question) = self.held.remove(&seq) {
            self.peer.send(&self.verification.answer_now(question));
        }
    }
}
