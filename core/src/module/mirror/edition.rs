//! Recognises a node that was restored from a snapshot of the whole machine.
//!
//! Such a node has an older copy together with the records that fit it, so nothing on the node
//! itself tells. Its peer does: each node has an *edition* in its record, which it raises while
//! data change, and the peer remembers the highest one that it has heard. A node raises its edition
//! only after the peer has echoed it, so a restored node never catches up by itself. Its edition
//! jumps ahead only when a resync has compared everything.

use std::time::Duration;

use super::{
    FollowingProgress, Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose, SecondaryProgress,
    mode::MirrorModeKind,
};
use crate::{
    event::EventKind,
    generation::{CopyState, Editions, Origin, Relation, compare},
    ids::Seq,
    machine::Out,
    module::{
        decide::{Decision, RequestedRole},
        procedure::StopGoal,
        record::RecordChange,
        runner::ModuleKind,
    },
    mutant::{self, Mutant},
    status::WaitReason,
    time::Instant,
};

/// Least time between two editions while data change. It is shorter than the time for which a
/// dirty region is kept, so an edition follows each change before its region is forgotten.
const EDITION_PERIOD: Duration = Duration::from_secs(5);

pub(super) const RESTORED: &str = "this node was restored from a snapshot or backup and has old \
    data: it is resynchronised once the other node runs (if that one waits too: `havre prim -m AM` \
    there; only if no other copy is left: `havre prim --force -m AM` here)";

/// What a node knows of editions beyond its record.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct EditionWatch {
    /// The highest edition that was heard of the peer in this run.
    heard: u64,
    /// The highest edition of this node that the peer has echoed in this run.
    echoed: u64,
    /// The role and the stream position at the last edition of a primary, and its time.
    last: Option<(MirrorModeKind, SecondaryProgress, Seq)>,
    last_at: Instant,
    /// Before this moment a write that has failed is not tried again.
    retry_at: Instant,
    /// The resync under way compares everything.
    pub(super) compares_all: bool,
}

impl Mirror {
    /// What heartbeats say.
    pub(super) fn editions(&self) -> Editions {
        let durable = self.runner.record_writer.durable().editions;
        Editions { own: durable.own, peer: durable.peer.max(self.edition.heard) }
    }

    /// Whether the peer has heard a later edition of this node than its record has.
    pub(super) fn is_restored(&self) -> bool {
        let record = self.runner.record_writer.durable();
        self.edition.echoed > record.editions.own
            && record.lineage.current.is_some()
            && !mutant::active(Mutant::SnapshotNotNoticed)
    }

    /// Whether the peer tells an earlier edition than it has told before.
    pub(super) fn peer_is_restored(&self) -> bool {
        let told = self.summary().map(|summary| summary.editions.map_or(0, |told| told.own));
        told.is_some_and(|told| told < self.editions().peer)
            && !mutant::active(Mutant::SnapshotNotNoticed)
    }

    /// Whether the dirty regions of the two nodes may not cover every difference.
    pub(super) fn must_compare_all(&self) -> bool {
        self.is_restored() || self.peer_is_restored()
    }

    /// Corrects the decision of a waiting node if one of the two nodes was restored.
    pub(super) fn minding_snapshots(&self, decision: Decision) -> Decision {
        let own = &self.runner.record_writer.durable().lineage;
        let speaks = self.summary().is_some_and(|summary| summary.editions.is_some());
        // This copy has writes that the peer has lost.
        let is_ahead = speaks && self.peer_is_restored() && own.copy != CopyState::Inconsistent;
        let peer_has_served = self.summary().is_some_and(|summary| {
            !summary.serving
                && !summary.wanting
                && compare(own, &summary.lineage) == Relation::RemoteNewer
        });
        match decision {
            Decision::Wait(WaitReason::InconsistentCopy) if self.is_restored() => {
                Decision::Wait(WaitReason::Volume(RESTORED.to_owned()))
            }
            // The primary runs on old data. Only an administrator may give this copy up: by
            // `second` here, or by having forced the primary.
            Decision::Follow { generation, quarantine_as } if is_ahead => {
                if quarantine_as.is_some() || self.search.requested == RequestedRole::Second {
                    Decision::Follow { generation, quarantine_as: own.current.or(quarantine_as) }
                } else {
                    Decision::Wait(WaitReason::Diverged)
                }
            }
            Decision::Wait(WaitReason::PeerNotReady) if is_ahead && peer_has_served => {
                Decision::Wait(WaitReason::Diverged)
            }
            decision => decision,
        }
    }

