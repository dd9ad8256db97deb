//! The errors of checkers' probes.

use std::io;

use havre_core::config::pattern::PatternError;
use hyper::StatusCode;

use crate::api::remote::RemoteError;

/// Why a probe has no answer. The checker shows the text as the detail of its resource.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("{0} has no address")]
    NoAddress(String),
    /// A system call has failed. `subject` is the name, path or process that it was about.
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
    #[error("{node} answers something else ({error})")]
    Undecodable { node: String, error: serde_json::Error },
    #[error("there is no module {module} on {node}")]
    NoModule { module: String, node: String },
    /// The checker's program cannot be started. The text says why, and what to do.
    #[error("{0}")]
    Program(String),
    #[error("its checker ended before it had started")]
    Cancelled,
}

impl ProbeError {
    pub fn system(subject: impl Into<String>, error: impl Into<io::Error>) -> Self {
        Self::System { subject: subject.into(), error: error.into() }
    }
}
