//! Parses and exports the parts of a scenario that concern monitoring: the checkers (`[[check]]`),
//! the failover rules (`[rules]`), the restart limit (`[guard]`), and the related steps.

use std::time::Duration;

use havre_core::{
    checks::checker::CheckerSettings,
    checks_record::MaintenanceSwitch,
    config::{
        checker::{CHECKERS, CheckerKind},
        module::{
            CheckAction, CheckerClass, CheckerConfig, ChecksConfig, ErrdConfig, ProcConfig,
            ProcessAction, StartFailure,
        },
    },
    rules,
};
use serde::Deserialize;
use toml::Spanned;

use super::{SpannedError, SpannedText, span_of};
use crate::{
    plan::ClusterSetup,
    plan::{CheckCommand, CheckStep, PlanAction, RestartLimitSetup},
    syntax::SyntaxError,
};

/// A `[[check]]` table, which defines one checker.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawCheck {
    kind: Spanned<String>,
    ident: String,
    when: SpannedText,
    action: SpannedText,
    shared: Option<bool>,
    local: Option<Spanned<bool>>,
    interval: SpannedText,
    timeout: SpannedText,
    restart_services: Option<String>,
}

/// The `[rules]` table, which defines the failover rules.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRules {
    period: SpannedText,
    handle_time: SpannedText,
    extends: Option<bool>,
    text: SpannedText,
}

/// The `[guard]` table, which defines the restart limit.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRestartLimit {
    maxloop: Option<u32>,
    interval: SpannedText,
    retry: SpannedText,
    on_start_failure: SpannedText,
    reboot: Option<bool>,
}

fn class(text: &SpannedText, default: CheckerClass) -> Result<CheckerClass, SpannedError> {
    let Some(text) = text else { return Ok(default) };
    match CheckerClass::named(text.get_ref()) {
        CheckerClass::User(other) => {
            Err((text.span(), format!("`{other}` is not a checker class")))
        }
        class => Ok(class),
    }
}

fn action(text: &SpannedText, default: CheckAction) -> Result<CheckAction, SpannedError> {
    let Some(text) = text else { return Ok(default) };
    let word = text.get_ref();
    CheckAction::named(word)
        .ok_or_else(|| (text.span(), format!("`{word}` is not a checker action")))
}

fn time(text: &SpannedText, default: Duration) -> Result<Duration, SpannedError> {
    text.as_ref().map_or(Ok(default), span_of)
}

pub(super) fn read(checks: &[RawCheck], raw: &RawRules) -> Result<ChecksConfig, SpannedError> {
    let mut config = ChecksConfig::default();
    if checks.is_empty() && raw.text.is_none() {
        return Ok(config);
    }
    for check in checks {
        match check.kind.get_ref().as_str() {
            "process" | "service" => {
                let poll = time(&check.interval, Duration::from_secs(5))?;
                let errd =
                    config.errd.get_or_insert_with(|| ErrdConfig { poll, procs: Vec::new() });
                errd.procs.push(watched(check)?);
            }
            _ => config.checkers.push(checked(check)?),
        }
    }
    let failover = &mut config.failover;
    failover.extends = raw.extends.unwrap_or(true);
    failover.period = time(&raw.period, Duration::from_millis(500))?;
    failover.handle_time = time(&raw.handle_time, Duration::from_millis(1_500))?;
    if let Some(text) = &raw.text {
        failover.rules = rules::parse(text.get_ref()).map_err(|errors| {
            let all: Vec<String> = errors.iter().map(ToString::to_string).collect();
            (text.span(), all.join("; "))
        })?;
    }
    Ok(config)
}

fn watched(check: &RawCheck) -> Result<ProcConfig, SpannedError> {
    Ok(ProcConfig {
        name: check.ident.clone(),
        service: check.kind.get_ref() == "service",
        name_regex: None,
        arg_regex: None,
        class: class(&check.when, CheckerClass::Prim)?,
        action: match action(&check.action, CheckAction::StopStart)? {
            CheckAction::Restart => ProcessAction::Restart,
            CheckAction::Stop => ProcessAction::Stop,
            CheckAction::Nothing => ProcessAction::Nothing,
            _ => ProcessAction::StopStart,
        },
        restart_services: check.restart_services.clone(),
        at_least: Some(1),
        at_max: None,
        start_after: 0,
    })
}