    /// The editions of a pair whose copies have just become equal.
    pub(super) fn editions_in_sync(&mut self) -> RecordChange {
        if self.summary().is_some_and(|summary| summary.editions.is_none()) {
            (self.edition.heard, self.edition.echoed) = (0, 0);
            return RecordChange::ForgetEditions;
        }
        let own = self.editions().own.max(self.edition.echoed);
        RecordChange::Editions(Editions { own, ..self.editions() })
    }

    /// Takes the editions of the peer's latest heartbeat.
    pub(super) fn editions_heard(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let Some(told) = self.peer.summary.as_ref().and_then(|summary| summary.editions) else {
            return;
        };
        let known = self.is_restored();
        self.edition.heard = self.edition.heard.max(told.own);
        self.edition.echoed = self.edition.echoed.max(told.peer);
        if known || !self.is_restored() {
            return;
        }
        self.notify(EventKind::Warning(RESTORED.to_owned()), out);
        let own = &self.runner.record_writer.durable().lineage;
        let forced = own.current.is_some_and(|current| current.origin == Origin::Forced)
            && !own.peer_in_sync;
        let same = self.peer.summary.as_ref().map(|summary| compare(own, &summary.lineage));
        let reason = WaitReason::Volume(RESTORED.to_owned());
        match self.mode {
            MirrorMode::Secondary { data: FollowingProgress::Ready } => {
                let data = FollowingProgress::Detached;
                self.transition(now, MirrorMode::Secondary { data }, reason.into(), out);
            }
            MirrorMode::Acquiring { from, generation, .. }
                if generation.origin != Origin::Forced =>
            {
                out.push(MirrorAction::Quorum(crate::quorum::QuorumInput::Release));
                self.give_up(now, from, reason, out);
            }
            // The snapshot included memory, and the peer has later writes of this generation.
            _ if same == Some(Relation::Same) && !forced && self.link().is_some() => {
                self.fence_to(now, StopGoal::Wait(reason), out);
            }
            _ => {}
        }
    }

    /// Follows every input and every time-out: writes new editions down when that is due.
    pub(super) fn note_editions(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let idle = self.runner.record_writer.pending().next().is_none();
        let speaks = self.summary().is_some_and(|summary| summary.editions.is_some());
        let runs = self.mode.follows() || self.link().is_some();
        if !(idle && speaks && runs && self.settings.procedure_options.replicated)
            || now < self.edition.retry_at
        {
            return;
        }
        let (durable, mut editions) =
            (self.runner.record_writer.durable().editions, self.editions());
        let role = self.link().map(|link| (self.mode.kind(), link, self.activity.position));
        let due = match (role, self.edition.last) {
            // A secondary keeps step with its primary, which knows when data change.
            (None, _) => editions.peer > durable.peer,
            (Some(role), Some(last)) if (role.0, role.1) == (last.0, last.1) => {
                role != last && now >= self.edition.last_at + EDITION_PERIOD
            }
            (Some(_), _) => true,
        };
        if due && self.edition.echoed == durable.own {
            editions.own += 1;
            (self.edition.last, self.edition.last_at) = (role, now);
        } else if due && role.is_none() && self.edition.echoed < durable.own {
            return;
        }
        if editions != durable {
            self.persist(vec![RecordChange::Editions(editions)], MirrorRecordPurpose::Edition, out);
        }
    }

    /// A record of editions could not be written.
    pub(super) fn editions_not_noted(&mut self, now: Instant) {
        self.edition.last = None;
        self.edition.retry_at = now + EDITION_PERIOD;
    }
}
