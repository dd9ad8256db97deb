//! The error type for parsing the texts that users write for the simulator: steps, conditions and
//! times.

use havre_core::resource::ResourceError;

/// The reason why a text cannot be parsed. The caller adds the file name and the line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    /// A word is not one of the words that are allowed at this position.
    #[error("unknown {what} `{word}`; known: {}", known.join(", "))]
    Unknown { what: &'static str, word: String, known: Vec<&'static str> },
    #[error(transparent)]
    Resource(#[from] ResourceError),
    /// The text is malformed. The message shows the correct form.
    #[error("{0}")]
    Invalid(String),
}

impl From<&str> for SyntaxError {
    fn from(message: &str) -> Self {
        Self::Invalid(message.to_owned())
    }
}
