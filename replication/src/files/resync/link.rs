//! The source's way to the target during a resynchronisation: steps go, answers come in their
//! order. Several questions may be open, so that both nodes work at the same time.

use std::{collections::HashMap, fmt, io};

use havre_core::replication::item::{ResyncStep, StepAnswer};

/// The way to the target's [`ResyncTarget`](super::ResyncTarget).
pub trait StepLink {
    /// Sends a step, now or together with later ones.
    fn send(&mut self, step: &ResyncStep, payload: Vec<u8>) -> Result<(), CopyStop>;

    /// Waits for the answer to the oldest step that asks and has none.
    fn answer(&mut self) -> Result<StepAnswer, CopyStop>;

    /// Memory for a payload, with any content.
    fn buffer(&mut self, len: usize) -> Vec<u8> {
        vec![0; len]
    }

    /// So many more bytes are dealt with: compared, sent, or passed over as holes.
    fn passed(&mut self, _bytes: u64) {}
}

/// Why copying an item ended early.
#[derive(Debug)]
pub enum CopyStop {
    /// The resynchronisation was given up.
    Cancelled,
    /// The local copy cannot be read.
    Local(io::Error),
    /// The target's answers make no sense.
    Peer(&'static str),
}

impl CopyStop {
    pub(super) const MISFIT: Self = Self::Peer("an answer to another step");
    pub(super) const VANISHED: Self = Self::Peer("something is missing that was there just now");
}

impl From<io::Error> for CopyStop {
    fn from(error: io::Error) -> Self {
        Self::Local(error)
    }
}

impl fmt::Display for CopyStop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cancelled => f.write_str("given up"),
            Self::Local(error) => error.fmt(f),
            Self::Peer(what) => f.write_str(what),
        }
    }
}

/// What copying took.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CopyTally {
    pub compared: u64,
    /// Bytes sent because they differed.
    pub copied: u64,
}

/// Stands for the answer to a step that was sent.
#[derive(Debug)]
pub(super) struct Question(u64);

/// Steps over a link, whose answers can be taken in any order.
pub(super) struct Conversation<'a> {
    link: &'a mut dyn StepLink,
    asked: u64,
    answered: u64,
    /// Answers that came while a later one was waited for.
    early: HashMap<u64, StepAnswer>,
    tally: CopyTally,
}

impl<'a> Conversation<'a> {
    pub(super) fn new(link: &'a mut dyn StepLink) -> Self {
        Self { link, asked: 0, answered: 0, early: HashMap::new(), tally: CopyTally::default() }
    }

    /// Sends a step that does not ask.
    pub(super) fn tell(&mut self, step: &ResyncStep, payload: Vec<u8>) -> Result<(), CopyStop> {
        if matches!(step, ResyncStep::Write { .. }) {
            self.tally.copied += payload.len() as u64;
        }
        self.link.send(step, payload)
    }

    /// Sends a step that asks, and goes on.
    pub(super) fn ask_ahead(&mut self, step: &ResyncStep) -> Result<Question, CopyStop> {
        self.ask_ahead_with(step, Vec::new())
    }

    pub(super) fn ask_ahead_with(
        &mut self,
        step: &ResyncStep,
        payload: Vec<u8>,
    ) -> Result<Question, CopyStop> {
        self.link.send(step, payload)?;
        self.asked += 1;
        Ok(Question(self.asked))
    }

    pub(super) fn answer(&mut self, Question(number): Question) -> Result<StepAnswer, CopyStop> {
        while self.answered < number {
            self.answered += 1;
            self.early.insert(self.answered, self.link.answer()?);
        }
        Ok(self.early.remove(&number).expect("a question is answered once"))
    }

    /// Sends a step that asks, and waits for the answer.
    pub(super) fn ask(&mut self, step: &ResyncStep) -> Result<StepAnswer, CopyStop> {
        let question = self.ask_ahead(step)?;
        self.answer(question)
    }

    pub(super) fn buffer(&mut self, len: u64) -> Vec<u8> {
        self.link.buffer(usize::try_from(len).unwrap_or(0))
    }

    /// See [`StepLink::passed`].
    pub(super) fn passed(&mut self, bytes: u64) {
        self.tally.compared += bytes;
        self.link.passed(bytes);
    }

    /// Takes the answers that nobody wants any more, so that the next questions get their own.
    pub(super) fn end(self) -> Result<CopyTally, CopyStop> {
        (self.answered..self.asked).try_for_each(|_| self.link.answer().map(drop))?;
        Ok(self.tally)
    }
}
