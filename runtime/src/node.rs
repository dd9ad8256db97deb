//! TODO

pub mod agent;
pub mod daemon;
pub mod journal;
pub mod net;
pub mod os;
pub mod server;
pub mod witness;
