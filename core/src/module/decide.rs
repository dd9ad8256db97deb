//! Decides what a waiting mirror does next: become primary, follow, or go on waiting. Pure
//! functions.

use crate::{
    generation::{CopyState, Generation, Lineage, Origin, Relation, compare},
    ids::NodeId,
    quorum::policy::PolicyKind,
    status::{Phase, State, WaitReason},
    wire::message::MirrorSummary,
};

/// The role that an administrator requested at the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub enum RequestedRole {
    /// The role follows from the data.
    #[default]
    None,
    Prim {
        /// Also if the copy is half resynchronised.
        force: bool,
    },
    Second,
}

/// Everything the decision depends on.
#[derive(Debug, Clone, Copy)]
pub struct RoleFacts<'a> {
    pub node: NodeId,
    pub peer: NodeId,
    /// Whether files are replicated.
    pub replicated: bool,
    /// What decides when the peer is silent.
    pub policy: PolicyKind,
    /// Digest of the local configuration.
    pub signature: u64,
    /// History of the local copy.
    pub lineage: &'a Lineage,
    /// Whether this node was the last to be primary.
    pub was_primary: bool,
    pub requested: RequestedRole,
    /// The module started a moment ago, and its peer may still be heard.
    pub discovering: bool,
    /// The peer's latest heartbeat, if it is heard.
    pub heard: Option<&'a MirrorSummary>,
    /// The primary went away and `failover="off"` forbids to take over.
    pub failover_off: bool,
    /// This node has just handed its role to the peer.
    pub yielding: bool,
    /// This node has just consented to the peer's becoming primary.
    pub promised: bool,
    /// This node has waited so long that it need not let its peer go first any more: a peer that is
    /// heard but hears nobody never becomes primary.
    pub impatient: bool,
    /// The primary was lost while this copy was in sync, and has not been heard since.
    pub heir: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Go on waiting.
    Wait(WaitReason),
    /// Ask for the right to run.
    Promote(Origin),
    /// Become secondary.
    Follow {
        /// The primary's generation.
        generation: Generation,
        /// Quarantine the files that differ, under the name of this generation. After a split
        /// brain it is the generation that this node gives up; for an initial sync or a forced
        /// primary it is `generation` itself.
        quarantine_as: Option<Generation>,
    },
}

pub fn decide(view: &RoleFacts<'_>) -> Decision {
    use Decision::{Promote, Wait};
    if let Some(summary) = view.heard
        && summary.signature != view.signature
    {
        return Wait(WaitReason::ConfigurationDiffers {
            local: view.signature,
            remote: summary.signature,
        });
    }
    if view.discovering {
        return Wait(WaitReason::Transition);
    }
    let Some(summary) = view.heard else { return without_peer(view) };
    if summary.serving {
        return beside_primary(view, summary);
    }
    match view.requested {
        RequestedRole::Prim { force } => return requested_primary(view, force),
        // The other node cannot become primary: its copy is the older one.
        RequestedRole::Second
            if summary.started
                && summary.phase == Phase::NotReady
                && matches!(standing(view, summary), PrimaryChoice::Mine) => {}
        RequestedRole::Second => return Wait(WaitReason::PeerNotReady),
        RequestedRole::None => {}
    }
    // Even with `failover="off"`, two started nodes decide by their data, as at any start.
    if view.failover_off && !summary.started {
        return Wait(WaitReason::FailoverOff);
    }
    let stuck = view.impatient && summary.phase == Phase::NotReady;
    if view.promised || summary.wanting && !stuck || is_about_to_take_over(view, summary) {
        return Wait(WaitReason::PeerNotReady);
    }
    match standing(view, summary) {
        PrimaryChoice::TheirTurn if stuck && !view.failover_off && !view.yielding => {
            Promote(origin(view))
        }
        PrimaryChoice::Mine if view.yielding => Wait(WaitReason::PeerNotReady),
        PrimaryChoice::Mine => Promote(origin(view)),
        PrimaryChoice::Theirs | PrimaryChoice::TheirTurn if view.failover_off => {
            Wait(WaitReason::FailoverOff)
        }
        PrimaryChoice::Theirs | PrimaryChoice::TheirTurn if view.yielding || summary.started => {
            Wait(WaitReason::PeerNotReady)
        }
        PrimaryChoice::Theirs | PrimaryChoice::TheirTurn => Wait(not_up_to_date(view)),
        PrimaryChoice::Nobody(reason) => Wait(reason),
    }
}

