//! `<failover>`: reads the rules written by hand, and reports faults and rules that can never work.
//! Left to others: the rule language and its evaluation (`checks::rules`).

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

/// Most unknown resources that are reported for one rule.
const FINDINGS_MAX: usize = 10;
/// Resources that Havre itself sets in every module.
const OWN: [&str; 5] = [
    "rfs.uptodate",
    "usersetting.errd",
    "usersetting.checker",
    "usersetting.failover",
    "usersetting.boot",
];

/// Whether the file and Havre define every resource of a class, so that an unknown name is a
/// mistake. In class `custom` it is not: scripts may set resources there without a checker.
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
                       and ip_failure: <module>, <intf> and <ip> act by your rules only";
        report.warning(first.at_attribute("extends"), message, "remove it unless you mean that");
    }
    let kept = DefinedResources::new(heart, checkers, errd);
    let mut labels: BTreeSet<String> = BTreeSet::new();
    for view in service.children("failover") {
        for attribute in ["extends", "period", "handle_time"] {
            if view.at() != first.at() && view.is_written(attribute) {
                let message = format!("{attribute} of a second <failover> has no effect");
                report.warning(view.at_attribute(attribute), message, "write it in the first");
            }
        }
        for section in view.sections().iter().filter(|s| !s.text.trim().is_empty()) {
            for (rule, at) in read(section, report) {
                if report.is_full() {
                    return config;
                }
                if config.rules.len() == RULES_MAX {
                    let message = format!("more than {RULES_MAX} rules");
                    report.error(section.at, message, "join some of them with ||");
                    return config;
                }
                if !labels.insert(rule.label.clone()) {
                    let message = format!("two rules are labelled \"{}\"", rule.label);
                    report.error(at, message, "give each its own label");
                }
                check_rule(&rule, at, &kept, report);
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
            "handle_time is not a multiple of period: it counts as {}",
            DurationText(rounded)
        );
        report.warning(view.at_attribute("handle_time"), message, "write a multiple");
    }
}

/// The rules of a section, and where each stands in the file.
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

/// The resources that Havre or a checker sets; for those of `<check>`, with the class that says
/// when the checker runs.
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

/// Reports resources that nothing sets, and wait rules on a checker that does not run in WAIT: the
/// module would never leave it.
fn check_rule(
    rule: &FailoverRule,
    at: TextPosition,
    kept: &DefinedResources<'_>,
    report: &mut DiagnosticReport<'_>,
) {
    let waits = matches!(rule.then, RuleEffect::Act(RuleAction::Wait));
    let mut findings: Vec<(bool, String, Remedy)> = Vec::new();
    rule.when.references(&mut |reference| {
        let ResourceSelection::One(id) = &reference.pick else { return };
        let name = format!("{}.{id}", reference.class);
        let when = kept.0.get(&name);
        if waits && when.is_some_and(|when| when.is_some_and(|when| *when != CheckerClass::Pre)) {
            let message = format!(
                "rule {}: {name} is checked while the application runs only: a module that waits \
                 for it would wait for ever",
                rule.label
            );
            findings.push((true, message, "write when=\"pre\", or another action".into()));
        } else if is_declared(&reference.class) && when.is_none() && findings.len() < FINDINGS_MAX {
            let message = format!("rule {}: nothing keeps the resource {name}", rule.label);
            let remedy = suggest::remedy(&name, kept.0.keys().map(String::as_str));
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
