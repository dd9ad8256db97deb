//! Turns a module's verdict (whether it would survive a failure now, and why) into a headline, a
//! cause and a remedy for a technician.
//!
//! Pages, alarm mails and the terminal all show the same sentences, so the sentences are plain text
//! and never refer to a button.

mod cause_words;
mod impediment_words;
mod wait_words;
mod words;

use std::time::Duration;

use havre_core::{
    generation::CopyState,
    restoration::admission::RestoreState,
    status::{ClientSilence, ModuleStatus, ReasonCode, State, WaitReason},
    verdict::{DataChoice, Protection, Verdict, VerdictAdvice, VerdictCause},
};
pub(crate) use havre_runtime::api::VerdictSentences;

pub(crate) use self::cause_words::keep_one_witness;
use super::{ClusterStatus, ModuleOverview};
use crate::words::Language;

/// Says what happens if the only serving node fails.
fn outlook(
    l: Language,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
    only: &str,
) -> String {
    let verdict = &module.verdict;
    let will_wait = |node: &String| {
        let status = cluster_status.status(node, &module.name);
        node != only && status.is_some_and(|it| it.wait == Some(WaitReason::NotUpToDate))
    };
    let is_unguarded = |it: &VerdictAdvice| {
        matches!(it, VerdictAdvice::NoWitness | VerdictAdvice::WitnessSwitchedOff)
    };
    match &verdict.cause {
        VerdictCause::NotHeard { .. }
            if verdict.advice.iter().any(is_unguarded) && !module.members.iter().any(will_wait) =>
        {
            words::if_it_fails_unheard(l, only)
        }
        _ => words::if_it_fails(l, only),
    }
}

pub(crate) fn of(
    l: Language,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
) -> VerdictSentences {
    let verdict = &module.verdict;
    let (mut cause, mut remedy) = refined_finding(l, cluster_status, module);
    let status = |node: &String| cluster_status.status(node, &module.name);
    if let Some(restore) = cluster_status.restore(module).filter(|_| verdict.serving.is_empty()) {
        (cause, remedy) = match restore {
            RestoreState::Running => {
                (cause_words::being_restored(l), cause_words::await_restore(l))
            }
            RestoreState::Unfinished => (cause_words::half_restored(l), cause_words::resume(l)),
        };
    }
    // The witness was disabled on one node as a last resort. Do not advise copying that node's
    // settings to the other node, because that would disable the witness permanently.
    if let VerdictCause::Waits { reason: WaitReason::ConfigurationDiffers { .. }, .. } =
        verdict.cause
        && verdict.advice.contains(&VerdictAdvice::WitnessSwitchedOff)
    {
        remedy = words::use_witness_again(l);
    }
    if let Some(node) = without_record(cluster_status, module) {
        (cause, remedy) = (wait_words::no_record(l, node), wait_words::compare_copies(l, node));
    // The option that may lose data comes after the safe remedy.
    } else if offers_last_resort(verdict) {
        if module.members.iter().any(|node| status(node).is_none()) {
            remedy = with_lost_server(l, &verdict.cause, remedy);
        }
        remedy = format!("{remedy} {}", last_resort(l, cluster_status, module));
    }
    let is_about_data_path = matches!(
        verdict.cause,
        VerdictCause::Trouble { .. } | VerdictCause::Waits { reason: WaitReason::Volume(_), .. }
    );
    if is_about_data_path && cluster_status.is_resync_paused(module) {
        remedy = words::decide_resync(l);
    }
    let misses_a_peer = |node| status(node).is_none_or(|it| it.peers.iter().any(|it| !it.alive));
    let mut headline = headline(l, verdict, module.members.iter().any(misses_a_peer));
    if verdict.protection == Protection::Unprotected
        && !matches!(verdict.cause, VerdictCause::Diverged | VerdictCause::CheckFails { .. })
        && is_unprobed(verdict.serving.iter().map(status))
    {
        headline = words::is_unknown(l);
    }
    if let files @ 1.. = module.quarantined_files() {
        let mut nodes: Vec<_> = module.quarantines().map(|(node, _)| node).collect();
        nodes.dedup();
        cause = format!("{cause} {}", words::quarantined(l, files, nodes.join(", ")));
        if verdict.protection == Protection::Protected {
            headline = words::needs_review(l);
            remedy =
                words::review(l, format!("havre -H {} quarantine", nodes.join(",")), &module.name);
        }
    }
    VerdictSentences { headline, cause, remedy }
}

