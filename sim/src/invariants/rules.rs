//! Checks that a module waits for as long as a failover rule tells it to wait.
//!
//! There is one exception: a checker can mark the host or service that it monitors as shared. If no
//! node can reach a shared host or service, the module must not wait for it. This file checks the
//! exception too.

use std::{collections::BTreeMap, time::Duration};

use havre_core::{
    checks::checker::CheckerSettings,
    config::{
        checker::CheckerRule,
        module::{CheckAction, CheckerClass, CheckerConfig},
    },
    event::{Actor, EventKind, ModuleAction},
};

use super::Invariant;
use crate::{
    direct::checkers, expect::Property, fact::Fact, net::HostId, oracle::InvariantContext,
    plan::ClusterSetup, time::SimTime,
};

/// Extra time allowed for scripts, heartbeats and slow machines.
const MARGIN: Duration = Duration::from_secs(3);

/// Remembers, for each node, when each monitored resource began to fail.
#[derive(Default)]
pub(super) struct RulesKept {
    failing: BTreeMap<(HostId, String), SimTime>,
}

/// Returns how long the module may take to react to a failure.
fn grace_period(setup: &ClusterSetup, checker: &CheckerSettings) -> Duration {
    let detection = checker.interval + checker.limit.unwrap_or_default();
    let handle = setup.checks.failover.handle_time + setup.checks.failover.period;
    detection + handle + MARGIN
}

/// Returns the label of a checker's default rule. A user's rule with the same label replaces it.
fn label(checker: &CheckerConfig) -> String {
    match checker.kind.spec().rule {
        CheckerRule::Each(letter) => format!("{letter}_{}", checker.ident),
        CheckerRule::Together(label) => label.to_owned(),
        CheckerRule::Nothing => String::new(),
    }
}

impl RulesKept {
    fn failed_for(&self, host: HostId, what: &str, now: SimTime) -> Option<Duration> {
        self.failing.get(&(host, what.to_owned())).map(|since| now - *since)
    }

    /// Returns the checkers that make a module wait, with their configuration.
    fn waiters(setup: &ClusterSetup) -> Vec<(CheckerSettings, CheckerConfig)> {
        let of = |checker: &CheckerConfig| {
            let settings = checkers(setup);
            let own = settings.into_iter().find(|s| s.resource.id() == checker.ident)?;
            Some((own, checker.clone()))
        };
        let waits =
            |c: &&CheckerConfig| c.action == CheckAction::Wait && c.when == CheckerClass::Pre;
        setup.checks.checkers.iter().filter(waits).filter_map(of).collect()
    }

    fn judge_start(&self, host: HostId, cx: &mut InvariantContext<'_>) {
        for (settings, config) in Self::waiters(cx.setup).iter().filter(|(_, c)| !c.shared) {
            let name = settings.resource.to_string();
            let long = grace_period(cx.setup, settings);
            let down = self.failed_for(host, &name, cx.now).is_some_and(|span| span > long);
            let label = label(config);
            if down && !cx.setup.checks.failover.rules.iter().any(|rule| rule.label == label) {
                let text = format!("{host} started its application although {name} is down there");
                cx.violated(Property::RulesKept, text);
            }
        }
    }

    fn judge_wait(&self, host: HostId, resources: &[String], cx: &mut InvariantContext<'_>) {
        for (settings, _) in Self::waiters(cx.setup).iter().filter(|(_, c)| c.shared) {
            let name = settings.resource.to_string();
            let long = grace_period(cx.setup, settings);
            let nowhere = cx
                .world
                .pair()
                .into_iter()
                .all(|h| self.failed_for(h, &name, cx.now).is_some_and(|span| span > long));
            if nowhere && resources.iter().any(|text| text.split(' ').next() == Some(&name)) {
                let text = format!("{host} waits for {name}, which no node reaches");
                cx.violated(Property::RulesKept, text);
            }
        }
    }
}

impl Invariant for RulesKept {
    fn property(&self) -> Property {
        Property::RulesKept
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        match fact {
            Fact::Subject(host, what, is_working) => {
                let key = (*host, what.clone());
                if *is_working {
                    self.failing.remove(&key);
                } else {
                    self.failing.entry(key).or_insert(cx.now);
                }
            }
            // A simulated machine boots with all its subjects working.
            Fact::PoweredOff(host, _) => self.failing.retain(|(at, _), _| at != host),
            // A paused machine cannot detect anything.
            Fact::Resumed(host) => {
                let own = self.failing.iter_mut().filter(|((at, _), _)| at == host);
                own.for_each(|(_, since)| *since = cx.now);
            }
            Fact::AppRuns(host) => self.judge_start(*host, cx),
            Fact::Event(host, event) => {
                if let EventKind::ActionCalled {
                    action: ModuleAction::Wait,
                    by: Actor::Detected(cause),
                } = &event.kind
                {
                    self.judge_wait(*host, &cause.resources, cx);
                }
            }
            _ => {}
        }
    }
}
