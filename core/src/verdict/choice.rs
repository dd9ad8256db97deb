//! Decides whether a mirror needs an administrator to choose a copy of the data. That is the case
//! if the application is not running, but could run after such a choice.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::evidence::Member;
use crate::{
    generation::{CopyState, Relation, compare},
    status::{ModuleStatus, Phase, State, WaitReason},
};

/// A situation in which an administrator may decide which copy has the correct data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DataChoice {
    /// No administrator has chosen yet which node has the correct data.
    FirstStart,
    /// Each copy has changes that the other copy lacks.
    Diverged,
    /// No reachable copy is known to be complete and up to date.
    #[serde(rename = "half_copy")]
    InconsistentCopy,
    /// The other node is not responding, and its data may be newer.
    LostServer,
    /// Neither the other node nor the arbiter (the witness or a pinged host) responds. The
    /// application may still be running on the other node.
    NoQuorum,
}

pub(super) fn has_data(pair: [&Member<'_>; 2]) -> bool {
    pair.iter().filter_map(|member| member.safeguards()).all(|known| known.replicated)
}

pub(super) fn needed(pair: [&Member<'_>; 2]) -> Option<DataChoice> {
    if pair.iter().filter_map(|member| member.shown).any(|(_, phase)| phase != Phase::NotReady) {
        return None;
    }
    match pair {
        [left, lost] | [lost, left] if lost.shown.is_none() => alone(left, has_data(pair)),
        _ if has_data(pair) => together(pair),
        _ => None,
    }
}

fn alone(left: &Member<'_>, has_data: bool) -> Option<DataChoice> {
    let status = left.status()?;
    match (left.wait(), status.lineage.copy) {
        (Some(WaitReason::NoQuorum | WaitReason::Fenced), _) => Some(DataChoice::NoQuorum),
        (
            Some(
                WaitReason::LeaseHeld(_)
                | WaitReason::BootHold
                | WaitReason::Address(_)
                | WaitReason::Rule { .. },
            ),
            _,
        ) => None,
        _ if has_data && never_ran(status) => Some(DataChoice::FirstStart),
        // No choice is offered for a stopped module, because a normal start may succeed.
        _ if status.state == State::Stop => None,
        (_, CopyState::Inconsistent) => Some(DataChoice::InconsistentCopy),
        _ => Some(DataChoice::LostServer),
    }
}

fn together(pair: [&Member<'_>; 2]) -> Option<DataChoice> {
    if pair.iter().filter_map(|member| member.status()).all(never_ran) {
        return Some(DataChoice::FirstStart);
    }
    if pair.iter().any(|member| member.wait() == Some(&WaitReason::Diverged)) {
        return Some(DataChoice::Diverged);
    }
    let (one, other) = (pair[0].status()?, pair[1].status()?);
    let have_diverged =
        matches!(compare(&one.lineage, &other.lineage), Relation::Diverged | Relation::Unrelated);
    if have_diverged && one.lineage.copy.is_whole() && other.lineage.copy.is_whole() {
        return Some(DataChoice::Diverged);
    }
    let stuck = |status: &ModuleStatus| status.state == State::Wait && !status.up_to_date;
    (stuck(one) && stuck(other)).then_some(DataChoice::InconsistentCopy)
}

/// Returns whether the module appears never to have run. That is the case if neither node is known
/// to have held data, and the module is not waiting for an unrelated reason.
fn never_ran(status: &ModuleStatus) -> bool {
    status.lineage.copy == CopyState::Blank
        && status.peers.iter().all(|peer| peer.generation.is_none())
        && matches!(status.wait, None | Some(WaitReason::NeverStarted | WaitReason::PeerNotReady))
}
