//! Parts of a module's data path that are the same on every operating system.

pub mod dialer;
pub mod helper;
pub mod idle;
pub mod link;
pub mod listener;
pub mod pace;
pub mod path;
pub mod room;
pub mod stream;
#[cfg(test)]
pub(crate) mod testkit;
