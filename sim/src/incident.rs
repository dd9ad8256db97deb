//! Replays the input journal of a real node, and prints what the node did in the format of a
//! simulated run.
//!
//! The replay feeds the recorded inputs to the same state machine that the node ran. It sends
//! nothing and performs no effects. Times come from the node's clock and are shown in UTC.

mod time;

use std::{
    collections::BTreeMap,
    io::{self, Write},
};

use havre_core::{
    driver::{JournalMoment, Replay, ReplayEvent, replay},
    effect::{Answer, Command, Effect, NodeInput, Outcome, Record},
    event::{Event, EventKind},
    ids::{ModuleId, NodeId, OpId},
    node::Node,
    status::{Phase, State},
    wire::message::Message,
};
use serde_json::json;

pub use self::time::{JournalWindow, WrittenTime, stamp};
use crate::{
    fact::Fact,
    net::{HostId, NODES_MAX},
};

/// The output options of a replay.
#[derive(Debug, Clone, Default)]
pub struct ReplayFormat {
    pub window: JournalWindow,
    /// Whether to print one JSON object per line.
    pub jsonl: bool,
    /// Whether to print every input and effect as well.
    pub all: bool,
}

/// One line of a replay.
#[derive(Debug)]
pub struct JournalLine {
    pub unix_us: u64,
    /// The same time, but never earlier than that of the journal's previous line.
    pub order_us: u64,
    pub module: Option<String>,
    /// Whether the line is in the window. The other lines only hold facts for a chart.
    pub is_shown: bool,
    word: &'static str,
    text: String,
    pub fact: Option<Fact>,
}

impl JournalLine {
    /// Formats the line. `node` is given if several journals are merged.
    pub fn format(&self, form: &ReplayFormat, node: Option<&str>) -> String {
        let Self { unix_us, module, word, text, .. } = self;
        if form.jsonl {
            let mut value = json!({ "t_us": unix_us, "n": module, "ev": word, "text": text });
            node.into_iter().for_each(|node| value["node"] = node.into());
            return value.to_string();
        }
        let node = node.map(|node| format!("{node:<8} ")).unwrap_or_default();
        format!("{}  {node}{:<8} {text}", stamp(*unix_us), module.as_deref().unwrap_or("-"))
    }
}

#[derive(Debug)]
pub struct ReplayedJournal {
    pub replay: Replay,
    /// The name of the node that wrote the journal.
    pub node: String,
    /// The names of that node and its peers, in the order of their numbers.
    pub names: Vec<String>,
    pub lines: Vec<JournalLine>,
}

/// Replays a journal and writes what happened to `out`.
///
/// # Errors
/// Fails if writing to `out` fails.
pub fn show(files: &[Vec<u8>], form: &ReplayFormat, out: &mut dyn Write) -> io::Result<Replay> {
    let journal = collect(files, form);
    let mut shown = journal.lines.iter().filter(|line| line.is_shown);
    shown.try_for_each(|line| writeln!(out, "{}", line.format(form, None)))?;
    Ok(journal.replay)
}

/// Replays a journal, and returns what happened.
pub fn collect(files: &[Vec<u8>], form: &ReplayFormat) -> ReplayedJournal {
    let mut printer = ReplayPrinter { all: form.all, ..ReplayPrinter::default() };
    let mut window = form.window.clone();
    let replay = replay::<Node>(files, |at, node, shown| {
        window.begins(at.unix_us);
        let was_inside = std::mem::replace(&mut printer.inside, window.has(at.unix_us));
        let starts_afresh = matches!(shown, ReplayEvent::Opened { continues: false });
        if starts_afresh {
            printer.records.clear();
            printer.daemon_has_ended();
        }
        // Print the current states first, because the following lines depend on them.
        if starts_afresh || printer.inside && !was_inside || printer.names.is_empty() {
            printer.states((at, node));
        }
        printer.tell((at, node), &shown);
        printer.last_us = at.unix_us;
    });
    let ReplayPrinter { node, names, lines, .. } = printer;
    ReplayedJournal { replay, node, names, lines }
}

/// A time in the journal, and the node's state at that time. The state is `None` if another version
/// of Havre wrote this part of the journal.
type ReplayPoint<'a> = (JournalMoment, Option<&'a Node>);

#[derive(Default)]
struct ReplayPrinter {
    all: bool,
    /// Whether the current time is in the window.
    inside: bool,
    last_us: u64,
    host: HostId,
    node: String,
    names: Vec<String>,
    lines: Vec<JournalLine>,
    /// The records whose writes have not completed yet.
    records: BTreeMap<OpId, Record>,
    /// The last known states of the peers' modules. They are needed only for parts of the journal
    /// that another version of Havre wrote.
    peers: BTreeMap<(NodeId, ModuleId), (State, Phase)>,
}

impl ReplayPrinter {
    /// Records the names of the nodes, and the state of each module at this time.
    fn states(&mut self, here: ReplayPoint<'_>) {
        let Some(status) = here.1.map(|node| node.status(here.0.now)) else { return };
        let peers = status.modules.iter().flat_map(|it| &it.peers).map(|it| (it.node, &it.name));
        for (NodeId(number), name) in peers.chain([(status.node, &status.name)]) {
            let number = usize::from(number).min(usize::from(NODES_MAX) - 1);
            self.names.resize(self.names.len().max(number + 1), String::new());
            self.names[number].clone_from(name);
        }
        self.host = HostId::node(u8::try_from(status.node.0).unwrap_or(u8::MAX).min(NODES_MAX - 1));
        self.node.clone_from(&status.name);
        for module in status.modules {
            let text = format!("is {} {} on {}", module.state, module.phase, status.name);
            let to = (module.state, module.phase);
            let kind = EventKind::StateChanged { from: to, to, reason: module.reason };
            let fact = Fact::Event(self.host, Event { module: Some(module.module), kind });
            self.line(here, Some(module.module), "state", text, Some(fact));
        }
    }

