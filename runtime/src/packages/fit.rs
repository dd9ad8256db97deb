//! Checks a configuration against the machine on which it is to run. The checks cover the operating
//! system, the limits of virtual disks, and whether each virtual IP address is in the subnet of a
//! network interface. The checks that are the same on every machine are in `core`.

mod classes;
mod disks;
mod system;

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::Path,
};

use havre_core::config::{
    cluster::ClusterConfig,
    error::{Diagnostic, DiagnosticKind, Severity},
    module::{ModuleConfig, NodeOccupancy},
};

use super::programs;
use crate::{
    api::{health::HEALTH_PORT_DEFAULT, remote::ADMIN_PORT_DEFAULT},
    system::host::HostSystem,
};

/// Two IPv4 addresses are assumed to be at the same site if they share this many leading bits.
const SITE_BITS_V4: u8 = 16;
/// Two IPv6 addresses are at the same site if they share this many leading bits (RFC 6177).
const SITE_BITS_V6: u8 = 48;

/// The environment in which a module is to run.
pub struct ModuleSurroundings<'a> {
    pub system: HostSystem,
    /// The cluster's configuration. If `None`, the nodes are unknown and addresses are not checked.
    pub(crate) cluster: Option<&'a ClusterConfig>,
    pub(crate) neighbours: NodeOccupancy<'a>,
}

impl<'a> ModuleSurroundings<'a> {
    pub fn without_neighbours(system: HostSystem, cluster: Option<&'a ClusterConfig>) -> Self {
        let ports = vec![
            (HEALTH_PORT_DEFAULT, "health check".to_owned()),
            (ADMIN_PORT_DEFAULT, "commands of other nodes".to_owned()),
        ];
        Self { system, cluster, neighbours: NodeOccupancy { ports, ..Default::default() } }
    }

    /// Returns the parser's diagnostics that apply to this system, together with the results of the
    /// machine-specific checks.
    pub fn check(
        &self,
        file: &Path,
        text: &str,
        config: &ModuleConfig,
        parsed: Vec<Diagnostic>,
    ) -> Vec<Diagnostic> {
        let mut found = self.relevant(parsed);
        found.extend(system::check(ConfigText { file, text }, config, self.system));
        found.extend(disks::check(ConfigText { file, text }, config, self));
        found.extend(classes::check(file, text, config));
        found.extend(programs::check(file, text, config, self.system));
        if let Some(cluster) = self.cluster {
            found.extend(far_addresses(file, text, config, cluster, &MachineNetworks::own()));
        }
        found
    }

    pub fn relevant(&self, mut found: Vec<Diagnostic>) -> Vec<Diagnostic> {
        found.retain(|one| {
            self.system == HostSystem::Linux || one.kind != DiagnosticKind::LinuxLimit
        });
        found
    }
}

/// The path and text of a `userconfig.xml`, from which diagnostics get their line and column.
#[derive(Clone, Copy)]
pub(super) struct ConfigText<'a> {
    pub(super) file: &'a Path,
    pub(super) text: &'a str,
}

pub(super) fn finding(
    ConfigText { file, text }: ConfigText<'_>,
    word: &str,
    severity: Severity,
    message: String,
    remedy: &str,
) -> Diagnostic {
    // A value that comes from a macro does not occur in the text, so its diagnostic points to line
    // 1.
    let before = text.find(word).map_or("", |at| &text[..at]);
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
    let number = |count| u32::try_from(count).unwrap_or(u32::MAX);
    let (file, remedy) = (file.to_owned(), remedy.to_owned());
    Diagnostic {
        file,
        line: number(line),
        column: number(column),
        severity,
        message,
        remedy,
        ..Diagnostic::default()
    }
}

/// The addresses and networks of a machine.
#[derive(Debug, Default)]
struct MachineNetworks {
    addresses: Vec<IpAddr>,
    networks: Vec<(IpAddr, u8)>,
}

impl MachineNetworks {
    fn own() -> Self {
        let read = |name: &str| fs::read_to_string(format!("/proc/self/net/{name}"));
        let [trie, routes, v6] =
            ["fib_trie", "route", "if_inet6"].map(|name| read(name).unwrap_or_default());
        Self::of(&trie, &routes, &v6)
    }

    /// Parses Linux's network tables (proc_pid_net(5)). On other systems the tables are empty.
    fn of(trie: &str, routes: &str, v6: &str) -> Self {
        let mut machine = Self::default();
        let mut last: Option<IpAddr> = None;
        for line in trie.lines().map(str::trim) {
            match line.strip_prefix("|-- ") {
                Some(addr) => last = addr.parse().ok(),
                None if line == "/32 host LOCAL" => machine.addresses.extend(last.take()),
                None => {}
            }
        }
        for line in routes.lines().skip(1) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [_, destination, gateway, _, _, _, _, mask, ..] = words[..] else { continue };
            let word = |text| u32::from_str_radix(text, 16).map(u32::from_be);
            if let (Ok(destination), Ok(0), Ok(mask)) =
                (word(destination), word(gateway), word(mask))
                && mask != 0
            {
                let bits = u8::try_from(mask.leading_ones()).unwrap_or(32);
                machine.networks.push((Ipv4Addr::from(destination).into(), bits));
            }
        }
        for line in v6.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [address, _, bits, ..] = words[..] else { continue };
            if let (Ok(address), Ok(bits)) =
                (u128::from_str_radix(address, 16), u8::from_str_radix(bits, 16))
            {
                let address = IpAddr::from(Ipv6Addr::from(address));
                machine.addresses.push(address);
                machine.networks.push((address, bits));
            }
        }
        machine.addresses.retain(|address| !address.is_loopback());
        machine
    }
}

