//! The verdict for a mirror. The most serious finding determines the verdict. In order of
//! decreasing severity, the findings are two primaries, contradictory states, no serving node, and
//! a weakness that would prevent a failover.

use std::time::Duration;

use super::{
    DataChoice, Protection, Verdict, VerdictCause, choice,
    evidence::{Member, Report, has_application, standstill, without_clients},
};
use crate::{
    mutant::{self, Mutant},
    status::{
        Arbiter, ClientSilence, Impediment, MirrorSafeguards, Phase, State, StateReason, WaitReason,
    },
};

const PRIMARY: Option<(State, Phase)> = Some((State::Prim, Phase::Ready));
const SECONDARY: Option<(State, Phase)> = Some((State::Second, Phase::Ready));
/// The default heartbeat timeout. It is assumed if the nodes run an older release that does not
/// report its timeout.
const TIMEOUT_ASSUMED: Duration = Duration::from_secs(30);

pub(super) fn judge(pair: [&Member<'_>; 2]) -> Verdict {
    if runs_twice(pair) {
        let verdict = Verdict::new(Protection::RunsTwice, VerdictCause::TwoPrimaries, &pair);
        return Verdict {
            choice: choice::has_data(pair).then_some(DataChoice::Diverged),
            ..verdict
        };
    }
    if let Some(cause) = contradiction(pair) {
        return Verdict::new(Protection::Unknown, cause, &[]);
    }
    match pair {
        [primary, other] | [other, primary] if primary.serves() => running(primary, other),
        _ => not_running(pair),
    }
}

/// Two pairs that share a node are one mirror in the middle of a move. Returns whether `pair` says
/// more about it than `other`, because only `pair` has the application, or else a whole copy. If
/// both have that node, the pair that it names itself counts.
pub(super) fn supersedes(pair: &[Member<'_>], other: &[Member<'_>]) -> bool {
    let weight = |members: &[Member<'_>]| {
        let has_history =
            |it: &&Member<'_>| it.status().is_some_and(|it| it.lineage.current.is_some());
        let is_own_pair = |it: &Member<'_>| {
            let names = members.iter().map(|member| member.name).collect();
            it.report.is_some_and(|report| report.members() == names)
        };
        let serves = members.iter().any(Member::serves);
        let mut holders = members.iter().filter(|it| it.serves() || !serves && has_history(it));
        (serves, holders.clone().next().is_some(), holders.any(is_own_pair))
    };
    pair.iter().any(|it| other.iter().any(|peer| peer.name == it.name))
        && weight(pair) > weight(other)
}

/// Returns whether both nodes certainly ran the application at the same time.
fn runs_twice(pair: [&Member<'_>; 2]) -> bool {
    let overlap = match pair.map(|member| member.report) {
        [Some(one), Some(other)] => {
            one.statement.age <= other.steady_for() && other.statement.age <= one.steady_for()
        }
        // With only one report, both states are from the same time, because the reporting node
        // knows its peer's state from heartbeats.
        _ => true,
    };
    // The state ALONE does not prove that the application runs. A node shows ALONE before it tries
    // to add the virtual IP address, and gives up if its peer holds the address.
    let runs = |member: &&Member<'_>| {
        let has_address = member.status().is_some_and(|own| own.address_held);
        member.shown.is_some_and(|(state, phase)| {
            has_application(state) && (phase == Phase::Ready || has_address)
        })
    };
    overlap && pair.iter().all(runs)
}