fn checked(check: &RawCheck) -> Result<CheckerConfig, SpannedError> {
    let name = check.kind.get_ref();
    let scenarios = || CHECKERS.iter().filter_map(|spec| spec.scenario.as_ref());
    let Some(scenario) = scenarios().find(|scenario| scenario.kind == name) else {
        let known: Vec<&str> = scenarios().map(|scenario| scenario.kind).collect();
        let known = known.join(", ");
        let message = format!("unknown kind of check `{name}`; known: process, service, {known}");
        return Err((check.kind.span(), message));
    };
    let mut kind = (scenario.example)(&check.ident);
    if let CheckerKind::Module(module) = &mut kind {
        module.to.take_if(|_| check.local.as_ref().is_some_and(|it| *it.get_ref()));
    }
    Ok(CheckerConfig {
        ident: check.ident.clone(),
        when: class(&check.when, scenario.when.clone())?,
        action: action(&check.action, kind.spec().action)?,
        shared: check.shared.unwrap_or(false),
        interval: time(&check.interval, Duration::from_secs(1))?,
        timeout: time(&check.timeout, Duration::from_millis(500))?,
        kind,
    })
}

impl RawRestartLimit {
    pub(super) fn read(&self) -> Result<RestartLimitSetup, SpannedError> {
        let default = RestartLimitSetup::default();
        let on_start_failure = match &self.on_start_failure {
            None => StartFailure::Ignore,
            Some(text) => match text.get_ref().as_str() {
                "stop" => StartFailure::Stop,
                "failover" => StartFailure::Failover,
                "ignore" => StartFailure::Ignore,
                _ => return Err((text.span(), "write stop, failover or ignore".into())),
            },
        };
        Ok(RestartLimitSetup {
            maxloop: self.maxloop.unwrap_or(default.maxloop),
            interval: time(&self.interval, default.interval)?,
            retry: self.retry.as_ref().map(span_of).transpose()?,
            on_start_failure,
            reboot: self.reboot.unwrap_or(false),
        })
    }
}

/// The names of the changes that a `check` step can make.
pub(super) const CHANGES: [(&str, CheckStep); 5] = [
    ("fails", CheckStep::Fails),
    ("works", CheckStep::Works),
    ("again", CheckStep::Again),
    ("silent", CheckStep::Silent),
    ("breaks", CheckStep::Breaks),
];

/// Fails if `action` changes the subject of a checker that the scenario does not define.
pub(super) fn has_subject(
    action: &PlanAction,
    checkers: &[CheckerSettings],
) -> Result<(), SyntaxError> {
    let PlanAction::Check { what, .. } = action else { return Ok(()) };
    let known = checkers.iter().map(|checker| checker.resource.as_str());
    if known.clone().any(|name| name == what) {
        return Ok(());
    }
    let remedy = match checkers {
        [] => "define one with [[check]]".to_owned(),
        _ => format!("known: {}", known.collect::<Vec<_>>().join(", ")),
    };
    Err(SyntaxError::Invalid(format!("no checker has the resource `{what}`; {remedy}")))
}

/// Fails if a checker observes a further module that a scenario with several modules does not have.
pub(super) fn watch_known_modules(all: &[RawCheck], of: &ClusterSetup) -> Result<(), SpannedError> {
    let is_further = |it: &&RawCheck| it.kind.get_ref() == "module" && of.modules > 1;
    if let Some(local) = all.iter().filter(|it| !is_further(it)).find_map(|it| it.local.as_ref()) {
        let message = "`local` needs `kind = \"module\"`, and a `count` above 1 in [module]";
        return Err((local.span(), message.to_owned()));
    }
    for check in all.iter().filter(is_further) {
        let known =
            check.ident.parse().map_or(Ok(()), |module| super::names::has_module(module, of));
        known.map_err(|error| (check.kind.span(), error.to_string()))?;
    }
    Ok(())
}

