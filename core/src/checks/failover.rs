//! The failover machine adds a delay, `handle_time`, between the failover rules and their actions.
//! It carries out an action only after the rules have requested that action continuously for this
//! delay. Likewise, a module leaves WAIT only after no wait rule has fired for this delay.
//!
//! A *wait rule* keeps the module in WAIT while the rule fires. A newly started module stays in
//! WAIT until every checker in its wait rules has reported. If no wait rule fires at that point,
//! the module continues without the delay.
//!
//! The rules are evaluated on every change, not only once per period, so `handle_time` counts from
//! the moment of the change.

use std::time::Duration;

use crate::{
    checks_record::RuleStatus,
    mutant::{self, Mutant},
    rules::{BoundRules, Evaluation, RuleAction, RuleOutcome},
    status::WaitReason,
    time::Instant,
};

/// The rule name that is shown when a module leaves WAIT without a configured `wakeup` rule.
pub const WAKEUP_RULE: &str = "Implicit_wakeup";

/// If the module did not carry out an action, at least this much time passes before the action is
/// requested again.
const REPEAT_MIN: Duration = Duration::from_secs(1);

/// The module's current activity, as far as it matters to the rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ModuleActivity {
    /// The module's checkers are not running.
    Off,
    /// The module has started and is in WAIT.
    Waiting,
    /// The module has a role, such as primary or secondary.
    Running,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailoverOutput {
    /// The module must stay in WAIT for this reason. With `None`, no rule keeps the module in WAIT.
    Hold(Option<WaitReason>),
    Act(RuleOutcome),
    /// The module may leave WAIT. The string is the name of the rule that allows it.
    Wakeup(String),
}

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
enum HoldReason {
    Free,
    /// A wait rule depends on a checker that has not reported yet.
    Pending,
    /// A wait rule fired.
    Rule(RuleOutcome),
}

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
struct PendingAction {
    verdict: RuleOutcome,
    /// The time at which the action becomes due, provided that the rules keep requesting it.
    at: Instant,
    /// Whether the module has been asked for the action before.
    is_repetition: bool,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct FailoverMachine {
    pub bound: BoundRules,
    /// The resources whose states cannot be a passing glitch. A wait rule that depends only on them
    /// begins and ends without the delay.
    pub certain: Vec<String>,
    handle_time: Duration,
    posture: ModuleActivity,
    hold: HoldReason,
    candidate: Option<PendingAction>,
}

impl FailoverMachine {
    /// Creates the machine. `handle_time` is rounded up to a multiple of `period`.
    pub fn new(bound: BoundRules, period: Duration, handle_time: Duration) -> Self {
        let period_ns = period.as_nanos().max(1);
        let periods = handle_time.as_nanos().div_ceil(period_ns);
        let rounded = u64::try_from(periods.saturating_mul(period_ns)).unwrap_or(u64::MAX);
        Self {
            bound,
            certain: Vec::new(),
            handle_time: Duration::from_nanos(rounded),
            posture: ModuleActivity::Off,
            hold: HoldReason::Free,
            candidate: None,
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.candidate.as_ref().map(|candidate| candidate.at)
    }

    /// Takes the latest evaluation of the rules and returns the resulting outputs.
    pub fn decide(
        &mut self,
        now: Instant,
        found: &Evaluation,
        posture: ModuleActivity,
    ) -> Vec<FailoverOutput> {
        let before = std::mem::replace(&mut self.posture, posture);
        match posture {
            ModuleActivity::Off => {
                self.hold = HoldReason::Free;
                self.candidate = None;
                Vec::new()
            }
            ModuleActivity::Waiting => self.decide_while_waiting(now, found, before),
            ModuleActivity::Running => self.decide_while_running(now, found),
        }
    }

    fn decide_while_waiting(
        &mut self,
        now: Instant,
        found: &Evaluation,
        before: ModuleActivity,
    ) -> Vec<FailoverOutput> {
        let fires = found.verdict.as_ref().filter(|v| v.action == RuleAction::Wait);
        let pending = found.pending.is_some() && !mutant::active(Mutant::WakesTooEarly);
        let hold = match (&self.hold, fires) {
            (_, Some(verdict)) => HoldReason::Rule(verdict.clone()),
            (HoldReason::Free, None) if pending && before == ModuleActivity::Off => {
                HoldReason::Pending
            }
            (HoldReason::Pending, None) if pending => HoldReason::Pending,
            (HoldReason::Free | HoldReason::Pending, None) => HoldReason::Free,
            (HoldReason::Rule(verdict), None) => {
                return self.wake(now, found, verdict.clone(), before);
            }
        };
        self.candidate = None;
        let same = std::mem::discriminant(&hold) == std::mem::discriminant(&self.hold);
        let already_reported = same && before == ModuleActivity::Waiting;
        self.hold = hold;
        if already_reported { Vec::new() } else { vec![FailoverOutput::Hold(self.reason())] }
    }

    /// Handles a waiting module whose wait rule has stopped firing. The module is released once the
    /// rule has not fired for `handle_time`.
    fn wake(
        &mut self,
        now: Instant,
        found: &Evaluation,
        held: RuleOutcome,
        before: ModuleActivity,
    ) -> Vec<FailoverOutput> {
        let mut says = Vec::new();
        if before != ModuleActivity::Waiting {
            says.push(FailoverOutput::Hold(self.reason()));
        }
        if found.pending.is_some() {
            self.candidate = None;
            return says;
        }
        let by_rule = found.verdict.as_ref().filter(|v| v.action == RuleAction::Wakeup);
        let rule = by_rule.map_or(WAKEUP_RULE, |verdict| &verdict.rule).to_owned();
        let verdict = RuleOutcome { action: RuleAction::Wakeup, rule, resources: held.resources };
        if self.is_due(now, verdict.clone()) {
            self.hold = HoldReason::Free;
            self.candidate = None;
            says.extend([FailoverOutput::Wakeup(verdict.rule), FailoverOutput::Hold(None)]);
        }
        says
    }

    fn decide_while_running(&mut self, now: Instant, found: &Evaluation) -> Vec<FailoverOutput> {
        let acts = |v: &&RuleOutcome| v.action != RuleAction::Wakeup;
        let Some(verdict) = found.verdict.as_ref().filter(acts) else {
            self.candidate = None;
            return Vec::new();
        };
        if !self.is_due(now, verdict.clone()) {
            return Vec::new();
        }
        // The module may refuse the action, so request it again after `handle_time`.
        let at = now + self.handle_time.max(REPEAT_MIN);
        self.candidate = Some(PendingAction { verdict: verdict.clone(), at, is_repetition: true });
        if verdict.action == RuleAction::Wait {
            self.hold = HoldReason::Rule(verdict.clone());
        }
        vec![FailoverOutput::Act(verdict.clone())]
    }

    /// Records `verdict` as the pending action, and returns whether the rules have requested that
    /// action continuously for `handle_time`.
    fn is_due(&mut self, now: Instant, verdict: RuleOutcome) -> bool {
        let is_listed =
            |text: &String| self.certain.iter().any(|name| text.split(' ').next() == Some(name));
        let is_certain = matches!(verdict.action, RuleAction::Wait | RuleAction::Wakeup)
            && !verdict.resources.is_empty()
            && verdict.resources.iter().all(is_listed);
        let earlier = self.candidate.as_ref().filter(|it| it.verdict.action == verdict.action);
        let is_repetition = earlier.is_some_and(|it| it.is_repetition);
        let at = match earlier {
            _ if is_certain && !is_repetition => now,
            Some(candidate) => candidate.at,
            None => now + self.handle_time,
        };
        self.candidate = Some(PendingAction { verdict, at, is_repetition });
        now >= at
    }

    fn reason(&self) -> Option<WaitReason> {
        match &self.hold {
            HoldReason::Free => None,
            HoldReason::Pending => Some(WaitReason::Transition),
            HoldReason::Rule(RuleOutcome { rule, resources, .. }) => {
                Some(WaitReason::Rule { rule: rule.clone(), resources: resources.clone() })
            }
        }
    }

    /// Returns the rule that is about to act or that holds the module in WAIT, if any.
    pub fn status(&self) -> Option<RuleStatus> {
        let shown = |verdict: &RuleOutcome, at| RuleStatus {
            rule: verdict.rule.clone(),
            action: verdict.action.word().to_owned(),
            resources: verdict.resources.clone(),
            at,
        };
        match (&self.candidate, &self.hold) {
            (Some(candidate), _) => Some(shown(&candidate.verdict, self.deadline())),
            (None, HoldReason::Rule(verdict)) => Some(shown(verdict, None)),
            (None, _) => None,
        }
    }

    pub fn pending_action(&self) -> Option<RuleAction> {
        self.candidate.as_ref().map(|it| it.verdict.action)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const WAIT: &str = "p_gw";

    fn machine() -> FailoverMachine {
        FailoverMachine::new(BoundRules::default(), Duration::from_secs(5), Duration::from_secs(15))
    }

    fn at(second: u64) -> Instant {
        Instant::from_millis(second * 1_000)
    }

    fn says(action: RuleAction) -> Evaluation {
        let verdict =
            RuleOutcome { action, rule: WAIT.into(), resources: vec!["ping.gw is down".into()] };
        Evaluation { verdict: Some(verdict), ..Evaluation::default() }
    }

    fn pending() -> Evaluation {
        let pending = crate::rules::UndecidedRule { rule: WAIT.into(), resources: Vec::new() };
        Evaluation { pending: Some(pending), ..Evaluation::default() }
    }

    fn nothing() -> Evaluation {
        Evaluation::default()
    }

    #[test]
    fn an_action_is_carried_out_after_it_stayed_the_same() {
        let mut machine = machine();
        let restart = says(RuleAction::Restart);
        assert_eq!(machine.decide(at(0), &restart, ModuleActivity::Running), []);
        assert_eq!(machine.deadline(), Some(at(15)));
        assert_eq!(
            machine.decide(at(10), &nothing(), ModuleActivity::Running),
            [],
            "the resource recovers"
        );
        assert_eq!(machine.deadline(), None);
        assert_eq!(machine.decide(at(12), &restart, ModuleActivity::Running), []);
        assert_eq!(machine.decide(at(26), &restart, ModuleActivity::Running), []);
        let outputs = machine.decide(at(27), &restart, ModuleActivity::Running);
        assert_matches!(&outputs[..], [FailoverOutput::Act(v)] if v.action == RuleAction::Restart);
        assert_eq!(
            machine.deadline(),
            Some(at(42)),
            "the action is requested again if nothing changes"
        );
    }

    #[test]
    fn a_started_module_is_held_until_every_checker_has_reported() {
        let mut machine = machine();
        let held = machine.decide(at(0), &pending(), ModuleActivity::Waiting);
        assert_eq!(held, [FailoverOutput::Hold(Some(WaitReason::Transition))]);
        assert_eq!(machine.decide(at(1), &pending(), ModuleActivity::Waiting), []);
        assert_eq!(
            machine.decide(at(2), &nothing(), ModuleActivity::Waiting),
            [FailoverOutput::Hold(None)]
        );
        // The module may go on waiting for another reason. If its checkers restart during that
        // time, the failover machine does not hold the module again.
        assert_eq!(machine.decide(at(3), &pending(), ModuleActivity::Waiting), []);
    }

    #[test]
    fn a_waiting_module_continues_once_its_rule_has_not_fired_for_handle_time() {
        let mut machine = machine();
        let wait = says(RuleAction::Wait);
        machine.decide(at(0), &wait, ModuleActivity::Running);
        assert_matches!(
            machine.decide(at(15), &wait, ModuleActivity::Running)[..],
            [FailoverOutput::Act(_)]
        );
        let held = machine.decide(at(16), &wait, ModuleActivity::Waiting);
        assert_matches!(held[..], [FailoverOutput::Hold(Some(WaitReason::Rule { .. }))]);
        assert_eq!(machine.decide(at(20), &nothing(), ModuleActivity::Waiting), []);
        assert_eq!(machine.deadline(), Some(at(35)));
        assert_eq!(
            machine.decide(at(35), &nothing(), ModuleActivity::Waiting),
            [FailoverOutput::Wakeup(WAKEUP_RULE.to_owned()), FailoverOutput::Hold(None)]
        );
    }

    #[test]
    fn a_wait_rule_holds_a_module_without_a_role_immediately() {
        let mut machine = machine();
        let held = machine.decide(at(0), &says(RuleAction::Wait), ModuleActivity::Waiting);
        assert_matches!(held[..], [FailoverOutput::Hold(Some(WaitReason::Rule { .. }))]);
    }

    #[test]
    fn handle_time_counts_in_whole_periods() {
        let handle = Duration::from_millis(12_500);
        let mut machine =
            FailoverMachine::new(BoundRules::default(), Duration::from_secs(5), handle);
        machine.decide(at(0), &says(RuleAction::Stop), ModuleActivity::Running);
        assert_eq!(machine.deadline(), Some(at(15)));
    }
}
