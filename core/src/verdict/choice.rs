//! Whether a mirror that does not run can go on by a person's decision about its data.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::evidence::Member;
use crate::{
    generation::{CopyState, Relation, compare},
    status::{ModuleStatus, Phase, State, WaitReason},
};

/// The situation in which a person may say which data are right.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DataChoice {
    /// Neither copy was ever declared the right one.
    FirstStart,
    /// Each copy has changes that the other lacks.
    Diverged,
    /// No copy within reach is known to be whole.
    #[serde(rename = "half_copy")]
    InconsistentCopy,
    /// The other node is silent, and its data may be newer.
    LostServer,
    /// The other node and the arbiter are silent: the application may still run there.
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
        // A plain start may be enough.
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
    let parted =
        matches!(compare(&one.lineage, &other.lineage), Relation::Diverged | Relation::Unrelated);
    if parted && one.lineage.copy.is_whole() && other.lineage.copy.is_whole() {
        return Some(DataChoice::Diverged);
    }
    let stuck = |status: &ModuleStatus| status.state == State::Wait && !status.up_to_date;
    (stuck(one) && stuck(other)).then_some(DataChoice::InconsistentCopy)
}

/// Whether this node knows of no data, here or on its peer, and nothing else holds it.
fn never_ran(status: &ModuleStatus) -> bool {
    status.lineage.copy == CopyState::Blank
        && status.peers.iter().all(|peer| peer.generation.is_none())
        && matches!(status.wait, None | Some(WaitReason::NeverStarted | WaitReason::PeerNotReady))
}
