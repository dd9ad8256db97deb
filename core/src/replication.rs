//! The state machines of replication: the write path on both nodes, and resynchronisation.
//!
//! The application writes on the *source*, and the *target* receives the changes. All replicated
//! changes of a module have a position in a single ordered stream. Before a region changes, it is
//! durably marked as dirty ([`intent`]). After any interruption, a resync therefore needs to
//! compare only the dirty regions.
//!
//! [`source`] and [`target`] make the decisions. The data path (the crate `replication` and the
//! code for each operating system) carries out their commands and transfers the data, in the
//! formats of [`record`] and [`stream`]. [`generation`] compares the histories of the two copies.

pub mod intent;
pub mod item;
pub mod joint_copy;
pub mod label;
pub mod quarantine;
pub mod record;
pub mod source;
pub mod stream;
pub mod target;
pub mod window;

/// A failure of the store that holds a node's copy. The type contains only a message, because the
/// state machines do not examine the failure. They only write it to the journal and the log, and
/// send it to the peer.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct StoreFailure(pub String);

impl StoreFailure {
    pub fn of(error: impl std::error::Error) -> Self {
        Self(error.to_string())
    }
}
