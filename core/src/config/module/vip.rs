//! Parses `<vip>`, which lists the virtual IP addresses at which clients reach the service.

use std::{fmt, net::IpAddr, str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::config::{
    cluster::ClusterConfig, error::DiagnosticReport, module::ServiceMode, read::ElementReader,
    value,
};

/// An `<interface>` element in `<vip><interface_list>`: one network interface with its virtual IP
/// addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceConfig {
    /// Whether a checker monitors the interface's link. The default is on.
    pub check: bool,
    /// Whether to keep announcing a virtual IP with gratuitous ARP after it has been set. The
    /// default is off.
    pub arp_reroute: bool,
    /// The interval between those ARP announcements. The default is 60 s.
    pub arp_interval: Duration,
    /// How long the ARP announcements are repeated. The default is 1200 s.
    pub arp_elapse: Duration,
    /// The name of the network interface. With `None`, Havre uses the interface that has an address
    /// in the virtual IP's subnet.
    pub name: Option<String>,
    /// How packets for the interface's virtual IPs reach the nodes.
    pub kind: InterfaceKind,
    /// The virtual IP addresses. There is at least one.
    pub addresses: Vec<VirtualAddrConfig>,
}

/// How virtual IPs are attached to an interface: `<real_interface>` or a type of
/// `<virtual_interface>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum InterfaceKind {
    /// The primary of a mirror holds the addresses and uses the interface's own MAC address.
    Real,
    /// Every node of a farm holds the addresses. One node replies to ARP requests with its own MAC
    /// address, and forwards each packet to the node that must handle it.
    VmacDirected,
    /// Every node of a farm holds the addresses and replies to ARP requests with this virtual MAC
    /// address. No packet is ever sent from this MAC address, so switches never learn where it is.
    /// They therefore flood every packet for it to every node.
    VmacInvisible(VirtualMac),
}

/// A unicast MAC address that belongs to no physical interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VirtualMac(pub [u8; 6]);

/// A `<virtual_addr>` element: one virtual IP address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VirtualAddrConfig {
    pub addr: IpAddr,
    /// The prefix length from `netmask`. It is needed if the node has no address of its own in the
    /// subnet.
    pub prefix: Option<u8>,
    /// Whether a checker monitors the address. The default is on.
    pub check: bool,
    /// Whether to count connections to the address. This setting has no effect yet. The default is
    /// off.
    pub connections: bool,
}

impl VirtualMac {
    /// Returns a farm's default virtual MAC address: `5A:FE` followed by the last four bytes of
    /// `addr`. The caller passes the first virtual IP of each `<virtual_interface>`.
    pub fn of(addr: IpAddr) -> Self {
        let [a, b, c, d] = match addr {
            IpAddr::V4(addr) => addr.octets(),
            IpAddr::V6(addr) => {
                let [.., a, b, c, d] = addr.octets();
                [a, b, c, d]
            }
        };
        Self([0x5a, 0xfe, a, b, c, d])
    }
}

impl fmt::Display for VirtualMac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl FromStr for VirtualMac {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut bytes = [0; 6];
        let mut parts = text.trim().split([':', '-']);
        for byte in &mut bytes {
            let part = parts.next().filter(|part| part.len() == 2).ok_or(())?;
            *byte = u8::from_str_radix(part, 16).map_err(|_| ())?;
        }
        if parts.next().is_some() { Err(()) } else { Ok(Self(bytes)) }
    }
}

