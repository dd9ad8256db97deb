//! Periodically checks whether the witness responds, so that a blocked port or a dead witness is
//! noticed before a failover depends on the witness.
//!
//! The test request changes nothing on the witness, because it asks to renew a lease for a module
//! that does not exist. No test requests are sent while the modules of this node receive replies to
//! their own requests.

use std::time::Duration;

use crate::{
    ids::{Incarnation, ModuleId},
    machine::{Machine, Out},
    time::Instant,
    wire::message::{WitnessRequest, WitnessVerb},
};

/// The module id in the test request. No real module has this id.
pub const NO_MODULE: ModuleId = ModuleId(u16::MAX);

/// If the witness has not replied to anything for this long, a test request is sent.
const PERIOD: Duration = Duration::from_secs(10);
/// The time to wait for the reply to a test request.
const WAIT_LIMIT: Duration = Duration::from_secs(1);
/// If this many test requests get no reply, the witness counts as not responding.
const TRIES: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WitnessMonitorInput {
    /// The witness replied to a request of any kind.
    Answered,
    /// Test requests are needed although the witness replies to others.
    Doubted,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WitnessMonitorAction {
    Ask(WitnessRequest),
    /// The witness started or stopped responding.
    Changed {
        answers: bool,
    },
}

/// Tracks whether the witness responds to this node.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct WitnessMonitor {
    incarnation: Incarnation,
    nonce: u64,
    /// Whether the witness responds, as last reported. `None` if that is not known yet.
    answers: Option<bool>,
    unanswered: u32,
    next: Instant,
    asked_at: Instant,
}

impl WitnessMonitor {
    pub fn new(incarnation: Incarnation, now: Instant) -> Self {
        Self { incarnation, nonce: 0, answers: None, unanswered: 0, next: now, asked_at: now }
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
        if input == WitnessMonitorInput::Doubted {
            if self.unanswered == 0 {
                self.next = self.next.min(now.max(self.asked_at + WAIT_LIMIT));
            }
            return;
        }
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
        (self.nonce, self.asked_at) = (self.nonce + 1, now);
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

    /// Advances the time to `until`, and returns a word for each action of the monitor.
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
    fn an_outage_of_the_witness_and_its_end_are_each_reported_once() {
        let mut monitor = WitnessMonitor::new(Incarnation(1), at(0));
        let mut out = Out::new();
        assert_eq!(pass(&mut monitor, at(0)), ["ask"]);
        monitor.handle(at(0), WitnessMonitorInput::Answered, &mut out);
        assert!(monitor.answers() && out.is_empty(), "the first reply is not reported");
        assert_eq!(pass(&mut monitor, at(9)), [""; 0]);
        assert_eq!(pass(&mut monitor, at(13)), ["ask", "ask", "ask", "silent", "ask"]);
        assert!(!monitor.answers());
        assert_eq!(
            pass(&mut monitor, at(73)),
            ["ask"; 6],
            "the outage is reported once, and the tests continue"
        );
        monitor.handle(at(73), WitnessMonitorInput::Answered, &mut out);
        assert_eq!(words(&mut out), ["answers"]);
        assert!(monitor.answers());
    }

    #[test]
    fn no_test_request_is_sent_while_modules_receive_replies() {
        let mut monitor = WitnessMonitor::new(Incarnation(1), at(0));
        for second in 0..60 {
            monitor.handle(at(second), WitnessMonitorInput::Answered, &mut Out::new());
            assert_eq!(pass(&mut monitor, at(second)), [""; 0]);
        }
    }
}
