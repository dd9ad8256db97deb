//! Describes a node for the API: its host name, operating system and Havre version.

use std::fs;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::system::host::HostSystem;

const WINDOWS: &str = "Windows";

/// The host name, operating system and Havre version of a node, as `havre level` shows them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeDescription {
    pub host: String,
    /// The operating system and CPU architecture, such as `Debian GNU/Linux 12 (bookworm) x86_64`.
    pub system: String,
    pub version: String,
}

impl NodeDescription {
    /// Describes this machine and this program.
    pub fn own() -> Self {
        let host = match HostSystem::OWN {
            HostSystem::Linux => fs::read_to_string("/proc/sys/kernel/hostname").ok(),
            HostSystem::Windows => std::env::var("COMPUTERNAME").ok(),
        };
        let host = host.unwrap_or_else(|| "unknown".to_owned());
        let version = env!("CARGO_PKG_VERSION").to_owned();
        Self { host: host.trim().to_owned(), system: system(), version }
    }

    pub fn host_system(&self) -> HostSystem {
        if self.system.starts_with(WINDOWS) { HostSystem::Windows } else { HostSystem::Linux }
    }
}

/// Returns the name of the Linux distribution, followed by the CPU architecture. If there is no
/// distribution name, the name of the operating system is used.
fn system() -> String {
    if cfg!(windows) {
        return format!("{WINDOWS} {}", std::env::consts::ARCH);
    }
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let pretty = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    let pretty = pretty.map_or(std::env::consts::OS, |name| name.trim_matches('"'));
    format!("{pretty} {}", std::env::consts::ARCH)
}