/// Returns the cause and the remedy, with what the reports of the nodes add to the verdict.
fn refined_finding(
    l: Language,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
) -> (String, String) {
    let verdict = &module.verdict;
    let (mut cause, mut remedy) = finding_in_change(l, cluster_status, module);
    if let (Protection::Unprotected, [only]) = (verdict.protection, &verdict.serving[..])
        && lacks_standby(&verdict.cause)
    {
        cause = format!("{cause} {}", outlook(l, cluster_status, module, only));
    }
    let status = |node: &String| cluster_status.status(node, &module.name);
    match &verdict.cause {
        VerdictCause::Changing { node } if status(node).is_some_and(is_starting) => {
            cause = wait_words::starting(l, node);
        }
        VerdictCause::Waits { node, reason: WaitReason::Volume(_) }
            if status(node).is_some_and(lacks_last_writes) =>
        {
            (cause, remedy) = wait(l, cluster_status, node, &WaitReason::NotUpToDate);
        }
        VerdictCause::Impeded { node, .. } if offers_last_resort(verdict) => {
            use WaitReason::{InconsistentCopy, NotInSync, NotUpToDate};
            if let Some(reason @ (InconsistentCopy | NotInSync | NotUpToDate)) =
                status(node).and_then(|it| it.wait.as_ref())
            {
                cause = format!("{} {cause}", wait(l, cluster_status, node, reason).0);
            }
        }
        VerdictCause::Trouble { node, problem }
            if status(node).and_then(ModuleStatus::witness_problem) == Some(problem) =>
        {
            remedy = keep_one_witness(l);
        }
        VerdictCause::Trouble { node, problem }
            if confcheck_problem(status(node)) == Some(problem) =>
        {
            remedy = cause_words::correct_settings(l);
        }
        VerdictCause::Trouble { problem, .. } if *problem == ClientSilence::Blocked.problem() => {
            remedy = cause_words::unblock(l);
        }
        VerdictCause::Trouble { problem, .. } if problem == ClientSilence::AFTER_SHARED_LOSS => {
            remedy = wait_words::be_patient(l);
        }
        VerdictCause::StartFailed { node, .. } if verdict.serving.is_empty() => {
            remedy = status(node).and_then(|it| unattended_remedy(l, node, it)).unwrap_or(remedy);
        }
        _ => {}
    }
    if let Some((node, own)) = stopped_with_latest_data(cluster_status, module) {
        if matches!(verdict.cause, VerdictCause::Waits { reason: WaitReason::NotUpToDate, .. }) {
            remedy = cause_words::start_on(l, node);
        }
        // A stopped module probes no disk, so its copy's state is the only trace of a failure.
        if !own.up_to_date {
            cause = format!("{cause} {}", cause_words::only_latest_copy(l, node));
        }
    }
    if let Some(needed) = &verdict.dependency {
        remedy = cause_words::see_dependency(l, needed);
    }
    (cause, remedy)
}

/// Returns the cause and the remedy, with what an unfinished membership change adds to them.
fn finding_in_change(
    l: Language,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
) -> (String, String) {
    let verdict = &module.verdict;
    let (cause, remedy) = finding(l, cluster_status, verdict);
    let safeguards = |node: &String| cluster_status.status(node, &module.name)?.safeguards.as_ref();
    match &verdict.cause {
        VerdictCause::Silent { node }
            if verdict.serving.iter().filter_map(safeguards).any(|it| it.awaits_members) =>
        {
            (cause, format!("{remedy} {}", cause_words::change_waits(l, node)))
        }
        VerdictCause::Waits { node, reason: WaitReason::NoQuorum }
            if safeguards(node).is_some_and(|it| it.is_in_change) =>
        {
            let cause = format!("{cause} {}", cause_words::newcomer_has_no_vote(l));
            (cause, format!("{} {remedy}", cause_words::replace_awaited(l)))
        }
        _ => (cause, remedy),
    }
}

