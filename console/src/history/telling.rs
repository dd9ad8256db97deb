//! Describes incidents and their steps in sentences.

use std::{
    ops::Range,
    time::{Duration, UNIX_EPOCH},
};

use havre_core::{
    event::{EventKind, ModuleAction},
    resource::ResourceState,
    status::{Phase, State, StateReason, WaitReason},
};
use havre_runtime::{
    events::{log::SettingsNote, time::stamp},
    terminal,
};
use maud::{Html, html};

use super::{
    incident::{Incident, IncidentCause, IncidentLoss, WaitPrecision, cause},
    story::{ModuleStory, StoryEntry, StoryEvidence},
    words,
};
use crate::{
    page::parts::{Tone, moment},
    words::Language,
};

/// The maximum number of steps shown for one incident. The full log has the rest.
pub(super) const STEPS_MAX: usize = 60;

pub(super) struct IncidentStep<'a> {
    pub(super) event: &'a StoryEntry,
    pub(super) tone: Tone,
    pub(super) text: String,
}

/// Returns the headline and the consequences as one text.
pub(super) fn summary(l: Language, incident: &Incident) -> String {
    let outage = incident.away_since_ms.map(|ms| {
        let utc = stamp(UNIX_EPOCH + Duration::from_millis(ms));
        format!("{} {} UTC.", words::down_since(l), &utc[..19])
    });
    let headline = headline(l, incident) + ".";
    [headline].into_iter().chain(outage).chain(effects(l, incident)).collect::<Vec<_>>().join(" ")
}

pub(super) fn headline(l: Language, incident: &Incident) -> String {
    let cause = describe_cause(l, &incident.cause, &incident.nodes.join(", "));
    let whole = match &incident.taken_over_by {
        Some(node) => words::took_over(l, cause, node),
        None => cause,
    };
    terminal::line(&whole).into_owned()
}

/// Renders how long users waited and whether data was lost, with times in the reader's time zone.
pub(super) fn consequences(l: Language, incident: &Incident) -> Html {
    html! {
        @if let Some(ms) = incident.away_since_ms { (words::down_since(l)) " " (moment(ms)) ". " }
        (effects(l, incident).join(" "))
    }
}

/// Formats the length of a pause. Unlike [`Language::span`], it does not drop the remainder.
fn pause(l: Language, ms: u64) -> String {
    match ms.div_ceil(1_000) {
        0..120 => l.span(Duration::from_millis(ms.max(100))),
        seconds @ 120..3_600 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {} min", seconds.div_ceil(60) / 60, seconds.div_ceil(60) % 60),
    }
}

/// Returns the sentences about a finished wait and about the data, as far as the logs prove them.
fn effects(l: Language, incident: &Incident) -> Vec<String> {
    let span = pause(l, incident.waited_ms);
    let wait = match incident.precision {
        _ if incident.away_since_ms.is_some() => None,
        _ if incident.waited_ms == 0 => kept_running(l, incident),
        WaitPrecision::Measured => Some(words::waited(l, span)),
        WaitPrecision::About => Some(words::waited_about(l, span)),
        WaitPrecision::AtLeast if incident.cause == IncidentCause::Restarted => {
            Some(words::waited_after_return(l, span))
        }
        WaitPrecision::AtLeast => Some(words::waited_at_least(l, span)),
    };
    let loss = incident.loss.map(|loss| match loss {
        IncidentLoss::Nothing => words::nothing_lost(l),
        IncidentLoss::NotKnown => words::loss_not_known(l),
        IncidentLoss::Parted => words::parted(l),
    });
    wait.into_iter().chain(loss).collect()
}

fn kept_running(l: Language, incident: &Incident) -> Option<String> {
    (incident.was_served && incident.taken_over_by.is_none()).then(|| match incident {
        Incident { is_proved: false, .. } => words::running_not_known(l),
        Incident { interrupted: true, .. } => words::ran_elsewhere(l),
        Incident { writes_paused_ms: 0, .. } => words::kept_running(l),
        Incident { writes_paused_ms: ms, .. } => {
            format!("{} {}", words::kept_running(l), words::writes_paused(l, pause(l, *ms)))
        }
    })
}

pub(super) fn tone(incident: &Incident) -> Tone {
    if incident.away_since_ms.is_some() || incident.loss == Some(IncidentLoss::Parted) {
        Tone::Bad
    } else if incident.cause.is_failure() {
        Tone::Warn
    } else {
        Tone::Ok
    }
}

fn describe_cause(l: Language, cause: &IncidentCause, node: &str) -> String {
    match cause {
        IncidentCause::Silent => words::stopped_responding(l, node),
        IncidentCause::Failed => words::failed(l, node),
        IncidentCause::Unheard { by } => words::unheard(l, node.min(by), node.max(by)),
        IncidentCause::Restarted => words::restarted_unexpectedly(l, node),
        IncidentCause::Commanded { action, person: None } => describe_action(l, *action, node),
        IncidentCause::Commanded { action, person: Some(person) } => {
            words::commanded(l, describe_action(l, *action, node), person)
        }
        IncidentCause::Reconfigured { person: None } => words::reconfiguration(l, node),
        IncidentCause::Reconfigured { person: Some(person) } => {
            words::commanded(l, words::reconfiguration(l, node), person)
        }
        IncidentCause::Found { action, what } => {
            words::found(l, describe_action(l, *action, node), what)
        }
        IncidentCause::Ceased => words::ceased(l, node),
        IncidentCause::LeaseLost => words::lease_lost(l, node),
        IncidentCause::ReplicationLost => words::replication_lost(l, node),
        IncidentCause::SplitBrain => words::split_brain(l),
    }
}

