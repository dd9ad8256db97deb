//! The errors of the data path.

use std::io;

use havre_core::{
    config::pattern::PatternError,
    image::ImageError,
    replication::{record::RecordError, stream::StreamError},
};

use crate::files::intent_log::AppendError;

/// The reason why the data path cannot continue. The driver reports the error, and then either
/// closes the replication stream or refuses the requested role.
#[derive(Debug, thiserror::Error)]
pub enum ReplicationError {
    #[error(transparent)]
    IntentLog(#[from] AppendError),
    /// The peer sent a record that cannot be decoded.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The peer sent a frame that cannot be decoded.
    #[error(transparent)]
    Stream(#[from] StreamError),
    /// The peer sent a verification message that cannot be decoded.
    #[error("verification: {0}")]
    Verification(ImageError),
    /// The peer sent a well-formed message that is not valid in the current state.
    #[error("{0}")]
    Protocol(&'static str),
    /// The peer has failed. The string is the peer's error message.
    #[error("the other node says: {0}")]
    Peer(String),
    /// The replication connection or its port has failed. `advice` describes the failure and says
    /// what to do.
    #[error("{advice}")]
    Connection { advice: String, kind: io::ErrorKind },
    /// A pass of a pre-copy has lost its target, for this reason.
    #[error("{0}")]
    Interrupted(String),
    #[error("<notreplicated regexpath=\"{expression}\">: {error}")]
    Exclusion { expression: String, error: PatternError },
}
