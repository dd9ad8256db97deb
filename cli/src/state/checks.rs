//! The part of `havre state` that shows the resources, the active failover rule and the restart
//! limit.

use havre_core::{
    checks_record::{ChecksStatus, RuleStatus, SwitchPositions},
    rules::RuleAction,
    status::ModuleStatus,
    time::Instant,
};

use super::{line, span};
use crate::checks::{described, detections};

/// Lists the checks that an administrator has switched off. These checks do not protect the
/// application.
pub(super) fn switched_off(text: &mut String, switches: &SwitchPositions) {
    let SwitchPositions { errd, checker, failover, .. } = *switches;
    let all = [("errd", errd), ("checker", checker), ("failover", failover.unwrap_or(true))];
    for (word, _) in all.iter().filter(|(_, on)| !on) {
        line(text, format_args!("  switched off   {word}, until `havre {word} on`"));
    }
}

/// Lists the safeguards that are configured but have no effect.
pub(super) fn unused(text: &mut String, module: &ModuleStatus) {
    for idle in module.checks.never_enabled.iter().filter(|_| module.application) {
        let (resource, class) = (&idle.resource, &idle.class);
        let remedy = format!("correct the class, or run `havre errd enable {class}`");
        let why = format!("its class \"{class}\" was never enabled");
        line(text, format_args!("  not watched    {resource}: {why}; {remedy}"));
    }
    if module.safeguards.as_ref().is_some_and(|known| known.witness_switched_off) {
        let remedy = "to use the witness again, remove quorum= from <service> on both nodes";
        line(text, format_args!("  switched off   the witness, for this module; {remedy}"));
    }
}

/// Lists every resource, the active failover rule and the count of the restart limit.
pub(super) fn details(text: &mut String, checks: &ChecksStatus, now: Instant) {
    for resource in &checks.resources {
        line(text, format_args!("  resource       {}", described(resource, now)));
    }
    if let Some(rule) = &checks.rule {
        line(text, format_args!("  rule           {}", fired(rule, now)));
    }
    line(text, format_args!("  restart limit  {}", detections(&checks.restart_limit, now)));
}

/// Formats a failover rule, as in
/// `c_disk will trigger the action "wait" in 12 s, because custom.disk is down`.
fn fired(status: &RuleStatus, now: Instant) -> String {
    let RuleStatus { rule, action, resources, at } = status;
    let mut text = match at {
        Some(at) => {
            format!("{rule} will trigger the action \"{action}\" in {}", span(at.since(now)))
        }
        None => format!("{rule} has triggered the action \"{action}\""),
    };
    // Give no reason for a wakeup, which ends a wait. Its `resources` say why the wait began, and
    // not why it ends.
    if !resources.is_empty() && action != RuleAction::Wakeup.word() {
        text += &format!(", because {}", resources.join(" and "));
    }
    text
}
