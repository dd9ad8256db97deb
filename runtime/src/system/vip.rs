//! Code for virtual IP addresses that all systems share. It covers their settings, and the ordering
//! of additions and removals. A removal cancels any addition that is still pending.

use std::{collections::BTreeMap, fmt, net::IpAddr, sync::Arc, time::Duration};

use havre_core::{
    config::module::{InterfaceConfig, ModuleConfig},
    status::VirtualIp,
};

/// The virtual IP addresses of one module.
pub trait AddressSet: Send + Sync + 'static {
    /// An error whose message names the address and the remedy.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Checks that a network interface exists for the address. Sets nothing and contacts no other
    /// host.
    fn check(&self, vip: &VirtualIp) -> Result<(), Self::Error>;

    /// Returns whether another host answers for the address. The call blocks for one probe.
    fn is_held_elsewhere(&self, vip: &VirtualIp) -> Result<bool, Self::Error>;

    /// Registers the intention to add an address, and returns a ticket for
    /// [`carry_out`](Self::carry_out), which runs on another thread. Any later removal cancels the
    /// addition, whether or not that thread has started.
    fn command(&self, addr: IpAddr) -> AddTicket;

    /// Adds and announces an address, unless another host has it. The call blocks. If another host
    /// has the address, it may take seconds.
    fn carry_out(
        &self,
        vip: &VirtualIp,
        command: AddTicket,
        look: DuplicateDetection,
    ) -> Result<(), Self::Error>;

    /// Resets the connections of an address, and removes it from every interface that has it, even
    /// if an earlier run added it. Returns `false` if the address was not set.
    fn remove(&self, addr: IpAddr) -> Result<bool, Self::Error>;

    /// Announces an address again, immediately and then a few more times. Does nothing if this node
    /// does not hold the address.
    fn announce(&self, addr: IpAddr);
}

/// Every announcement is repeated after each of these delays.
///
/// The early repetitions replace lost frames. The late ones are for a switch port that does not
/// forward traffic at first. Spanning tree takes 30 s to open a port, or 50 s if it must elect a
/// new root (IEEE 802.1D-2004, table 17-1). A host that misses every announcement keeps sending to
/// the previous holder until its ARP entry expires. On routers, that takes hours.
pub const REPETITIONS: [Duration; 8] = [
    Duration::from_millis(20),
    Duration::from_millis(100),
    Duration::from_millis(400),
    Duration::from_millis(1_000),
    Duration::from_millis(5_000),
    Duration::from_millis(15_000),
    Duration::from_millis(32_000),
    Duration::from_millis(60_000),
];

/// The periodic repetition of announcements (`arp_reroute`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnnouncementRepetition {
    pub interval: Duration,
    /// How long the repetitions continue after the address was added.
    pub elapse: Duration,
}

/// The settings for the virtual IP addresses of one module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VipSettings {
    /// Whether to reset the connections of an address before removing it.
    pub tcp_reset: bool,
    /// The addresses whose announcements are repeated periodically.
    pub reroute: BTreeMap<IpAddr, AnnouncementRepetition>,
}

impl VipSettings {
    /// Extracts the settings from a module's configuration.
    pub fn of(config: &ModuleConfig) -> Self {
        Self { tcp_reset: config.tcp_reset, reroute: reroute_of(&config.interfaces) }
    }
}

fn reroute_of(interfaces: &[InterfaceConfig]) -> BTreeMap<IpAddr, AnnouncementRepetition> {
    let mut reroute = BTreeMap::new();
    for interface in interfaces.iter().filter(|i| i.arp_reroute) {
        let repetition = AnnouncementRepetition {
            interval: interface.arp_interval,
            elapse: interface.arp_elapse,
        };
        reroute.extend(interface.addresses.iter().map(|a| (a.addr, repetition)));
    }
    reroute
}

/// Checks whether a module may hold its addresses right now. The default always allows it.
///
/// The check is made immediately before each request to the kernel. This matters when a suspended
/// daemon resumes after the module's deadline. The thread that adds an address may then run before
/// any other thread has noticed the missed deadline.
#[derive(Clone, Default)]
pub struct AddressPermission(Option<Arc<dyn Fn() -> bool + Send + Sync>>);

