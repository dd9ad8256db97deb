//! Checks the limits of virtual disks: their number, their port, and settings that apply only to
//! file replication.

use havre_core::config::{
    error::{Diagnostic, Severity},
    module::{DirectWrites, ModuleConfig, ReplicatedKind},
};

use super::{ModuleSurroundings, finding};
use crate::{
    node::daemon::CONSOLE_PORT_DEFAULT, packages::fit::ConfigText, system::host::HostSystem,
    volume::block::DISKS_MAX,
};

pub(super) fn check(
    source: ConfigText<'_>,
    config: &ModuleConfig,
    around: &ModuleSurroundings<'_>,
) -> Vec<Diagnostic> {
    let Some(rfs) = &config.rfs else { return Vec::new() };
    let mut found = shared_ports(source, config, around);
    let mut report = |severity, word: &str, message: &str, remedy: &str| {
        found.push(finding(source, word, severity, message.to_owned(), remedy));
    };
    if !has_disks(config, around.system) {
        if rfs.disk.port.is_some() {
            let message = "iscsiport has no effect: directories on Linux are not virtual disks";
            report(Severity::Notice, "iscsiport", message, "remove it, or add type=\"block\"");
        }
        return found;
    }
    if let Some(surplus) = rfs.directories.get(DISKS_MAX) {
        let message = format!(
            "each <replicated> is a virtual disk, and a module may have at most {DISKS_MAX}"
        );
        let remedy = "replicate their common parent directory, or use two modules";
        report(Severity::Error, &surplus.dir.to_string_lossy(), &message, remedy);
    }
    let all = || rfs.directories.iter();
    if all().any(|one| one.direct == DirectWrites::Parallel) {
        let message = "directwrites has no effect: a virtual disk takes writes in parallel anyway";
        report(Severity::Notice, "directwrites", message, "it can be removed");
    }
    if rfs.disk.kind == ReplicatedKind::Block && all().any(|one| !one.to_check.is_empty()) {
        let message = "<tocheck> has no effect: Havre does not inspect the content of a block disk";
        report(Severity::Notice, "<tocheck", message, "it can be removed");
    }
    found
}

fn has_disks(config: &ModuleConfig, system: HostSystem) -> bool {
    let kind = config.rfs.as_ref().map(|rfs| rfs.disk.kind);
    kind.is_some_and(|kind| kind == ReplicatedKind::Block || system == HostSystem::Windows)
}

/// Reports the port conflicts that involve an iSCSI port. The parser reports all other port
/// conflicts.
fn shared_ports(
    source: ConfigText<'_>,
    config: &ModuleConfig,
    ModuleSurroundings { system, neighbours, .. }: &ModuleSurroundings<'_>,
) -> Vec<Diagnostic> {
    let data_port = config.data_port(neighbours.id);
    let (mut portals, mut ports) = (Vec::new(), neighbours.ports.clone());
    ports.push((CONSOLE_PORT_DEFAULT, "console".to_owned()));
    ports.push((data_port, "replication of this module".to_owned()));
    for other in &neighbours.others {
        let (other_config, name) = (other.config, other.name);
        if other_config.rfs.is_none()
            || !other_config.members.iter().any(|node| config.members.contains(node))
        {
            continue;
        }
        ports.push((other_config.data_port(other.id), format!("replication of module {name}")));
        if has_disks(other_config, *system) {
            portals.push((
                other_config.iscsi_port(other.id),
                format!("virtual disks of module {name}"),
            ));
        }
    }
    let clash = |attribute: &str, port: u16, taken: &[(u16, String)]| {
        let (_, purpose) = taken.iter().find(|(other, _)| *other == port)?;
        let message = format!("{attribute} {port} of <rfs> is already used for: {purpose}");
        let remedy = format!("set {attribute}=\"...\" to a free port");
        Some(finding(source, "<rfs", Severity::Error, message, &remedy))
    };
    let mut found = Vec::from_iter(clash("port", data_port, &portals));
    if has_disks(config, *system) {
        ports.extend(portals);
        found.extend(clash("iscsiport", config.iscsi_port(neighbours.id), &ports));
    }
    found
}
