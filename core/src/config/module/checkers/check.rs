//! Parses the checkers in `<check>` with their actions, and adds the generated checkers of the
//! virtual IP addresses. The settings that are specific to each kind are parsed in
//! [`checker`](crate::config::checker).

use std::{collections::BTreeSet, time::Duration};

use super::{CHECKERS_MAX, CheckAction, CheckerClass, CheckerConfig, generated::generated};
use crate::config::{
    checker::CheckerKind,
    error::DiagnosticReport,
    module::{InterfaceConfig, QuorumPolicy, ServiceMode},
    read::ElementReader,
};

/// The default interval and the default probe timeout, for checkers whose element sets neither.
pub(super) const INTERVAL: Duration = Duration::from_secs(10);
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns all checkers of the module: first those in the file, in file order, then the generated
/// checkers of the virtual IP addresses.
pub(in crate::config::module) fn build(
    service: ElementReader<'_>,
    mode: ServiceMode,
    interfaces: &[InterfaceConfig],
    quorum: &QuorumPolicy,
    report: &mut DiagnosticReport<'_>,
) -> Vec<CheckerConfig> {
    let mut found: Vec<CheckerConfig> = Vec::new();
    let mut resources_seen: BTreeSet<String> = BTreeSet::new();
    for check in service.children("check") {
        for view in check.every_child() {
            if view.name() == "splitbrain" && !matches!(quorum, QuorumPolicy::Ping(_)) {
                // Skip `<splitbrain>`, because its hosts are used only with `quorum="ping"`.
                continue;
            }
            if found.len() > CHECKERS_MAX {
                break;
            }
            let Some(checker) = checker(view, mode, report) else { continue };
            if !resources_seen.insert(checker.resource()) {
                let message = format!("two checkers set the resource {}", checker.resource());
                let remedy = "give each checker of the same kind its own ident";
                report.error(view.at_attribute("ident"), message, remedy);
                continue;
            }
            found.push(checker);
        }
    }
    for checker in generated(mode, interfaces) {
        // A checker in the file overrides a generated checker for the same resource.
        if resources_seen.insert(checker.resource()) {
            found.push(checker);
        }
    }
    if found.len() > CHECKERS_MAX {
        report.error(
            service.at(),
            format!("more than {CHECKERS_MAX} checkers"),
            "remove some checkers",
        );
    }
    found
}

fn checker(
    view: ElementReader<'_>,
    mode: ServiceMode,
    report: &mut DiagnosticReport<'_>,
) -> Option<CheckerConfig> {
    let when = when(view, mode);
    check_class(view, "when", &when, mode, report);
    let kind = CheckerKind::read(view, report)?;
    let action = action(view, kind.spec().action, &when, report);
    if action == CheckAction::Swap && mode != ServiceMode::Mirror {
        let message = "action=\"swap\" requires a mirror, because only a mirror has a secondary \
            to switch over to";
        report.error(view.at_attribute("action"), message, "write restart, stopstart or stop");
    }
    // `<custom>` has no `<to>` child, so its interval and timeout are attributes of the element
    // itself.
    let to = view.has_child("to").then(|| view.child("to")).flatten();
    let own = view.knows("timeout").then_some(view);
    let time = |name| own.or(to).filter(|at| at.knows(name)).and_then(|at| at.time(name));
    Some(CheckerConfig {
        ident: view.word("ident").map(str::to_owned).or_else(|| kind.ident())?,
        shared: shared(view, mode, &when, action, report),
        when,
        action,
        interval: time("interval").unwrap_or(INTERVAL),
        // Only `<custom>` accepts `timeout="off"`, which means no timeout.
        timeout: time("timeout").unwrap_or(if own.is_some() { Duration::ZERO } else { TIMEOUT }),
        kind,
    })
}

fn when(view: ElementReader<'_>, mode: ServiceMode) -> CheckerClass {
    match view.word("when") {
        Some(word) => CheckerClass::named(word),
        // Only `<ip>` has a default that depends on the mode.
        None if mode == ServiceMode::Mirror => CheckerClass::Prim,
        None => CheckerClass::Both,
    }
}

/// Reports an error if checkers of this class would never run in a module of this mode.
pub(super) fn check_class(
    view: ElementReader<'_>,
    attribute: &str,
    class: &CheckerClass,
    mode: ServiceMode,
    report: &mut DiagnosticReport<'_>,
) {
    let never = matches!(class, CheckerClass::Prim | CheckerClass::Second | CheckerClass::Sec);
    if mode != ServiceMode::Mirror && never {
        let message = format!(
            "a checker with {attribute}=\"{class}\" never runs in mode=\"{}\", which has no such \
             role",
            mode.word()
        );
        report.error(
            view.at_attribute(attribute),
            message,
            "change the value to \"both\" or \"pre\"",
        );
    }
}

fn action(
    view: ElementReader<'_>,
    default: CheckAction,
    when: &CheckerClass,
    report: &mut DiagnosticReport<'_>,
) -> CheckAction {
    if !view.knows("action") {
        return default;
    }
    let pre = *when == CheckerClass::Pre;
    let at = view.at_attribute("action");
    let action = match view.word("action") {
        Some(word) => CheckAction::named(word).unwrap_or(default),
        None if pre => CheckAction::Wait,
        None => default,
    };
    match (pre, action) {
        (false, CheckAction::Wait) => {
            let written = if view.is_written("action") { "" } else { ", the default," };
            let message = format!("action=\"wait\"{written} is possible with when=\"pre\" only");
            let remedy = "write when=\"pre\", or action=\"stopstart\", \"restart\" or \"stop\"";
            report.error(at, message, remedy);
        }
        (true, CheckAction::Wait | CheckAction::Nothing) | (false, _) => {}
        (true, _) => {
            let message = format!(
                "action=\"{}\" is not possible with when=\"pre\", because such a checker also \
                 runs before the application starts",
                action.word()
            );
            let remedy = "write action=\"wait\" or \"noaction\", or change the when attribute";
            report.error(at, message, remedy);
        }
    }
    action
}

fn shared(
    view: ElementReader<'_>,
    mode: ServiceMode,
    when: &CheckerClass,
    action: CheckAction,
    report: &mut DiagnosticReport<'_>,
) -> bool {
    if !view.knows("shared") || !view.is_on("shared") {
        return false;
    }
    if mode != ServiceMode::Mirror {
        let message = format!(
            "shared=\"on\" requires a mirror: with mode=\"{}\" the nodes do not exchange checker \
             results, so the module would never wait",
            mode.word()
        );
        report.error(view.at_attribute("shared"), message, "remove it");
    } else if *when != CheckerClass::Pre || action != CheckAction::Wait {
        let message = "shared=\"on\" is possible with when=\"pre\" and action=\"wait\" only";
        report.error(view.at_attribute("shared"), message, "remove it");
    }
    true
}