impl AddressPermission {
    pub fn new(may: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(may)))
    }

    pub fn now(&self) -> bool {
        self.0.as_ref().is_none_or(|may| may())
    }
}

impl fmt::Debug for AddressPermission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Allowed").field(&self.now()).finish()
    }
}

/// The position of one addition in the sequence of requests for an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddTicket(pub u64);

/// How thoroughly to check that no other host has the address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DuplicateDetection {
    /// The previous holder of the address is unknown.
    Thorough,
    /// The previous holder has just reported that it released the address.
    Quick,
}

pub fn virtual_addresses(config: &ModuleConfig) -> impl Iterator<Item = IpAddr> + '_ {
    config.interfaces.iter().flat_map(|interface| &interface.addresses).map(|a| a.addr)
}

/// Returns whether the first `prefix` bits of two addresses are equal.
pub fn same_network(own: IpAddr, other: IpAddr, prefix: u8) -> bool {
    match (own, other) {
        (IpAddr::V4(own), IpAddr::V4(other)) => {
            let shift = 32 - u32::from(prefix.min(32));
            let mask = u32::MAX.checked_shl(shift).unwrap_or(0);
            (own.to_bits() ^ other.to_bits()) & mask == 0
        }
        (IpAddr::V6(own), IpAddr::V6(other)) => {
            let shift = 128 - u32::from(prefix.min(128));
            let mask = u128::MAX.checked_shl(shift).unwrap_or(0);
            (own.to_bits() ^ other.to_bits()) & mask == 0
        }
        _ => false,
    }
}

/// Returns whether hosts on other networks could reach this address.
pub fn is_for_others(address: &IpAddr) -> bool {
    !address.is_loopback() && !matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local())
}

/// Returns whether `address` can belong to a host. The first and last addresses of an IPv4 network
/// cannot.
pub fn is_host(address: IpAddr, prefix: u8) -> bool {
    let IpAddr::V4(address) = address else { return true };
    let hosts = u32::MAX.checked_shr(prefix.into()).unwrap_or(0);
    ![0, hosts].contains(&(address.to_bits() & hosts))
}

/// Adds all addresses. If one fails, the addresses that were already added are removed again.
pub(crate) fn add_all(
    addresses: &impl AddressSet,
    all: &[(VirtualIp, AddTicket)],
    look: DuplicateDetection,
) -> anyhow::Result<()> {
    for (index, (vip, command)) in all.iter().enumerate() {
        if let Err(error) = addresses.carry_out(vip, *command, look) {
            for (set, _) in &all[..index] {
                if let Err(second) = addresses.remove(set.addr) {
                    anyhow::bail!("{error}; and {second}");
                }
            }
            anyhow::bail!("{error}");
        }
    }
    Ok(())
}

/// Removes all addresses, and continues even if one removal fails.
pub(crate) fn remove_all(addresses: &impl AddressSet, all: &[VirtualIp]) -> anyhow::Result<()> {
    let errors: Vec<String> = all
        .iter()
        .filter_map(|vip| addresses.remove(vip.addr).err())
        .map(|error| error.to_string())
        .collect();
    if errors.is_empty() { Ok(()) } else { Err(anyhow::anyhow!(errors.join("; "))) }
}

#[cfg(test)]
mod tests {
    use havre_core::config::module::{InterfaceKind, VirtualAddrConfig};

    use super::*;

    #[test]
    fn settings_follow_the_configuration_of_each_interface() {
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        let address = |text| VirtualAddrConfig {
            addr: ip(text),
            prefix: None,
            check: true,
            connections: false,
        };
        let with = |arp_reroute, text| InterfaceConfig {
            check: true,
            arp_reroute,
            arp_interval: Duration::from_secs(5),
            arp_elapse: Duration::from_secs(60),
            kind: InterfaceKind::Real,
            name: None,
            addresses: vec![address(text)],
        };
        let reroute = reroute_of(&[with(true, "10.0.0.9"), with(false, "10.0.0.8")]);
        assert_eq!(reroute.len(), 1);
        assert_eq!(reroute[&ip("10.0.0.9")].interval, Duration::from_secs(5));
    }
}
