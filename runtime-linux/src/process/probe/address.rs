//! Probes of network interfaces and addresses. They check whether an interface has a link, whether
//! an address is set on this node, and whether another host also has that address.
//!
//! The kernel reports every change through netlink (rtnetlink(7)). [`watch`] ignores the content of
//! these messages, and simply probes again.

use std::{io, net::IpAddr};

use havre_core::probe::Finding;
use rustix::net::{
    AddressFamily, RecvFlags, SocketFlags, SocketType, bind, netlink::SocketAddrNetlink, recv,
    socket_with,
};
use tokio::task::spawn_blocking;

use crate::{
    network::{
        arp::mac_text,
        interface::{self, Interface, addresses},
        netlink::{Netlink, NetlinkFamily},
        vip::{detect, place::MachineNetwork},
    },
    process::waker::awaitable,
};

/// The netlink groups for link changes and for IPv4 and IPv6 address changes (linux/rtnetlink.h,
/// RTMGRP_*).
const GROUPS: u32 = 0x1 | 0x10 | 0x100;

/// Returns the interface that has this address.
fn nic_of(addr: IpAddr) -> io::Result<Option<Interface>> {
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    let all = addresses(&mut netlink)?;
    let Some(index) = all.iter().find(|a| a.addr == addr).map(|a| a.index) else {
        return Ok(None);
    };
    interface::interface(&mut netlink, index)
}

fn unable(error: &io::Error) -> Finding {
    Finding::Unable(format!("netlink: {error}"))
}

/// Returns the interface that has this address, or else the interface on which it would be set.
fn nic_near(addr: IpAddr) -> io::Result<Option<Interface>> {
    let machine = MachineNetwork::read(&mut Netlink::open(NetlinkFamily::Route)?)?;
    let exact = machine.addresses.iter().find(|a| a.addr == addr);
    let near = exact.or_else(|| machine.network_of(addr, None, &[]));
    let Some(index) = near.map(|a| a.index) else { return Ok(None) };
    Ok(machine.interfaces.into_iter().find(|i| i.index == index))
}

/// Checks that the interface with this address is up and has a link.
///
/// If the address is in none of this machine's subnets, the result is `Unable` rather than `Down`.
/// `Down` would make a module wait for ever for an interface that does not exist.
pub(super) fn link_of(addr: IpAddr) -> Finding {
    match nic_near(addr) {
        Ok(Some(nic)) if nic.running => Finding::Up,
        Ok(Some(nic)) if nic.up => Finding::Down(format!("{} has no link", nic.name)),
        Ok(Some(nic)) => Finding::Down(format!("{} is switched off", nic.name)),
        Ok(None) => Finding::Unable(format!(
            "no network interface has {addr} or an address in the same network"
        )),
        Err(error) => unable(&error),
    }
}

/// Checks that an address is set on this node.
pub(super) fn is_set(addr: IpAddr) -> Finding {
    match nic_of(addr) {
        Ok(Some(_)) => Finding::Up,
        Ok(None) => Finding::Down(format!("{addr} is not set here")),
        Err(error) => unable(&error),
    }
}

/// Checks that an address is set on this node, and that no other host replies for it.
pub(super) fn held(addr: IpAddr) -> Finding {
    let nic = match nic_of(addr) {
        Ok(Some(nic)) => nic,
        Ok(None) => return Finding::Down(format!("{addr} is not set here")),
        Err(error) => return unable(&error),
    };
    match detect::claimant(&nic, addr, detect::DuplicateDetection::Thorough) {
        Ok(None) => Finding::Up,
        Ok(Some(mac)) => {
            Finding::Down(format!("another host ({}) also answers for {addr}", mac_text(mac)))
        }
        Err(error) => Finding::Unable(format!("{}: {error}", nic.name)),
    }
}

/// Reports the result of `look` at the start. Reports it again whenever a network change leads to a
/// different result.
pub(super) async fn watch(
    look: impl Fn() -> Finding + Clone + Send + 'static,
    report: impl Fn(Finding),
) {
    let Ok(changes) = listen().and_then(awaitable) else {
        return report(Finding::Unable("cannot listen for netlink events".to_owned()));
    };
    let mut last_reported = None;
    loop {
        let Ok(finding) = spawn_blocking(look.clone()).await else { return };
        if last_reported.as_ref() != Some(&finding) {
            last_reported = Some(finding.clone());
            report(finding);
        }
        let Ok(mut readiness) = changes.readable().await else { return };
        let mut buffer = [0u8; 8 * 1024];
        // An overflow only means that there were many changes.
        while matches!(
            recv(changes.get_ref(), &mut buffer[..], RecvFlags::DONTWAIT),
            Ok(_) | Err(rustix::io::Errno::NOBUFS)
        ) {}
        readiness.clear_ready();
    }
}

fn listen() -> io::Result<std::os::fd::OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    // Protocol 0 of this family is NETLINK_ROUTE.
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
    bind(&socket, &SocketAddrNetlink::new(0, GROUPS))?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn the_loopback_has_a_link_and_holds_its_address() {
        let loopback = IpAddr::from([127, 0, 0, 1]);
        assert_eq!(link_of(loopback), Finding::Up);
        assert_eq!(is_set(loopback), Finding::Up);
        assert_eq!(held(loopback), Finding::Up);
    }

    #[test]
    fn an_address_that_no_interface_has_is_down() {
        // 2001:db8::/32 is for documentation (RFC 3849).
        let unassigned: IpAddr = "2001:db8::77".parse().expect("an address");
        assert_matches!(link_of(unassigned), Finding::Unable(text) if text.contains("db8::77"));
        assert_matches!(held(unassigned), Finding::Down(_));
    }
}