/// Detects that the two nodes have disagreed for longer than a heartbeat timeout. They disagree if
/// one node reports PRIM or SECOND and the other node does not report the matching state.
fn contradiction(pair: [&Member<'_>; 2]) -> Option<VerdictCause> {
    let reports = [pair[0].report?, pair[1].report?];
    let timeouts = pair.iter().filter_map(|member| Some(member.safeguards()?.timeout));
    let timeout = timeouts.max().unwrap_or(TIMEOUT_ASSUMED);
    let oldest = reports[0].statement.age.max(reports[1].statement.age);
    let lasts = reports.iter().all(|report| report.steady_for().saturating_sub(oldest) > timeout);
    // A node that is running its scripts is between two states. That is never a contradiction, no
    // matter how long the scripts take.
    let settled = reports.iter().all(|report| report.module.phase != Phase::Transient);
    let fits = match reports.map(|report| report.module.state) {
        [State::Prim, other] | [other, State::Prim] => other == State::Second,
        states => !states.contains(&State::Second),
    };
    let state =
        |of: Report<'_>| (of.statement.status.name.clone(), of.module.state, of.module.phase);
    (lasts && settled && !fits).then(|| VerdictCause::Contradiction { states: reports.map(state) })
}

/// Returns a cause if `listener` has missed the latest heartbeats from `sender`.
fn overdue(sender: &Member<'_>, listener: &Member<'_>) -> Option<VerdictCause> {
    let timeout = listener.safeguards().filter(|own| own.peer_overdue)?.timeout;
    let lives = sender.report.is_some_and(|own| own.statement.age < MirrorSafeguards::OVERDUE_MIN);
    let node = sender.name();
    Some(if lives {
        VerdictCause::NotHeard { node }
    } else {
        VerdictCause::Overdue { node, timeout }
    })
}

/// Returns a cause if the replication stream has ended, and the primary has not reacted. A living
/// primary reports ALONE at once.
fn vanished(primary: &Member<'_>, secondary: &Member<'_>) -> Option<VerdictCause> {
    let (report, timeout) = (secondary.report?, secondary.safeguards()?.timeout);
    let is_detached = secondary.shown == Some((State::Second, Phase::Transient))
        && matches!(report.module.reason, StateReason::Told(_))
        && report.module.up_to_date
        && report.module.peers.iter().all(|peer| peer.state == PRIMARY);
    let has_reported = primary.report.is_some_and(|it| it.statement.age <= report.steady_for());
    (is_detached && !has_reported).then(|| VerdictCause::Overdue { node: primary.name(), timeout })
}

/// Returns a cause if the primary has lost its secondary, which has not reported since.
fn dropped(primary: &Member<'_>, secondary: &Member<'_>) -> Option<VerdictCause> {
    use StateReason::{ContinuesAlone, SecondaryDoesNotAnswer, Told};
    let (report, timeout) = (primary.report?, primary.safeguards()?.timeout);
    let is_alone = report.module.state == State::Alone
        && matches!(report.module.reason, ContinuesAlone | SecondaryDoesNotAnswer | Told(_));
    let has_reported = secondary.report.is_some_and(|it| it.statement.age <= report.steady_for());
    (is_alone && !has_reported).then(|| VerdictCause::Overdue { node: secondary.name(), timeout })
}

fn running(primary: &Member<'_>, other: &Member<'_>) -> Verdict {
    let missed = overdue(primary, other).or_else(|| vanished(primary, other));
    if let Some(cause @ VerdictCause::Overdue { .. }) = missed {
        return Verdict::new(Protection::Unknown, cause, &[]);
    }
    if let Some(cause) = primary.impeded()
        && let VerdictCause::Impeded { impediment, .. } = &cause
        && impediment.stops_application()
    {
        return Verdict::new(Protection::NotRunning, cause, &[]);
    }
    if let Some(verdict) = running_in_vain(primary, other) {
        let choice = (other.wait() == Some(&WaitReason::Diverged)).then_some(DataChoice::Diverged);
        return Verdict { choice, ..verdict };
    }
    let Some(cause) = weakness(primary, other).or(overdue(other, primary)).or(missed) else {
        let cause = VerdictCause::PairReady { primary: primary.name(), secondary: other.name() };
        return Verdict::new(Protection::Protected, cause, &[primary]);
    };
    let choice = (cause == VerdictCause::Diverged).then_some(DataChoice::Diverged);
    Verdict { choice, ..Verdict::new(Protection::Unprotected, cause, &[primary]) }
}

/// Returns a verdict if the application cannot save or cannot be reached. The primary still counts
/// as serving, so that a switchover is offered.
fn running_in_vain(primary: &Member<'_>, other: &Member<'_>) -> Option<Verdict> {
    let full = primary.impeded().filter(|_| primary.safeguards().is_some_and(|it| it.writes_fail));
    full.map(|cause| Verdict::new(Protection::NotRunning, cause, &[primary]))
        .or_else(|| without_clients(&[primary], &[primary, other]))
}

/// Returns the reason why the failure of one node might stop the application, or `None` if the
/// mirror is protected.
fn weakness(primary: &Member<'_>, other: &Member<'_>) -> Option<VerdictCause> {
    let node = other.name();
    // If there is any other problem, a stalled resync is only a symptom. Report the other problem.
    let (stalled, found): (Vec<_>, Vec<_>) =
        [primary, other].iter().filter_map(|member| member.impeded()).partition(|cause| {
            matches!(cause, VerdictCause::Impeded { impediment: Impediment::ResyncStalled, .. })
        });
    // Likewise, if the secondary reports a problem, blocked writes on the primary are only a
    // symptom.
    let is_held = |cause: &VerdictCause| {
        matches!(cause, VerdictCause::Impeded { impediment: Impediment::CommitsHeld, .. })
    };
    let heard = || heard_handicap(primary, other).or_else(|| heard_handicap(other, primary));
    if let Some(cause) = found.into_iter().min_by_key(is_held).or_else(heard) {
        return Some(cause);
    }
    if other.wait() != Some(&WaitReason::Diverged)
        && let Some(cause) = failing_application(primary)
    {
        return Some(cause);
    }
    if let Some(cause) = changing_members(primary, other) {
        return Some(cause);
    }
    match other.shown {
        None | Some((State::Stop, _)) => return Some(other.obstacle()),
        _ if primary.misses(other) || other.misses(primary) => {
            return Some(VerdictCause::NotHeard { node });
        }
        Some((State::Second, _)) => {}
        _ if other.wait() == Some(&WaitReason::Diverged) => return Some(VerdictCause::Diverged),
        _ => return Some(other.obstacle()),
    }
    let trusted = mutant::active(Mutant::VerdictTrustsInconsistentCopy);
    // A slow resync or a silent witness may only be a symptom of a broken network interface.
    let unreachable = [primary, other].into_iter().find_map(|member| {
        let problem = member.safeguards()?.address_problem.clone()?;
        Some(VerdictCause::Trouble { node: member.name(), problem })
    });
    if other.shown != SECONDARY && !trusted {
        return unreachable
            .or_else(|| Some(catching_up(primary, other, stalled.into_iter().next())));
    }
    if let Some(cause) = unreachable.or_else(|| silent_witness([primary, other])) {
        return Some(cause);
    }
    if !in_sync(primary, other) && !trusted {
        let resync = VerdictCause::Resynchronising { node, time_left: None };
        return Some(dropped(primary, other).unwrap_or(resync));
    }
    // A primary shows PRIM as soon as it has told the witness that both nodes are in sync. That
    // datagram may be lost, and the witness would then refuse a failover.
    if primary.safeguards().is_some_and(|own| own.witness_behind) {
        return Some(VerdictCause::WitnessBehind { node });
    }
    let own_report = other.safeguards().map(|own| own.failover);
    let heard = || primary.safeguards()?.peer_failover;
    let switched = || other.status()?.checks.switches.failover;
    if own_report.or_else(heard).or_else(switched) == Some(false) {
        return Some(VerdictCause::FailoverOff { node });
    }
    let pending = primary.status().filter(|it| it.checks.awaits_first_finding);
    let starting = pending.map(|_| VerdictCause::Changing { node: primary.name() });
    let refused = || [primary, other].into_iter().find_map(refused_by_confcheck);
    primary.defect().or_else(|| other.defect()).or_else(refused).or(starting)
}

/// Returns a cause if a membership change explains why `other` is not secondary.
fn changing_members(primary: &Member<'_>, other: &Member<'_>) -> Option<VerdictCause> {
    if (other.awaits_members() || primary.awaits_members()) && other.is_alive() {
        // An old secondary has no state once it has given the mirror up.
        let node = if other.shown.is_some() { other.name() } else { primary.name() };
        return Some(VerdictCause::Waits { node, reason: WaitReason::MembersChanging });
    }
    primary.safeguards()?.expects_new_peer.then(|| VerdictCause::Changing { node: other.name() })
}

/// Returns a cause if the application or its settings have changed on this node, so that a failover
/// could fail or lose data.
fn refused_by_confcheck(member: &Member<'_>) -> Option<VerdictCause> {
    let problem = member.safeguards()?.confcheck_problem.clone()?;
    Some(VerdictCause::Trouble { node: member.name(), problem })
}

/// Returns a failure of the application that matters more than a missing secondary. The first
/// moments of a slow start do not.
fn failing_application(primary: &Member<'_>) -> Option<VerdictCause> {
    let status = primary.status()?;
    let has_failed = status.is_on_probation() || status.checks.restart_limit.count > 0;
    primary.defect().filter(|cause| match cause {
        VerdictCause::CheckFails { .. } => has_failed || status.checks.late.is_empty(),
        VerdictCause::StartFailed { did_not_last: true, .. } => status.checks.is_unproven,
        VerdictCause::Trouble { .. } => !status.checks.unprobed.is_empty(),
        _ => false,
    })
}

/// Heartbeats report these problems even if the sender's own report is late or missing.
fn heard_handicap(sender: &Member<'_>, listener: &Member<'_>) -> Option<VerdictCause> {
    let (heard, node) = (listener.safeguards()?, sender.name());
    if heard.peer_is_cut_off {
        return Some(VerdictCause::Trouble { node, problem: ClientSilence::ThisNode.problem() });
    }
    let impediment = Impediment::DiskFull { place: "replicated data".to_owned() };
    let is_started = sender.shown.is_some_and(|(state, _)| state != State::Stop);
    (heard.peer_is_full && is_started).then_some(VerdictCause::Impeded { node, impediment })
}

/// Returns whether both nodes report a synchronised pair. Each node's view of its peer must agree
/// too.
fn in_sync(primary: &Member<'_>, secondary: &Member<'_>) -> bool {
    let agrees = |member: &Member<'_>, peer_state| {
        member.status().is_none_or(|own| {
            let current = own.lineage.current;
            own.up_to_date
                && own
                    .peers
                    .iter()
                    .all(|peer| peer.state == peer_state && peer.generation == current)
        })
    };
    primary.shown == PRIMARY && agrees(primary, SECONDARY) && agrees(secondary, PRIMARY)
}

