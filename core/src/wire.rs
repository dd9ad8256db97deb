//! The datagram protocol between nodes: its messages, their encoding and the protocol versions. The
//! runtime encrypts and sends the datagrams.

mod first;
pub mod frame;
pub mod message;
pub mod reconfiguration;
pub mod version;
