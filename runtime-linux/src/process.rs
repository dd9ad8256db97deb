//! TODO

pub mod namespace;
pub mod open_files;
pub mod priority;
pub mod probe;
pub mod script;
pub mod service;
pub mod waker;
pub mod watchdog;
