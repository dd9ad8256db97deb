//! Builds logs like those that daemons write, and checks the incidents that are derived from them.

use std::sync::Arc;

use havre_core::{
    event::{Actor, Event},
    generation::{Generation, Origin},
    ids::{Epoch, NodeId},
    status::{Phase, State, StateReason},
};
use havre_runtime::events::log::{EventFacts, LogEntry, SettingsNote};

use super::*;
use crate::{
    history::{
        story::{StoryEntry, StoryMember},
        telling, timeline,
    },
    words::Language,
};

type Shown = (State, Phase);
const STOP: Shown = (State::Stop, Phase::NotReady);
const BUSY: Shown = (State::Wait, Phase::Transient);
const PRIM: Shown = (State::Prim, Phase::Ready);
const ALONE: Shown = (State::Alone, Phase::Ready);
const SECOND: Shown = (State::Second, Phase::Ready);
const UP: Shown = (State::Up, Phase::Ready);
const A: usize = 0;
const B: usize = 1;

struct Logs(StoryEvidence, [Shown; 2]);

impl Logs {
    /// Creates the logs of two nodes with a heartbeat timeout of 3 s.
    fn new(shown: [Shown; 2]) -> Self {
        let member = |(name, id): (&str, u16)| StoryMember {
            name: name.to_owned(),
            id: Some(NodeId(id)),
            known_ms: 0..u64::MAX,
        };
        let evidence = StoryEvidence {
            module: "db".to_owned(),
            members: [("a", 0), ("b", 1)].map(member).into(),
            is_pair: shown[A] != UP,
            is_replicated: shown[A] != UP,
            timeout_ms: 3_000,
            ..StoryEvidence::default()
        };
        Self(evidence, [STOP; 2]).state(1, A, shown[A]).state(1, B, shown[B])
    }

    fn pair() -> Self {
        Self::new([PRIM, SECOND]).log(1, B, EventKind::RemoteChanged { to: Some(PRIM) })
    }

    fn log(mut self, second: u64, node: usize, kind: EventKind) -> Self {
        let entry = LogEntry::of(&Event { module: None, kind }, &Default::default());
        // The console reads the entries from JSON, so the tests do too.
        let json = serde_json::to_string(&entry).expect("an entry has a JSON form");
        let entry = Arc::new(serde_json::from_str(&json).expect("it was just written"));
        self.0.events.push(StoryEntry { at_ms: second * 1_000, node, entry });
        self
    }

    fn state(mut self, second: u64, node: usize, to: Shown) -> Self {
        let from = std::mem::replace(&mut self.1[node], to);
        self.log(second, node, EventKind::StateChanged { from, to, reason: StateReason::Start })
    }

    fn boots(mut self, second: u64, node: usize) -> Self {
        self.1[node] = STOP;
        self.state(second, node, BUSY)
    }

    fn misses(self, second: u64, node: usize) -> Self {
        self.log(second, node, EventKind::RemoteChanged { to: None })
    }

    fn command(mut self, second: u64, node: usize, action: ModuleAction) -> Self {
        for (module, person) in [("db2", "adam"), ("db", "anna")] {
            let text = format!("{action:?} -m {module} | {person}, from ::1 | accepted");
            let entry = Arc::new(LogEntry::of_script(&text.to_lowercase()));
            self.0.commands.push(StoryEntry { at_ms: second * 1_000, node, entry });
        }
        self.log(second, node, EventKind::ActionCalled { action, by: Actor::Administrator })
    }

    /// Changes the entry that was logged last.
    fn amend(mut self, change: impl FnOnce(&mut LogEntry)) -> Self {
        change(Arc::make_mut(&mut self.0.events.last_mut().expect("an entry").entry));
        self
    }

    fn with_timeout(self, timeout_ms: u64) -> Self {
        let facts = EventFacts { timeout_ms, replicated: true, ..EventFacts::default() };
        self.amend(|entry| entry.facts = Some(facts))
    }

    fn changes_settings(self, second: u64, node: usize) -> Self {
        let logs = self.log(second, node, EventKind::Message(String::new()));
        logs.amend(|entry| entry.settings = Some(SettingsNote::Changed))
    }

    fn without(mut self, node: usize) -> Self {
        self.0.events.retain(|event| event.node != node);
        self.0.members[node].known_ms = 0..0;
        self
    }

    #[track_caller]
    fn assert_summaries(self, expected: &[&str]) -> Vec<Incident> {
        let incidents = cut(&self.0, &timeline::marks(&self.0));
        let summaries: Vec<_> =
            incidents.iter().map(|one| telling::summary(Language::En, one)).collect();
        assert_eq!(summaries, expected);
        incidents
    }
}

