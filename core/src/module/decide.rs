//! Pure functions that decide whether a waiting node of a mirror becomes primary, becomes secondary
//! or keeps waiting.
//!
//! The decision compares the lineages of the two copies of the data. A lineage is the history of a
//! copy, as a list of generations (see [`crate::generation`]).

use std::cmp::{Ordering, Reverse};

use crate::{
    generation::{CopyState, Generation, Lineage, Origin, Relation, compare},
    ids::NodeId,
    mutant::{self, Mutant},
    quorum::policy::PolicyKind,
    status::{Phase, State, WaitReason},
    wire::message::MirrorSummary,
};

/// The role that an administrator requested when starting the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub enum RequestedRole {
    /// No role was requested, so the state of the two copies decides.
    #[default]
    None,
    Prim {
        /// Whether to become primary even if an interrupted resync left the copy inconsistent.
        force: bool,
    },
    Second,
    /// The request of [`PrimRestored`](crate::effect::ModuleCommand::PrimRestored).
    Restored {
        only_if_latest: bool,
    },
}

impl RequestedRole {
    pub(super) const fn is_prim(self) -> bool {
        matches!(self, Self::Prim { .. } | Self::Restored { .. })
    }
}

/// Everything the decision depends on.
#[derive(Debug, Clone, Copy)]
pub struct RoleFacts<'a> {
    pub node: NodeId,
    pub peer: NodeId,
    /// Whether files are replicated.
    pub replicated: bool,
    /// The quorum policy, which applies when the peer is not responding.
    pub policy: PolicyKind,
    /// Whether `maxloop_retry` is set, so that the mirror must come back without an administrator.
    pub retries: bool,
    /// The length of this node's lease and of its promises, in milliseconds.
    pub promise_ms: u16,
    /// The digest of the local configuration.
    pub signature: u64,
    /// The history of the local copy.
    pub lineage: &'a Lineage,
    /// The history in the durable record. It still describes a copy that a restore has replaced.
    pub recorded: &'a Lineage,
    /// Whether this node was the last to be primary.
    pub was_primary: bool,
    pub requested: RequestedRole,
    /// Whether the module has only just started and is still waiting for the peer's first
    /// heartbeat.
    pub discovering: bool,
    /// The peer's summary from its latest heartbeat, or `None` if the peer is not responding.
    pub heard: Option<&'a MirrorSummary>,
    /// Whether the primary is gone but a failover is forbidden by `failover="off"`.
    pub failover_off: bool,
    /// Whether this node has just handed the primary role to the peer.
    pub yielding: bool,
    /// Whether this node has just consented to the peer becoming primary.
    pub promised: bool,
    /// Whether this node has waited so long that the peer no longer has priority. The wait needs a
    /// limit because the peer may be able to send heartbeats but not receive them. Such a peer
    /// never becomes primary.
    pub waited_too_long: bool,
    /// Whether the primary was lost while this copy was in sync, and has sent no heartbeat since.
    /// A peer that was lost before it took over in a switchover counts too, and so does a stopped
    /// peer of the last primary.
    pub lost_primary_in_sync: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Keep waiting.
    Wait(WaitReason),
    /// Ask the quorum for permission to run the application.
    Promote(Origin),
    /// Become secondary.
    Follow {
        /// The primary's generation.
        generation: Generation,
        /// If set, the resync saves the differing local files in a quarantine folder named after
        /// this value. After a split brain, the value is the generation that this node abandons.
        /// After a forced promotion of the peer, or in an initial sync, the value is the primary's
        /// generation. After a restore, it is the generation that the restore began.
        quarantine_as: Option<Generation>,
    },
}

pub fn decide(view: &RoleFacts<'_>) -> Decision {
    let decision = decide_by_data(view);
    let Some(summary) = view.heard.filter(|it| it.signature != view.signature) else {
        return decision;
    };
    // Other settings prevent a pair, but not a start. They may name directories that only the last
    // primary has, so its peer does not start by itself while an administrator keeps it stopped.
    let is_due = view.retries && (view.was_primary || summary.started);
    let may_start_alone =
        (view.requested.is_prim() || is_due) && !mutant::active(Mutant::OutdatedSettingsBlock);
    match decision {
        Decision::Promote(_) if may_start_alone => decision,
        Decision::Wait(WaitReason::Diverged) => decision,
        _ if has_only_current_copy(view, summary) => decision,
        _ => Decision::Wait(WaitReason::ConfigurationDiffers {
            local: view.signature,
            remote: summary.signature,
        }),
    }
}