/// Returns a stopped node whose generation follows that of the other node.
fn stopped_with_latest_data<'a>(
    cluster: &'a ClusterStatus,
    module: &'a ModuleOverview,
) -> Option<(&'a String, &'a ModuleStatus)> {
    let statuses =
        module.members.iter().filter_map(|it| Some((it, cluster.status(it, &module.name)?)));
    statuses
        .filter(|_| module.verdict.serving.is_empty())
        .find(|(_, own)| own.state == State::Stop && is_ahead(own))
}

fn is_ahead(own: &ModuleStatus) -> bool {
    let mut heard = own.peers.iter().filter(|it| it.alive).filter_map(|it| it.generation);
    heard.any(|it| own.lineage.knows(it) && own.lineage.current != Some(it))
}

/// Repairing the remaining server does not end the wait for a lost one.
fn with_lost_server(l: Language, cause: &VerdictCause, remedy: String) -> String {
    match cause {
        VerdictCause::Trouble { .. } => wait_words::start_other(l),
        VerdictCause::Impeded { .. } => format!("{remedy} {}", wait_words::start_other(l)),
        _ => remedy,
    }
}

/// Advises no start by hand if Havre will retry. That shows only when a failback has ended.
fn unattended_remedy(l: Language, node: &str, status: &ModuleStatus) -> Option<String> {
    match status.checks.restart_limit.retry_at {
        Some(_) => Some(cause_words::havre_retries(l, node)),
        None => {
            (status.reason_code() == ReasonCode::Failback).then(|| cause_words::fix_cause(l, node))
        }
    }
}

fn confcheck_problem(status: Option<&ModuleStatus>) -> Option<&String> {
    status?.safeguards.as_ref()?.confcheck_problem.as_ref()
}

fn offers_last_resort(verdict: &Verdict) -> bool {
    use DataChoice::{InconsistentCopy, LostServer, NoQuorum};
    matches!(verdict.choice, Some(InconsistentCopy | LostServer | NoQuorum))
}

fn last_resort(l: Language, cluster_status: &ClusterStatus, module: &ModuleOverview) -> String {
    let mut statuses =
        module.members.iter().filter_map(|it| cluster_status.status(it, &module.name));
    if cluster_status.nodes.len() > 2 && statuses.all(|it| it.lineage.current.is_none()) {
        return format!("{} {}", words::last_resort(l), cause_words::undo_move(l, &module.name));
    }
    words::last_resort(l)
}

/// If both nodes report the module but wait for each other, returns the node whose copy is recorded
/// as `CopyState::Blank`. That node may still hold the newest files, because uninstalling a module
/// deletes the record of the copy's state but keeps the files.
fn without_record<'a>(cluster: &ClusterStatus, module: &'a ModuleOverview) -> Option<&'a String> {
    let copy = |node: &String| Some(cluster.status(node, &module.name)?.lineage.copy);
    let both_wait = module.verdict.choice == Some(DataChoice::InconsistentCopy)
        && module.members.iter().all(|node| copy(node).is_some());
    module.members.iter().find(|node| both_wait && copy(node) == Some(CopyState::Blank))
}

/// Returns a short label for a level of protection.
pub(crate) fn protection(l: Language, protection: Protection) -> String {
    match protection {
        Protection::Protected => words::protected(l),
        Protection::Unprotected => words::unprotected(l),
        Protection::NotRunning => words::not_running(l),
        Protection::Unknown => words::unknown(l),
        Protection::RunsTwice => words::runs_twice(l),
    }
}

/// Returns whether a node that is changing its state is starting or restarting the application.
fn is_starting(status: &ModuleStatus) -> bool {
    matches!(status.state, State::Alone | State::Prim | State::Up)
        && status.application
        && status.reason_code() != ReasonCode::Failback
}

/// Returns whether a node has working disks, but has lost power before it flushed its copy.
fn lacks_last_writes(status: &ModuleStatus) -> bool {
    status.safeguards.as_ref().is_some_and(|it| it.is_not_flushed && it.impediment.is_none())
}

