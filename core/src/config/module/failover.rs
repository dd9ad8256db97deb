//! Parses the failover rules in `<failover>`, and reports syntax errors and rules that can never
//! work. The rule language and its evaluation are in [`rules`](crate::rules).

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    config::{
        checker::CHECKERS,
        error::{DiagnosticReport, Remedy, TextPosition},
        module::{CheckerClass, CheckerConfig, ErrdConfig, FailoverConfig, HeartConfig},
        read::ElementReader,
        suggest,
        time::DurationText,
        xml::TextSection,
    },
    resource::OWN_CLASSES,
    rules::{FailoverRule, RULES_MAX, ResourceSelection, RuleAction, RuleEffect},
};

/// The maximum number of unknown resources that are reported for one rule.
const FINDINGS_MAX: usize = 10;
/// The built-in resources that Havre sets in every module.
const OWN: [&str; 5] = [
    "rfs.uptodate",
    "usersetting.errd",
    "usersetting.checker",
    "usersetting.failover",
    "usersetting.boot",
];

/// Returns whether every resource of this class is declared, either in the file or by Havre. If so,
/// an unknown name must be a mistake. The class `custom` is different, because scripts may set its
/// resources without a checker.
fn is_declared(class: &str) -> bool {
    let checkers = CHECKERS.iter().map(|spec| spec.class()).filter(|class| *class != "custom");
    checkers.chain(OWN_CLASSES).any(|declared| declared == class)
}

pub(super) fn build(
    service: ElementReader<'_>,
    heart: &HeartConfig,
    checkers: &[CheckerConfig],
    errd: Option<&ErrdConfig>,
    report: &mut DiagnosticReport<'_>,
) -> FailoverConfig {
    let Some(first) = service.child("failover") else { return FailoverConfig::default() };
    let mut config = FailoverConfig {
        extends: first.word("extends") != Some("no"),
        period: first.time_or_default("period"),
        handle_time: first.time_or_default("handle_time"),
        rules: Vec::new(),
    };
    check_times(first, &config, report);
    if !config.extends {
        let message = "extends=\"no\" removes the default rules module_failure, interface_failure \
            and ip_failure, so <module>, <intf> and <ip> act only through your own rules";
        report.warning(
            first.at_attribute("extends"),
            message,
            "remove extends=\"no\" unless this is intended",
        );
    }
    let defined = DefinedResources::new(heart, checkers, errd);
    let mut labels: BTreeSet<String> = BTreeSet::new();
    for view in service.children("failover") {
        for attribute in ["extends", "period", "handle_time"] {
            if view.at() != first.at() && view.is_written(attribute) {
                let message = format!("{attribute} of a second <failover> has no effect");
                report.warning(
                    view.at_attribute(attribute),
                    message,
                    "move it to the first <failover>",
                );
            }
        }
        for section in view.sections().iter().filter(|s| !s.text.trim().is_empty()) {
            for (rule, at) in read(section, report) {
                if report.is_full() {
                    return config;
                }
                if config.rules.len() == RULES_MAX {
                    let message = format!("more than {RULES_MAX} rules");
                    report.error(section.at, message, "merge some rules with ||");
                    return config;
                }
                if !labels.insert(rule.label.clone()) {
                    let message = format!("two rules are labelled \"{}\"", rule.label);
                    report.error(at, message, "give each rule its own label");
                }
                check_rule(&rule, at, &defined, report);
                config.rules.push(rule);
            }
        }
    }
    config
}

fn check_times(
    view: ElementReader<'_>,
    config: &FailoverConfig,
    report: &mut DiagnosticReport<'_>,
) {
    let (period, time) = (config.period.as_micros(), config.handle_time.as_micros());
    if period > 0 && !time.is_multiple_of(period) {
        let rounded = config.period * u32::try_from(time.div_ceil(period)).unwrap_or(1);
        let message = format!(
            "handle_time is not a multiple of period, so it is rounded up to {}",
            DurationText(rounded)
        );
        report.warning(view.at_attribute("handle_time"), message, "write a multiple of period");
    }
}

/// Parses the rules in a text section, and returns each rule with its position in the file.
fn read(
    section: &TextSection,
    report: &mut DiagnosticReport<'_>,
) -> Vec<(FailoverRule, TextPosition)> {
    match crate::rules::parse_with_places(&section.text) {
        Ok(rules) => {
            let placed = |(rule, (line, column))| (rule, section.place(line, column));
            rules.into_iter().map(placed).collect()
        }
        Err(errors) => {
            for error in errors {
                let at = section.place(error.line, error.column);
                report.error(at, error.message, error.remedy);
            }
            Vec::new()
        }
    }
}

/// The resources that Havre or a checker sets. For a resource from `<check>`, the value is the
/// checker's `when` attribute, which says in which states it runs.
struct DefinedResources<'c>(BTreeMap<String, Option<&'c CheckerClass>>);

impl<'c> DefinedResources<'c> {
    fn new(heart: &HeartConfig, checkers: &'c [CheckerConfig], errd: Option<&ErrdConfig>) -> Self {
        let own = OWN.iter().map(|name| ((*name).to_owned(), None));
        let links = heart.heartbeats.iter().map(|h| (format!("heartbeat.{}", h.ident), None));
        let procs = errd.iter().flat_map(|errd| &errd.procs);
        let procs = procs.map(|proc| (format!("proc.{}", proc.name), None));
        let checkers = checkers.iter().map(|one| (one.resource(), Some(&one.when)));
        Self(own.chain(links).chain(procs).chain(checkers).collect())
    }
}

/// Reports two kinds of mistake in a rule:
///
/// - The rule reads a resource that nothing sets.
/// - A wait rule depends on a checker that does not run in WAIT, so the module would never leave
///   WAIT.
fn check_rule(
    rule: &FailoverRule,
    at: TextPosition,
    defined: &DefinedResources<'_>,
    report: &mut DiagnosticReport<'_>,
) {
    let waits = matches!(rule.then, RuleEffect::Act(RuleAction::Wait));
    let mut findings: Vec<(bool, String, Remedy)> = Vec::new();
    rule.when.references(&mut |reference| {
        let ResourceSelection::One(id) = &reference.pick else { return };
        let name = format!("{}.{id}", reference.class);
        let when = defined.0.get(&name);
        if waits && when.is_some_and(|when| when.is_some_and(|when| *when != CheckerClass::Pre)) {
            let message = format!(
                "rule {}: {name} is checked only while the application runs, so a module that \
                 waits for this resource before starting would wait for ever",
                rule.label
            );
            findings.push((
                true,
                message,
                "write when=\"pre\" on the checker, or use another action in the rule".into(),
            ));
        } else if is_declared(&reference.class) && when.is_none() && findings.len() < FINDINGS_MAX {
            let message = format!("rule {}: no checker sets the resource {name}", rule.label);
            let remedy = suggest::remedy(&name, defined.0.keys().map(String::as_str));
            findings.push((false, message, remedy));
        }
    });
    for (fatal, message, remedy) in findings {
        if fatal {
            report.error(at, message, remedy);
        } else {
            report.warning(at, message, remedy);
        }
    }
}