/// Parses the command of an `ask` step, such as `custom.x down` or `errd off`.
pub(super) fn question(text: &str) -> Result<CheckCommand, SyntaxError> {
    let (what, to) = text.split_once(' ').ok_or_else(|| {
        SyntaxError::Invalid(format!("`{text}`: write `custom.x down` or `errd off`"))
    })?;
    let switches = [
        MaintenanceSwitch::Errd,
        MaintenanceSwitch::Checker,
        MaintenanceSwitch::Failover,
        MaintenanceSwitch::Boot,
    ];
    match (switches.into_iter().find(|s| s.word() == what), to) {
        (Some(switch), "on") => Ok(CheckCommand::Switch(switch, true)),
        (Some(switch), "off") => Ok(CheckCommand::Switch(switch, false)),
        (Some(_), _) => {
            Err(SyntaxError::Invalid(format!("a switch must be `on` or `off`, not `{to}`")))
        }
        (None, _) => Ok(CheckCommand::Set(what.parse()?, to.parse()?)),
    }
}

/// Exports the checkers, the rules and the restart limit as TOML.
pub(super) fn text(setup: &ClusterSetup) -> String {
    use std::fmt::Write as _;
    let mut out = String::new();
    let watchdog = &setup.restart_limit;
    let ms = |span: Duration| format!("\"{}ms\"", span.as_millis());
    if *watchdog != RestartLimitSetup::default() {
        let _ = write!(out, "\n[guard]\nmaxloop = {}\n", watchdog.maxloop);
        let _ = writeln!(out, "interval = {}\nreboot = {}", ms(watchdog.interval), watchdog.reboot);
        if let Some(retry) = watchdog.retry {
            let _ = writeln!(out, "retry = {}", ms(retry));
        }
        let word = match watchdog.on_start_failure {
            StartFailure::Stop => "stop",
            StartFailure::Failover => "failover",
            StartFailure::Ignore => "ignore",
        };
        let _ = writeln!(out, "on_start_failure = \"{word}\"");
    }
    let checks = &setup.checks;
    if *checks == ChecksConfig::default() {
        return out;
    }
    let rules: Vec<String> = checks.failover.rules.iter().map(ToString::to_string).collect();
    let failover = &checks.failover;
    let _ = write!(
        out,
        "\n[rules]\nperiod = {}\nhandle_time = {}\nextends = {}\ntext = '''\n{}\n'''\n",
        ms(failover.period),
        ms(failover.handle_time),
        failover.extends,
        rules.join("\n")
    );
    for (errd, proc) in checks.errd.iter().flat_map(|e| e.procs.iter().map(move |p| (e, p))) {
        let kind = if proc.service { "service" } else { "process" };
        let _ = write!(out, "\n[[check]]\nkind = \"{kind}\"\nident = {:?}\n", proc.name);
        let _ = writeln!(out, "when = \"{}\"\naction = \"{}\"", proc.class, proc.action.word());
        let _ = writeln!(out, "interval = {}", ms(errd.poll));
        if let Some(services) = &proc.restart_services {
            let _ = writeln!(out, "restart_services = {services:?}");
        }
    }
    for check in &checks.checkers {
        let Some(scenario) = &check.kind.spec().scenario else { continue };
        let _ =
            write!(out, "\n[[check]]\nkind = \"{}\"\nident = {:?}\n", scenario.kind, check.ident);
        let _ = writeln!(out, "when = \"{}\"\naction = \"{}\"", check.when, check.action.word());
        let _ = writeln!(out, "shared = {}\ninterval = {}", check.shared, ms(check.interval));
        let _ = writeln!(out, "timeout = {}", ms(check.timeout));
        if matches!(&check.kind, CheckerKind::Module(it) if it.to.is_none()) && setup.modules > 1 {
            out.push_str("local = true\n");
        }
    }
    out
}