/// Returns whether the first `bits` bits of two addresses are equal.
fn share(a: IpAddr, b: IpAddr, bits: u8) -> bool {
    let (difference, length) = match (a, b) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (u128::from(u32::from(a) ^ u32::from(b)), 32),
        (IpAddr::V6(a), IpAddr::V6(b)) => (u128::from(a) ^ u128::from(b), 128),
        _ => return false,
    };
    let rest = u32::from(length - bits.min(length));
    difference.checked_shr(rest).unwrap_or(0) == 0
}

/// Warns about virtual IP addresses that are probably unreachable. On a node, the address must be
/// in a subnet of one of the network interfaces. Other machines cannot see the nodes' subnets. They
/// report an address only if it is not at the same site as any node (see [`SITE_BITS_V4`]).
fn far_addresses(
    file: &Path,
    text: &str,
    config: &ModuleConfig,
    cluster: &ClusterConfig,
    machine: &MachineNetworks,
) -> Vec<Diagnostic> {
    let nodes = cluster.lans.iter().flat_map(|lan| &lan.nodes);
    let nodes: Vec<IpAddr> = nodes.filter_map(|node| node.addr.parse().ok()).collect();
    let is_node = nodes.iter().any(|node| machine.addresses.contains(node));
    let reached = |addr: IpAddr| match is_node {
        true => machine.networks.iter().any(|(network, bits)| share(addr, *network, *bits)),
        false => {
            let bits = if addr.is_ipv4() { SITE_BITS_V4 } else { SITE_BITS_V6 };
            let mut same = nodes.iter().filter(|node| node.is_ipv4() == addr.is_ipv4()).peekable();
            same.peek().is_none() || same.any(|node| share(addr, *node, bits))
        }
    };
    let nics = config.interfaces.iter().filter(|nic| nic.name.is_none());
    let far = nics.flat_map(|nic| &nic.addresses).filter(|one| !reached(one.addr));
    let warning_for = |one: &havre_core::config::module::VirtualAddrConfig| {
        let addr = one.addr;
        let where_ = if is_node { "this node" } else { "the nodes of cluster.xml" };
        let message = format!("the virtual IP address {addr} is not in any network of {where_}");
        let remedy = "use a free address in the nodes' network, or name the network interface: \
            <interface name=\"...\">";
        finding(ConfigText { file, text }, &addr.to_string(), Severity::Warning, message, remedy)
    };
    far.map(warning_for).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use havre_core::config;

    use super::*;

    const TRIE: &str = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 0.0.0.0\n        \
        /0 universe UNICAST\n\
        Local:\n     |-- 10.77.0.11\n        /32 host LOCAL\n     |-- 10.77.0.255\n        \
        /32 link BROADCAST\n";
    const ROUTES: &str = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
        eth0 00000000 010011AC 0003 0 0 0 00000000 0 0 0\n\
        eth0 00004D0A 00000000 0001 0 0 0 00FFFFFF 0 0 0\n";
    const V6: &str = "fd000000000000000000000000000011 02 40 00 80     eth0\n";

    fn found(xml: &str, machine: &MachineNetworks) -> Vec<String> {
        let cluster = r#"<cluster><lans><lan name="default"><node name="a" addr="10.77.0.11"/>
            <node name="b" addr="10.77.0.12"/></lan></lans></cluster>"#;
        let cluster = config::cluster::parse(Path::new("c"), cluster).expect("good").value;
        let xml = format!(
            "<safe><service mode=\"mirror\"><heart><heartbeat name=\"default\"/></heart>\n{xml}\n\
             <user/></service></safe>"
        );
        let file = Path::new("u.xml");
        let parsed = config::module::parse(file, &xml, &cluster, &BTreeMap::new());
        let config = parsed.expect("good elsewhere").value;
        let found = far_addresses(file, &xml, &config, &cluster, machine);
        found.iter().map(ToString::to_string).collect()
    }

    fn vip(addr: &str, nic: &str) -> String {
        format!(
            "<vip><interface_list><interface {nic}><real_interface><virtual_addr addr=\"{addr}\"/>\
             </real_interface></interface></interface_list></vip>"
        )
    }

    #[test]
    fn on_a_node_an_address_outside_all_its_subnets_is_reported() {
        let node = MachineNetworks::of(TRIE, ROUTES, V6);
        assert_eq!(node.addresses.len(), 2, "{node:?}");
        for good in [vip("10.77.0.100", ""), vip("fd00::9", ""), vip("10.9.9.9", "name=\"eth1\"")] {
            assert_eq!(found(&good, &node), [""; 0]);
        }
        for far in ["10.77.1.100", "192.168.5.5", "fd01::9"] {
            let warnings = found(&vip(far, ""), &node);
            let message =
                format!("the virtual IP address {far} is not in any network of this node");
            assert!(warnings.len() == 1 && warnings[0].contains(&message), "{warnings:?}");
            assert!(
                warnings[0].starts_with("u.xml:2:") && warnings[0].contains("warning"),
                "{warnings:?}"
            );
        }
    }

    #[test]
    fn on_other_machines_only_an_address_of_another_site_is_reported() {
        let elsewhere = MachineNetworks::default();
        assert_eq!(found(&vip("10.77.200.1", ""), &elsewhere), [""; 0]);
        assert_eq!(found(&vip("fd01::9", ""), &elsewhere), [""; 0]);
        assert!(found(&vip("192.168.5.5", ""), &elsewhere)[0].contains("nodes of cluster.xml"));
    }
}