#[test]
fn a_failure_lasts_from_the_last_heartbeat_until_the_node_is_back() {
    let logs = Logs::pair().misses(103, B).state(104, B, ALONE).boots(900, A);
    let logs = logs.command(901, A, ModuleAction::Start).state(909, A, SECOND).state(910, B, PRIM);
    let all = logs.assert_summaries(&[
        "a failed; b took over. Users waited about 4 s. No acknowledged change was lost.",
    ]);
    assert_eq!((all[0].began_ms, all[0].ended_ms), (100_000, Some(910_000)));
}

#[test]
fn without_the_failed_nodes_log_only_the_witness_proves_that_nothing_was_lost() {
    let taken = |epoch| {
        let logs = Logs::pair().without(A).misses(103, B);
        logs.log(103, B, EventKind::LeaseObtained { epoch }).state(104, B, ALONE)
    };
    let head = "a stopped responding; b took over. Users waited about 4 s.";
    taken(Some(Epoch(2))).assert_summaries(&[&format!("{head} No acknowledged change was lost.")]);
    taken(None)
        .assert_summaries(&[&format!("{head} The logs do not show whether changes were lost.")]);
}

#[test]
fn a_forced_start_on_an_old_copy_is_not_called_lossless() {
    let logs = Logs::pair().misses(53, A).state(53, A, ALONE).command(200, A, ModuleAction::Stop);
    let logs = logs.state(200, A, STOP).boots(220, B).command(229, B, ModuleAction::Prim);
    let logs = logs.log(229, B, EventKind::LeaseObtained { epoch: Some(Epoch(3)) });
    logs.state(230, B, ALONE).assert_summaries(&[
        "b failed. The application kept running. Its writes were paused for up to 3 s.",
        "Stop on a, requested by anna; b took over. Users waited 30 s. The logs do not show \
         whether changes were lost.",
    ]);
}

#[test]
fn a_switchover_and_a_stop_of_both_are_one_incident_each_and_name_the_user() {
    let logs =
        Logs::pair().command(50, A, ModuleAction::Swap).state(50, A, BUSY).state(52, B, ALONE);
    let logs = logs.state(53, A, SECOND).state(53, B, PRIM).command(54, A, ModuleAction::Stop);
    let logs = logs.state(54, A, STOP).state(54, B, ALONE).command(55, B, ModuleAction::Stop);
    logs.state(55, B, STOP).assert_summaries(&[
        "Switchover, requested by anna; b took over. Users waited 2 s. No acknowledged change was \
         lost.",
        "Stop on a, b, requested by anna. The application has been down since 1970-01-01 00:00:55 \
         UTC.",
    ]);
}

#[test]
fn a_reboot_after_a_stop_is_no_failure_even_if_a_heartbeat_precedes_the_start_event() {
    let logs =
        Logs::pair().command(50, B, ModuleAction::Stop).state(50, B, STOP).state(50, A, ALONE);
    let logs = logs.misses(55, A);
    let started =
        EventKind::StateChanged { from: BUSY, to: STOP, reason: StateReason::DaemonStarted };
    let logs = logs.log(90, A, EventKind::RemoteChanged { to: Some(BUSY) }).log(90, B, started);
    let changes =
        |mark: &TimelineMark| mark.kind == TimelineMarkKind::Becomes(NodeActivity::Changes);
    assert!(!timeline::marks(&logs.0).iter().any(changes));
    logs.assert_summaries(&["Stop on b, requested by anna. The application kept running."]);
}

#[test]
fn a_cut_cable_is_not_a_node_failure_and_its_split_brain_stays_open() {
    let logs = Logs::pair().misses(103, B).misses(103, A).state(103, A, ALONE).state(104, B, ALONE);
    let all = logs.log(500, B, EventKind::SplitBrain { stays: false }).assert_summaries(&[
        "Heartbeats between a and b were lost; b took over. Split brain: both servers changed \
         their data independently.",
    ]);
    assert_eq!(all[0].ended_ms, None);
}

#[test]
fn after_a_power_cut_of_all_the_wait_is_only_a_lower_bound() {
    let logs = Logs::pair().boots(900, B).boots(920, A).state(925, A, ALONE);
    logs.assert_summaries(&[
        "The Havre service restarted unexpectedly on b. Interruption: at least 25 s.",
    ]);
}

#[test]
fn a_farm_member_has_failed_when_its_heartbeats_stop_on_all_networks() {
    let link = |name: &str, up| EventKind::LinkChanged { peer: NodeId(0), link: name.into(), up };
    let one_cut = || {
        let logs = Logs::new([UP, UP]).log(1, B, link("x", true)).log(1, B, link("y", true));
        logs.log(50, B, link("x", false))
    };
    one_cut().assert_summaries(&[]);
    one_cut()
        .log(90, B, link("y", false))
        .assert_summaries(&["a failed. The application kept running on another server."]);
}