/// Returns the interfaces with their virtual IPs, and whether connections are reset when an address
/// is removed.
pub(super) fn build(
    service: ElementReader<'_>,
    mode: ServiceMode,
    cluster: &ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> (Vec<InterfaceConfig>, bool) {
    let Some(vip) = service.child("vip") else { return (Vec::new(), true) };
    let mut interfaces: Vec<InterfaceConfig> = Vec::new();
    for view in vip.children("interface_list").flat_map(|list| list.children("interface")) {
        let real = view.children("real_interface").map(|real| (real, false));
        let nics = real.chain(view.children("virtual_interface").map(|nic| (nic, true)));
        let nics: Vec<(ElementReader<'_>, bool)> = nics.collect();
        if nics.is_empty() {
            let message = "<interface> contains no address";
            let remedy = match mode {
                ServiceMode::Farm => {
                    "add <virtual_interface type=\"vmac_directed\"><virtual_addr addr=\"...\"/>\
                     </virtual_interface>"
                }
                _ => "add <real_interface><virtual_addr addr=\"...\"/></real_interface>",
            };
            report.error(view.at(), message, remedy);
        }
        for (nic, is_virtual) in nics {
            let addresses = addresses(nic, mode, cluster, &interfaces, report);
            let kind = kind(nic, is_virtual, mode, &addresses, report);
            check_reroute(view, kind, report);
            if !addresses.is_empty() {
                interfaces.push(interface(view, kind, addresses));
            }
        }
    }
    (interfaces, vip.is_on("tcpreset"))
}

fn interface(
    view: ElementReader<'_>,
    kind: InterfaceKind,
    addresses: Vec<VirtualAddrConfig>,
) -> InterfaceConfig {
    InterfaceConfig {
        check: view.is_on("check"),
        arp_reroute: view.is_on("arpreroute"),
        arp_interval: view.time_or_default("arpinterval"),
        arp_elapse: view.time_or_default("arpelapse"),
        name: view.word("name").map(str::to_owned),
        kind,
        addresses,
    }
}

fn kind(
    nic: ElementReader<'_>,
    is_virtual: bool,
    mode: ServiceMode,
    addresses: &[VirtualAddrConfig],
    report: &mut DiagnosticReport<'_>,
) -> InterfaceKind {
    if !is_virtual {
        if mode == ServiceMode::Farm {
            let message = "<real_interface> requires a mirror, because only one node at a time \
                holds its addresses";
            let remedy = "write <virtual_interface type=\"vmac_directed\">";
            report.error(nic.at(), message, remedy);
        }
        return InterfaceKind::Real;
    }
    let invisible = nic.word("type") == Some("vmac_invisible");
    let mac = match nic.word("addr").map(VirtualMac::from_str) {
        Some(Ok(mac)) => mac,
        _ => addresses
            .first()
            .map_or(VirtualMac([0x5a, 0xfe, 0, 0, 0, 0]), |first| VirtualMac::of(first.addr)),
    };
    match (mode, invisible) {
        // Accept `vmac_invisible` in a mirror, because existing SafeKit files use it to move an
        // address without gratuitous ARP.
        (ServiceMode::Mirror, true) => {
            let message = "vmac_invisible in a mirror is treated as <real_interface>: the address \
                is moved with gratuitous ARP";
            report.warning(nic.at(), message, "write <real_interface>");
            InterfaceKind::Real
        }
        (ServiceMode::Mirror, false) => {
            let message = "<virtual_interface> requires a farm";
            report.error(nic.at(), message, "write <real_interface>");
            InterfaceKind::Real
        }
        (_, true) => InterfaceKind::VmacInvisible(mac),
        (_, false) => InterfaceKind::VmacDirected,
    }
}

fn check_reroute(
    interface: ElementReader<'_>,
    kind: InterfaceKind,
    report: &mut DiagnosticReport<'_>,
) {
    let rerouted = interface.is_on("arpreroute");
    match kind {
        InterfaceKind::VmacInvisible(_) if rerouted => {
            let message = "arpreroute=\"on\" with vmac_invisible: switches would learn one node's \
                port from gratuitous ARP, and the other nodes would receive no packets";
            let remedy = "write arpreroute=\"off\"";
            report.error(interface.at_attribute("arpreroute"), message, remedy);
        }
        InterfaceKind::VmacDirected if !rerouted => {
            let message = "vmac_directed without arpreroute: if the node that replies to ARP \
                fails, clients keep sending to that node until their ARP cache entry expires";
            let remedy = "write arpreroute=\"on\" arpinterval=\"5\" arpelapse=\"60\"";
            report.notice(interface.at(), message, remedy);
        }
        _ => {}
    }
}

fn addresses(
    nic: ElementReader<'_>,
    mode: ServiceMode,
    cluster: &ClusterConfig,
    earlier: &[InterfaceConfig],
    report: &mut DiagnosticReport<'_>,
) -> Vec<VirtualAddrConfig> {
    let mut found: Vec<VirtualAddrConfig> = Vec::new();
    for view in nic.children("virtual_addr") {
        let Some(address) = virtual_addr(view, mode, cluster, report) else { continue };
        let mut others = earlier.iter().flat_map(|i| &i.addresses).chain(&found);
        if others.any(|other| other.addr == address.addr) {
            let message = format!("the virtual IP address {} occurs twice", address.addr);
            report.error(view.at_attribute("addr"), message, "remove one of the two");
        }
        found.push(address);
    }
    found
}

fn virtual_addr(
    view: ElementReader<'_>,
    mode: ServiceMode,
    cluster: &ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> Option<VirtualAddrConfig> {
    check_where(view, mode, report);
    let addr = view.address("addr")?;
    let at = view.at_attribute("addr");
    if let Some(node) = node_with_address(addr, cluster) {
        let message = format!("the virtual IP address {addr} is the address of node {node}");
        report.error(at, message, "use a free address of the same network");
    }
    if cluster.witness.as_ref().is_some_and(|witness| witness.addr.parse() == Ok(addr)) {
        let message = format!("the virtual IP address {addr} is the address of the witness");
        report.error(at, message, "use a free address of the same network");
    }
    if addr.is_unspecified() || addr.is_multicast() || addr.is_loopback() {
        let message = format!("{addr} cannot be a virtual IP address");
        report.error(at, message, "use a free address of the nodes' network");
    }
    let prefix = view.word("netmask").and_then(value::prefix);
    if addr.is_ipv4() && prefix.is_some_and(|length| length > 32) {
        let message = "netmask is longer than 32 bits for an IPv4 address";
        report.error(view.at_attribute("netmask"), message, "write at most 32");
    }
    let check = view.is_on("check");
    Some(VirtualAddrConfig { addr, prefix, check, connections: view.is_on("connections") })
}

fn check_where(view: ElementReader<'_>, mode: ServiceMode, report: &mut DiagnosticReport<'_>) {
    let at = view.at_attribute("where");
    match (view.word("where"), mode) {
        (Some("alias"), ServiceMode::Mirror) => {
            let message = "where=\"alias\" requires a farm";
            report.error(at, message, "write where=\"one_side_alias\"");
        }
        (Some(word @ ("one_side" | "one_side_alias")), ServiceMode::Farm) => {
            let message = format!("where=\"{word}\" requires a mirror");
            report.error(at, message, "write where=\"alias\": every node holds the address");
        }
        (Some("one_side"), _) => {
            let message = "where=\"one_side\" is treated as one_side_alias: outgoing connections \
                keep the node's own address";
            report.warning(at, message, "write where=\"one_side_alias\"");
        }
        _ => {}
    }
}

/// Returns the name of the node whose own address is `addr`, if there is one.
fn node_with_address(addr: IpAddr, cluster: &ClusterConfig) -> Option<&str> {
    let is = |text: &str| text.parse() == Ok(addr);
    let nodes = cluster.lans.iter().flat_map(|lan| &lan.nodes);
    let mut nodes = nodes.filter(|n| is(&n.addr) || n.local_addr.as_deref().is_some_and(is));
    nodes.next().map(|n| cluster.name_of(n.node))
}