fn decide_by_data(view: &RoleFacts<'_>) -> Decision {
    use Decision::{Promote, Wait};
    if view.discovering {
        return Wait(WaitReason::Transition);
    }
    let Some(summary) = view.heard else { return without_peer(view) };
    if summary.serving {
        return beside_primary(view, summary);
    }
    match view.requested {
        RequestedRole::Prim { force } => return requested_primary(view, force),
        RequestedRole::Restored { only_if_latest } => return restored(view, only_if_latest),
        // `second` was requested, but the peer is itself waiting for this node's copy. Ignore the
        // request, or both nodes would wait forever.
        RequestedRole::Second
            if summary.started
                && summary.phase == Phase::NotReady
                && matches!(choose_primary(view, summary), PrimaryChoice::Mine) => {}
        RequestedRole::Second => return Wait(WaitReason::PeerNotReady),
        RequestedRole::None => {}
    }
    // If both nodes are started, the state of their copies decides the roles as usual, even with
    // `failover="off"`.
    if view.failover_off && !summary.started {
        return Wait(WaitReason::FailoverOff);
    }
    // A peer that stays in a transition without asking for the lease has a script that hangs.
    let stuck = view.waited_too_long && (summary.phase == Phase::NotReady || !summary.wanting);
    if view.promised || summary.wanting && !stuck || is_about_to_take_over(view, summary) {
        return Wait(WaitReason::PeerNotReady);
    }
    match choose_primary(view, summary) {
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
        PrimaryChoice::Theirs if may_choice_be_missed(view, summary) => Wait(WaitReason::Diverged),
        PrimaryChoice::Theirs | PrimaryChoice::TheirTurn => Wait(not_up_to_date(view)),
        PrimaryChoice::Nobody(reason) => Wait(reason),
    }
}

/// Returns whether the peer has missed writes, and so cannot run the application. Its settings then
/// do not matter, because this node would also run without that peer.
fn has_only_current_copy(view: &RoleFacts<'_>, summary: &MirrorSummary) -> bool {
    view.replicated
        && !mutant::active(Mutant::OutdatedSettingsBlock)
        && !summary.serving
        && summary.lineage.current.is_some()
        && usable(view.lineage)
        && compare(view.lineage, &summary.lineage) == Relation::LocalNewer
}

/// Returns whether the peer is still in SECOND, with a usable copy of this node's generation. The
/// peer then has priority, because it certainly has every acknowledged write. This node, in
/// contrast, may have been restored from a snapshot.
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
    /// The copies are equally good, and the peer has priority.
    TheirTurn,
    Nobody(WaitReason),
}

