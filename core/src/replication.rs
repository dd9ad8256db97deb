//! Replication: data lineage, the write path on both sides, resynchronisation.
//!
//! The application writes on the *source*; the *target* follows it. Every replicated change has
//! one place in one log order per module. What may differ between the copies is marked durably
//! before it changes ([`intent`]), so that after any stop only marked parts are compared.
//!
//! [`source`] and [`target`] decide; the data path of the operating system performs their orders
//! and carries the bytes ([`record`], [`stream`]). [`generation`] compares the histories of
//! copies.

pub mod intent;
pub mod item;
pub mod label;
pub mod quarantine;
pub mod record;
pub mod source;
pub mod stream;
pub mod target;
pub mod window;

/// A failure of a node's store. It holds only the text, because the machines do nothing with it but
/// write it to the journal and the log, and send it to the peer.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct StoreFailure(pub String);

impl StoreFailure {
    pub fn of(error: impl std::error::Error) -> Self {
        Self(error.to_string())
    }
}
