//! From a module's configuration to checkers and rules.
//!
//! What each kind of checker asks, and by which rule it acts, is in its file below
//! [`config::checker`](crate::config::checker). Processes and services of `<errd>` act without a
//! rule.

use std::{collections::BTreeSet, time::Duration};

use super::{
    checker::{CheckerSettings, DirectAction},
    restart_limit::LoopSettings,
};
use crate::{
    config::{
        checker::{CHECKERS, CheckerRule, ProbeContext},
        module::{
            BootPolicy, CheckAction, CheckerClass, CheckerConfig, ChecksConfig, ErrdConfig,
            FailoverConfig, ModuleConfig, ProcConfig, ServiceMode, StartFailure,
        },
    },
    ids::CheckerId,
    mutant::{self, Mutant},
    probe::Probe,
    resource::{ResourceName, ResourceSide, ResourceState},
    rules::{
        FailoverRule, ResourceReference, ResourceSelection, RuleAction, RuleCondition, RuleEffect,
    },
};

/// Most resources whose state travels in heartbeats.
pub const EXPORTED_MAX: usize = 64;
/// Time limit of one search for processes, and of one question about a service.
const PROC_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct ChecksSettings {
    pub checkers: Vec<CheckerSettings>,
    /// The rules, generated ones first.
    pub rules: Vec<FailoverRule>,
    /// Resources whose state travels in heartbeats, in order.
    pub exported: Vec<ResourceName>,
    pub period: Duration,
    pub handle_time: Duration,
    pub restart_limit: LoopSettings,
    /// `automatic_reboot`: reboot the machine instead of a stopstart.
    pub reboot: bool,
    pub on_start_failure: StartFailure,
    /// Whether the switch `boot`, not the configuration, decides if the module starts with the
    /// daemon.
    pub boot_by_switch: bool,
}

/// The attributes of `<service>` that concern the checks.
#[derive(Debug, Clone, Copy)]
pub(super) struct RepairSettings {
    pub(super) restart_limit: LoopSettings,
    pub(super) reboot: bool,
    pub(super) on_start_failure: StartFailure,
    pub(super) boot_by_switch: bool,
    /// Whether it is a failure that another host answers for one of the module's addresses.
    pub(super) exclusive: bool,
}

impl ChecksSettings {
    pub fn new(name: &str, config: &ModuleConfig) -> Self {
        let service = &config.service;
        let restart_limit = LoopSettings {
            max: service.maxloop,
            interval: service.loop_interval,
            retry: service.maxloop_retry,
        };
        let guarding = RepairSettings {
            restart_limit,
            reboot: service.automatic_reboot,
            on_start_failure: service.on_start_failure,
            boot_by_switch: service.boot == BootPolicy::Ignore,
            // Every node of a farm has its addresses.
            exclusive: service.mode != ServiceMode::Farm,
        };
        Self::of(name, &config.checks, guarding)
    }

    pub(super) fn of(name: &str, checks: &ChecksConfig, guarding: RepairSettings) -> Self {
        let mut checkers: Vec<CheckerSettings> = Vec::new();
        for proc in checks.errd.iter().flat_map(|errd| errd.procs.iter().map(move |p| (errd, p))) {
            checkers.push(watched(next_id(&checkers), proc));
        }
        for checker in &checks.checkers {
            let place = (name, guarding.exclusive);
            checkers.push(checked(next_id(&checkers), place, checker));
        }
        let rules = rules(&checks.failover, &checks.checkers);
        let exported = exported(&rules, &checkers);
        Self {
            checkers,
            rules,
            exported,
            period: checks.failover.period,
            handle_time: checks.failover.handle_time,
            restart_limit: guarding.restart_limit,
            reboot: guarding.reboot,
            on_start_failure: guarding.on_start_failure,
            boot_by_switch: guarding.boot_by_switch,
        }
    }

    /// Whether there is a wait rule, for whose checkers a started module must wait.
    pub fn holds(&self) -> bool {
        self.rules.iter().any(|rule| rule.then == RuleEffect::Act(RuleAction::Wait))
    }
}

fn next_id(checkers: &[CheckerSettings]) -> CheckerId {
    CheckerId(u16::try_from(checkers.len()).expect("the configuration bounds the checkers"))
}

