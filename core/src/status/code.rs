//! A refused command or API request: a stable code for programs, and a text for people.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Why a command or request was refused. Codes are added in later releases, but never renamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RefusalCode {
    /// The node runs no module of this name.
    UnknownModule,
    /// The node does not know this command.
    UnknownCommand,
    /// The module is started already.
    AlreadyStarted,
    /// The module is stopped already.
    AlreadyStopped,
    /// The command needs a module that runs.
    Stopped,
    /// The command, or the change of configuration, needs a module that is stopped.
    NeedsStop,
    /// The module is in a transition or waits, so the same request may succeed later.
    NotReady,
    /// The other node is primary.
    PrimaryElsewhere,
    /// This node cannot become secondary, because the other node is stopped.
    NoPrimaryYet,
    /// A resync of this node's copy was interrupted.
    InconsistentCopy,
    /// A switchover needs a secondary that is in sync.
    SecondaryNotInSync,
    /// The command is for farms and the module is a mirror, or the other way round.
    WrongMode,
    /// The node is not a member of the farm.
    NotAMember,
    /// The farm has no virtual IP address.
    NoSharedAddress,
    /// The node is being drained already.
    AlreadyDrained,
    /// The node is not being drained.
    NotDrained,
    /// No other node of the farm would take the clients.
    LastMember,
    /// The request is malformed, or one of its values is not allowed.
    InvalidRequest,
    /// The caller is not signed in, or lacks the role.
    Forbidden,
    /// The request names something that does not exist.
    NotFound,
    /// The request contradicts the current state or configuration; the text says how.
    Conflict,
    /// The node to which the request had to be forwarded does not respond.
    NodeUnreachable,
    /// The daemon is stopping or overloaded.
    Unavailable,
    /// Any other failure, or a code of a later release.
    #[serde(other)]
    Other,
}

/// A refusal with its code. The text says why, and what to do.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub code: RefusalCode,
    pub text: String,
}

impl Refusal {
    pub fn new(code: RefusalCode, text: impl Into<String>) -> Self {
        Self { code, text: text.into() }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Timelines show only the text.
impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.text)
    }
}

impl std::error::Error for Refusal {}
