//! Generates the automatic checkers of each virtual IP address: `intf.NETWORK` and `ip.ADDRESS`.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use super::{
    CheckAction, CheckerClass, CheckerConfig,
    check::{INTERVAL, TIMEOUT},
};
use crate::config::{
    checker::{AddressChecker, CheckerKind, InterfaceChecker},
    module::{InterfaceConfig, ServiceMode, VirtualAddrConfig},
};

pub(super) fn generated(mode: ServiceMode, interfaces: &[InterfaceConfig]) -> Vec<CheckerConfig> {
    let mut found: Vec<CheckerConfig> = Vec::new();
    let mut resources_seen: BTreeSet<String> = BTreeSet::new();
    for interface in interfaces {
        for address in &interface.addresses {
            let nic = interface.check.then(|| CheckerConfig {
                ident: network(interface, address),
                when: CheckerClass::Pre,
                action: CheckAction::Wait,
                shared: false,
                interval: INTERVAL,
                timeout: TIMEOUT,
                kind: CheckerKind::Interface(InterfaceChecker { local_addr: address.addr }),
            });
            let own = address.check.then(|| CheckerConfig {
                ident: address.addr.to_string(),
                when: if mode == ServiceMode::Mirror {
                    CheckerClass::Prim
                } else {
                    CheckerClass::Both
                },
                action: CheckAction::StopStart,
                shared: false,
                interval: INTERVAL,
                timeout: TIMEOUT,
                kind: CheckerKind::Address(AddressChecker { addr: address.addr.to_string() }),
            });
            for checker in nic.into_iter().chain(own) {
                if resources_seen.insert(checker.resource()) {
                    found.push(checker);
                }
            }
        }
    }
    found
}

/// Returns the network address, such as `192.168.0.0`. If the configuration gives no `netmask`,
/// returns the interface name. If it gives no interface name either, returns the virtual IP itself.
fn network(interface: &InterfaceConfig, address: &VirtualAddrConfig) -> String {
    match (address.addr, address.prefix, &interface.name) {
        (IpAddr::V4(addr), Some(prefix), _) => {
            let mask = u32::MAX.checked_shl(32 - u32::from(prefix.min(32))).unwrap_or(0);
            Ipv4Addr::from(u32::from(addr) & mask).to_string()
        }
        (IpAddr::V6(addr), Some(prefix), _) => {
            let mask = u128::MAX.checked_shl(128 - u32::from(prefix.min(128))).unwrap_or(0);
            Ipv6Addr::from(u128::from(addr) & mask).to_string()
        }
        (_, None, Some(nic)) => nic.clone(),
        (addr, None, None) => addr.to_string(),
    }
}