#[test]
fn a_switchover_logged_just_after_the_stop_of_the_primary_is_still_its_cause() {
    let logs =
        Logs::pair().state(50, A, BUSY).command(51, B, ModuleAction::Swap).state(52, B, ALONE);
    logs.assert_summaries(&[
        "Switchover, requested by anna; b took over. Users waited 2 s. No acknowledged change was \
         lost.",
    ]);
}

#[test]
fn the_failure_of_the_last_node_is_an_incident_although_no_peer_logged_it() {
    let logs = Logs::pair().misses(53, B).state(54, B, ALONE).boots(100, A);
    let logs = logs.command(130, A, ModuleAction::Prim).state(131, A, ALONE).boots(200, B);
    let all = cut(&logs.0, &timeline::marks(&logs.0));
    let [_, second] = &all[..] else { panic!("{all:?}") };
    assert_eq!(telling::headline(Language::En, second), "b failed; a took over");
    assert_eq!((second.waited_ms, second.precision), (31_000, WaitPrecision::AtLeast));
    assert_eq!(second.loss, Some(IncidentLoss::NotKnown));
}

#[test]
fn an_incident_keeps_the_timeout_and_the_replication_of_its_time() {
    let logs = Logs::pair().misses(130, B).with_timeout(30_000).state(131, B, ALONE).boots(200, A);
    let mut logs = logs.state(209, A, SECOND).state(210, B, PRIM).with_timeout(3_000);
    // The module has since been removed from this node.
    (logs.0.timeout_ms, logs.0.is_replicated) = (0, false);
    let all = logs.assert_summaries(&[
        "a failed; b took over. Users waited about 31 s. No acknowledged change was lost.",
    ]);
    assert_eq!(all[0].began_ms, 100_000);
}

#[test]
fn two_failures_a_minute_apart_are_two_incidents() {
    let paused = "b failed. The application kept running. Its writes were paused for up to 3 s.";
    let alone = || Logs::pair().misses(53, A).state(53, A, ALONE);
    let resyncs = EventKind::ResyncStarted { target: true, full: true };
    let again = alone().boots(70, B).log(71, B, resyncs).misses(113, A);
    again.assert_summaries(&[paused, "b failed. The application kept running."]);
    alone().state(5_000, A, BUSY).state(5_179, A, ALONE).assert_summaries(&[
        paused,
        "The application stopped on a. Users waited at least 2 min 59 s.",
    ]);
}

#[test]
fn a_pause_counts_from_the_cut_cable_and_until_the_application_runs_again() {
    let logs = Logs::pair().misses(103, B).misses(103, A).state(103, A, BUSY).state(104, B, ALONE);
    logs.assert_summaries(&[
        "Heartbeats between a and b were lost; b took over. Users waited about 4 s. No \
         acknowledged change was lost.",
    ]);
    let logs = Logs::pair().command(50, A, ModuleAction::Restart).state(50, A, BUSY);
    logs.misses(83, A)
        .state(90, A, ALONE)
        .assert_summaries(&["Restart on a, requested by anna. Users waited 40 s.", "b failed."]);
}

#[test]
fn only_the_log_of_the_running_node_proves_that_the_application_kept_running() {
    let logs = Logs::pair().without(A).command(50, B, ModuleAction::Stop).state(50, B, STOP);
    logs.assert_summaries(&[
        "Stop on b, requested by anna. The logs do not show whether the application kept running.",
    ]);
}

#[test]
fn a_change_of_settings_is_called_so_with_or_without_a_restart() {
    let logs = Logs::pair().changes_settings(20, A).changes_settings(21, B);
    let logs = logs.command(50, B, ModuleAction::Stop).state(50, B, STOP).state(50, A, ALONE);
    let logs = logs.command(51, A, ModuleAction::Stop).state(51, A, STOP).changes_settings(52, A);
    let logs = logs.command(53, A, ModuleAction::Start).state(54, A, ALONE).state(55, B, SECOND);
    logs.state(55, A, PRIM).changes_settings(56, B).assert_summaries(&[
        "Change of settings on a, b. The application kept running.",
        "Change of settings on b, a, requested by anna. Users waited 3 s.",
    ]);
}

#[test]
fn writes_are_paused_until_the_new_generation_unless_the_primary_was_idle() {
    let begun = Generation { number: 2, creator: NodeId(0), nonce: 1, origin: Origin::Standalone };
    for (second, paused_ms) in [(58, 8_000), (600, 3_000)] {
        let logs = Logs::pair().misses(53, A).state(53, A, ALONE);
        let logs = logs.log(second, A, EventKind::GenerationBegun(begun));
        assert_eq!(cut(&logs.0, &timeline::marks(&logs.0))[0].writes_paused_ms, paused_ms);
    }
}
