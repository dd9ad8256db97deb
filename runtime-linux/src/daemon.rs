//! TODO

pub mod clock;
pub mod os;
pub mod platform;
pub(crate) mod setup;
