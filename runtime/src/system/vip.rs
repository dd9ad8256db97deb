//! Virtual addresses, as far as they are the same on every system: settings, and the order of
//! additions and removals. A removal that overtakes a pending addition wins.

use std::{collections::BTreeMap, fmt, net::IpAddr, sync::Arc, time::Duration};

use havre_core::{
    config::module::{InterfaceConfig, ModuleConfig},
    status::VirtualIp,
};

/// The virtual addresses of one module.
pub trait AddressSet: Send + Sync + 'static {
    /// Names the address, and says what to do.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Whether there is an interface for an address. Nothing is set, and no other host is asked.
    fn look(&self, vip: &VirtualIp) -> Result<(), Self::Error>;

    /// Notes an order to set an address, for [`carry_out`](Self::carry_out) on another thread: a
    /// removal from now on overtakes it, whether that thread has begun or not.
    fn command(&self, addr: IpAddr) -> AddTicket;

    /// Sets and announces an address, unless another host has it. Blocks, for seconds if one has.
    fn carry_out(
        &self,
        vip: &VirtualIp,
        command: AddTicket,
        look: DuplicateDetection,
    ) -> Result<(), Self::Error>;

    /// Resets the connections of an address and removes it wherever it is set; `false` if it was
    /// not set. Leftovers of an earlier run are removed in the same way.
    fn remove(&self, addr: IpAddr) -> Result<bool, Self::Error>;

    /// Announces an address again, at once and a few times more; nothing if it is not held.
    fn announce(&self, addr: IpAddr);
}

/// Delays of the repetitions that follow every announcement.
///
/// The first ones replace lost frames. The last ones are for a switch port that carries nothing at
/// first: a spanning tree takes 30 s to open one, 50 s if it has to find a new root (IEEE
/// 802.1D-2004, table 17-1). Without them, a host that does not ask again would send to the former
/// holder until its ARP entry ends, which routers keep for hours.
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

/// Repetition of announcements (`arp_reroute`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnnouncementRepetition {
    pub interval: Duration,
    /// How long it goes on after the address was set.
    pub elapse: Duration,
}

/// How the addresses of one module are treated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VipSettings {
    /// Reset the connections of an address before removing it.
    pub tcp_reset: bool,
    /// Addresses whose announcements are repeated.
    pub reroute: BTreeMap<IpAddr, AnnouncementRepetition>,
}

impl VipSettings {
    /// The settings that a module's configuration asks for.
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

/// Whether a module may have its addresses at this moment; by default always.
///
/// Asked directly before each order to the kernel: a thread of a daemon that was stopped and goes
/// on may run before the one that finds out how late it is.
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

/// The place of one order among those that concern an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddTicket(pub u64);

/// How carefully to look for another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DuplicateDetection {
    /// Nobody knows who had the address.
    Thorough,
    /// The node that had it has just said that it gave it up.
    Quick,
}

pub fn virtual_addresses(config: &ModuleConfig) -> impl Iterator<Item = IpAddr> + '_ {
    config.interfaces.iter().flat_map(|interface| &interface.addresses).map(|a| a.addr)
}

/// Whether the first `prefix` bits of two addresses are the same.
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

/// Whether hosts of other networks could reach this address.
pub fn is_for_others(address: &IpAddr) -> bool {
    !address.is_loopback() && !matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local())
}

/// The first and the last address of an IPv4 network are no host's.
pub fn is_host(address: IpAddr, prefix: u8) -> bool {
    let IpAddr::V4(address) = address else { return true };
    let hosts = u32::MAX.checked_shr(prefix.into()).unwrap_or(0);
    ![0, hosts].contains(&(address.to_bits() & hosts))
}

/// Sets all of them, or none.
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

/// Removes all of them, whatever happens to one.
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