fn choose_primary(view: &RoleFacts<'_>, summary: &MirrorSummary) -> PrimaryChoice {
    if !view.replicated {
        // Only the node with the shorter lease can run on its peer's promises without the witness.
        let rival = summary.fitness.filter(|_| summary.started && view.policy == PolicyKind::Lease);
        return match rival.map(|it| view.promise_ms.cmp(&it.promise_ms)) {
            Some(Ordering::Less) => PrimaryChoice::Mine,
            Some(Ordering::Greater) => PrimaryChoice::TheirTurn,
            Some(Ordering::Equal) | None => by_rank(view, summary),
        };
    }
    let mine = usable(view.lineage);
    let theirs = usable(&summary.lineage);
    match compare(view.lineage, &summary.lineage) {
        Relation::BothBlank => PrimaryChoice::Nobody(WaitReason::NeverStarted),
        Relation::Same => match (mine, theirs) {
            (true, true) => by_rank(view, summary),
            (true, false) => PrimaryChoice::Mine,
            (false, true) => PrimaryChoice::Theirs,
            // A copy is recorded as outdated when its node consents to the peer running alone. If
            // both copies are outdated but have the same generation, neither node went on to run
            // alone. Both copies therefore hold every acknowledged write, and either copy may be
            // promoted.
            (false, false) => match (view.lineage.copy, summary.lineage.copy) {
                (CopyState::Outdated, CopyState::Outdated) => by_rank(view, summary),
                // If only one copy is merely outdated and the other is unusable, the outdated copy
                // wins.
                (CopyState::Outdated, CopyState::Inconsistent) => PrimaryChoice::Mine,
                (CopyState::Inconsistent | CopyState::NotFlushed, CopyState::Outdated) => {
                    PrimaryChoice::Theirs
                }
                _ => PrimaryChoice::Nobody(not_up_to_date(view)),
            },
        },
        Relation::LocalNewer if mine => PrimaryChoice::Mine,
        // This node consented to the peer running alone, and recorded its own copy as outdated. But
        // the peer's copy is older, so the peer never ran alone. The local copy still holds every
        // acknowledged write.
        Relation::LocalNewer
            if view.lineage.copy == CopyState::Outdated && summary.lineage.current.is_some() =>
        {
            PrimaryChoice::Mine
        }
        Relation::LocalNewer => PrimaryChoice::Nobody(not_up_to_date(view)),
        Relation::RemoteNewer => PrimaryChoice::Theirs,
        // A consistent copy wins over a copy that is recorded as outdated or inconsistent.
        Relation::Diverged | Relation::Unrelated => match (mine, theirs) {
            (true, false) => PrimaryChoice::Mine,
            (false, true) => PrimaryChoice::Theirs,
            (true, true) if prevails(view.lineage, &summary.lineage, view.policy) => {
                PrimaryChoice::Mine
            }
            // An administrator who has stopped the forced node may want to choose again.
            (true, true)
                if summary.started && prevails(&summary.lineage, view.lineage, view.policy) =>
            {
                PrimaryChoice::Theirs
            }
            _ => PrimaryChoice::Nobody(WaitReason::Diverged),
        },
    }
}

/// Returns whether one of two copies that look diverged wins without a new choice. Either the other
/// is only very old, or an administrator's earlier `prim` still decides.
pub(super) fn prevails(one: &Lineage, other: &Lineage, policy: PolicyKind) -> bool {
    let is_chosen =
        policy == PolicyKind::Lease && one.is_chosen_over(other) && !other.may_have_forgotten(one);
    usable(one) && (is_chosen || one.may_have_forgotten(other))
}

/// Chooses between two equal copies. A started node wins over a stopped node. If both nodes are
/// started, the last primary wins, and the lower node id breaks a tie.
fn by_rank(view: &RoleFacts<'_>, summary: &MirrorSummary) -> PrimaryChoice {
    let is_mine = !summary.started
        || rank(view.was_primary, view.node) > rank(summary.was_primary, view.peer);
    if is_mine { PrimaryChoice::Mine } else { PrimaryChoice::TheirTurn }
}

/// Returns the priority of a started node whose peer has an equal copy.
pub(super) fn rank(was_primary: bool, node: NodeId) -> (bool, Reverse<NodeId>) {
    (was_primary, Reverse(node))
}

fn usable(lineage: &Lineage) -> bool {
    lineage.copy == CopyState::Consistent
        || mutant::active(Mutant::OutdatedMayPromote) && lineage.copy == CopyState::Outdated
}

fn origin(view: &RoleFacts<'_>) -> Origin {
    match (view.lineage.current, view.was_primary) {
        (None, _) => Origin::Forced,
        // Repeating a failover must not outrank a peer that has kept running behind a partition.
        (Some(it), true) if it.origin == Origin::Failover && !view.lineage.peer_in_sync => {
            Origin::Failover
        }
        (Some(_), true) => Origin::Standalone,
        (Some(_), false) => Origin::Failover,
    }
}

