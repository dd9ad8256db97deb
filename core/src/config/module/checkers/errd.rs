//! Parses `<errd>`, which lists the application's processes and services to monitor.

use crate::config::{
    error::{DiagnosticKind, DiagnosticReport, Remedy},
    module::{
        ServiceMode,
        checkers::{
            CheckerClass, ErrdConfig, PROCS_MAX, ProcConfig, ProcessAction, check::check_class,
        },
    },
    read::ElementReader,
    suggest,
};

/// The length to which Linux truncates a command name: `TASK_COMM_LEN` minus one
/// (include/linux/sched.h).
const COMMAND_NAME_BYTES: usize = 15;
/// The built-in values of `action`. Any other value names a repair program.
const ACTIONS: [&str; 4] = ["restart", "stopstart", "stop", "noaction"];

pub(in crate::config::module) fn build(
    service: ElementReader<'_>,
    mode: ServiceMode,
    report: &mut DiagnosticReport<'_>,
) -> Option<ErrdConfig> {
    let view = service.child("errd")?;
    if service.child("user").is_none() && report.is_intact() {
        let message = "<errd> without <user>: no script would run to restart a dead process";
        report.error(view.at(), message, "add <user/>");
    }
    let mut config = ErrdConfig { poll: view.time_or_default("polltimer"), procs: Vec::new() };
    for view in view.children("proc") {
        let Some(proc) = proc(view, mode, report) else { continue };
        if config.procs.iter().any(|earlier| earlier.name == proc.name) {
            let message = format!("two <proc> are called {}", proc.name);
            let remedy = "use unique names, and select the processes with nameregex or argregex";
            report.error(view.at_attribute("name"), message, remedy);
        }
        if config.procs.len() >= PROCS_MAX {
            report.error(
                view.at(),
                format!("more than {PROCS_MAX} <proc>"),
                "remove some <proc> elements",
            );
            break;
        }
        config.procs.push(proc);
    }
    Some(config)
}

fn proc(
    view: ElementReader<'_>,
    mode: ServiceMode,
    report: &mut DiagnosticReport<'_>,
) -> Option<ProcConfig> {
    let name = view.word("name")?.to_owned();
    let class = CheckerClass::named(view.word("class")?);
    check_class(view, "class", &class, mode, report);
    let (at_least, at_max) = instances(view, report);
    let text = |name| view.word(name).map(str::to_owned);
    let proc = ProcConfig {
        service: view.word("service") == Some("yes"),
        name_regex: text("nameregex"),
        arg_regex: text("argregex"),
        class,
        action: action(view, report)?,
        restart_services: text("restart_services"),
        at_least,
        at_max,
        start_after: view.count("start_after").and_then(|n| u32::try_from(n).ok()).unwrap_or(0),
        name,
    };
    check_name(view, &proc, report);
    if proc.restart_services.is_some() && !(proc.service && proc.action == ProcessAction::Restart) {
        let message =
            "restart_services has no effect here: it applies only when a service is restarted";
        let remedy = "write service=\"yes\" action=\"restart\", or remove restart_services";
        report.error(view.at_attribute("restart_services"), message, remedy);
    }
    Some(proc)
}

fn check_name(view: ElementReader<'_>, proc: &ProcConfig, report: &mut DiagnosticReport<'_>) {
    let at = view.at_attribute("name");
    if proc.service {
        for attribute in ["nameregex", "argregex"] {
            if view.is_written(attribute) {
                let message = format!("{attribute} has no effect with service=\"yes\"");
                let remedy =
                    "remove the attribute, because a service is identified only by its name";
                report.warning(view.at_attribute(attribute), message, remedy);
            }
        }
    } else if proc.name_regex.is_none() && proc.name.len() > COMMAND_NAME_BYTES {
        let mut kept = COMMAND_NAME_BYTES;
        while !proc.name.is_char_boundary(kept) {
            kept -= 1;
        }
        let kept = &proc.name[..kept];
        let message = format!(
            "Linux truncates a command name to {COMMAND_NAME_BYTES} bytes, so Havre searches for \
             \"{kept}\""
        );
        let remedy = format!("write name=\"{kept}\", or use nameregex or argregex");
        report.warning(at, message, Remedy::of_kind(DiagnosticKind::LinuxLimit, remedy));
    }
    if proc.name.contains('/') && proc.name_regex.is_none() && !proc.service {
        let message = "name is a path, not a command name, so no process would match";
        report.error(at, message, "write only the file name, and match the path with argregex");
    }
}

/// Reads `atleast` and `atmax`.
fn instances(
    view: ElementReader<'_>,
    report: &mut DiagnosticReport<'_>,
) -> (Option<u32>, Option<u32>) {
    let count = |name: &str| {
        let count: i64 = view.word(name).and_then(|n| n.parse().ok()).unwrap_or(-1);
        u32::try_from(count).ok()
    };
    let (mut at_least, at_max) = (count("atleast"), count("atmax"));
    if at_max == Some(0) && !view.is_written("atleast") {
        // `atmax="0"` means that no instance may run. Drop the default of `atleast`, which would
        // demand one instance.
        at_least = None;
    }
    if let (Some(least), Some(most)) = (at_least, at_max)
        && most <= least
    {
        let message = format!(
            "with atleast=\"{least}\" and atmax=\"{most}\", every possible number of instances \
             triggers the action"
        );
        let remedy = format!("write atmax=\"{}\" or more, or atleast=\"-1\"", least + 1);
        report.error(view.at_attribute("atmax"), message, remedy);
    }
    (at_least, at_max)
}

fn action(view: ElementReader<'_>, report: &mut DiagnosticReport<'_>) -> Option<ProcessAction> {
    let at = view.at_attribute("action");
    Some(match view.word("action")? {
        "restart" => ProcessAction::Restart,
        "stopstart" => ProcessAction::StopStart,
        "stop" => ProcessAction::Stop,
        "noaction" => ProcessAction::Nothing,
        word @ ("wait" | "swap") => {
            let message = format!("action=\"{word}\" is not possible for a process");
            let remedy =
                "write restart, stopstart, stop, noaction, or the name of a program in bin";
            report.error(at, message, remedy);
            return None;
        }
        word => {
            if let Some(near) = suggest::nearest(word, ACTIONS) {
                let message = format!(
                    "action=\"{word}\" is not a built-in action, so it runs the program bin/{word}"
                );
                report.warning(at, message, Remedy::did_you_mean("\"", near, "\""));
            }
            if word.split(['/', '\\']).any(|part| part == ".." || part.is_empty()) {
                let message = format!("action=\"{word}\" points outside the bin directory");
                report.error(at, message, "write the name of a program in bin");
            }
            ProcessAction::Handler(word.to_owned())
        }
    })
}
