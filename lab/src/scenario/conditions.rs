//! Evaluates a scenario's conditions and host selectors on real machines. Conditions and selectors
//! mean the same as in the simulator.

use std::time::Duration;

use havre_core::status::{Phase, State};
use havre_sim::{
    expect::{Condition, Property},
    net::HostId,
    oracle::{Violation, ViolationSubject},
    plan::{PlanAction, Selector},
};

use super::{ScenarioRun, judging};

/// The service counts as interrupted only if the client gets no acknowledgement for at least this
/// long.
const ACK_SILENCE_MIN: Duration = Duration::from_secs(2);

impl ScenarioRun<'_> {
    /// Returns the hosts that a selector matches now. `not` lists hosts to leave out, such as the
    /// other side of a network cut.
    pub(super) fn hosts(&self, selector: Selector, not: &[HostId]) -> Vec<HostId> {
        let all: Vec<HostId> = match selector {
            Selector::Host(host) => return vec![host],
            Selector::Group(bits) => {
                let everybody = self.plan.setup.everybody();
                Selector::members(bits).filter(|host| everybody.contains(host)).collect()
            }
            Selector::Primary => self.primary().into_iter().collect(),
            Selector::Secondary => self.primary().map(HostId::other).into_iter().collect(),
            Selector::Spare => Vec::new(),
            Selector::CurrentWitness => vec![HostId::W],
            Selector::SyncTarget => HostId::DATA
                .into_iter()
                .filter(|host| self.shows(*host, State::Second, Some(Phase::Transient)))
                .collect(),
            Selector::Others => {
                let everybody = self.plan.setup.everybody();
                everybody.into_iter().filter(|host| *host != HostId::C).collect()
            }
            Selector::Nodes => self.stage.nodes().to_vec(),
            Selector::All => self.plan.setup.everybody(),
        };
        all.into_iter().filter(|host| !not.contains(host)).collect()
    }

    /// Returns every (sender, receiver) pair from one group of hosts to another. If `both` is set,
    /// the reverse pairs are included.
    pub(super) fn pairs(&self, from: Selector, to: Selector, both: bool) -> Vec<(HostId, HostId)> {
        let from = self.hosts(from, &[]);
        let to = self.hosts(to, if to == Selector::All { &[] } else { &from });
        let mut pairs = Vec::new();
        for from in &from {
            for to in to.iter().filter(|to| *to != from) {
                pairs.push((*from, *to));
                if both {
                    pairs.push((*to, *from));
                }
            }
        }
        pairs
    }

    fn primary(&self) -> Option<HostId> {
        self.stage.nodes().iter().copied().find(|host| self.runs(*host))
    }

    pub(super) fn runs(&self, host: HostId) -> bool {
        self.stage.is_live(host) && self.observer.application(host)
    }

    pub(super) fn shows(&self, host: HostId, state: State, phase: Option<Phase>) -> bool {
        self.stage.status(host).is_some_and(|module| {
            module.state == state && phase.is_none_or(|phase| module.phase == phase)
        })
    }

    fn serves(&self, host: HostId) -> bool {
        self.runs(host)
            && self.observer.holds_address(host)
            && self.stage.status(host).is_some_and(|module| {
                matches!(module.state, State::Prim | State::Alone) && module.phase == Phase::Ready
            })
    }

    fn acks_flow(&self) -> bool {
        !self.load.is_on() || self.load.silence() <= self.load.every() * 20 + ACK_SILENCE_MIN
    }

    /// Returns whether `condition` holds now.
    fn holds(&self, condition: Condition) -> bool {
        let every = |who: Selector, test: &dyn Fn(HostId) -> bool| {
            let hosts = self.hosts(who, &[]);
            !hosts.is_empty() && hosts.into_iter().all(test)
        };
        match condition {
            Condition::State(who, state, phase) => every(who, &|h| self.shows(h, state, phase)),
            Condition::FurtherState(..) => unreachable!("a plan with several modules is not run"),
            Condition::PrimaryServes => {
                let serving = HostId::DATA.into_iter().filter(|host| self.serves(*host)).count();
                serving == 1 && self.acks_flow()
            }
            Condition::NobodyServes => self.primary().is_none(),
            Condition::BothServe => HostId::DATA.into_iter().all(|host| self.serves(host)),
            Condition::Runs(who) => every(who, &|host| self.runs(host)),
            Condition::Idle(who) => every(who, &|host| !self.runs(host)),
            Condition::HoldsAddress(who) => every(who, &|host| self.observer.holds_address(host)),
            Condition::CopiesIdentical => judging::copies_differ(&self.stage).is_none(),
            // The members never change in the laboratory.
            Condition::MembersAgree => true,
            Condition::InSync => HostId::DATA.into_iter().any(|host| {
                self.shows(host, State::Prim, Some(Phase::Ready))
                    && self.shows(host.other(), State::Second, Some(Phase::Ready))
            }),
            Condition::Waits(who, word) => every(who, &|host| {
                self.stage.status(host).is_some_and(|module| {
                    let reason = module.wait.as_ref().filter(|_| module.state == State::Wait);
                    reason.is_some_and(|reason| word.is_for(reason))
                })
            }),
            Condition::Refused(who) => every(who, &|h| self.refused.get(&h) == Some(&true)),
            Condition::WriteRefused(who) => every(who, &|h| self.wrote.get(&h) == Some(&false)),
            // Assume that some node is allowed to serve. Only a node's durable module record could
            // confirm that, and the laboratory does not read those records.
            Condition::ServesIfItMay(_) => self.holds(Condition::PrimaryServes),
            Condition::SharesWhole => self.shares_whole(),
            Condition::SharesEven => self.shares_even(),
            Condition::Share(who, share) => {
                every(who, &|host| self.taken(host).len() == u32::from(share))
            }
            Condition::Connected(who) => every(who, &|host| self.is_connected(host)),
            Condition::NeverStopped(who) => {
                every(who, &|host| self.runs(host) && self.app_starts.get(&host) == Some(&1))
            }
        }
    }

    /// Evaluates the conditions of all waiting steps.
    pub(super) fn check_all(&mut self) {
        for (index, since) in std::mem::take(&mut self.waiting) {
            if self.check(index, since) {
                self.prepare_step(index + 1);
            } else {
                self.waiting.push((index, since));
            }
        }
    }

    /// Returns whether a waiting step is finished, either because it has succeeded or because it
    /// has definitely failed.
    fn check(&mut self, index: usize, since: havre_sim::time::SimTime) -> bool {
        let plan = self.plan;
        // Read the clock before evaluating the conditions, so that a slow evaluation cannot make
        // the step fail.
        let waited = self.now().since(since);
        let (conditions, property, text) = match &plan.steps[index].action {
            PlanAction::Expect { conditions, within, property } => {
                let wrong = conditions.iter().find(|condition| !self.holds(**condition));
                let Some(wrong) = wrong else { return true };
                if waited < *within {
                    return false;
                }
                (wrong, *property, format!("is not true after {within:?}"))
            }
            PlanAction::Hold { conditions, span } => {
                let wrong = conditions.iter().find(|condition| !self.holds(**condition));
                let Some(wrong) = wrong else { return waited >= *span };
                (wrong, Property::Expected, format!("stopped being true after {waited:?}"))
            }
            _ => return true,
        };
        let line = plan.steps[index].line.map_or_else(String::new, |line| format!("line {line}: "));
        let text = format!("{line}`{conditions}` {text}: {}", self.cluster_status());
        let subject = Some(ViolationSubject::Step(index));
        self.oracle.report(Violation { at: self.now(), property, text, subject });
        true
    }

    /// Describes the state of every node, for use in messages.
    fn cluster_status(&self) -> String {
        let describe = |host: HostId| {
            let facts = format!(
                "{}{}{}",
                if self.runs(host) { ", runs" } else { "" },
                if self.observer.holds_address(host) { ", holds the address" } else { "" },
                match self.taken(host).len() {
                    0 => String::new(),
                    buckets => format!(", takes {buckets} buckets"),
                }
            );
            match self.stage.status(host) {
                None if !self.stage.is_live(host) => format!("{host} is off or frozen"),
                None => format!("{host} does not answer{facts}"),
                Some(module) => {
                    let wait = module.wait.map_or_else(String::new, |wait| format!(" ({wait})"));
                    format!("{host} {} {}{wait}{facts}", module.state, module.phase)
                }
            }
        };
        self.stage.nodes().iter().copied().map(describe).collect::<Vec<_>>().join("; ")
    }
}
