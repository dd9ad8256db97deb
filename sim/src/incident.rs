//! Replays the input journal of a real node and shows what the node did, as for a simulated run.
//!
//! The same state machine takes the same inputs; nothing is sent and nothing is performed. Times
//! are the node's, in UTC.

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

/// Facts need a host, but a journal has only one: lines show the name of the module instead.
const NODE: HostId = HostId::A;

/// How a replayed run is shown.
#[derive(Debug, Clone, Default)]
pub struct ReplayFormat {
    pub window: JournalWindow,
    /// One JSON object per line.
    pub jsonl: bool,
    /// Shows every input and order too.
    pub all: bool,
}

/// Replays a journal and writes what happened.
///
/// # Errors
/// `out` cannot be written to.
pub fn show(files: &[Vec<u8>], form: &ReplayFormat, out: &mut dyn Write) -> io::Result<Replay> {
    let mut teller = ReplayPrinter { form, out, records: BTreeMap::new(), peers: BTreeMap::new() };
    let (mut window, mut inside) = (form.window.clone(), false);
    let mut written = Ok(());
    let replay = replay::<Node>(files, |at, node, shown| {
        if written.is_err() {
            return;
        }
        window.begins(at.unix_us);
        let was_inside = std::mem::replace(&mut inside, window.has(at.unix_us));
        written = match &shown {
            // The lines that follow make sense only with the states before them.
            ReplayEvent::Opened { continues } => {
                if !continues {
                    teller.records.clear();
                }
                if inside && !(*continues && was_inside) {
                    teller.states((at, node))
                } else {
                    Ok(())
                }
            }
            _ if inside && !was_inside => teller.states((at, node)),
            _ => Ok(()),
        }
        .and_then(|()| teller.tell((at, node), inside, &shown));
    });
    written.map(|()| replay)
}

/// A moment, and the node as it was then; `None` if another version wrote this part.
type Here<'a> = (JournalMoment, Option<&'a Node>);

struct ReplayPrinter<'a> {
    form: &'a ReplayFormat,
    out: &'a mut dyn Write,
    /// Records that are being written.
    records: BTreeMap<OpId, Record>,
    /// The last known states of the peers' modules, where another version wrote the journal.
    peers: BTreeMap<(NodeId, ModuleId), (State, Phase)>,
}

impl ReplayPrinter<'_> {
    /// Writes the state of each module at this moment.
    fn states(&mut self, here: Here<'_>) -> io::Result<()> {
        let Some(status) = here.1.map(|node| node.status(here.0.now)) else { return Ok(()) };
        for module in status.modules {
            let text = format!("is {} {} on {}", module.state, module.phase, status.name);
            self.line(here, Some(module.module), "state", &text)?;
        }
        Ok(())
    }

    fn tell(
        &mut self,
        here: Here<'_>,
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
                        self.either(here, "order", fact_of_command(command), &command)?;
                    }
                }
            }
            ReplayEvent::Broke(text) => {
                if inside {
                    self.line(here, None, "crash", &format!("the daemon ends: {text}"))?;
                }
            }
        }
        Ok(())
    }

    /// Shows an input of a node of another version. What that node did is not known, so the states
    /// that its peers report are shown too.
    fn heard(&mut self, here: Here<'_>, input: &NodeInput) -> io::Result<()> {
        if let NodeInput::Received { from, message: Message::Heartbeat(heartbeat), .. } = input {
            for beat in &heartbeat.modules {
                let state = (beat.state, beat.phase);
                if self.peers.insert((*from, beat.module), state) != Some(state) {
                    let text = format!("is {} {} on {from}", beat.state, beat.phase);
                    self.line(here, Some(beat.module), "state", &text)?;
                }
            }
            return Ok(());
        }
        let fact = self.fact_of(input);
        self.either(here, "input", fact, &Some(input))
    }

    /// Writes a fact. Without one, the raw input or order is written if everything is to be shown.
    fn either(
        &mut self,
        here: Here<'_>,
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
        here: Here<'_>,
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

    /// The simulator's fact for an input, if there is one.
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

/// The simulator's fact for an order, if there is one.
fn fact_of_command(command: &Effect) -> Option<(Option<ModuleId>, Fact)> {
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
