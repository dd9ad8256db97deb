//! The errors of checkers' probes.

use std::io;

use havre_core::config::pattern::PatternError;
use hyper::StatusCode;

use crate::api::remote::RemoteError;

/// The reason why a probe has no result. The checker shows this message as the detail of its
/// resource.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("{0} has no address")]
    NoAddress(String),
    /// A system call failed. `subject` is the name, path or process that the call concerned.
    #[error("{subject}: {error}")]
    System { subject: String, error: io::Error },
    #[error(transparent)]
    Connect(io::Error),
    #[error("expression \"{expression}\": {error}")]
    Pattern { expression: String, error: PatternError },
    #[error(transparent)]
    Node(#[from] RemoteError),
    #[error("{host} answered {status}")]
    Status { host: String, status: StatusCode },
    #[error("{0} does not speak HTTP")]
    NotHttp(String),
    #[error("{node} sent an unexpected reply ({error})")]
    Undecodable { node: String, error: serde_json::Error },
    #[error("there is no module {module} on {node}")]
    NoModule { module: String, node: String },
    /// The checker's program cannot be started. The message gives the cause and the remedy.
    #[error("{0}")]
    Program(String),
    #[error("the checker was stopped before its program started")]
    Cancelled,
}

impl ProbeError {
    pub fn system(subject: impl Into<String>, error: impl Into<io::Error>) -> Self {
        Self::System { subject: subject.into(), error: error.into() }
    }
}
