//! The errors of the data path.

use std::io;

use havre_core::{
    config::pattern::PatternError,
    image::ImageError,
    replication::{record::RecordError, stream::StreamError},
};

use crate::files::intent_log::AppendError;

/// Why the data path cannot continue what it is doing. The driver reports the error and closes the
/// replication stream, or refuses the role that it was told to take.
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
    /// The peer sent a message of a verification that cannot be decoded.
    #[error("verification: {0}")]
    Verification(ImageError),
    /// The peer sent a well-formed message that makes no sense here.
    #[error("{0}")]
    Protocol(&'static str),
    /// The peer has failed, and this is its own text.
    #[error("the other node says: {0}")]
    Peer(String),
    /// The replication connection or its port has failed. `advice` says how, and what to do.
    #[error("{advice}")]
    Connection { advice: String, kind: io::ErrorKind },
    #[error("<notreplicated regexpath=\"{expression}\">: {error}")]
    Exclusion { expression: String, error: PatternError },
}
