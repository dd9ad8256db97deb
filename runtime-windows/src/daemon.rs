//! TODO

pub(crate) mod clock;
pub(crate) mod event_log;
pub(crate) mod os;
pub(crate) mod platform;
pub(crate) mod service;
pub(crate) mod setup;
