//! The verdict for a farm. A farm is protected while at least two healthy members share the
//! clients. A light module is treated as a farm of one node.

use super::{
    Protection, Verdict, VerdictCause,
    evidence::{Member, standstill, without_clients},
};
use crate::status::MemberStanding;

pub(super) fn judge(members: &[Member<'_>]) -> Verdict {
    let members: Vec<_> = members.iter().collect();
    let serving: Vec<_> = members.iter().copied().filter(|member| member.serves()).collect();
    if serving.is_empty() {
        return Verdict::new(Protection::NotRunning, standstill(&members), &[]);
    }
    if let Some(verdict) = without_clients(&serving, &members) {
        return verdict;
    }
    let is_drained = |it: &Member<'_>| standing(it, it) == Some(MemberStanding::Draining);
    if serving.iter().all(|it| is_drained(it) && !is_open(it)) {
        let cause = VerdictCause::Drained { node: serving[0].name() };
        return Verdict::new(Protection::NotRunning, cause, &serving);
    }
    let shares = |member: &&Member<'_>| standing(member, member) == Some(MemberStanding::Sharing);
    let mut judges: Vec<_> = serving.iter().copied().filter(shares).collect();
    if let Some(cause) = split(&judges).or_else(|| bridged(&serving)) {
        return Verdict::new(Protection::Unprotected, cause, &serving);
    }
    if judges.is_empty() {
        judges.clone_from(&members);
    }
    let (mut nodes, mut weaknesses) = (Vec::new(), Vec::new());
    for member in members {
        match weakness(member, &judges) {
            // If a drained member stands in, the fault of another member matters more.
            Some(cause) => weaknesses.push((!(is_drained(member) && is_open(member)), cause)),
            None => nodes.push(member.name()),
        }
    }
    if nodes.len() >= 2 {
        return Verdict::new(Protection::Protected, VerdictCause::FarmShares { nodes }, &serving);
    }
    let rank = |it: &VerdictCause| (matches!(it, VerdictCause::CheckFails { .. }), it.rank());
    let cause = weaknesses.into_iter().rev().max_by_key(|(matters, it)| (*matters, rank(it)));
    Verdict::new(
        Protection::Unprotected,
        cause.map_or(VerdictCause::SingleServer, |it| it.1),
        &serving,
    )
}

fn is_open(member: &Member<'_>) -> bool {
    member.status().and_then(|it| it.farm.as_ref()).is_some_and(|it| it.open)
}

/// Returns the standing of `member` (sharing, draining and so on) according to the member `judge`.
/// Returns `None` if `judge` has no report.
fn standing(judge: &Member<'_>, member: &Member<'_>) -> Option<MemberStanding> {
    let members = &judge.status()?.farm.as_ref()?.members;
    Some(members.iter().find(|counted| counted.name == member.name)?.standing)
}

/// Detects a network partition, in which two members accept clients but neither receives the
/// other's heartbeats. A dead member does not meet this condition: according to its last report, it
/// still receives heartbeats.
fn split(sharing: &[&Member<'_>]) -> Option<VerdictCause> {
    let outsiders = |one: &Member<'_>| {
        let apart = |other: &&&Member<'_>| one.misses(other) && other.misses(one);
        sharing.iter().filter(|other| other.name != one.name).filter(apart).count()
    };
    let (count, node) = sharing.iter().map(|member| (outsiders(member), member.name)).max()?;
    (count > 0).then(|| VerdictCause::NotHeard { node: node.to_owned() })
}

/// Detects two running members that only a third one connects. Its death would split the farm.
fn bridged(serving: &[&Member<'_>]) -> Option<VerdictCause> {
    let is_bridged = |one: &Member<'_>, other: &Member<'_>| {
        one.name != other.name
            && one.misses(other)
            && serving.iter().any(|third| one.hears(third) && third.hears(other))
    };
    let unheard = serving.iter().find(|other| serving.iter().any(|one| is_bridged(one, other)))?;
    Some(VerdictCause::NotHeard { node: unheard.name() })
}

/// Returns the reason why `member` could not take over another member's clients, or `None` if it
/// could.
fn weakness(member: &Member<'_>, judges: &[&Member<'_>]) -> Option<VerdictCause> {
    if !member.serves() {
        return Some(member.obstacle());
    }
    let standings = judges.iter().filter_map(|judge| standing(judge, member));
    let mut standings = standings.chain(standing(member, member));
    let node = member.name();
    match standings.find(|standing| *standing != MemberStanding::Sharing) {
        None => member.defect().or_else(|| {
            let status = member.status()?;
            match status.problem.clone() {
                Some(problem) => Some(VerdictCause::Trouble { node, problem }),
                None => status.checks.is_unproven.then_some(VerdictCause::Changing { node }),
            }
        }),
        Some(MemberStanding::Silent) => Some(VerdictCause::Silent { node }),
        Some(MemberStanding::OtherConfiguration) => Some(VerdictCause::NotConfigured { node }),
        Some(MemberStanding::Draining) => Some(VerdictCause::Drained { node }),
        Some(MemberStanding::NotCounted) => {
            member.defect().or(Some(VerdictCause::Changing { node }))
        }
        Some(_) => Some(VerdictCause::Changing { node }),
    }
}
