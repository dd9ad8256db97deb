//! TODO

pub mod filter;
pub mod guard;
pub mod host;
pub mod plain;
pub mod probe;
pub mod script;
pub mod storage;
pub mod store;
pub mod vip;
