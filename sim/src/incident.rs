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
    ids::{ModuleId, NodeId, OpId},
    node::Node,
    status::{Phase, State},
    wire::message::Message,
};
use serde_json::json;

pub use self::time::{JournalWindow, WrittenTime, stamp};
use crate::{fact::Fact, net::HostId};

/// A placeholder for the host that every fact must name. A journal covers only one node, so the
/// output shows the module's name instead of the host.
const NODE: HostId = HostId::A;

/// The output options of a replay.
#[derive(Debug, Clone, Default)]
pub struct ReplayFormat {
    pub window: JournalWindow,
    /// Whether to print one JSON object per line.
    pub jsonl: bool,
    /// Whether to print every input and effect as well.
    pub all: bool,
}

/// Replays a journal and writes what happened to `out`.
///
/// # Errors
/// Fails if writing to `out` fails.
pub fn show(files: &[Vec<u8>], form: &ReplayFormat, out: &mut dyn Write) -> io::Result<Replay> {
    let mut printer = ReplayPrinter { form, out, records: BTreeMap::new(), peers: BTreeMap::new() };
    let (mut window, mut inside) = (form.window.clone(), false);
    let mut written = Ok(());
    let replay = replay::<Node>(files, |at, node, shown| {
        if written.is_err() {
            return;
        }
        window.begins(at.unix_us);
        let was_inside = std::mem::replace(&mut inside, window.has(at.unix_us));
        written = match &shown {
            // Print the current states first, because the following lines depend on them.
            ReplayEvent::Opened { continues } => {
                if !continues {
                    printer.records.clear();
                }
                if inside && !(*continues && was_inside) {
                    printer.states((at, node))
                } else {
                    Ok(())
                }
            }
            _ if inside && !was_inside => printer.states((at, node)),
            _ => Ok(()),
        }
        .and_then(|()| printer.tell((at, node), inside, &shown));
    });
    written.map(|()| replay)
}

/// A time in the journal, and the node's state at that time. The state is `None` if another version
/// of Havre wrote this part of the journal.
type ReplayPoint<'a> = (JournalMoment, Option<&'a Node>);

struct ReplayPrinter<'a> {
    form: &'a ReplayFormat,
    out: &'a mut dyn Write,
    /// The records whose writes have not completed yet.
    records: BTreeMap<OpId, Record>,
    /// The last known states of the peers' modules. They are needed only for parts of the journal
    /// that another version of Havre wrote.
    peers: BTreeMap<(NodeId, ModuleId), (State, Phase)>,
}

impl ReplayPrinter<'_> {
    /// Writes the state of each module at this time.
    fn states(&mut self, here: ReplayPoint<'_>) -> io::Result<()> {
        let Some(status) = here.1.map(|node| node.status(here.0.now)) else { return Ok(()) };
        for module in status.modules {
            let text = format!("is {} {} on {}", module.state, module.phase, status.name);
            self.line(here, Some(module.module), "state", &text)?;
        }
        Ok(())
    }

    fn tell(
        &mut self,
        here: ReplayPoint<'_>,
        inside: bool,
        shown: &ReplayEvent<'_, NodeInput, Effect>,
    ) -> io::Result<()> {
        match shown {
            ReplayEvent::Opened { .. } => {}
            ReplayEvent::Told(input) => {
                let fact = input.and_then(|input| self.fact_of(input));
                if inside {
                    self.either(here, "input", fact, input)?;
                }
            }
            ReplayEvent::Heard(input) => {
                if inside {
                    self.heard(here, input)?;
                }
            }
            ReplayEvent::Commanded(commands) => {
                for command in *commands {
                    if let Effect::Persist { op, record } = command {
                        self.records.insert(*op, record.clone());
                    }
                    if inside {
                        self.either(here, "order", fact_of_effect(command), &command)?;
                    }
                }
            }
            ReplayEvent::Broke(text) => {
                if inside {
                    self.line(here, None, "crash", &format!("the daemon exits: {text}"))?;
                }
            }
        }
        Ok(())
    }

    /// Prints an input that another version of Havre recorded. The node's reaction to such an input
    /// cannot be replayed, so the states that the peers report are printed too.
    fn heard(&mut self, here: ReplayPoint<'_>, input: &NodeInput) -> io::Result<()> {
        if let NodeInput::Received { from, message: Message::Heartbeat(heartbeat), .. } = input {
            for summary in &heartbeat.modules {
                let state = (summary.state, summary.phase);
                if self.peers.insert((*from, summary.module), state) != Some(state) {
                    let text = format!("is {} {} on {from}", summary.state, summary.phase);
                    self.line(here, Some(summary.module), "state", &text)?;
                }
            }
            return Ok(());
        }
        let fact = self.fact_of(input);
        self.either(here, "input", fact, &Some(input))
    }

    /// Writes a fact. If there is no fact, writes the raw input or effect, but only with the option
    /// `all`.
    fn either(
        &mut self,
        here: ReplayPoint<'_>,
        word: &str,
        fact: Option<(Option<ModuleId>, Fact)>,
        raw: &dyn std::fmt::Debug,
    ) -> io::Result<()> {
        match fact {
            Some((module, fact)) if self.form.all || !fact.is_frequent() => {
                self.line(here, module, fact.word(), &fact.to_string())
            }
            None if self.form.all => self.line(here, None, word, &format!("{word} {raw:?}")),
            _ => Ok(()),
        }
    }

    fn line(
        &mut self,
        here: ReplayPoint<'_>,
        module: Option<ModuleId>,
        word: &str,
        text: &str,
    ) -> io::Result<()> {
        let (at, node) = here;
        let name = module.map(|id| {
            let known = node.and_then(|node| node.name_of(id));
            known.map_or_else(|| id.to_string(), str::to_owned)
        });
        if self.form.jsonl {
            let value = json!({ "t_us": at.unix_us, "n": name, "ev": word, "text": text });
            return writeln!(self.out, "{value}");
        }
        let name = name.as_deref().unwrap_or("-");
        writeln!(self.out, "{}  {name:<8} {text}", stamp(at.unix_us))
    }

    /// Converts an input to the corresponding simulator fact, if there is one.
    fn fact_of(&mut self, input: &NodeInput) -> Option<(Option<ModuleId>, Fact)> {
        Some(match input {
            NodeInput::Booted { .. } => (None, Fact::Started(NODE)),
            NodeInput::Asked {
                command: Command::Module { module, command: module_command },
                ..
            } => (Some(*module), Fact::Commanded(NODE, *module_command)),
            NodeInput::Volume { module, event } => {
                (Some(*module), Fact::VolumeTold(NODE, event.clone()))
            }
            NodeInput::Completed { op, outcome } => match (self.records.remove(op)?, outcome) {
                (Record::Module { module, record }, Outcome::Done) => {
                    (Some(module), Fact::Recorded(NODE, record))
                }
                (Record::Checks { module, .. }, Outcome::Done) => {
                    (Some(module), Fact::ChecksRecorded(NODE))
                }
                _ => return None,
            },
            _ => return None,
        })
    }
}

/// Converts an effect to the corresponding simulator fact, if there is one.
fn fact_of_effect(command: &Effect) -> Option<(Option<ModuleId>, Fact)> {
    Some(match command {
        Effect::Notify(event) => (event.module, Fact::Event(NODE, event.clone())),
        Effect::Volume { module, request, .. } => {
            (Some(*module), Fact::VolumeCommanded(NODE, request.clone()))
        }
        Effect::Answer { answer: Answer::Refused(why), .. } => {
            (None, Fact::Refused(NODE, why.clone().to_string()))
        }
        _ => return None,
    })
}