fn describe_action(l: Language, action: ModuleAction, node: &str) -> String {
    match action {
        ModuleAction::Start | ModuleAction::Second | ModuleAction::Alone => words::start(l, node),
        ModuleAction::Prim => words::start_with_data(l, node),
        ModuleAction::Stop | ModuleAction::Wait => words::stop(l, node),
        ModuleAction::ForceStop => words::forced_stop(l, node),
        ModuleAction::Restart | ModuleAction::StopStart => words::restart(l, node),
        ModuleAction::Swap => words::swap(l),
        ModuleAction::Drain => words::drain(l, node),
        ModuleAction::Undrain | ModuleAction::Wakeup => words::return_to_service(l, node),
        ModuleAction::Reboot => words::reboot(l, node),
    }
}

/// Returns the period of the incident at index `place`. An incident in progress has no end.
pub(super) fn time_of(story: &ModuleStory, place: usize) -> Range<u64> {
    let incident = &story.incidents[place];
    let next = story.incidents.get(place + 1).map_or(u64::MAX, |next| next.began_ms);
    incident.began_ms..incident.ended_ms.map_or(next, |ended| ended + 1)
}

pub(super) fn steps(l: Language, story: &ModuleStory, place: usize) -> Vec<IncidentStep<'_>> {
    let mut steps: Vec<IncidentStep<'_>> = Vec::new();
    for event in story.evidence.during(time_of(story, place)) {
        let Some((tone, text)) = step(l, &story.evidence, event) else { continue };
        let text = terminal::line(&text).into_owned();
        if steps.len() < STEPS_MAX && steps.last().is_none_or(|last| last.text != text) {
            steps.push(IncidentStep { event, tone, text });
        }
    }
    steps
}

fn settings_step(l: Language, event: &StoryEntry, node: &str) -> Option<String> {
    match event.entry.settings? {
        SettingsNote::Changed => Some(words::settings_changed(l, node)),
        SettingsNote::Loaded => Some(words::settings_loaded(l, node)),
        SettingsNote::Other => None,
    }
}

/// Describes an event as a step. Returns `None` for minor events.
fn step(l: Language, evidence: &StoryEvidence, event: &StoryEntry) -> Option<(Tone, String)> {
    let node = evidence.name(event.node);
    if let Some(sentence) = settings_step(l, event, node) {
        return Some((Tone::Ok, sentence));
    }
    if let Some(cause) = cause::of(evidence, event) {
        let tone = if cause.is_failure() { Tone::Bad } else { Tone::Ok };
        return Some((tone, describe_cause(l, &cause, node) + "."));
    }
    Some(match event.kind()? {
        EventKind::StateChanged { from, to, reason } => match to {
            _ if *reason == StateReason::DaemonStarted => (Tone::Ok, words::is_back(l, node)),
            (State::Stop, _) if *reason != StateReason::StopStart => {
                (Tone::Warn, words::is_stopped(l, node))
            }
            (State::Second, Phase::Ready) => (Tone::Ok, words::is_ready(l, node)),
            (_, Phase::Ready) if from.1 != Phase::Ready => (Tone::Ok, words::now_runs(l, node)),
            (State::Alone, Phase::Ready) => (Tone::Warn, words::goes_on_alone(l, node)),
            _ => return None,
        },
        EventKind::LinkChanged { peer, link, up } => {
            let other =
                if evidence.is_pair { evidence.peer_of(event) } else { evidence.member(*peer) };
            let other = evidence.name(other?);
            if *up {
                (Tone::Ok, words::hears(l, node, other, link))
            } else {
                (Tone::Bad, words::hears_not(l, node, other, link))
            }
        }
        EventKind::LeaseObtained { epoch: Some(_) } => (Tone::Ok, words::lease_given(l, node)),
        EventKind::AddressChanged { held: true } => (Tone::Ok, words::takes_address(l, node)),
        EventKind::AddressChanged { held: false } => (Tone::Ok, words::leaves_address(l, node)),
        EventKind::ScriptStarted { script } => match script.split(' ').next()? {
            // Skip a script that the module does not have, or that also runs on a secondary.
            name if event.entry.level == 'D' || (evidence.is_pair && name.ends_with("_both")) => {
                return None;
            }
            "start_prim" | "start_both" => (Tone::Ok, words::starts_application(l, node)),
            "stop_prim" | "stop_both" => (Tone::Warn, words::stops_application(l, node)),
            _ => return None,
        },
        EventKind::ScriptEnded { script, outcome, ok: false } => {
            (Tone::Bad, words::script_failed(l, script, node, outcome))
        }
        EventKind::ResyncStarted { target: true, .. } => (Tone::Warn, words::catches_up(l, node)),
        EventKind::ResyncEnded { target: false, bytes_copied } => {
            (Tone::Ok, words::copied(l, node, l.bytes(*bytes_copied)))
        }
        EventKind::ShareChanged { group, share } => {
            (Tone::Ok, words::takes_share(l, node, (u32::from(*share) * 100 + 128) / 256, group))
        }
        EventKind::QuarantinedFiles(kept) => {
            (Tone::Warn, words::quarantined_folders(l, node, &kept.place))
        }
        EventKind::ResourceChanged { resource, state: ResourceState::Down, detail, .. }
            if !detail.is_empty() =>
        {
            (Tone::Bad, words::check_fails(l, resource, node, detail))
        }
        EventKind::Waiting(WaitReason::Transition | WaitReason::PeerNotReady) => return None,
        EventKind::Waiting(_) | EventKind::Warning(_) | EventKind::Detected(_) => {
            (Tone::Warn, words::reports(l, node, &event.entry.text))
        }
        EventKind::Failure(_) | EventKind::MemberRefused { .. } => {
            (Tone::Bad, words::reports(l, node, &event.entry.text))
        }
        _ => return None,
    })
}
