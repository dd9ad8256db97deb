//! Networking on Linux: virtual IP addresses and the packet filter of farms.
//!
//! - [`filter`]: attaches the filter that shares a farm's clients among its nodes.
//! - [`interface`]: reads network interfaces, addresses and neighbours, and adds or removes
//!   addresses.
//! - [`netlink`]: a small netlink client.
//! - [`packet`]: sends and receives raw Ethernet frames.
//! - [`ping`]: sends ICMP echo requests.
//! - [`tcp_reset`]: resets a virtual IP's TCP connections when the address moves to another node.
//! - [`vip`]: adds, announces, renews and removes virtual IPs.
//! - [`xdp`]: loads and updates the XDP program, which is that filter in the kernel.

pub mod filter;
pub mod interface;
pub mod netlink;
pub mod packet;
pub mod ping;
pub mod tcp_reset;
pub mod vip;
pub mod xdp;

pub use havre_runtime::network::{arp, nd};
