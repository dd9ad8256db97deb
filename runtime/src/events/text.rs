//! Formats events as messages for the module log. If SafeKit has an equivalent event, the message
//! is SafeKit's own text.

use std::borrow::Cow;

use havre_core::{
    event::{Actor, Cause, Event, EventKind, EventLevel, ModuleAction},
    status::WaitReason,
};

/// The names that log messages need but that events do not carry.
#[derive(Debug, Clone, Default)]
pub struct EventNames {
    /// The names of the nodes, indexed by node id.
    pub nodes: Vec<String>,
}

impl EventNames {
    fn node(&self, node: havre_core::ids::NodeId) -> &str {
        if node == havre_core::ids::NodeId::WITNESS {
            return "witness";
        }
        self.nodes.get(usize::from(node.0)).map_or("?", String::as_str)
    }
}

pub const fn letter(level: EventLevel) -> char {
    match level {
        EventLevel::Debug => 'D',
        EventLevel::Info => 'I',
        EventLevel::Script => 'S',
        EventLevel::Event => 'E',
        EventLevel::Warning => 'W',
        EventLevel::Critical => 'C',
    }
}

/// Returns the name of the component that produced the event, as the log shows it.
pub const fn source(event: &Event) -> &'static str {
    match &event.kind {
        EventKind::LinkChanged { .. } | EventKind::RemoteChanged { .. } => "heart",
        EventKind::Detected(_) => "errd",
        EventKind::ResourceChanged { .. } => "checks",
        EventKind::ScriptStarted { .. } | EventKind::ScriptEnded { .. } => "userplug",
        EventKind::AddressChanged { .. } => "vipplug",
        EventKind::ResyncStarted { .. } | EventKind::ResyncEnded { .. } => "reintegre",
        EventKind::ReplicationLost { .. } | EventKind::Warning(_) => "rfsplug",
        EventKind::LeaseObtained { .. } | EventKind::LeaseLost => "quorum",
        EventKind::FarmChanged { .. }
        | EventKind::ShareChanged { .. }
        | EventKind::TrafficChanged { .. }
        | EventKind::MemberRefused { .. }
        | EventKind::Drained => "vipd",
        _ => "havre",
    }
}

const fn action_word(action: ModuleAction) -> &'static str {
    match action {
        ModuleAction::Start => "start",
        ModuleAction::Prim => "prim",
        ModuleAction::Second => "second",
        ModuleAction::Alone => "alone",
        ModuleAction::Wait => "wait",
        ModuleAction::Wakeup => "wakeup",
        ModuleAction::Stop => "stop",
        ModuleAction::ForceStop => "forcestop",
        ModuleAction::Restart => "restart",
        ModuleAction::StopStart => "stopstart",
        ModuleAction::Swap => "swap",
        ModuleAction::Reboot => "reboot",
        ModuleAction::Drain => "drain",
        ModuleAction::Undrain => "undrain",
    }
}

/// Returns the phrase that says who requested an action, such as `called by root`.
fn commanded_by(actor: &Actor) -> Cow<'static, str> {
    let words = match actor {
        Actor::Administrator => "called by root",
        Actor::Boot => "called at boot time",
        Actor::NoHeartbeat => "called by heart: no heartbeat",
        Actor::RemoteStop => "called by heart: remote stop",
        Actor::FailoverOff => "called by failover-off",
        Actor::DefaultPrimary => "called by defaultprim",
        Actor::Fencing => "called by quorum: lease lost",
        Actor::SplitBrain => "called by heart: split brain",
        Actor::Automatic => "called automatically",
        Actor::Retry => "called automatically by maxloop_retry",
        Actor::Rule(rule) => return format!("from failover rule {rule}").into(),
        Actor::Detected(cause) => {
            return match &cause.rule {
                Some(rule) => {
                    let found = format!(", found by {}", cause.detector);
                    format!("from failover rule {rule}{}", because(cause, &found))
                }
                None => format!("called by {}{}", cause.detector, because(cause, "")),
            }
            .into();
        }
        Actor::MaxLoop(cause) => {
            let rule = cause.rule.as_ref().map(|rule| format!(", failover rule {rule}"));
            let found = format!(", found by {}{}", cause.detector, rule.unwrap_or_default());
            return format!("called by maxloop{}", because(cause, &found)).into();
        }
    };
    words.into()
}

