//! Networking on Linux: virtual IP addresses and the packet filter of farms.
//!
//! - [`arp`]: builds and parses ARP frames, to probe for an IPv4 address and to announce it.
//! - [`interface`]: reads network interfaces, addresses and neighbours, and adds or removes
//!   addresses.
//! - [`nd`]: builds and parses neighbour discovery frames, the IPv6 equivalent of ARP.
//! - [`netlink`]: a small netlink client.
//! - [`packet`]: sends and receives raw Ethernet frames.
//! - [`ping`]: sends ICMP echo requests.
//! - [`tcp_reset`]: resets a virtual IP's TCP connections when the address moves to another node.
//! - [`vip`]: adds, announces, renews and removes virtual IPs.
//! - [`xdp`]: loads and updates the XDP filter that shares a farm's clients among its nodes.

pub mod arp;
pub mod interface;
pub mod nd;
pub mod netlink;
pub mod packet;
pub mod ping;
pub mod tcp_reset;
pub mod vip;
pub mod xdp;
