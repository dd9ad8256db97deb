//! Detects modules that were written for a later release of Havre.
//!
//! A module declares the release that it needs in a macro, because every release can parse macros:
//! `<macro name="NEEDS_HAVRE" value="0.3"/>`.

use std::path::Path;

use havre_core::config::error::{ConfigErrors, Diagnostic, DiagnosticKind, Severity};

use super::{fill, fit::finding};
use crate::packages::fit::ConfigText;

const MACRO: &str = "NEEDS_HAVRE";
const OWN: &str = env!("CARGO_PKG_VERSION");

/// Calls `parse`, unless the configuration declares that it needs a later release. If parsing fails
/// on an unknown name, adds a hint that the module may need a later release.
pub fn parsed<T>(
    file: &Path,
    text: &str,
    parse: impl FnOnce() -> Result<T, ConfigErrors>,
) -> Result<T, ConfigErrors> {
    if let Some((message, remedy)) = unmet_need(text) {
        let found = finding(ConfigText { file, text }, MACRO, Severity::Error, message, remedy);
        return Err(ConfigErrors(vec![found]));
    }
    parse().map_err(|ConfigErrors(mut found)| {
        let hint = found.iter().find(|one| may_be_new(one)).map(|one| Diagnostic {
            severity: Severity::Notice,
            message: format!("this name is unknown to Havre {OWN}"),
            remedy: "if the module is for a later release, update Havre on all nodes".to_owned(),
            ..one.clone()
        });
        found.extend(hint);
        ConfigErrors(found)
    })
}

fn may_be_new(found: &Diagnostic) -> bool {
    found.kind == DiagnosticKind::UnknownName && found.suggestion.is_none()
}

fn unmet_need(text: &str) -> Option<(String, &'static str)> {
    let (_, place) = fill::macros(text).into_iter().find(|(name, _)| name == MACRO)?;
    let needed = text[place].trim();
    match numbers(needed) {
        None => Some((format!("{MACRO} is not a version"), "write it like 0.2 or 1.4.1")),
        later if later > numbers(OWN) => Some((
            format!("the module needs Havre {needed} or later, and this is {OWN}"),
            "update Havre on all nodes first, or use the module that was made for this release",
        )),
        Some(_) => None,
    }
}

fn numbers(version: &str) -> Option<Vec<u32>> {
    version.split('-').next()?.split('.').map(|number| number.parse().ok()).collect()
}
