//! Brings the application back after a restore has failed or was interrupted.
//!
//! Each node that the restore has stopped starts the module again. If a node still has the former
//! data, it becomes primary as usual, and the restore has had no effect. Otherwise the restoring
//! node resumes the restore, because no other data are left that could be served.

use std::time::Duration;

use super::{PairView, is_primary};
use crate::{
    effect::ModuleCommand,
    mutant::{self, Mutant},
    status::{Phase, State, WaitReason},
    time::Instant,
};

/// How long the peer gets to start on the former data.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// The pause after a resumption, which may have failed because the repository is unreachable.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// What a node knows about the last restore.
#[derive(Debug, Clone, Copy)]
pub struct RecoveryFacts<'a> {
    pub pair: PairView<'a>,
    /// Whether the job is running, or `None` if its node does not respond.
    pub is_job_running: Option<bool>,
    /// The version of the note that the module must start on this node, if there is one.
    pub restart_note: Option<u64>,
    /// Whether the restore has noted that it replaces the files on this node.
    pub may_resume: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecoveryAction {
    Give(ModuleCommand),
    ForgetRestart,
    /// Begin a job that continues from the marks in the directories.
    Resume,
    ForgetResumption,
}

/// The recovery of one module on one node. It lives as long as the daemon has a note for it.
#[derive(Debug, Clone, Default)]
pub struct RestoreRecovery {
    /// The note for which the module was started. That is done once, because the start may fail.
    started_for: Option<u64>,
    resumes_at: Option<Instant>,
    has_resumed: bool,
}

impl RestoreRecovery {
    /// Returns the next action. Call this every few seconds.
    pub fn next(&mut self, now: Instant, facts: RecoveryFacts<'_>) -> Option<RecoveryAction> {
        let PairView { own, peer } = facts.pair;
        if facts.is_job_running.unwrap_or_else(|| facts.pair.hears_peer()) {
            self.resumes_at = None;
            return None;
        }
        // The note stays until the start is durable, and the module may also still be stopping.
        if own.phase == Phase::Transient {
            return None;
        }
        if facts.restart_note.is_some() {
            let command = match own.state {
                _ if self.started_for == facts.restart_note => None,
                State::Stop => Some(ModuleCommand::Start),
                // A waiting module may still carry out the restore's last command later.
                State::Wait => Some(ModuleCommand::StopStart),
                _ => None,
            };
            self.started_for = facts.restart_note;
            return Some(command.map_or(RecoveryAction::ForgetRestart, RecoveryAction::Give));
        }
        if !facts.may_resume {
            return None;
        }
        if own.phase == Phase::Ready {
            return Some(RecoveryAction::ForgetResumption);
        }
        let can_peer_serve = peer.is_some_and(|peer| {
            let is_refused = peer.wait == Some(WaitReason::NotInSync) || facts.pair.has_diverged();
            is_primary(peer.state) || peer.up_to_date && !is_refused
        });
        // A stopped module stays as it is, because an administrator wants that.
        if own.state == State::Stop || can_peer_serve || mutant::active(Mutant::RestoreNotResumed) {
            self.resumes_at = None;
            return None;
        }
        let pause = if self.has_resumed { RETRY_PAUSE } else { FIRST_PAUSE };
        if now < *self.resumes_at.get_or_insert(now + pause) {
            return None;
        }
        (self.resumes_at, self.has_resumed) = (None, true);
        Some(RecoveryAction::Resume)
    }
}