fn watched(id: CheckerId, (errd, proc): (&ErrdConfig, &ProcConfig)) -> CheckerSettings {
    let name = proc.name.clone();
    let probe = if proc.service {
        Probe::Service { name }
    } else {
        let (name_regex, arg_regex) = (proc.name_regex.clone(), proc.arg_regex.clone());
        let enough = proc.at_least.unwrap_or(1).max(1);
        Probe::Processes { name, name_regex, arg_regex, enough }
    };
    let below = proc.at_max.map_or(u32::MAX, |max| max.max(1));
    CheckerSettings {
        id,
        resource: ResourceName::new("proc", &proc.name),
        by: "errd",
        class: proc.class.clone(),
        probe,
        watches: true,
        starts_with_application: true,
        interval: errd.poll,
        limit: Some(PROC_LIMIT),
        delay: errd.poll.saturating_mul(proc.start_after.saturating_sub(1)),
        range: (proc.at_least.unwrap_or(0), below),
        direct: Some(DirectAction::Act(proc.action.clone(), proc.restart_services.clone())),
        shared: false,
    }
}

fn checked(
    id: CheckerId,
    (module, exclusive): (&str, bool),
    checker: &CheckerConfig,
) -> CheckerSettings {
    let (spec, resource) = (checker.kind.spec(), checker.resource());
    let probe = checker.kind.probe(&ProbeContext { module, resource: &resource, exclusive });
    // Only probes of other modules report that an application was restarted.
    let direct = matches!(probe, Probe::Module { .. }).then_some(DirectAction::OnRestart);
    CheckerSettings {
        id,
        resource: ResourceName::new(spec.class(), &checker.ident),
        by: spec.by,
        class: checker.when.clone(),
        probe,
        watches: spec.watches,
        starts_with_application: spec.of_application && checker.when != CheckerClass::Pre,
        interval: checker.interval.max(Duration::from_millis(10)),
        limit: Some(checker.timeout).filter(|limit| !limit.is_zero()),
        delay: Duration::ZERO,
        range: (0, u32::MAX),
        direct,
        shared: checker.shared,
    }
}

/// Default rules, then one per checker, then those written by hand. Of several rules with one
/// label, the last counts.
fn rules(failover: &FailoverConfig, checkers: &[CheckerConfig]) -> Vec<FailoverRule> {
    let mut rules = Vec::new();
    if failover.extends {
        // In reverse order of the kinds: of several wait rules the first is shown as the reason,
        // and a module that is down explains more than a network card.
        for spec in CHECKERS.iter().rev() {
            let CheckerRule::Together(label) = spec.rule else { continue };
            let Some(action) = spec.action.in_rule() else { continue };
            let of_kind = || checkers.iter().filter(|c| c.kind.spec().class() == spec.class());
            let mut rule = FailoverRule::down(label, spec.class(), ResourceSelection::Any, action);
            if of_kind().any(|checker| checker.shared) {
                rule.when = RuleCondition::Or(of_kind().map(fires).collect());
            }
            rules.extend(of_kind().next().map(|_| rule));
        }
    }
    for checker in checkers {
        let CheckerRule::Each(letter) = checker.kind.spec().rule else { continue };
        let Some(action) = checker.action.in_rule() else { continue };
        let label = format!("{letter}_{}", checker.ident);
        rules.push(FailoverRule { label, when: fires(checker), then: RuleEffect::Act(action) });
    }
    for own in &failover.rules {
        rules.retain(|rule| rule.label != own.label);
        rules.push(own.clone());
    }
    rules
}

/// The condition of a checker's rule: its resource is down. A shared one that makes the module wait
/// must also be up on the other node: if both nodes have lost it, waiting helps nobody.
fn fires(checker: &CheckerConfig) -> RuleCondition {
    let compare = |side, state| {
        let (class, pick) =
            (checker.kind.spec().class().to_owned(), ResourceSelection::One(checker.ident.clone()));
        RuleCondition::Compare {
            reference: ResourceReference { side, class, pick },
            equal: true,
            state,
        }
    };
    let down = compare(ResourceSide::Local, ResourceState::Down);
    let waits = checker.when == CheckerClass::Pre && checker.action == CheckAction::Wait;
    if checker.shared && waits && !mutant::active(Mutant::SharedIgnored) {
        RuleCondition::And(vec![down, compare(ResourceSide::Remote, ResourceState::Up)])
    } else {
        down
    }
}

/// The resources that rules read as `remote.class.id`: each node sends its states of them.
fn exported(rules: &[FailoverRule], checkers: &[CheckerSettings]) -> Vec<ResourceName> {
    let mut names = BTreeSet::new();
    for rule in rules {
        rule.when.references(&mut |reference| {
            if reference.side != ResourceSide::Remote {
                return;
            }
            match &reference.pick {
                ResourceSelection::One(id) => {
                    names.insert(ResourceName::new(&reference.class, id));
                }
                ResourceSelection::Any | ResourceSelection::All => {
                    let of_class = |c: &&CheckerSettings| c.resource.class() == reference.class;
                    names.extend(checkers.iter().filter(of_class).map(|c| c.resource.clone()));
                }
            }
        });
    }
    names.into_iter().take(EXPORTED_MAX).collect()
}