fn catching_up(
    primary: &Member<'_>,
    secondary: &Member<'_>,
    stalled: Option<VerdictCause>,
) -> VerdictCause {
    let trouble = [secondary, primary].into_iter().find_map(|member| {
        let problem = member.status()?.problem.clone()?;
        Some(VerdictCause::Trouble { node: member.name(), problem })
    });
    let progress = [primary, secondary].into_iter().find_map(|member| member.status()?.resync);
    let time_left = progress.and_then(|progress| progress.time_left());
    trouble
        .or(stalled)
        .unwrap_or(VerdictCause::Resynchronising { node: secondary.name(), time_left })
}

/// Returns a cause if the module needs the witness and a node cannot reach it. Both nodes must
/// reach the witness, because either node could be the survivor of a failure.
fn silent_witness(pair: [&Member<'_>; 2]) -> Option<VerdictCause> {
    let safeguards = pair.iter().find_map(|member| member.safeguards());
    let needed = safeguards.is_none_or(|known| known.arbiter == Arbiter::Witness)
        && !mutant::active(Mutant::VerdictIgnoresWitness);
    let unanswered = |member: &&Member<'_>| {
        member.report.is_some_and(|report| report.statement.status.witness == Some(false))
    };
    let nodes: Vec<_> = pair.into_iter().filter(unanswered).map(Member::name).collect();
    let silence = (needed && !nodes.is_empty()).then_some(VerdictCause::WitnessSilent { nodes });
    unusable_witness(pair).or(silence)
}

