//! Diagnostics of the iSCSI target: command counters, and rate-limited log lines about problems.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use havre_core::time::Instant;
use tracing::{info, warn};

use super::{login::LoginRefusal, scsi::ScsiWork, sense::ScsiSense};
use crate::volume::block::BlockOperation;

/// Each kind of problem is logged at most once in this period.
const LOG_PERIOD: Duration = Duration::from_secs(60);
/// An upper bound on the number of kinds of problem.
const KINDS_MAX: usize = 32;

static READS: AtomicU64 = AtomicU64::new(0);
static WRITES: AtomicU64 = AtomicU64::new(0);
static WRITES_THROUGH: AtomicU64 = AtomicU64::new(0);
static FLUSHES: AtomicU64 = AtomicU64::new(0);
static UNMAPS: AtomicU64 = AtomicU64::new(0);
static REFUSED: AtomicU64 = AtomicU64::new(0);

/// The number of commands that have completed, by kind. Each command is counted only once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CommandCounts {
    pub reads: u64,
    pub writes: u64,
    /// Writes with Force Unit Access (FUA).
    pub writes_through: u64,
    pub flushes: u64,
    pub unmaps: u64,
    /// Commands that failed or are not supported. Initiators routinely send a few unsupported
    /// commands.
    pub refused: u64,
}

/// Returns the totals of all targets in this process since the process started.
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

/// A problem to log. It holds no text from an initiator, so that unauthenticated clients cannot
/// write into the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum IscsiTrouble {
    #[error("an iSCSI login was refused: {0}")]
    Login(LoginRefusal),
    #[error("a command to a virtual disk was refused: {0}")]
    Command(ScsiSense),
    #[error("an unsupported iSCSI request was rejected")]
    NotOffered,
    #[error(
        "an iSCSI command was ignored because its sequence number is outside the allowed window"
    )]
    OutOfTurn,
    #[error("an iSCSI connection was closed: a request was longer than the negotiated limit")]
    TooLong,
    #[error("an iSCSI connection was closed: the client did not log in")]
    NotLoggedIn,
    #[error("an iSCSI connection was closed: the initiator stopped in the middle of a command")]
    Stalled,
    #[error("an iSCSI connection ended in the middle of a request, which was dropped")]
    CutOff,
    #[error(
        "an iSCSI connection could not be accepted: check whether the system has run out of \
        sockets or memory"
    )]
    Accept,
}

#[derive(Debug)]
pub(super) struct TroubleLog {
    target: String,
    pub(super) now: Instant,
    /// The problems that were logged recently, each with the time of its log line.
    logged: Vec<(IscsiTrouble, Instant)>,
}

impl TroubleLog {
    pub(super) fn new(target: &str) -> Self {
        Self { target: target.into(), now: Instant::ZERO, logged: Vec::with_capacity(KINDS_MAX) }
    }

    pub(super) fn report(&mut self, trouble: IscsiTrouble) {
        if self.is_new(trouble) {
            warn!(iqn = %self.target, "{trouble}");
        }
    }

    pub(super) fn log_refusal(&mut self, operation_code: u8, sense: ScsiSense) {
        let trouble = IscsiTrouble::Command(sense);
        match sense {
            ScsiSense::Fenced | ScsiSense::Failed | ScsiSense::NoRoom => self.report(trouble),
            // Other refusals are normal, because initiators try commands to find out what a disk
            // supports.
            _ if self.is_new(trouble) => {
                let command = format_args!("{operation_code:#04x}");
                info!(iqn = %self.target, command, "{trouble}");
            }
            _ => {}
        }
    }

    pub(super) fn is_new(&mut self, trouble: IscsiTrouble) -> bool {
        self.logged.retain(|(_, at)| self.now.since(*at) < LOG_PERIOD);
        let is_new = self.logged.iter().all(|(logged, _)| *logged != trouble);
        if is_new {
            self.logged.push((trouble, self.now));
        }
        is_new
    }
}
