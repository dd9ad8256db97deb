//! Creates and controls the laboratory's cables (veth pairs) and switches (bridges). All functions
//! act on the calling thread's network namespace.
//!
//! Source: rtnetlink(7); Linux 6.1 `include/uapi/linux/{if_link,if_bridge,neighbour,veth}.h`.

use std::{
    io,
    net::IpAddr,
    os::fd::{AsFd, AsRawFd},
};

use havre_linux::network::{
    interface::{self, InterfaceAddress},
    netlink::{CREATE, EXCLUSIVE, Netlink, NetlinkBody, NetlinkFamily, REPLACE},
};

use crate::machines::namespace::NetworkNamespace;

const NEW_LINK: u16 = 16;
const SET_LINK: u16 = 19;
const NEW_NEIGHBOUR: u16 = 28;
const DELETE_NEIGHBOUR: u16 = 29;

const LINK_NAME: u16 = 3;
const LINK_MASTER: u16 = 10;
const LINK_PROTOCOL_INFO: u16 = 12;
const LINK_INFO: u16 = 18;
const LINK_NAMESPACE: u16 = 28;
const INFO_KIND: u16 = 1;
const INFO_DATA: u16 = 2;
const VETH_PEER: u16 = 1;
const NESTED: u16 = 0x8000;
const PORT_STATE: u16 = 1;
const NEIGHBOUR_ADDRESS: u16 = 1;
const NEIGHBOUR_MAC: u16 = 2;
const PERMANENT: u16 = 0x80;
const UP: u32 = 1;
/// A locally administered Ethernet address that no interface has.
const UNUSED_MAC: [u8; 6] = [0x02, 0xde, 0xad, 0, 0, 1];

/// The switch's end of a machine's cable.
#[derive(Debug)]
pub(super) struct SwitchPort {
    pub(super) name: String,
}

/// What a switch does with the frames of one port.
#[derive(Debug, Clone, Copy)]
pub(super) enum PortState {
    /// The switch forwards the frames.
    Forwarding = 3,
    /// The switch silently drops the frames in both directions. The state "blocking" cannot be used
    /// for this, because the kernel resets a blocking port to forwarding.
    Disabled = 0,
}

/// `struct ifinfomsg`.
fn link(family: i32, index: u32, flags: u32, change: u32) -> Vec<u8> {
    let family = u8::try_from(family).expect("families are below 256");
    let mut bytes = vec![family, 0, 0, 0];
    bytes.extend_from_slice(&index.to_ne_bytes());
    bytes.extend_from_slice(&flags.to_ne_bytes());
    bytes.extend_from_slice(&change.to_ne_bytes());
    bytes
}

fn index_of(netlink: &mut Netlink, name: &str) -> io::Result<u32> {
    let all = interface::interfaces(netlink)?;
    let found = all.into_iter().find(|i| i.name == name);
    found.map(|i| i.index).ok_or_else(|| io::Error::other(format!("no interface {name}")))
}

pub(super) fn create_bridge(name: &str) -> io::Result<()> {
    let info = NetlinkBody::default().text(INFO_KIND, "bridge");
    let body = NetlinkBody::new(&link(0, 0, 0, 0)).text(LINK_NAME, name).nested(LINK_INFO, &info);
    Netlink::open(NetlinkFamily::Route)?.command(NEW_LINK, CREATE | EXCLUSIVE, &body)
}

/// Creates a cable with one end in this namespace and the other end in `namespace`.
pub(super) fn create_veth(here: &str, there: &str, namespace: &NetworkNamespace) -> io::Result<()> {
    let descriptor = namespace.as_fd().as_raw_fd();
    let peer = NetlinkBody::new(&link(0, 0, 0, 0))
        .text(LINK_NAME, there)
        .attribute(LINK_NAMESPACE, &descriptor.to_ne_bytes());
    let data = NetlinkBody::default().nested(VETH_PEER, &peer);
    let info = NetlinkBody::default().text(INFO_KIND, "veth").nested(INFO_DATA, &data);
    let body = NetlinkBody::new(&link(0, 0, 0, 0)).text(LINK_NAME, here).nested(LINK_INFO, &info);
    Netlink::open(NetlinkFamily::Route)?.command(NEW_LINK, CREATE | EXCLUSIVE, &body)
}

pub(super) fn join_bridge(port: &str, bridge: &str) -> io::Result<()> {
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    let master = index_of(&mut netlink, bridge)?;
    let index = index_of(&mut netlink, port)?;
    let body =
        NetlinkBody::new(&link(0, index, 0, 0)).attribute(LINK_MASTER, &master.to_ne_bytes());
    netlink.command(NEW_LINK, 0, &body)
}

/// Makes a switch port compute checksums before it sends, as a real network interface does.
/// Otherwise a veth pair forwards frames with partial checksums. A packet filter that sends such a
/// frame back cannot complete the checksum. Returns the port's interface index.
pub(super) fn finish_checksums(port: &str) -> io::Result<u32> {
    const SET_TRANSMIT_CHECKSUM: u32 = 0x17;
    set_offload(port, SET_TRANSMIT_CHECKSUM, 0)?;
    index_of(&mut Netlink::open(NetlinkFamily::Route)?, port)
}