fn without_peer(view: &RoleFacts<'_>) -> Decision {
    use Decision::{Promote, Wait};
    match view.requested {
        RequestedRole::Prim { force } => return requested_primary(view, force),
        RequestedRole::Restored { only_if_latest } => return restored(view, only_if_latest),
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
    // Under the policy `lease`, the witness knows which node holds every acknowledged write. Under
    // other policies, a node knows that it has the latest data in only two cases: it ran
    // standalone, or it was an in-sync secondary when the primary was lost.
    if view.replicated
        && view.lineage.peer_in_sync
        && view.policy != PolicyKind::Lease
        && !view.lost_primary_in_sync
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

fn restored(view: &RoleFacts<'_>, only_if_latest: bool) -> Decision {
    let peer = view.heard.map(|summary| &summary.lineage);
    if only_if_latest && !was_latest(view.recorded, peer, view.policy) {
        return Decision::Wait(WaitReason::NotUpToDate);
    }
    // An administrator may have forced a peer that is not responding. The promotion then ranks as
    // an ordinary start, both at the witness and after a split brain.
    match only_if_latest && peer.is_none() && !mutant::active(Mutant::RestoreOverridesPeer) {
        true => Decision::Promote(Origin::Standalone),
        false => Decision::Promote(Origin::Forced),
    }
}

/// Returns whether a restore has replaced the latest copy. Without the peer, the conditions are
/// those under which the replaced copy could have been served, and the witness must agree too.
fn was_latest(own: &Lineage, peer: Option<&Lineage>, policy: PolicyKind) -> bool {
    match peer.map(|peer| compare(own, peer)) {
        Some(Relation::Same | Relation::LocalNewer | Relation::BothBlank) => true,
        Some(Relation::Diverged | Relation::Unrelated) => {
            usable(own) && peer.is_some_and(|peer| !usable(peer) || prevails(own, peer, policy))
        }
        Some(Relation::RemoteNewer) => false,
        None => usable(own) && (!own.peer_in_sync || policy == PolicyKind::Lease),
    }
}

/// Decides what to do when the peer runs the application or is about to run it.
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
            // A primary that wants a full resync may have had to overrule `second --fullsync`. An
            // administrator has then doubted the data that will replace these.
            let is_at_risk = view.replicated
                && (may_hold_unreplicated(view.lineage, &summary.lineage)
                    || summary.full_resync
                    || summary.has_damaged_data());
            let restore = summary.lineage.unknown_to(view.lineage).find(|it| it.is_restore());
            Follow { generation, quarantine_as: restore.or(is_at_risk.then_some(generation)) }
        }
        _ if may_choice_be_missed(view, summary) => Wait(WaitReason::Diverged),
        Relation::Diverged | Relation::Unrelated => {
            Follow { generation, quarantine_as: view.lineage.current }
        }
        // The primary runs on an older copy, so an administrator must have forced it. The newer
        // local copy is overwritten only on request.
        Relation::LocalNewer => match view.requested {
            RequestedRole::Second => Follow { generation, quarantine_as: view.lineage.current },
            _ => Wait(WaitReason::Diverged),
        },
        Relation::BothBlank => Wait(WaitReason::PeerNotReady),
    }
}

/// Returns whether one of two diverged copies was chosen, and the other node may have started by
/// itself since, without knowing that. Both then have acknowledged writes that nobody has given up.
fn may_choice_be_missed(view: &RoleFacts<'_>, peer: &MirrorSummary) -> bool {
    let (own, other) = (view.lineage, &peer.lineage);
    // A first start chooses between no histories.
    let was_chosen = |copy: &Lineage, rival: &Lineage, node: NodeId| {
        let is_choice = |it: Generation| it.is_restore() || it.is_forced() && it.number > 1;
        copy.unknown_to(rival).any(|it| it.creator == node && is_choice(it))
    };
    // The first generation without the peer precedes the choice, and each start adds one. A witness
    // would have refused a start after the choice.
    let has_restarted = view.policy != PolicyKind::Lease && own.unknown_to(other).count() > 1;
    view.replicated
        && matches!(compare(own, other), Relation::Diverged | Relation::Unrelated)
        && view.requested != RequestedRole::Second
        && matches!(own.copy, CopyState::Consistent | CopyState::Outdated)
        && !own.peer_in_sync
        && !other.current.is_some_and(Generation::is_forced)
        && (was_chosen(own, other, view.node) || has_restarted && was_chosen(other, own, view.peer))
        && !mutant::active(Mutant::BootOverrulesChoice)
}