/// Returns why `node` is waiting, and what to do about it.
pub(crate) fn wait(
    l: Language,
    cluster_status: &ClusterStatus,
    node: &str,
    reason: &WaitReason,
) -> (String, String) {
    use wait_words as w;
    match reason {
        WaitReason::Transition => (w::transition(l, node), w::be_patient(l)),
        WaitReason::NotUpToDate => (w::not_up_to_date(l, node), w::start_other(l)),
        WaitReason::NeverStarted => (w::never_started(l, node), w::start_or_choose(l)),
        WaitReason::PeerNotReady => (w::peer_not_ready(l, node), w::look_at_other(l, node)),
        WaitReason::InconsistentCopy => (w::inconsistent(l, node), w::start_other(l)),
        WaitReason::FailoverOff => (w::failover_off(l, node), w::start_or_allow(l, node)),
        WaitReason::NoQuorum => (w::no_quorum(l, node), w::repair_network(l, node)),
        WaitReason::LeaseHeld(id) => {
            let holder = cluster_status.name_of(*id).map_or_else(|| id.to_string(), str::to_owned);
            (w::lease_held(l, node, &holder), w::look_at_holder(l, &holder))
        }
        WaitReason::NotInSync => (w::not_in_sync(l, node), w::start_other(l)),
        WaitReason::Diverged => (w::diverged(l, node), cause_words::choose(l)),
        WaitReason::ConfigurationDiffers { .. } => (w::differs(l, node), w::apply_settings(l)),
        WaitReason::OtherKey { name } => (w::other_key(l, node, name), w::join_again(l)),
        WaitReason::Fenced => (w::fenced(l, node), w::repair_network(l, node)),
        WaitReason::Volume(error) => (w::volume(l, node, error), w::repair_volume(l, node)),
        WaitReason::Address(error) => (w::address(l, node, error), w::repair_address(l, node)),
        WaitReason::MembersChanging => (w::members_changing(l, node), w::finish_change(l)),
        WaitReason::BootHold => (w::boot_hold(l, node), w::be_patient(l)),
        WaitReason::Rule { rule, resources } => {
            let found = match &resources[..] {
                [] => rule.clone(),
                resources => format!("{rule} ({})", resources.join(", ")),
            };
            (w::rule(l, node, found), w::repair_checked(l))
        }
    }
}

pub(crate) fn advice(l: Language, advice: &VerdictAdvice) -> String {
    match advice {
        VerdictAdvice::MemberMissing { node } => words::member_missing(l, node),
        VerdictAdvice::Unasked { node } => words::unasked(l, node),
        VerdictAdvice::ResourceDown { node, resource } => words::resource_down(l, resource, node),
        VerdictAdvice::NetworkDown { network } => words::network_down(l, network),
        VerdictAdvice::ChecksOff { node } => words::checks_off(l, node),
        VerdictAdvice::QuarantinedFiles { node, place, files } => {
            words::quarantined_folders(l, files, node, place)
        }
        VerdictAdvice::Unwatched => words::unwatched(l),
        VerdictAdvice::NeverEnabled { resource, class } => words::never_enabled(l, resource, class),
        VerdictAdvice::WitnessSwitchedOff => words::witness_switched_off(l),
        VerdictAdvice::NoWitness => words::no_witness(l),
    }
}

/// Returns whether none of the nodes that accept clients can probe the application.
fn is_unprobed<'a>(serving: impl Iterator<Item = Option<&'a ModuleStatus>>) -> bool {
    let accepting =
        serving.filter(|it| it.and_then(|it| it.farm.as_ref()).is_none_or(|it| it.open));
    accepting.map(|it| it.is_some_and(|it| !it.checks.unprobed.is_empty())).min() == Some(true)
}

fn headline(l: Language, verdict: &Verdict, has_silent_node: bool) -> String {
    match (verdict.protection, &verdict.cause) {
        (Protection::Protected, _) => words::is_protected(l),
        (Protection::RunsTwice, _) => words::act_now(l),
        (_, VerdictCause::Diverged) => words::must_choose(l),
        (_, VerdictCause::Contradiction { .. }) => words::disagree(l),
        (Protection::Unknown, _) => words::is_unknown(l),
        (_, VerdictCause::FirstStart) => words::not_started_yet(l),
        (_, VerdictCause::AllStopped) => words::is_stopped(l),
        (Protection::NotRunning, _) if has_silent_node => words::is_not_running_nearby(l),
        (Protection::NotRunning, _) => words::is_not_running(l),
        (_, VerdictCause::CheckFails { node, .. }) if verdict.serving.contains(node) => {
            words::fails_a_check(l)
        }
        (_, VerdictCause::Resynchronising { time_left: Some(left), .. }) => {
            words::unprotected_for(l, roughly(l, *left))
        }
        (_, VerdictCause::Silent { .. } | VerdictCause::SingleServer) => words::one_server(l),
        (Protection::Unprotected, _) => words::is_unprotected(l),
    }
}