/// Formats the details of a cause: the resources that triggered the action, the checker that
/// detected the failure, and the number of detections so far.
fn because(cause: &Cause, found: &str) -> String {
    let resources = cause.resources.join(", ");
    let details = match resources.as_str() {
        "" => found.trim_start_matches(", ").to_owned(),
        resources => format!("{resources}{found}"),
    };
    let colon = if details.is_empty() { "" } else { ": " };
    match (cause.count, cause.max) {
        (0, _) => format!("{colon}{details}"),
        (count, max) => format!("{colon}{details} (loop {count}, maxloop {max})"),
    }
}

pub fn text(event: &Event, names: &EventNames) -> String {
    match &event.kind {
        EventKind::StateChanged { to, reason, .. } => {
            let state = format!("Local state {} {}", to.0, to.1);
            format!("{state} ({reason})")
        }
        EventKind::RemoteChanged { to: Some(to) } => format!("Remote state {} {}", to.0, to.1),
        EventKind::RemoteChanged { to: None } => "Remote state UNKNOWN Unknown".to_owned(),
        EventKind::ActionCalled { action, by } => {
            format!("Action {} {}", action_word(*action), commanded_by(by))
        }
        EventKind::Waiting(reason) => waiting(reason, names),
        EventKind::ScriptStarted { script } => format!("Script {script}"),
        EventKind::ScriptEnded { script, outcome, .. } => format!("Script {script} {outcome}"),
        EventKind::AddressChanged { held: true } => "Virtual IP set".to_owned(),
        EventKind::AddressChanged { held: false } => "Virtual IP removed".to_owned(),
        EventKind::GenerationBegun(generation) => format!("Data generation {generation} begun"),
        EventKind::LeaseObtained { epoch: Some(epoch) } => format!("Lease obtained ({epoch})"),
        EventKind::LeaseObtained { epoch: None } => {
            "Permission to run the application obtained".to_owned()
        }
        EventKind::LeaseLost => "Lease lost: stopping the application".to_owned(),
        EventKind::LinkChanged { peer, link, up } => {
            let verb = if *up { "arrive" } else { "are lost" };
            format!("Network {link}: heartbeats of {} {verb}", names.node(*peer))
        }
        EventKind::ResyncStarted { target, full } => {
            let kind = if *full { "full" } else { "changed regions" };
            format!("Reintegration of {} started ({kind})", copy(*target))
        }
        EventKind::ResyncEnded { target, bytes_copied } => {
            let copy = copy(*target);
            format!("Reintegration of {copy} ended: {bytes_copied} bytes copied, copies equal")
        }
        EventKind::ReplicationLost { reason } => {
            format!("Replication to the other node stopped: {reason}")
        }
        EventKind::SplitBrain { stays: true } => "Split brain recovery: staying alone".to_owned(),
        EventKind::SplitBrain { stays: false } => "Split brain recovery: exiting alone".to_owned(),
        EventKind::FarmChanged { leader, members } => {
            let words: Vec<_> = members.iter().map(|node| names.node(*node)).collect();
            let leader = leader.map(|leader| format!(" (leader {})", names.node(leader)));
            format!("farm membership: {}{}", words.join(" "), leader.unwrap_or_default())
        }
        EventKind::ShareChanged { group, share } => {
            format!("farm load: {share}/256 (group {group})")
        }
        EventKind::TrafficChanged { open: true } => "Traffic open: new clients taken".to_owned(),
        EventKind::TrafficChanged { open: false } => "Traffic closed: no new clients taken".into(),
        EventKind::MemberRefused { peer, local, remote } => format!(
            "{} has a different configuration ({remote:016x} there, {local:016x} here) and is \
             excluded from the farm: install the same configuration on all nodes",
            names.node(*peer)
        ),
        EventKind::Drained => "Drained: the last connection has ended".to_owned(),
        EventKind::ResourceChanged { resource, state, by, detail } => {
            let detail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
            format!("Resource {resource} set to {state} by {by}{detail}")
        }
        EventKind::Failure(text)
        | EventKind::Message(text)
        | EventKind::Detected(text)
        | EventKind::Warning(text) => text.clone(),
        EventKind::QuarantinedFiles(kept) => format!(
            "Quarantined {} file(s) of this node that differed from the primary's in {}: review \
             them, then run `havre quarantine acknowledge`",
            kept.entries, kept.place
        ),
    }
}

