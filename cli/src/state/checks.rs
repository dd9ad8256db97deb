//! The part of `havre state` that shows resources, the rule that decides, and the loop guard.

use havre_core::{
    checks_record::{ChecksStatus, RuleStatus, SwitchPositions},
    status::ModuleStatus,
    time::Instant,
};

use super::{line, span};
use crate::checks::{described, detections};

/// Lists what was switched off by hand and therefore does not protect the application.
pub(super) fn switched_off(text: &mut String, switches: &SwitchPositions) {
    let SwitchPositions { errd, checker, failover, .. } = *switches;
    let all = [("errd", errd), ("checker", checker), ("failover", failover.unwrap_or(true))];
    for (word, _) in all.iter().filter(|(_, on)| !on) {
        line(text, format_args!("  switched off   {word}, until `havre {word} on`"));
    }
}

/// Lists the safeguards that are configured and do nothing.
pub(super) fn unused(text: &mut String, module: &ModuleStatus) {
    for idle in module.checks.never_enabled.iter().filter(|_| module.application) {
        let (resource, class) = (&idle.resource, &idle.class);
        let remedy = format!("correct the class, or run `havre errd enable {class}`");
        let why = format!("its class \"{class}\" was never enabled");
        line(text, format_args!("  not watched    {resource}: {why}; {remedy}"));
    }
    if module.safeguards.as_ref().is_some_and(|known| known.witness_switched_off) {
        let remedy = "to use it again, remove quorum= from <service> on both nodes";
        line(text, format_args!("  switched off   the witness, for this module; {remedy}"));
    }
}

/// Every resource, the rule that fires, the loop counter.
pub(super) fn details(text: &mut String, checks: &ChecksStatus, now: Instant) {
    for resource in &checks.resources {
        line(text, format_args!("  resource       {}", described(resource, now)));
    }
    if let Some(rule) = &checks.rule {
        line(text, format_args!("  rule           {}", fired(rule, now)));
    }
    line(text, format_args!("  loop guard     {}", detections(&checks.restart_limit, now)));
}

/// `c_disk: wait because of custom.disk, in 12 s`
fn fired(rule: &RuleStatus, now: Instant) -> String {
    let mut text = format!("{}: {}", rule.rule, rule.action);
    if !rule.resources.is_empty() {
        text += &format!(" because of {}", rule.resources.join(", "));
    }
    if let Some(at) = rule.at {
        text += &format!(", in {}", span(at.since(now)));
    }
    text
}
