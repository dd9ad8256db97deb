//! Parses the configuration files `cluster.xml` and `userconfig.xml` into validated types.
//!
//! ```text
//! text -> xml (repair, tree with positions) -> macros -> read (schema: names, values) -> types
//! ```
//!
//! [`cluster::parse`] and [`module::parse`] report all errors of a file in one pass, each with
//! file, line, column and remedy. One table ([`schema`]) drives both the parser and the reference
//! manual. The caller reads the files and the environment, and displays the diagnostics.
//!
//! The manual for `userconfig.xml` is generated into docs/user/reference/userconfig.md.

pub mod checker;
pub mod cluster;
pub mod difference;
pub mod edit;
pub mod effective;
pub mod error;
pub mod layout;
mod macros;
pub mod module;
pub mod pattern;
mod read;
pub mod schema;
pub mod script;
mod signature;
pub mod suggest;
pub mod text;
pub mod time;
mod value;
mod xml;

pub use macros::{expanded, names};
pub(crate) use signature::fnv1a;
pub use signature::{revision, signature};

#[cfg(test)]
mod tests;
