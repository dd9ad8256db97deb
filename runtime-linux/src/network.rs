//! TODO

pub mod arp;
pub mod interface;
pub mod nd;
pub mod netlink;
pub mod packet;
pub mod ping;
pub mod tcp_reset;
pub mod vip;
pub mod xdp;
