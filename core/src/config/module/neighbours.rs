//! Checks a module for conflicts with other modules and with the daemon. A conflict is a virtual IP
//! address, a replicated directory or a port that is used twice.

use std::path::{Path, PathBuf};

use crate::{
    config::{
        error::DiagnosticReport,
        module::{ModuleConfig, rfs::overlap},
        read::ElementReader,
        value::path_parts,
    },
    ids::ModuleId,
};

/// What is already in use on a module's nodes: the other modules, and the daemon's ports and
/// directories.
#[derive(Debug, Clone)]
pub struct NodeOccupancy<'a> {
    /// The ID of the module that is being checked.
    pub id: ModuleId,
    pub others: Vec<OtherModule<'a>>,
    /// The TCP ports that the daemon uses, each with its purpose.
    pub ports: Vec<(u16, String)>,
    /// The daemon's directories, each with its purpose.
    pub directories: Vec<(PathBuf, String)>,
}

#[derive(Debug, Clone, Copy)]
pub struct OtherModule<'a> {
    pub name: &'a str,
    pub id: ModuleId,
    pub config: &'a ModuleConfig,
}

impl Default for NodeOccupancy<'_> {
    fn default() -> Self {
        let id = ModuleId(1);
        Self { id, others: Vec::new(), ports: Vec::new(), directories: Vec::new() }
    }
}

/// Reports each conflict with another module or with the daemon, at the position of the conflicting
/// attribute.
pub(super) fn check(
    service: ElementReader<'_>,
    config: &ModuleConfig,
    neighbours: &NodeOccupancy<'_>,
    report: &mut DiagnosticReport<'_>,
) {
    // Modules that have no node in common may use the same directories and ports.
    let shares_a_node = |other: &&OtherModule<'_>| {
        config.members.iter().any(|member| other.config.members.contains(member))
    };
    let others: Vec<&OtherModule<'_>> = neighbours.others.iter().filter(shares_a_node).collect();
    // A virtual IP must be unique on the whole network, so compare it with all other modules.
    check_addresses(service, &neighbours.others, report);
    check_directories(service, &others, neighbours, report);
    check_port(service, config, &others, neighbours, report);
}

fn check_addresses(
    service: ElementReader<'_>,
    others: &[OtherModule<'_>],
    report: &mut DiagnosticReport<'_>,
) {
    let lists = service.children("vip").flat_map(|vip| vip.children("interface_list"));
    for nic in lists.flat_map(|list| list.children("interface")) {
        let kinds = nic.children("real_interface").chain(nic.children("virtual_interface"));
        for view in kinds.flat_map(|kind| kind.children("virtual_addr")) {
            let Some(addr) = view.address("addr") else { continue };
            let has = |other: &&OtherModule<'_>| {
                other.config.interfaces.iter().flat_map(|i| &i.addresses).any(|a| a.addr == addr)
            };
            if let Some(other) = others.iter().find(has) {
                let message = format!(
                    "the virtual IP address {addr} is already used by module {}",
                    other.name
                );
                report.error(view.at_attribute("addr"), message, "use another address");
            }
        }
    }
}

fn check_directories(
    service: ElementReader<'_>,
    others: &[&OtherModule<'_>],
    neighbours: &NodeOccupancy<'_>,
    report: &mut DiagnosticReport<'_>,
) {
    for view in service.children("rfs").flat_map(|rfs| rfs.children("replicated")) {
        let Some(dir) = view.word("dir").map(|dir| dir.trim_end_matches(['/', '\\'])) else {
            continue;
        };
        let parts = path_parts(dir);
        let at = view.at_attribute("dir");
        for other in others {
            for replicated in other.config.rfs.iter().flat_map(|rfs| &rfs.directories) {
                let earlier = path_parts(&replicated.dir.to_string_lossy());
                if let Some(message) = overlap(dir, &parts, &replicated.dir, &earlier) {
                    let message = format!("{message} (module {})", other.name);
                    report.error(at, message, "replicate each directory in one module only");
                }
            }
        }
        for (own, purpose) in &neighbours.directories {
            let earlier = path_parts(&own.to_string_lossy());
            let own: &Path = own;
            if overlap(dir, &parts, own, &earlier).is_some() {
                let message = format!("{dir} and {} ({purpose}) overlap", own.display());
                report.error(
                    at,
                    message,
                    "replicate only directories that belong to the application",
                );
            }
        }
    }
}

fn check_port(
    service: ElementReader<'_>,
    config: &ModuleConfig,
    others: &[&OtherModule<'_>],
    neighbours: &NodeOccupancy<'_>,
    report: &mut DiagnosticReport<'_>,
) {
    let Some(view) = service.child("rfs").filter(|_| config.rfs.is_some()) else { return };
    let port = config.data_port(neighbours.id);
    let at = view.at_attribute("port");
    let used = others
        .iter()
        .find(|other| other.config.rfs.is_some() && other.config.data_port(other.id) == port);
    if let Some(other) = used {
        let message = format!("TCP port {port} of <rfs> is already used by module {}", other.name);
        report.error(at, message, "set port=\"...\" to a port that is free on all nodes");
    }
    if let Some((_, purpose)) = neighbours.ports.iter().find(|(own, _)| *own == port) {
        let message = format!("TCP port {port} of <rfs> is used by the daemon ({purpose})");
        report.error(at, message, "set port=\"...\" to a port that is free on all nodes");
    }
}