/// Returns whether an older copy may hold data that the primary never had. That is possible if the
/// copy was never synchronised, or if an administrator has forced a primary since the last sync.
fn may_hold_unreplicated(own: &Lineage, primary: &Lineage) -> bool {
    own.current.is_none() || primary.unknown_to(own).any(|it| it.origin == Origin::Forced)
}

fn not_up_to_date(view: &RoleFacts<'_>) -> WaitReason {
    match view.lineage.copy {
        CopyState::Blank => WaitReason::NeverStarted,
        CopyState::Inconsistent => WaitReason::InconsistentCopy,
        CopyState::NotFlushed => WaitReason::Volume(not_flushed_message(view.heard)),
        CopyState::Outdated | CopyState::Consistent => WaitReason::NotUpToDate,
    }
}

/// Returns the message for a secondary that lost power or whose daemon crashed. The message
/// explains why the node does not take over automatically, and what the administrator can do.
fn not_flushed_message(peer: Option<&MirrorSummary>) -> String {
    let remedy = match peer {
        None => {
            "waiting for the other node (if it never returns, run `havre prim -m NAME` on this \
             node to continue with this copy)"
        }
        Some(summary) if !summary.started => {
            "start the other node by running `havre start -m NAME` there"
        }
        Some(summary) if !usable(&summary.lineage) => {
            "the other node no longer has a usable copy; run `havre prim -m NAME` on this node to \
             continue with this node's data, which will be replicated to the other node"
        }
        Some(_) => "waiting for the other node to become primary",
    };
    format!(
        "this node may lack the last writes that the primary acknowledged, because this node lost \
         power or its daemon was killed while it was secondary; {remedy}"
    )
}

/// Returns whether this node stays primary when two primaries reconnect after a split brain.
///
/// A node whose generation was forced by an administrator wins. Otherwise the node that was primary
/// before the network partition wins. Ties are broken by the higher generation number, and then by
/// the lower node id. The peer compares the same lineages, so exactly one node stays primary.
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
    fn a_restore_is_resumed_on_fresh_servers_but_not_after_the_peer_has_continued() {
        let (blank, own) = (Lineage::blank(), lineage(&[Origin::Forced]));
        assert!(was_latest(&blank, Some(&blank), PolicyKind::Lease));
        assert!(!was_latest(&blank, None, PolicyKind::Lease));
        let continued = lineage(&[Origin::Forced, Origin::Failover]);
        assert!(!was_latest(&own, Some(&continued), PolicyKind::Lease));
        let mut diverged = lineage(&[Origin::Forced, Origin::Forced]);
        assert!(!was_latest(&continued, Some(&diverged), PolicyKind::Lease));
        assert!(was_latest(&diverged, Some(&continued), PolicyKind::Lease));
        assert!(!was_latest(&diverged, Some(&continued), PolicyKind::None));
        let forced_too = lineage(&[Origin::Forced, Origin::Failover, Origin::Forced]);
        assert!(!was_latest(&diverged, Some(&forced_too), PolicyKind::Lease));
        diverged.copy = CopyState::Inconsistent;
        assert!(was_latest(&continued, Some(&diverged), PolicyKind::Lease));
    }

    #[test]
    fn a_forgotten_copy_loses_unless_it_has_continued_alone() {
        let mut origins = vec![Origin::Standalone; 20];
        origins[0] = Origin::Forced;
        let (long, alone) = (lineage(&origins), lineage(&origins[..2]));
        let shared = Lineage { peer_in_sync: true, ..alone.clone() };
        for policy in [PolicyKind::Lease, PolicyKind::None] {
            assert!(prevails(&long, &shared, policy) && !prevails(&shared, &long, policy));
            assert!(!prevails(&long, &alone, policy));
        }
        // The long history has another generation with this number.
        origins[9] = Origin::Failover;
        let rival = Lineage { peer_in_sync: true, ..lineage(&origins[..10]) };
        assert!(!prevails(&long, &rival, PolicyKind::None));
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
