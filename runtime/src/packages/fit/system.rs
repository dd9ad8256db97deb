//! Reports settings that work only on the other operating system.

use havre_core::config::{
    error::{Diagnostic, Severity},
    module::{ModuleConfig, ServiceMode},
};

use super::finding;
use crate::{
    api::health::HEALTH_PORT_DEFAULT, packages::fit::ConfigText, system::host::HostSystem,
};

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
    let shares_address = config.service.mode == ServiceMode::Farm && !config.interfaces.is_empty();
    if shares_address && system == HostSystem::Windows {
        let message = "a farm on Windows cannot share a virtual IP address".to_owned();
        let remedy = format!(
            "remove <vip>, and give the address to a load balancer that asks each node for \
             http://NODE:{HEALTH_PORT_DEFAULT}/var/modules/MODULE/ready.txt"
        );
        found.push(finding(source, "<vip", Severity::Error, message, &remedy));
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
