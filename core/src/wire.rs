//! The datagram protocol between nodes: its messages, their encoding and the protocol versions. The
//! runtime encrypts and sends the datagrams.

pub mod frame;
pub mod message;
mod older;
pub mod reconfiguration;
pub mod version;
