//! Reports settings that work only on the other operating system.

use havre_core::config::{
    error::{Diagnostic, Severity},
    module::{InterfaceConfig, InterfaceKind, ModuleConfig},
};

use super::finding;
use crate::{packages::fit::ConfigText, system::host::HostSystem};

pub(super) fn check(
    source: ConfigText<'_>,
    config: &ModuleConfig,
    system: HostSystem,
) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for replicated in config.rfs.iter().flat_map(|rfs| &rfs.directories) {
        let path = replicated.dir.to_string_lossy();
        if let Some((fault, remedy)) = fault_of(&path, system) {
            let message = format!("<replicated dir=\"{path}\"> {fault}");
            found.push(finding(source, &path, Severity::Error, message, remedy));
        }
    }
    let is_invisible = |nic: &InterfaceConfig| matches!(nic.kind, InterfaceKind::VmacInvisible(_));
    if system == HostSystem::Windows && config.interfaces.iter().any(is_invisible) {
        let message = "a farm on Windows cannot use a virtual MAC address".to_owned();
        let remedy = "write type=\"vmac_directed\" in <virtual_interface>";
        found.push(finding(source, "<virtual_interface", Severity::Error, message, remedy));
    }
    found
}

/// Returns the problem and the remedy if `path` is invalid on `system`. The parser has already
/// checked that `path` begins with `/` or with a drive letter.
fn fault_of(path: &str, system: HostSystem) -> Option<(&'static str, &'static str)> {
    let is_refused = |name: &str| {
        name.contains(['<', '>', ':', '"', '|', '?', '*']) || name.ends_with(['.', ' '])
    };
    match (system, path.starts_with('/')) {
        (HostSystem::Linux, true) => None,
        (HostSystem::Linux, false) => Some((
            "is a Windows path",
            "write a Linux path such as /srv/data; to check a module for Windows, run `havre \
             config check --system windows`",
        )),
        (HostSystem::Windows, true) => {
            Some(("is a Linux path", r"name the directory with its drive: D:\data"))
        }
        (HostSystem::Windows, false) => {
            path.split(['\\', '/']).skip(1).any(is_refused).then_some((
                "is not a valid directory name on Windows",
                "remove < > : \" | ? *, and dots and spaces at the end of a name",
            ))
        }
    }
}