    /// Lets the chart show that no daemon ran between the previous entry and this one.
    fn daemon_has_ended(&mut self) {
        if let Some(last) = self.lines.last() {
            self.lines.push(JournalLine {
                unix_us: self.last_us,
                order_us: last.order_us.max(self.last_us),
                module: None,
                is_shown: false,
                word: "crash",
                text: String::new(),
                fact: Some(Fact::Crashed(self.host)),
            });
        }
    }

    fn tell(&mut self, here: ReplayPoint<'_>, shown: &ReplayEvent<'_, NodeInput, Effect>) {
        match shown {
            ReplayEvent::Opened { .. } => {}
            ReplayEvent::Told(input) => {
                let fact = input.and_then(|input| self.fact_of(input));
                self.either(here, "input", fact, input);
            }
            ReplayEvent::Heard(input) => self.heard(here, input),
            ReplayEvent::Commanded(commands) => {
                for command in *commands {
                    if let Effect::Persist { op, record } = command {
                        self.records.insert(*op, record.clone());
                    }
                    self.either(here, "order", fact_of_effect(self.host, command), &command);
                }
            }
            ReplayEvent::Broke(text) => {
                self.line(here, None, "crash", format!("the daemon exits: {text}"), None)
            }
        }
    }

    /// Prints an input that another version of Havre recorded. The node's reaction to such an input
    /// cannot be replayed, so the states that the peers report are printed too.
    fn heard(&mut self, here: ReplayPoint<'_>, input: &NodeInput) {
        if let NodeInput::Received { from, message: Message::Heartbeat(heartbeat), .. } = input {
            for summary in heartbeat.modules.iter() {
                let state = (summary.state, summary.phase);
                if self.inside && self.peers.insert((*from, summary.module), state) != Some(state) {
                    let text = format!("is {} {} on {from}", summary.state, summary.phase);
                    self.line(here, Some(summary.module), "state", text, None);
                }
            }
            return;
        }
        let fact = self.fact_of(input);
        self.either(here, "input", fact, &Some(input));
    }

    /// Records a fact. If there is no fact, records the raw input or effect, but only with the
    /// option `all`.
    fn either(
        &mut self,
        here: ReplayPoint<'_>,
        word: &'static str,
        fact: Option<(Option<ModuleId>, Fact)>,
        raw: &dyn std::fmt::Debug,
    ) {
        match fact {
            Some((module, fact)) if self.all || !fact.is_frequent() => {
                self.line(here, module, fact.word(), fact.to_string(), Some(fact));
            }
            None if self.all && self.inside => {
                self.line(here, None, word, format!("{word} {raw:?}"), None)
            }
            _ => {}
        }
    }

    fn line(
        &mut self,
        (at, node): ReplayPoint<'_>,
        module: Option<ModuleId>,
        word: &'static str,
        text: String,
        fact: Option<Fact>,
    ) {
        let module = module.map(|id| {
            let known = node.and_then(|node| node.name_of(id));
            known.map_or_else(|| id.to_string(), str::to_owned)
        });
        let (unix_us, is_shown) = (at.unix_us, self.inside);
        let order_us = self.lines.last().map_or(unix_us, |last| last.order_us.max(unix_us));
        self.lines.push(JournalLine { unix_us, order_us, module, is_shown, word, text, fact });
    }

    /// Converts an input to the corresponding simulator fact, if there is one.
    fn fact_of(&mut self, input: &NodeInput) -> Option<(Option<ModuleId>, Fact)> {
        Some(match input {
            NodeInput::Booted { .. } => (None, Fact::Started(self.host)),
            NodeInput::Asked {
                command: Command::Module { module, command: module_command },
                ..
            } => (Some(*module), Fact::Commanded(self.host, *module_command)),
            NodeInput::Volume { module, event } => {
                (Some(*module), Fact::VolumeTold(self.host, event.clone()))
            }
            NodeInput::Completed { op, outcome } => match (self.records.remove(op)?, outcome) {
                (Record::Module { module, record }, Outcome::Done) => {
                    (Some(module), Fact::Recorded(self.host, record))
                }
                (Record::Checks { module, .. }, Outcome::Done) => {
                    (Some(module), Fact::ChecksRecorded(self.host))
                }
                _ => return None,
            },
            _ => return None,
        })
    }
}

/// Converts an effect to the corresponding simulator fact, if there is one.
fn fact_of_effect(host: HostId, command: &Effect) -> Option<(Option<ModuleId>, Fact)> {
    Some(match command {
        Effect::Notify(event) => (event.module, Fact::Event(host, event.clone())),
        Effect::Volume { module, request, .. } => {
            (Some(*module), Fact::VolumeCommanded(host, request.clone()))
        }
        Effect::Answer { answer: Answer::Refused(why), .. } => {
            (None, Fact::Refused(host, why.clone().to_string()))
        }
        _ => return None,
    })
}
