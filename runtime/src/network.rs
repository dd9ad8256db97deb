//! TODO

pub mod cluster;
pub(crate) mod expiry;
pub mod redacted;
pub mod seal;
pub mod transport;
