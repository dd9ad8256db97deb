//! TODO

pub mod filter;
pub mod host;
pub mod plain;
pub mod probe;
pub mod script;
pub mod storage;
pub mod store;
pub mod vip;
pub mod watchdog;
