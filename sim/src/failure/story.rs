//! Selects the facts that are relevant to a violation. Describes them in the same words as a
//! module's log would.

use std::sync::LazyLock;

use havre_core::{
    event::{EventKind, EventLevel},
    ids::NodeId,
    status::{Phase, State},
};
use havre_runtime::events::text::{self, EventNames};

use super::{FailedRun, acts, seconds};
use crate::{
    fact::Fact,
    net::{HostId, NODES_MAX},
    oracle::ViolationSubject,
    plan::PlanStep,
    scenario::{action_text, first_steps},
    time::SimTime,
};

const STEPS_MAX: usize = 100;
/// The maximum number of messages shown before the violation.
const MESSAGES_MAX: usize = 60;
/// A violation may name a write or a client. Up to this many facts about that write or client are
/// shown, however old they are.
const NAMED_MAX: usize = 10;
/// The maximum number of characters in one message.
const TEXT_MAX: usize = 300;

static NAMES: LazyLock<EventNames> = LazyLock::new(|| EventNames {
    nodes: (0..NODES_MAX).map(|number| HostId::node(number).to_string()).collect(),
});

/// Returns the last steps before the violation, each with the index that a replay prints for it.
pub(super) fn last_steps<'a>(run: &'a FailedRun<'_>) -> Vec<(usize, SimTime, &'a PlanStep)> {
    let numbered = run.around()[0].iter().filter_map(|(at, fact)| match fact {
        Fact::Step { index, .. } => Some((*index, *at, run.step(fact)?)),
        _ => None,
    });
    numbered.skip(run.steps().count().saturating_sub(STEPS_MAX)).collect()
}

/// Returns the facts that led to the violation, oldest first.
pub(super) fn before<'a>(run: &'a FailedRun<'_>) -> Vec<&'a (SimTime, Fact)> {
    let facts = run.around()[0];
    let newest = (0..facts.len()).rev();
    let named = newest.filter(|index| is_named(run, &facts[*index].1)).take(NAMED_MAX);
    // Start at the first step that acted on the formed cluster. If there is no such step, start at
    // the beginning of the run.
    let forming = first_steps(run.scenario.plan.setup.start).len();
    let first_fault = facts.iter().position(|(_, fact)| {
        matches!(fact, Fact::Step { index, .. } if *index >= forming)
            && run.step(fact).is_some_and(acts)
    });
    let since = (first_fault.unwrap_or(0)..facts.len()).rev();
    let recent = since.filter(|index| matters(&facts[*index].1)).take(MESSAGES_MAX);
    let moment =
        run.deciding_moment().map_or(facts.len(), |at| facts.partition_point(|it| it.0 < at));
    let deciding = (moment..facts.len()).filter(|index| matters(&facts[*index].1));
    let mut chosen: Vec<usize> =
        named.chain(recent).chain(deciding.take(MESSAGES_MAX / 2)).collect();
    chosen.sort_unstable();
    chosen.dedup();
    chosen.into_iter().map(|index| &facts[index]).collect()
}

/// Returns whether a fact is worth showing: a decision, a fault or a change of service. A fact that
/// only repeats another fact is not.
pub(super) fn matters(fact: &Fact) -> bool {
    match fact {
        Fact::Event(_, event) => match &event.kind {
            EventKind::AddressChanged { .. } => false,
            EventKind::RemoteChanged { to } => {
                to.is_none_or(|(_, phase)| phase != Phase::Transient)
            }
            kind => kind.level() != EventLevel::Script,
        },
        Fact::ScriptBegan(..)
        | Fact::ScriptEnded(..)
        | Fact::Announced(_)
        | Fact::Commanded(..)
        | Fact::VolumeCommanded(..)
        | Fact::VolumeTold(..)
        | Fact::Recorded(..)
        | Fact::ChecksRecorded(_)
        | Fact::ChecksNotRecorded(_)
        | Fact::TurnedAway(..)
        | Fact::Reset(..)
        | Fact::Lost(..) => false,
        other => !other.is_frequent(),
    }
}

/// Returns whether the fact concerns the write or the client that the violation names.
pub(super) fn is_named(run: &FailedRun<'_>, fact: &Fact) -> bool {
    let subject = run.violation.subject;
    let write = |tag: &u64| subject == Some(ViolationSubject::Write(*tag));
    match fact {
        Fact::Submitted(_, _, tag) => write(tag),
        Fact::Acked(_, writes) => writes.iter().any(|(_, tag)| write(tag)),
        Fact::Taken(client, _)
        | Fact::TurnedAway(client, _)
        | Fact::Reset(client, ..)
        | Fact::Lost(client, _) => subject == Some(ViolationSubject::Client(*client)),
        _ => false,
    }
}

/// Returns whether a fact indicates a problem.
pub(super) fn warns(fact: &Fact) -> bool {
    match fact {
        Fact::Event(_, event) => event.kind.level() >= EventLevel::Warning,
        Fact::PoweredOff(..) | Fact::Crashed(_) | Fact::Paused(_) | Fact::Refused(..) => true,
        _ => false,
    }
}

/// Returns whether a node begins to run the application without its peer.
pub(super) const fn is_takeover(fact: &Fact) -> bool {
    let Fact::Event(_, event) = fact else { return false };
    matches!(
        event.kind,
        EventKind::StateChanged {
            from: (State::Second | State::Wait, _),
            to: (State::Alone, _),
            ..
        }
    )
}

pub(super) fn words(run: &FailedRun<'_>, fact: &Fact) -> String {
    run.step(fact).map_or_else(|| plain_words(fact), step)
}

pub(super) fn plain_words(fact: &Fact) -> String {
    let whole = match fact {
        Fact::Event(_, event) => text::text(event, &NAMES),
        Fact::Acked(_, writes) => {
            let tags: Vec<String> = writes.iter().map(|(_, tag)| format!("write {tag}")).collect();
            format!("acknowledged: {}", tags.join(", "))
        }
        Fact::WitnessRecorded(_, record) => {
            let holder = record.holder.map_or("nobody", node);
            let copies: Vec<&str> = record.in_sync.iter().copied().map(node).collect();
            let copies = if copies.is_empty() { "none".to_owned() } else { copies.join(", ") };
            format!("Lease granted to {holder} ({}); copies in sync: {copies}", record.epoch)
        }
        other => other.to_string(),
    };
    shortened(&whole, TEXT_MAX)
}

pub(super) fn step(step: &PlanStep) -> String {
    shortened(&action_text(&step.action), TEXT_MAX)
}

pub(super) fn shortened(text: &str, characters_max: usize) -> String {
    match text.char_indices().nth(characters_max) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

pub(super) const fn machine(host: HostId) -> &'static str {
    match host {
        HostId::W => "witness",
        HostId::R => "router",
        HostId::C => "client",
        node => node.name(),
    }
}

pub(super) fn node(node: NodeId) -> &'static str {
    NAMES.nodes.get(usize::from(node.0)).map_or("witness", String::as_str)
}

/// Formats a fact as one line of plain text.
pub(super) fn line(run: &FailedRun<'_>, (at, fact): &(SimTime, Fact)) -> String {
    let host = fact.host().map_or("-", HostId::name);
    format!("{:>9}  {host:<3} {}\n", seconds(*at), words(run, fact))
}

pub(super) fn excerpt(run: &FailedRun<'_>) -> String {
    before(run).into_iter().map(|entry| line(run, entry)).collect()
}
