//! Builds the checkers and failover rules of a module from its configuration.
//!
//! Each kind of checker has a file under [`config::checker`](crate::config::checker) that defines
//! its probe and its rule. The process and service checkers of `<errd>` act directly, without a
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

/// The maximum number of resources whose states are sent in heartbeats.
pub const EXPORTED_MAX: usize = 64;
/// The timeout of one search for processes, and of one query for the state of a service.
const PROC_LIMIT: Duration = Duration::from_secs(10);
/// The range of [`ChecksSettings::proof_time`].
const PROOF_TIME_MIN: Duration = Duration::from_secs(5);
pub const PROOF_TIME_MAX: Duration = Duration::from_mins(2);
/// The time that is allowed for one check of an application that has died.
const CHECK_DURATION: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct ChecksSettings {
    pub checkers: Vec<CheckerSettings>,
    /// The failover rules. Generated rules come first.
    pub rules: Vec<FailoverRule>,
    /// The resources whose states are sent in heartbeats, in the order in which they are sent.
    pub exported: Vec<ResourceName>,
    pub period: Duration,
    pub handle_time: Duration,
    pub restart_limit: LoopSettings,
    /// `automatic_reboot`: whether to reboot the machine instead of performing a stopstart.
    pub reboot: bool,
    pub on_start_failure: StartFailure,
    /// Whether the `boot` switch decides if the module starts with the daemon. If `false`, the
    /// configuration decides.
    pub boot_by_switch: bool,
    pub is_mirror: bool,
}

/// The attributes of `<service>` that concern the checks.
#[derive(Debug, Clone, Copy)]
pub(super) struct RepairSettings {
    pub(super) restart_limit: LoopSettings,
    pub(super) reboot: bool,
    pub(super) on_start_failure: StartFailure,
    pub(super) boot_by_switch: bool,
    /// Whether the module's virtual IP addresses must be on this node only. If so, a response from
    /// another host on one of them counts as a failure.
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
        let repair_settings = RepairSettings {
            restart_limit,
            reboot: service.automatic_reboot,
            on_start_failure: service.on_start_failure,
            boot_by_switch: service.boot == BootPolicy::Ignore,
            // In a farm, every node holds the virtual IP addresses.
            exclusive: service.mode != ServiceMode::Farm,
        };
        let is_mirror = service.mode == ServiceMode::Mirror;
        Self { is_mirror, ..Self::of(name, &config.checks, repair_settings) }
    }

    pub(super) fn of(name: &str, checks: &ChecksConfig, repair_settings: RepairSettings) -> Self {
        let mut checkers: Vec<CheckerSettings> = Vec::new();
        for proc in checks.errd.iter().flat_map(|errd| errd.procs.iter().map(move |p| (errd, p))) {
            checkers.push(errd_checker(next_id(&checkers), proc));
        }
        for checker in &checks.checkers {
            let place = (name, repair_settings.exclusive);
            checkers.push(check_checker(next_id(&checkers), place, checker));
        }
        let rules = rules(&checks.failover, &checks.checkers);
        let exported = exported(&rules, &checkers);
        Self {
            checkers,
            rules,
            exported,
            period: checks.failover.period,
            handle_time: checks.failover.handle_time,
            restart_limit: repair_settings.restart_limit,
            reboot: repair_settings.reboot,
            on_start_failure: repair_settings.on_start_failure,
            boot_by_switch: repair_settings.boot_by_switch,
            is_mirror: true,
        }
    }

    /// Returns how long the application must work to prove a node, if any checker watches it. Each
    /// checker looks twice, because an application may pass the first check and die a moment later.
    pub fn proof_time(&self) -> Option<Duration> {
        let checkers = self.checkers.iter().filter(|it| it.watches_application());
        let round = checkers.map(|it| it.interval).max()? + CHECK_DURATION;
        Some(round.clamp(PROOF_TIME_MIN, PROOF_TIME_MAX))
    }

    /// Returns whether there is a wait rule. If so, a newly started module must wait for the first
    /// reports of the checkers in that rule.
    pub fn holds(&self) -> bool {
        self.rules.iter().any(|rule| rule.then == RuleEffect::Act(RuleAction::Wait))
    }
}

fn next_id(checkers: &[CheckerSettings]) -> CheckerId {
    CheckerId(u16::try_from(checkers.len()).expect("the configuration bounds the checkers"))
}

fn errd_checker(id: CheckerId, (errd, proc): (&ErrdConfig, &ProcConfig)) -> CheckerSettings {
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

fn check_checker(
    id: CheckerId,
    (module, exclusive): (&str, bool),
    checker: &CheckerConfig,
) -> CheckerSettings {
    let (spec, resource) = (checker.kind.spec(), checker.resource());
    let probe = checker.kind.probe(&ProbeContext { module, resource: &resource, exclusive });
    // Only a probe of another module can report that an application has restarted.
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

/// Returns the default rules, then one rule per checker, then the rules from the configuration. A
/// rule from the configuration replaces any earlier rule with the same label.
fn rules(failover: &FailoverConfig, checkers: &[CheckerConfig]) -> Vec<FailoverRule> {
    let mut rules = Vec::new();
    if failover.extends {
        // The first wait rule that fires is shown as the reason for waiting. The reverse order puts
        // "another module is down" before the less useful "a network interface is down".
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

/// Returns the condition of a checker's rule, which is that the checker's resource is down.
///
/// If the checker has the `shared` attribute and the action `wait`, the resource must also be up on
/// the peer. Waiting does not help when both nodes have lost the resource.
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

/// Returns the resources that rules read as `remote.class.id`. Each node sends its states of these
/// resources to its peer.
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
