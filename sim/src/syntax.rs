//! The errors in the texts that users write for the simulator: steps, conditions and times.

use havre_core::resource::ResourceError;

/// Why a text cannot be parsed. The caller adds the file and the line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    /// A word is not in the list of those that are allowed in its place.
    #[error("unknown {what} `{word}`; known: {}", known.join(", "))]
    Unknown { what: &'static str, word: String, known: Vec<&'static str> },
    #[error(transparent)]
    Resource(#[from] ResourceError),
    /// The text has the wrong form, and the message shows the right one.
    #[error("{0}")]
    Invalid(String),
}

impl From<&str> for SyntaxError {
    fn from(message: &str) -> Self {
        Self::Invalid(message.to_owned())
    }
}
