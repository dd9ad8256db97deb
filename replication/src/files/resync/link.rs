//! The source's channel to the target during a resync. The source sends *steps*. Some steps are
//! requests, and the target replies to those in the order of arrival. Several requests may be
//! pending, so that both nodes work at the same time.

use std::{collections::HashMap, fmt, io};

use havre_core::replication::{
    item::{ResyncStep, StepAnswer},
    record::Location,
};

/// The channel to the target's [`ResyncTarget`](super::ResyncTarget).
pub trait StepLink {
    /// Sends a step, either immediately or in a batch with later steps.
    fn send(&mut self, step: &ResyncStep, payload: Vec<u8>) -> Result<(), CopyStop>;

    /// Waits for the reply to the oldest pending request.
    fn answer(&mut self) -> Result<StepAnswer, CopyStop>;

    /// Returns a buffer for a payload. Its content is arbitrary.
    fn buffer(&mut self, len: usize) -> Vec<u8> {
        vec![0; len]
    }

    /// Reports progress: this many more bytes have been compared, sent, or skipped as holes.
    fn passed(&mut self, _bytes: u64) {}
}

/// The reason why the copy of an item ended early.
#[derive(Debug)]
pub enum CopyStop {
    /// The resync was cancelled.
    Cancelled,
    /// The local copy cannot be read.
    Local(io::Error),
    /// The target's replies are not valid.
    Peer(&'static str),
}

impl CopyStop {
    pub(super) const MISFIT: Self = Self::Peer("the reply does not match the request");
    pub(super) const VANISHED: Self = Self::Peer("an entry that existed a moment ago is missing");

    /// Returns a function that adds the name of an entry to the error from reading it.
    pub(super) fn at(place: &Location) -> impl Fn(io::Error) -> Self {
        move |error| {
            let (path, number) = (place.path.escape_ascii(), u16::from(place.root) + 1);
            let text = format!("`{path}` in directory {number}: {error}");
            Self::Local(io::Error::new(error.kind(), text))
        }
    }
}

impl From<io::Error> for CopyStop {
    fn from(error: io::Error) -> Self {
        Self::Local(error)
    }
}

impl fmt::Display for CopyStop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cancelled => f.write_str("cancelled"),
            Self::Local(error) => error.fmt(f),
            Self::Peer(what) => f.write_str(what),
        }
    }
}

/// The number of bytes that a copy has compared and sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CopyTally {
    pub compared: u64,
    /// Bytes sent because they differed.
    pub copied: u64,
}

/// Identifies a request that was sent, so that its reply can be fetched later.
#[derive(Debug)]
pub(super) struct Question(u64);

/// Sends steps over a link, and lets the caller fetch the replies in any order.
pub(super) struct Conversation<'a> {
    link: &'a mut dyn StepLink,
    asked: u64,
    answered: u64,
    /// Replies that arrived while the caller was waiting for a later reply.
    early: HashMap<u64, StepAnswer>,
    tally: CopyTally,
}

impl<'a> Conversation<'a> {
    pub(super) fn new(link: &'a mut dyn StepLink) -> Self {
        Self { link, asked: 0, answered: 0, early: HashMap::new(), tally: CopyTally::default() }
    }

    /// Sends a step that has no reply.
    pub(super) fn send_step(
        &mut self,
        step: &ResyncStep,
        payload: Vec<u8>,
    ) -> Result<(), CopyStop> {
        if matches!(step, ResyncStep::Write { .. }) {
            self.tally.copied += payload.len() as u64;
        }
        self.link.send(step, payload)
    }

    /// Sends a request without waiting for its reply.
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
        Ok(self.early.remove(&number).expect("each reply is fetched once"))
    }

    /// Sends a request and waits for its reply.
    pub(super) fn request(&mut self, step: &ResyncStep) -> Result<StepAnswer, CopyStop> {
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

    /// Discards the outstanding replies, so that they are not mistaken for replies to later
    /// requests.
    pub(super) fn end(self) -> Result<CopyTally, CopyStop> {
        (self.answered..self.asked).try_for_each(|_| self.link.answer().map(drop))?;
        Ok(self.tally)
    }
}
