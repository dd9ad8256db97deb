//! The refusal of a command or an API request. A refusal has a stable code for programs and a text
//! for people.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The reason why a command or request was refused. Later releases may add codes, but never rename
/// them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RefusalCode {
    /// The node runs no module of this name.
    UnknownModule,
    /// The node does not know this command.
    UnknownCommand,
    /// The module is already started.
    AlreadyStarted,
    /// The module is already stopped.
    AlreadyStopped,
    /// The command requires a running module.
    Stopped,
    /// The command or the change of configuration requires a stopped module.
    NeedsStop,
    /// The module is changing state or waiting, so the same request may succeed later.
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
    /// The node is already being drained.
    AlreadyDrained,
    /// The node is not being drained.
    NotDrained,
    /// No other node of the farm would take the clients.
    LastMember,
    /// The request is malformed, or one of its values is not allowed.
    InvalidRequest,
    /// The caller is not signed in, or does not have the required role.
    Forbidden,
    /// The request names something that does not exist.
    NotFound,
    /// The request conflicts with the current state or configuration. The text gives the details.
    Conflict,
    /// The request had to be forwarded to another node, and that node does not respond.
    NodeUnreachable,
    /// The daemon is stopping or overloaded.
    Unavailable,
    /// Any other failure, or a code from a later release.
    #[serde(other)]
    Other,
}

/// A refusal with its code. The text gives the reason and the remedy.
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

/// Prints only the text, because this output appears in the timelines of tests and simulations.
impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.text)
    }
}

impl std::error::Error for Refusal {}
