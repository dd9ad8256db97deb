//! Checks now and then whether the witness answers, so that a closed port or a dead witness is
//! known before a takeover depends on it.
//!
//! The question changes nothing on the witness: it asks to renew a lease that nobody has, for a
//! module that does not exist. While the modules of this node ask for themselves, their answers
//! count, and nothing is asked here.

use std::time::Duration;

use crate::{
    ids::{Incarnation, ModuleId},
    machine::{Machine, Out},
    time::Instant,
    wire::message::{WitnessRequest, WitnessVerb},
};

/// Module named in the question. No module has this number.
pub const NO_MODULE: ModuleId = ModuleId(u16::MAX);

/// Time without any answer after which the witness is asked.
const PERIOD: Duration = Duration::from_secs(10);
/// Time in which an answer is expected.
const WAIT_LIMIT: Duration = Duration::from_secs(1);
/// Questions without an answer after which the witness counts as silent.
const TRIES: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WitnessMonitorInput {
    /// The witness answered whatever it was asked.
    Answered,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WitnessMonitorAction {
    Ask(WitnessRequest),
    /// The witness began or ceased to answer.
    Changed {
        answers: bool,
    },
}

/// What a node knows of its witness.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct WitnessMonitor {
    incarnation: Incarnation,
    nonce: u64,
    /// Whether it answers, as last reported; `None`: not known yet.
    answers: Option<bool>,
    unanswered: u32,
    next: Instant,
}

impl WitnessMonitor {
    pub fn new(incarnation: Incarnation, now: Instant) -> Self {
        Self { incarnation, nonce: 0, answers: None, unanswered: 0, next: now }
    }

    pub fn answers(&self) -> bool {
        self.answers == Some(true)
    }
}

impl Machine for WitnessMonitor {
    type Input = WitnessMonitorInput;
    type Action = WitnessMonitorAction;

    fn handle(
        &mut self,
        now: Instant,
        input: WitnessMonitorInput,
        out: &mut Out<WitnessMonitorAction>,
    ) {
        let WitnessMonitorInput::Answered = input;
        self.unanswered = 0;
        self.next = now + PERIOD;
        if self.answers.replace(true) == Some(false) {
            out.push(WitnessMonitorAction::Changed { answers: true });
        }
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<WitnessMonitorAction>) {
        if now < self.next {
            return;
        }
        if self.unanswered == TRIES && self.answers.replace(false) != Some(false) {
            out.push(WitnessMonitorAction::Changed { answers: false });
        }
        self.unanswered = (self.unanswered + 1).min(TRIES + 1);
        self.next = now + if self.unanswered > TRIES { PERIOD } else { WAIT_LIMIT };
        self.nonce += 1;
        out.push(WitnessMonitorAction::Ask(WitnessRequest {
            nonce: self.nonce,
            incarnation: self.incarnation,
            verb: WitnessVerb::TEST,
        }));
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets time pass until `until`; what was ordered, questions as "ask".
    fn pass(monitor: &mut WitnessMonitor, until: Instant) -> Vec<&'static str> {
        let mut out = Out::new();
        while let Some(at) = monitor.deadline().filter(|at| *at <= until) {
            monitor.handle_timeout(at, &mut out);
        }
        words(&mut out)
    }

    fn words(out: &mut Out<WitnessMonitorAction>) -> Vec<&'static str> {
        out.drain()
            .map(|action| match action {
                WitnessMonitorAction::Ask(_) => "ask",
                WitnessMonitorAction::Changed { answers: true } => "answers",
                WitnessMonitorAction::Changed { answers: false } => "silent",
            })
            .collect()
    }

    fn at(s: u64) -> Instant {
        Instant::from_millis(s * 1_000)
    }

    #[test]
    fn a_witness_that_falls_silent_is_told_once_and_so_is_its_return() {
        let mut monitor = WitnessMonitor::new(Incarnation(1), at(0));
        let mut out = Out::new();
        assert_eq!(pass(&mut monitor, at(0)), ["ask"]);
        monitor.handle(at(0), WitnessMonitorInput::Answered, &mut out);
        assert!(monitor.answers() && out.is_empty(), "that all is well is no news");
        assert_eq!(pass(&mut monitor, at(9)), [""; 0]);
        assert_eq!(pass(&mut monitor, at(13)), ["ask", "ask", "ask", "silent", "ask"]);
        assert!(!monitor.answers());
        assert_eq!(pass(&mut monitor, at(73)), ["ask"; 6], "said once, asked now and then");
        monitor.handle(at(73), WitnessMonitorInput::Answered, &mut out);
        assert_eq!(words(&mut out), ["answers"]);
        assert!(monitor.answers());
    }

    #[test]
    fn nothing_is_asked_while_modules_hear_the_witness() {
        let mut monitor = WitnessMonitor::new(Incarnation(1), at(0));
        for second in 0..60 {
            monitor.handle(at(second), WitnessMonitorInput::Answered, &mut Out::new());
            assert_eq!(pass(&mut monitor, at(second)), [""; 0]);
        }
    }
}