/// Formats an estimate of the time left. It is rounded up to minutes, because it is not accurate to
/// the second.
fn roughly(l: Language, left: Duration) -> String {
    match left.as_secs().div_ceil(60).max(1) {
        minutes @ ..=120 => format!("{minutes} min"),
        _ => l.span(left),
    }
}

/// Returns whether this cause means that no server could take over. Every other cause has a text
/// that describes its own risk.
fn lacks_standby(cause: &VerdictCause) -> bool {
    !matches!(
        cause,
        VerdictCause::WitnessSilent { .. }
            | VerdictCause::CheckFails { .. }
            | VerdictCause::Impeded { .. }
    )
}

fn after_failed_start(l: Language, verdict: &Verdict, node: &str) -> String {
    if verdict.allows_drill() {
        impediment_words::try_again(l, node)
    } else if verdict.serving.iter().any(|it| it == node) {
        cause_words::watches_start(l, node)
    } else {
        cause_words::read_log(l, node)
    }
}

/// Returns the cause and the remedy of a verdict.
fn finding(l: Language, cluster_status: &ClusterStatus, verdict: &Verdict) -> (String, String) {
    use VerdictCause as Cause;
    use cause_words as w;
    match &verdict.cause {
        Cause::PairReady { primary, secondary } => (w::pair(l, primary, secondary), String::new()),
        Cause::FarmShares { nodes } => (w::farm(l, nodes.len()), String::new()),
        Cause::TwoPrimaries => (w::two_primaries(l), w::stop_one(l)),
        Cause::NobodyAnswers => (w::nobody_answers(l), w::look_at_servers(l)),
        Cause::Contradiction { states } => {
            let [one, other] = states.each_ref().map(|(node, state, _)| w::says(l, node, state));
            (format!("{one} {other} {}", w::contradiction(l)), w::repair_heartbeats(l))
        }
        Cause::FirstStart => (w::first_start(l), w::choose_first(l)),
        Cause::Diverged => (w::diverged(l), w::choose(l)),
        Cause::AllStopped => (w::all_stopped(l), w::start_all(l)),
        Cause::Stopped { node } => (w::stopped(l, node), w::start_on(l, node)),
        Cause::GaveUp { node, reason, retries } => {
            let remedy = if *retries { w::havre_retries } else { w::read_log };
            (w::gave_up(l, node, reason), remedy(l, node))
        }
        // The other node is already running the application, so do not advise starting it.
        Cause::Waits { node, reason: WaitReason::PeerNotReady } if !verdict.serving.is_empty() => {
            wait(l, cluster_status, node, &WaitReason::Transition)
        }
        Cause::Waits { node, reason } => wait(l, cluster_status, node, reason),
        Cause::Changing { node } => wait(l, cluster_status, node, &WaitReason::Transition),
        Cause::StartFailed { node, did_not_last: true, .. } => {
            (w::did_not_last(l, node), after_failed_start(l, verdict, node))
        }
        Cause::StartFailed { node, script, .. } => {
            (w::start_failed(l, script, node), after_failed_start(l, verdict, node))
        }
        Cause::CheckFails { node, resources } => {
            (w::check_fails(l, node, resources.join(", ")), w::havre_repairs(l))
        }
        Cause::Silent { node } => (w::silent(l, node), w::get_back(l, node)),
        Cause::Overdue { node, timeout } => {
            (w::overdue(l, node), w::await_timeout(l, l.span(*timeout)))
        }
        Cause::NotHeard { node } => (w::not_heard(l, node), w::repair_heartbeats(l)),
        Cause::WaitsUnasked { node } => (w::waits_unasked(l, node), w::ask_there(l, node)),
        Cause::NotConfigured { node } => {
            (w::not_configured(l, node), wait_words::apply_settings(l))
        }
        Cause::Resynchronising { node, .. } => {
            (w::resynchronising(l, node), w::leave_on(l, verdict.serving.join(", ")))
        }
        Cause::Trouble { node, problem } => (w::trouble(l, node, problem), w::repair(l, node)),
        Cause::Impeded { node, impediment } => {
            let runs_elsewhere = verdict.serving.iter().any(|it| it != node);
            match impediment_words::of(l, node, impediment) {
                (cause, _)
                    if impediment_words::is_failed_data_disk(impediment) && !runs_elsewhere =>
                {
                    (cause, impediment_words::save_disk(l, node))
                }
                sentences => sentences,
            }
        }
        Cause::FailoverOff { node } => (w::failover_off(l, node), w::switch_failover_on(l, node)),
        Cause::WitnessSilent { nodes } => {
            (w::witness_silent(l, nodes.join(", ")), w::repair_witness(l))
        }
        Cause::WitnessBehind { node } => (w::witness_behind(l, node), w::await_witness(l)),
        Cause::Drained { node } => (w::drained(l, node), w::undrain(l, node)),
        Cause::SingleServer => (w::single_server(l), String::new()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use havre_core::{
        ids::NodeId,
        status::{Impediment, StorageTarget},
        verdict::Responsible,
    };

    use super::*;

    /// For every reason to wait, the console must give a cause and a remedy in all four languages.
    #[test]
    fn each_reason_to_wait_has_its_own_cause_and_a_remedy_in_four_languages() {
        let reasons = [
            WaitReason::Transition,
            WaitReason::NotUpToDate,
            WaitReason::NeverStarted,
            WaitReason::PeerNotReady,
            WaitReason::InconsistentCopy,
            WaitReason::FailoverOff,
            WaitReason::NoQuorum,
            WaitReason::LeaseHeld(NodeId(0)),
            WaitReason::NotInSync,
            WaitReason::Diverged,
            WaitReason::ConfigurationDiffers { local: 1, remote: 2 },
            WaitReason::OtherKey { name: "srv-a".into() },
            WaitReason::Fenced,
            WaitReason::Volume("no space left".into()),
            WaitReason::Address("in use".into()),
            WaitReason::BootHold,
            WaitReason::MembersChanging,
            WaitReason::Rule { rule: "gateway".into(), resources: vec!["ping.gw is down".into()] },
        ];
        let schema = schemars::schema_for!(WaitReason).to_value();
        assert_eq!(schema["oneOf"].as_array().map(Vec::len), Some(reasons.len()), "one is missing");
        let mut causes = BTreeSet::new();
        for reason in &reasons {
            let mut remedies = BTreeSet::new();
            for language in Language::ALL {
                let (cause, remedy) = wait(language, &ClusterStatus::default(), "srv-b", reason);
                assert!(cause.contains("srv-b") && cause.ends_with('.'), "{cause}");
                assert!(remedy.ends_with('.'), "{reason:?}: {remedy}");
                assert!(causes.insert(cause) && remedies.insert(remedy), "{reason:?} {language:?}");
            }
        }
    }

    #[test]
    fn a_fault_of_the_remaining_server_does_not_hide_the_remedy_that_loses_nothing() {
        let impediment = Impediment::DiskFull { place: "/data".into() };
        let cause = VerdictCause::Impeded { node: "srv-b".into(), impediment };
        let remedy = with_lost_server(Language::En, &cause, "Free up space.".into());
        assert!(remedy.contains("power on the other server"), "{remedy}");
    }

    #[test]
    fn a_failed_data_disk_may_be_replaced_only_while_the_other_server_runs_the_application() {
        let remedy = |serving| {
            let impediment =
                Impediment::DiskFailed { target: StorageTarget::DataDisk, error: "EIO".into() };
            let verdict = Verdict {
                protection: Protection::Unprotected,
                cause: VerdictCause::Impeded { node: "srv-a".into(), impediment },
                serving,
                responsible: Responsible::Technician,
                choice: None,
                dependency: None,
                advice: Vec::new(),
            };
            finding(Language::En, &ClusterStatus::default(), &verdict).1
        };
        assert!(remedy(vec!["srv-b".into()]).contains("replace"));
        assert!(!remedy(Vec::new()).contains("replace"));
    }

    #[test]
    fn time_left_is_never_shown_in_seconds() {
        let shown = [0, 61, 11_000].map(|s| roughly(Language::En, Duration::from_secs(s)));
        assert_eq!(shown, ["1 min", "2 min", "3 h"]);
    }
}
