//! Parses the `mode` attribute, which selects a module's architecture, and checks that the module's
//! elements suit that mode.

use serde::{Deserialize, Serialize};

use crate::config::{error::DiagnosticReport, read::ElementReader};

/// The `mode` attribute of `<service>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceMode {
    /// One of two nodes runs the application, and its files are replicated to the other node.
    Mirror,
    /// Every node runs the application, and clients are distributed over the nodes.
    Farm,
    /// Every node runs the application independently of the other nodes.
    Light,
}

impl ServiceMode {
    pub const fn word(self) -> &'static str {
        match self {
            Self::Mirror => "mirror",
            Self::Farm => "farm",
            Self::Light => "light",
        }
    }
}

/// Returns the mode. Returns `None` if the attribute is missing or invalid. That error has already
/// been reported.
pub(super) fn of(service: ElementReader<'_>) -> Option<ServiceMode> {
    match service.word("mode") {
        Some("mirror") => Some(ServiceMode::Mirror),
        Some("farm") => Some(ServiceMode::Farm),
        Some("light") => Some(ServiceMode::Light),
        _ => None,
    }
}

/// Reports elements and attributes that belong to a different mode.
pub(super) fn check(
    service: ElementReader<'_>,
    mode: ServiceMode,
    report: &mut DiagnosticReport<'_>,
) {
    if mode == ServiceMode::Mirror {
        let vip = service.child("vip");
        let lists = vip.iter().flat_map(|vip| vip.children("loadbalancing_list"));
        for view in service.children("farm").chain(lists) {
            let message = format!("<{}> has no effect in a mirror", view.name());
            report.notice(view.at(), message, "it can be removed");
        }
        return;
    }
    let word = mode.word();
    for (name, remedy) in misplaced(mode) {
        for view in service.children(name) {
            let message = format!("<{name}> does not belong to mode=\"{word}\"");
            report.error(view.at(), message, *remedy);
        }
    }
    for view in service.children("check").flat_map(|check| check.children("splitbrain")) {
        let message = format!("<splitbrain> does not belong to mode=\"{word}\"");
        let remedy = "remove <splitbrain>: only a mirror has to decide which of two nodes runs the \
             application";
        report.error(view.at(), message, remedy);
    }
    for name in ["failover", "defaultprim", "quorum"] {
        if service.is_written(name) {
            let message = format!("{name} has no effect in mode=\"{word}\"");
            report.notice(service.at_attribute(name), message, "it can be removed");
        }
    }
}

/// Returns the elements that are not allowed in this mode, each with its remedy.
const fn misplaced(mode: ServiceMode) -> &'static [(&'static str, &'static str)] {
    match mode {
        ServiceMode::Mirror => &[],
        ServiceMode::Farm => &[
            ("heart", "write <farm><lan name=\"...\"/></farm> instead: a farm has no primary"),
            ("rfs", "replicate the files in a separate module with mode=\"mirror\""),
        ],
        ServiceMode::Light => &[
            ("heart", "remove it: a light module has no peer"),
            ("farm", "remove it, or write mode=\"farm\""),
            ("rfs", "remove it, or write mode=\"mirror\": a light module has no peer"),
            ("vip", "remove it, or write mode=\"mirror\" or mode=\"farm\""),
        ],
    }
}