/// Whether the peer is still the secondary of this node's last run. It goes first, because it has
/// every acknowledged write even if this node has come back from a snapshot.
fn is_about_to_take_over(view: &RoleFacts<'_>, summary: &MirrorSummary) -> bool {
    view.replicated
        && summary.state == State::Second
        && summary.started
        && summary.failover
        && usable(&summary.lineage)
        && compare(view.lineage, &summary.lineage) == Relation::Same
}

/// Which of two waiting nodes should be primary.
enum PrimaryChoice {
    Mine,
    Theirs,
    /// The peer goes first among equals.
    TheirTurn,
    Nobody(WaitReason),
}

fn standing(view: &RoleFacts<'_>, summary: &MirrorSummary) -> PrimaryChoice {
    if !view.replicated {
        return by_rank(view, summary);
    }
    let mine = usable(view.lineage);
    let theirs = usable(&summary.lineage);
    match compare(view.lineage, &summary.lineage) {
        Relation::BothBlank => PrimaryChoice::Nobody(WaitReason::NeverStarted),
        Relation::Same => match (mine, theirs) {
            (true, true) => by_rank(view, summary),
            (true, false) => PrimaryChoice::Mine,
            (false, true) => PrimaryChoice::Theirs,
            // Each node consented to the other's claim, and neither began the generation, which
            // would show here. Together they hold every acknowledged write, so either copy may be
            // promoted.
            (false, false) => match (view.lineage.copy, summary.lineage.copy) {
                (CopyState::Outdated, CopyState::Outdated) => by_rank(view, summary),
                // The same, but one node has lost its copy since.
                (CopyState::Outdated, CopyState::Inconsistent) => PrimaryChoice::Mine,
                (CopyState::Inconsistent | CopyState::NotFlushed, CopyState::Outdated) => {
                    PrimaryChoice::Theirs
                }
                _ => PrimaryChoice::Nobody(not_up_to_date(view)),
            },
        },
        Relation::LocalNewer if mine => PrimaryChoice::Mine,
        // This node consented to a claim, but the peer never began that generation: otherwise the
        // peer's copy would be the newer one.
        Relation::LocalNewer
            if view.lineage.copy == CopyState::Outdated && summary.lineage.current.is_some() =>
        {
            PrimaryChoice::Mine
        }
        Relation::LocalNewer => PrimaryChoice::Nobody(not_up_to_date(view)),
        Relation::RemoteNewer => PrimaryChoice::Theirs,
        // A copy that its own record calls outdated or half resynchronised yields to a consistent
        // one.
        Relation::Diverged | Relation::Unrelated => match (mine, theirs) {
            (true, false) => PrimaryChoice::Mine,
            (false, true) => PrimaryChoice::Theirs,
            _ => PrimaryChoice::Nobody(WaitReason::Diverged),
        },
    }
}

/// Decides between equal copies: a started node goes before a stopped one, then the last primary,
/// then the lower node id.
fn by_rank(view: &RoleFacts<'_>, summary: &MirrorSummary) -> PrimaryChoice {
    let mine = (!summary.started, view.was_primary, view.node < view.peer);
    let theirs = (false, summary.was_primary, view.peer < view.node);
    if mine > theirs { PrimaryChoice::Mine } else { PrimaryChoice::TheirTurn }
}

fn usable(lineage: &Lineage) -> bool {
    lineage.copy == CopyState::Consistent
        || crate::mutant::active(crate::mutant::Mutant::OutdatedMayPromote)
            && lineage.copy == CopyState::Outdated
}

fn origin(view: &RoleFacts<'_>) -> Origin {
    match (view.lineage.current, view.was_primary) {
        (None, _) => Origin::Forced,
        (Some(_), true) => Origin::Standalone,
        (Some(_), false) => Origin::Failover,
    }
}

fn without_peer(view: &RoleFacts<'_>) -> Decision {
    use Decision::{Promote, Wait};
    match view.requested {
        RequestedRole::Prim { force } => return requested_primary(view, force),
        RequestedRole::Second => return Wait(WaitReason::PeerNotReady),
        RequestedRole::None => {}
    }
    if view.failover_off {
        return Wait(WaitReason::FailoverOff);
    }
    if view.yielding || view.promised {
        return Wait(WaitReason::PeerNotReady);
    }
    if view.replicated && !usable(view.lineage) {
        return Wait(not_up_to_date(view));
    }
    // Under a lease, the witness knows who holds every acknowledged write. Without one, only a node
    // that went on alone can know that its copy is the newest, or a secondary that lost its primary
    // while it was in sync (`heir`).
    if view.replicated
        && view.lineage.peer_in_sync
        && view.policy != PolicyKind::Lease
        && !view.heir
    {
        return Wait(WaitReason::NotUpToDate);
    }
    Promote(origin(view))
}