/// Enables generic receive offload, which makes the end of a veth pair receive frames in batches.
/// Returns the interface index.
pub(super) fn poll(name: &str) -> io::Result<u32> {
    const SET_GENERIC_RECEIVE: u32 = 0x2c;
    set_offload(name, SET_GENERIC_RECEIVE, 1)?;
    index_of(&mut Netlink::open(NetlinkFamily::Route)?, name)
}

/// Source: ethtool(8); Linux 6.1 `include/uapi/linux/ethtool.h`.
fn set_offload(interface: &str, command: u32, value: u32) -> io::Result<()> {
    let socket = rustix::net::socket(
        rustix::net::AddressFamily::INET,
        rustix::net::SocketType::DGRAM,
        None,
    )?;
    let mut ethtool_value = [command, value];
    // SAFETY: `ifreq` consists of integers, arrays and pointers, for which zero is a valid value.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (place, byte) in request.ifr_name.iter_mut().zip(interface.bytes().take(15)) {
        *place = byte as libc::c_char;
    }
    request.ifr_ifru.ifru_data = ethtool_value.as_mut_ptr().cast();
    // SAFETY: the request holds a zero-terminated interface name and points to an ethtool command
    // of two words. The request and the command both outlive the call.
    let done = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL as _, &raw mut request) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

pub(super) fn switch_on(name: &str) -> io::Result<()> {
    set_flags(name, UP)
}

pub(super) fn switch_off(name: &str) -> io::Result<()> {
    set_flags(name, 0)
}

fn set_flags(name: &str, flags: u32) -> io::Result<()> {
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    let index = index_of(&mut netlink, name)?;
    netlink.command(NEW_LINK, 0, &NetlinkBody::new(&link(0, index, flags, UP)))
}

pub(super) fn set_port_state(port: &str, state: PortState) -> io::Result<()> {
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    let index = index_of(&mut netlink, port)?;
    let info = NetlinkBody::default().attribute(PORT_STATE, &[state as u8]);
    let body = NetlinkBody::new(&link(libc::AF_BRIDGE, index, 0, 0))
        .nested(LINK_PROTOCOL_INFO | NESTED, &info);
    match netlink.command(SET_LINK, 0, &body) {
        // The port is unplugged. The kernel sets it to forwarding when its link comes up again.
        Err(error) if error.raw_os_error() == Some(libc::ENETDOWN) => Ok(()),
        other => other,
    }
}

pub(crate) fn give_address(name: &str, addr: IpAddr, prefix: u8) -> io::Result<()> {
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    let index = index_of(&mut netlink, name)?;
    interface::set_address_for_ever(&mut netlink, InterfaceAddress { index, addr, prefix })
}

/// Removes the addresses that a machine's programs have added, as a power cut would.
pub(super) fn remove_addresses_except(own: &[IpAddr]) -> io::Result<()> {
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    for address in interface::addresses(&mut netlink)? {
        let link_local = match address.addr {
            IpAddr::V4(addr) => addr.is_link_local(),
            IpAddr::V6(addr) => addr.is_unicast_link_local(),
        };
        if !own.contains(&address.addr) && !address.addr.is_loopback() && !link_local {
            interface::remove_address(&mut netlink, address)?;
        }
    }
    Ok(())
}

/// Sends all traffic for `addr` to an Ethernet address that no interface has.
pub(super) fn misdirect(name: &str, addr: IpAddr) -> io::Result<()> {
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    let index = index_of(&mut netlink, name)?;
    let body = neighbour(index, addr, PERMANENT).attribute(NEIGHBOUR_MAC, &UNUSED_MAC);
    netlink.command(NEW_NEIGHBOUR, CREATE | REPLACE, &body)
}

pub(super) fn forget_neighbour(name: &str, addr: IpAddr) -> io::Result<()> {
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    let index = index_of(&mut netlink, name)?;
    netlink.command(DELETE_NEIGHBOUR, 0, &neighbour(index, addr, 0))
}

/// Builds a `struct ndmsg`, followed by the neighbour's address.
fn neighbour(index: u32, addr: IpAddr, state: u16) -> NetlinkBody {
    let (family, octets) = match addr {
        IpAddr::V4(addr) => (libc::AF_INET, addr.octets().to_vec()),
        IpAddr::V6(addr) => (libc::AF_INET6, addr.octets().to_vec()),
    };
    let mut bytes = vec![u8::try_from(family).expect("families are below 256"), 0, 0, 0];
    bytes.extend_from_slice(&index.to_ne_bytes());
    bytes.extend_from_slice(&state.to_ne_bytes());
    bytes.extend_from_slice(&[0, 0]);
    NetlinkBody::new(&bytes).attribute(NEIGHBOUR_ADDRESS, &octets)
}