const fn copy(target: bool) -> &'static str {
    if target { "this copy" } else { "the other node's copy" }
}

fn waiting(reason: &WaitReason, names: &EventNames) -> String {
    match reason {
        WaitReason::NotUpToDate => "Data may be not uptodate for replicated directories (wait for \
             the start of the remote server; to run on this copy anyway: stop, then prim)"
            .to_owned(),
        WaitReason::LeaseHeld(node) => {
            let node = names.node(*node);
            format!("Waiting: the witness says that {node} may still be primary")
        }
        other => format!("Waiting: {other}"),
    }
}

#[cfg(test)]
mod tests {
    use havre_core::{
        ids::NodeId,
        status::{Phase, QuarantinedFiles, State, StateReason},
    };

    use super::*;

    #[track_caller]
    fn assert_text(kind: EventKind, expected: &str) {
        let names = EventNames { nodes: vec!["node1".to_owned(), "node2".to_owned()] };
        assert_eq!(text(&Event { module: None, kind }, &names), expected);
    }

    #[test]
    fn events_have_the_texts_that_safekit_operators_know() {
        let to = (State::Prim, Phase::Ready);
        let from = (State::Alone, Phase::Ready);
        assert_text(
            EventKind::StateChanged { from, to, reason: StateReason::Swap },
            "Local state PRIM Ready (swap)",
        );
        assert_text(EventKind::RemoteChanged { to: None }, "Remote state UNKNOWN Unknown");
        assert_text(
            EventKind::RemoteChanged { to: Some((State::Second, Phase::Transient)) },
            "Remote state SECOND Transient",
        );
        assert_text(
            EventKind::ActionCalled { action: ModuleAction::Start, by: Actor::Administrator },
            "Action start called by root",
        );
        assert_text(
            EventKind::ActionCalled { action: ModuleAction::Alone, by: Actor::NoHeartbeat },
            "Action alone called by heart: no heartbeat",
        );
        assert_text(
            EventKind::FarmChanged { leader: Some(NodeId(1)), members: vec![NodeId(0), NodeId(1)] },
            "farm membership: node1 node2 (leader node2)",
        );
        assert_text(
            EventKind::ShareChanged { group: "FarmProto".to_owned(), share: 128 },
            "farm load: 128/256 (group FarmProto)",
        );
        assert_text(EventKind::SplitBrain { stays: false }, "Split brain recovery: exiting alone");
        let place = "/data/.havre/diverged/g3.n1.07".to_owned();
        assert_text(
            EventKind::QuarantinedFiles(QuarantinedFiles { place, entries: 2 }),
            "Quarantined 2 file(s) of this node that differed from the primary's in \
             /data/.havre/diverged/g3.n1.07: review them, then run `havre quarantine acknowledge`",
        );
        assert_text(
            EventKind::LinkChanged { peer: NodeId(1), link: "flow".to_owned(), up: false },
            "Network flow: heartbeats of node2 are lost",
        );
    }
}