fn requested_primary(view: &RoleFacts<'_>, force: bool) -> Decision {
    if view.lineage.copy == CopyState::Inconsistent && !force {
        return Decision::Wait(WaitReason::InconsistentCopy);
    }
    Decision::Promote(Origin::Forced)
}

/// The peer runs the application, or is about to.
fn beside_primary(view: &RoleFacts<'_>, summary: &MirrorSummary) -> Decision {
    use Decision::{Follow, Wait};
    let Some(generation) = summary.lineage.current else {
        return Wait(WaitReason::PeerNotReady);
    };
    if !summary.open {
        return Wait(WaitReason::PeerNotReady);
    }
    match compare(view.lineage, &summary.lineage) {
        Relation::Same => Follow { generation, quarantine_as: None },
        Relation::RemoteNewer => {
            let is_at_risk =
                view.replicated && may_hold_unreplicated(view.lineage, &summary.lineage);
            Follow { generation, quarantine_as: is_at_risk.then_some(generation) }
        }
        Relation::Diverged | Relation::Unrelated => {
            Follow { generation, quarantine_as: view.lineage.current }
        }
        // The primary runs on an older copy: somebody forced it. Never overwrite silently.
        Relation::LocalNewer => match view.requested {
            RequestedRole::Second => Follow { generation, quarantine_as: view.lineage.current },
            _ => Wait(WaitReason::Diverged),
        },
        Relation::BothBlank => Wait(WaitReason::PeerNotReady),
    }
}

/// Whether an older copy may hold data that the primary never had: it was never synchronised, or an
/// administrator has forced the primary since.
fn may_hold_unreplicated(own: &Lineage, primary: &Lineage) -> bool {
    let history = primary.current.iter().chain(&primary.ancestors);
    let mut since = history.take_while(|generation| Some(**generation) != own.current);
    own.current.is_none() || since.any(|generation| generation.origin == Origin::Forced)
}

fn not_up_to_date(view: &RoleFacts<'_>) -> WaitReason {
    match view.lineage.copy {
        CopyState::Blank => WaitReason::NeverStarted,
        CopyState::Inconsistent => WaitReason::InconsistentCopy,
        CopyState::NotFlushed => WaitReason::Volume(unsettled(view.heard)),
        CopyState::Outdated | CopyState::Consistent => WaitReason::NotUpToDate,
    }
}

/// Why a secondary that lost power or its daemon does not take over by itself, and what to do.
fn unsettled(peer: Option<&MirrorSummary>) -> String {
    let remedy = match peer {
        None => {
            "waiting for the other node (if that one never returns, `havre prim -m AM` here goes \
             on with this copy)"
        }
        Some(summary) if !summary.started => "start the other node: `havre start -m AM` there",
        Some(summary) if !usable(&summary.lineage) => {
            "the other node does not hold its data any more; `havre prim -m AM` here goes on with \
             this copy, and the other node gets it"
        }
        Some(_) => "waiting for the other node to become primary",
    };
    format!(
        "this node lost power, or its daemon was killed, while it followed the primary: it may \
         lack the last writes that were acknowledged there; {remedy}"
    )
}

/// Whether this node stays primary when two primaries meet.
///
/// A forced generation wins, then the node that was primary before the network was cut, then the
/// higher generation number, then the lower node id. Symmetric: the other node gets the opposite
/// answer.
pub fn stays(node: NodeId, local: &Lineage, peer: NodeId, remote: &Lineage) -> bool {
    let rank = |lineage: &Lineage, id: NodeId| {
        let g = lineage.current;
        let origin = g.map_or(0, |g| match g.origin {
            Origin::Forced => 3,
            Origin::Standalone => 2,
            Origin::Failover => 1,
        });
        (origin, g.map_or(0, |g| g.number), std::cmp::Reverse(id))
    };
    rank(local, node) > rank(remote, peer)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(origins: &[Origin]) -> Lineage {
        let mut lineage = Lineage::blank();
        for origin in origins {
            lineage.advance(lineage.successor(NodeId(0), 1, *origin));
        }
        lineage
    }

    #[test]
    fn only_an_initial_sync_or_a_later_forced_generation_needs_a_quarantine() {
        use Origin::{Failover, Forced, Standalone};
        let own = lineage(&[Forced]);
        assert!(may_hold_unreplicated(&Lineage::blank(), &lineage(&[Standalone])));
        assert!(may_hold_unreplicated(&own, &lineage(&[Forced, Forced])));
        assert!(may_hold_unreplicated(&own, &lineage(&[Forced, Forced, Standalone])));
        assert!(!may_hold_unreplicated(&own, &lineage(&[Forced, Failover, Standalone])));
    }
}
