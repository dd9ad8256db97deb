//! What the target tells about itself: counts of commands, and a log line for what goes wrong.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use havre_core::time::Instant;
use tracing::{info, warn};

use super::{login::LoginRefusal, scsi::ScsiWork, sense::ScsiSense};
use crate::volume::block::BlockOperation;

/// Each kind of trouble is logged once in this time.
const COMPLAINT_PERIOD: Duration = Duration::from_secs(60);
/// More than there are.
const KINDS_MAX: usize = 32;

static READS: AtomicU64 = AtomicU64::new(0);
static WRITES: AtomicU64 = AtomicU64::new(0);
static WRITES_THROUGH: AtomicU64 = AtomicU64::new(0);
static FLUSHES: AtomicU64 = AtomicU64::new(0);
static UNMAPS: AtomicU64 = AtomicU64::new(0);
static REFUSED: AtomicU64 = AtomicU64::new(0);

/// Commands that were answered; none is counted twice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CommandCounts {
    pub reads: u64,
    pub writes: u64,
    /// Writes with FUA.
    pub writes_through: u64,
    pub flushes: u64,
    pub unmaps: u64,
    /// Failed or not offered. Initiators ask for a few things that are not offered.
    pub refused: u64,
}

/// Of all targets of this process, since its start.
pub fn counted() -> CommandCounts {
    CommandCounts {
        reads: READS.load(Relaxed),
        writes: WRITES.load(Relaxed),
        writes_through: WRITES_THROUGH.load(Relaxed),
        flushes: FLUSHES.load(Relaxed),
        unmaps: UNMAPS.load(Relaxed),
        refused: REFUSED.load(Relaxed),
    }
}

pub(super) fn count(outcome: Result<ScsiWork, ScsiSense>) {
    let counter = match outcome {
        Ok(ScsiWork::Answer) => return,
        Ok(ScsiWork::Read | ScsiWork::Verify | ScsiWork::Compare) => &READS,
        Ok(ScsiWork::Write(BlockOperation::WriteThrough)) => &WRITES_THROUGH,
        Ok(ScsiWork::Write(_) | ScsiWork::WriteSame) => &WRITES,
        Ok(ScsiWork::Flush) => &FLUSHES,
        Ok(ScsiWork::Unmap) => &UNMAPS,
        Err(_) => &REFUSED,
    };
    counter.fetch_add(1, Relaxed);
}

/// Holds no text of an initiator, so that strangers cannot write into the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum IscsiTrouble {
    #[error("an iSCSI login was refused: {0}")]
    Login(LoginRefusal),
    #[error("a command to a virtual disk was refused: {0}")]
    Command(ScsiSense),
    #[error("an iSCSI request that is not offered was rejected")]
    NotOffered,
    #[error("an iSCSI command with a number outside the window was ignored")]
    OutOfTurn,
    #[error("an iSCSI connection was closed: a request was longer than was agreed")]
    TooLong,
    #[error("an iSCSI connection was closed: it did not log in")]
    OutOfBandWriter,
    #[error("an iSCSI connection was closed: the initiator stopped in the middle of a command")]
    Stalled,
    #[error("an iSCSI connection ended in the middle of a request, which was dropped")]
    CutOff,
    #[error("an iSCSI connection could not be accepted: look for a lack of sockets or memory")]
    Accept,
}

#[derive(Debug)]
pub(super) struct TroubleLog {
    target: String,
    pub(super) now: Instant,
    /// With the time of its line.
    told: Vec<(IscsiTrouble, Instant)>,
}

impl TroubleLog {
    pub(super) fn new(target: &str) -> Self {
        Self { target: target.into(), now: Instant::ZERO, told: Vec::with_capacity(KINDS_MAX) }
    }

    pub(super) fn tell(&mut self, trouble: IscsiTrouble) {
        if self.is_new(trouble) {
            warn!(iqn = %self.target, "{trouble}");
        }
    }

    pub(super) fn tell_refusal(&mut self, operation_code: u8, sense: ScsiSense) {
        let trouble = IscsiTrouble::Command(sense);
        match sense {
            ScsiSense::Fenced | ScsiSense::Failed | ScsiSense::NoRoom => self.tell(trouble),
            // This is how initiators find out what a disk can do.
            _ if self.is_new(trouble) => {
                let command = format_args!("{operation_code:#04x}");
                info!(iqn = %self.target, command, "{trouble}");
            }
            _ => {}
        }
    }

    pub(super) fn is_new(&mut self, trouble: IscsiTrouble) -> bool {
        self.told.retain(|(_, at)| self.now.since(*at) < COMPLAINT_PERIOD);
        let is_new = self.told.iter().all(|(told, _)| *told != trouble);
        if is_new {
            self.told.push((trouble, self.now));
        }
        is_new
    }
}