fn unusable_witness(pair: [&Member<'_>; 2]) -> Option<VerdictCause> {
    pair.into_iter().find_map(|member| {
        let problem = member.safeguards()?.witness_problem.clone()?;
        Some(VerdictCause::Trouble { node: member.name(), problem })
    })
}

/// If the application waits for an unusable witness, or for a resync that keeps failing, returns
/// what is wrong with it.
fn behind_symptom(cause: VerdictCause, pair: [&Member<'_>; 2]) -> VerdictCause {
    let needs_witness = matches!(cause, VerdictCause::Waits { reason: WaitReason::NoQuorum, .. })
        || pair.into_iter().any(is_asking);
    if let Some(problem) = unusable_witness(pair).filter(|_| needs_witness) {
        return problem;
    }
    let is_symptom = matches!(
        cause,
        VerdictCause::Changing { .. }
            | VerdictCause::Impeded { impediment: Impediment::ResyncStalled, .. }
    ) && pair.iter().all(|it| it.status().is_some_and(|it| !it.application));
    let error = pair.into_iter().filter(|_| is_symptom).find_map(|member| {
        let problem = member.status().filter(|it| !it.up_to_date)?.problem.clone();
        member
            .impeded()
            .or(problem.map(|problem| VerdictCause::Trouble { node: member.name(), problem }))
    });
    error.unwrap_or(cause)
}

fn is_asking(member: &Member<'_>) -> bool {
    member
        .status()
        .is_some_and(|it| it.state == State::Second && it.reason == StateReason::AsksForQuorum)
}

fn not_running(pair: [&Member<'_>; 2]) -> Verdict {
    let choice = choice::needed(pair);
    let has_silent = pair.iter().any(|member| member.shown.is_none());
    for [left, lost] in [pair, [pair[1], pair[0]]] {
        // The witness's reply says more, and a failover may meet the address of a dead daemon.
        let is_explained = matches!(left.wait(), Some(WaitReason::LeaseHeld(_))) || is_asking(left);
        let answers = left.safeguards().is_some_and(|it| it.address_answers);
        if lost.shown.is_none() && answers && !is_explained {
            return Verdict::new(
                Protection::Unknown,
                VerdictCause::NotHeard { node: lost.name() },
                &[],
            );
        }
    }
    // During a membership change, this node may be unable to ask the witness about its peer.
    let is_changing = |member: &&&Member<'_>| member.awaits_members() || member.distrusts_witness();
    if let Some(left) = pair.iter().find(is_changing).filter(|_| has_silent) {
        let wait = VerdictCause::Waits { node: left.name(), reason: WaitReason::MembersChanging };
        // A node with a broken disk cannot complete the change.
        let cause = left.broken_disk().unwrap_or(wait);
        let choice = choice.filter(|_| !left.distrusts_witness());
        return Verdict { choice, ..Verdict::new(Protection::Unknown, cause, &[]) };
    }
    let cause = match choice {
        Some(DataChoice::FirstStart) => VerdictCause::FirstStart,
        Some(DataChoice::Diverged) => VerdictCause::Diverged,
        _ => behind_symptom(standstill(&pair), pair),
    };
    // The application may be running on the node that is not responding, if the witness still
    // grants it the lease, or if the secondary has not got the witness's reply yet.
    let is_held = matches!(cause, VerdictCause::Waits { reason: WaitReason::LeaseHeld(_), .. });
    let runs_elsewhere = has_silent && (is_held || pair.into_iter().any(is_asking));
    let protection = if runs_elsewhere { Protection::Unknown } else { Protection::NotRunning };
    Verdict { choice, ..Verdict::new(protection, cause, &[]) }
}
