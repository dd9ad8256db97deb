//! Parses `<user>`, which sets the timeouts and environment variables of the module's scripts.

use crate::config::{error::DiagnosticReport, module::UserConfig, read::ElementReader};

pub(super) fn build(
    service: ElementReader<'_>,
    report: &mut DiagnosticReport<'_>,
) -> Option<UserConfig> {
    let Some(view) = service.child("user") else {
        let message = "there is no <user>: no script of the module will run";
        if report.is_intact() {
            report.notice(service.at(), message, "add <user/> if the module has scripts");
        }
        return None;
    };
    let mut config = UserConfig {
        nice_stop_timeout: view.time_or_default("nicestoptimeout"),
        force_stop_timeout: view.time_or_default("forcestoptimeout"),
        start_timeout: view.time("starttimeout"),
        logging: view.word("logging") == Some("userlog"),
        variables: Vec::new(),
    };
    for view in view.children("var") {
        let Some(name) = view.word("name") else { continue };
        if config.variables.iter().any(|(earlier, _)| earlier == name) {
            let message = format!("variable {name} is set twice");
            report.error(view.at_attribute("name"), message, "remove one of the two");
        }
        config.variables.push((name.to_owned(), view.text("value").to_owned()));
    }
    Some(config)
}
