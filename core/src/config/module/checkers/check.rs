//! `<check>`: reads the checkers with their actions, and adds those of the virtual addresses. Left
//! to others: the settings of each kind ([`checker`](crate::config::checker)).

use std::{collections::BTreeSet, time::Duration};

use super::{CHECKERS_MAX, CheckAction, CheckerClass, CheckerConfig, generated::generated};
use crate::config::{
    checker::CheckerKind,
    error::DiagnosticReport,
    module::{InterfaceConfig, QuorumPolicy, ServiceMode},
    read::ElementReader,
};

/// Period, and time limit of one probe, of checkers whose element sets none.
pub(super) const INTERVAL: Duration = Duration::from_secs(10);
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// Every checker of the module: those of the file in its order, then the generated ones of the
/// virtual addresses.
pub(in crate::config::module) fn build(
    service: ElementReader<'_>,
    mode: ServiceMode,
    interfaces: &[InterfaceConfig],
    quorum: &QuorumPolicy,
    report: &mut DiagnosticReport<'_>,
) -> Vec<CheckerConfig> {
    let mut found: Vec<CheckerConfig> = Vec::new();
    let mut kept: BTreeSet<String> = BTreeSet::new();
    for check in service.children("check") {
        for view in check.every_child() {
            if view.name() == "splitbrain" && !matches!(quorum, QuorumPolicy::Ping(_)) {
                // Another policy decides which node may run: these hosts are not asked.
                continue;
            }
            if found.len() > CHECKERS_MAX {
                break;
            }
            let Some(checker) = checker(view, mode, report) else { continue };
            if !kept.insert(checker.resource()) {
                let message = format!("two checkers keep the resource {}", checker.resource());
                let remedy = "give each <check> element of one kind its own ident";
                report.error(view.at_attribute("ident"), message, remedy);
                continue;
            }
            found.push(checker);
        }
    }
    for checker in generated(mode, interfaces) {
        // What the file says about the same resource wins.
        if kept.insert(checker.resource()) {
            found.push(checker);
        }
    }
    if found.len() > CHECKERS_MAX {
        report.error(service.at(), format!("more than {CHECKERS_MAX} checkers"), "remove some");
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
        let message = "action=\"swap\" belongs to a mirror: nobody hands over here";
        report.error(view.at_attribute("action"), message, "write restart, stopstart or stop");
    }
    // `<custom>` has no `<to>`: its period and limit are attributes of its own.
    let to = view.has_child("to").then(|| view.child("to")).flatten();
    let own = view.knows("timeout").then_some(view);
    let time = |name| own.or(to).filter(|at| at.knows(name)).and_then(|at| at.time(name));
    Some(CheckerConfig {
        ident: view.word("ident").map(str::to_owned).or_else(|| kind.ident())?,
        shared: shared(view, mode, &when, action, report),
        when,
        action,
        interval: time("interval").unwrap_or(INTERVAL),
        // Only `<custom>` may say "off", and is then without a limit.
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

/// Reports a class whose checkers would never run in a module of this mode.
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
            "{attribute}=\"{class}\" never is at work in mode=\"{}\", which has no such role",
            mode.word()
        );
        report.error(view.at_attribute(attribute), message, "write both, or pre");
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
                "action=\"{}\" is not possible with when=\"pre\", which is at work before the \
                 application starts",
                action.word()
            );
            let remedy = "write action=\"wait\" or \"noaction\", or another when";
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
            "shared=\"on\" belongs to a mirror: with mode=\"{}\" no node tells another what it \
             reaches, and the module would never wait",
            mode.word()
        );
        report.error(view.at_attribute("shared"), message, "remove it");
    } else if *when != CheckerClass::Pre || action != CheckAction::Wait {
        let message = "shared=\"on\" is possible with when=\"pre\" and action=\"wait\" only";
        report.error(view.at_attribute("shared"), message, "remove it");
    }
    true
}
