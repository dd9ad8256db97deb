//! Why a module does not carry out an order, and what to do instead.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Phase, Refusal, RefusalCode, State};
use crate::effect::ModuleCommand;

/// Whether a module would carry out an order now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CommandStatus {
    #[serde(rename = "order")]
    pub command: ModuleCommand,
    /// Why not; `None`: it would.
    pub refusal: Option<CommandRefusal>,
}

impl CommandStatus {
    pub(crate) fn all(refusal: impl Fn(ModuleCommand) -> Option<CommandRefusal>) -> Vec<Self> {
        ModuleCommand::ALL.map(|command| Self { command, refusal: refusal(command) }).into()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CommandRefusal {
    /// It runs.
    Started(State, Phase),
    /// It waits for something.
    StartedAndWaits,
    /// Its role can be chosen only when it starts.
    StopFirst(State, Phase),
    /// It is stopped, and told to stop.
    StoppedAlready,
    /// It is stopped, and told to start again.
    Stopped,
    /// Only what runs can be restarted in place.
    NotReady(State, Phase),
    /// Mirror: the other node is primary.
    PrimaryElsewhere(String),
    /// Mirror: the other node is stopped, and cannot be followed.
    NobodyToFollow(String),
    /// Mirror: this copy is half overwritten.
    #[serde(rename = "HalfCopied")]
    InconsistentCopy,
    /// Mirror: there is no pair of a primary and a synchronised secondary.
    NoRolesToSwap(State, Phase),
    /// Mirror: it shares no clients.
    NotAFarm,
    /// Farm: it has no roles.
    NoPrimary,
    /// Farm: this node is not a member.
    NotAMember,
    /// Farm: it does not serve.
    NotUp(State, Phase),
    /// Farm: a load balancer of somebody else shares the clients.
    NoSharedAddress,
    /// Farm: it is being drained.
    DrainedAlready,
    /// Farm: it is not being drained.
    NotDrained,
    /// Farm: nobody else serves.
    NobodyElse,
}

impl CommandRefusal {
    /// The code and the text of this refusal for the module `name`.
    pub fn refusal(&self, name: &str) -> Refusal {
        let code = match self {
            Self::Started(..) => RefusalCode::AlreadyStarted,
            Self::StartedAndWaits => RefusalCode::AlreadyStarted,
            Self::StopFirst(..) => RefusalCode::NeedsStop,
            Self::StoppedAlready => RefusalCode::AlreadyStopped,
            Self::Stopped => RefusalCode::Stopped,
            Self::NotReady(..) => RefusalCode::NotReady,
            Self::PrimaryElsewhere(..) => RefusalCode::PrimaryElsewhere,
            Self::NobodyToFollow(..) => RefusalCode::NoPrimaryYet,
            Self::InconsistentCopy => RefusalCode::InconsistentCopy,
            Self::NoRolesToSwap(..) => RefusalCode::SecondaryNotInSync,
            Self::NotAFarm => RefusalCode::WrongMode,
            Self::NoPrimary => RefusalCode::WrongMode,
            Self::NotAMember => RefusalCode::NotAMember,
            Self::NotUp(..) => RefusalCode::NotReady,
            Self::NoSharedAddress => RefusalCode::NoSharedAddress,
            Self::DrainedAlready => RefusalCode::AlreadyDrained,
            Self::NotDrained => RefusalCode::NotDrained,
            Self::NobodyElse => RefusalCode::LastMember,
        };
        Refusal::new(code, self.text(name))
    }

    /// For people; `name` is the module's.
    pub fn text(&self, name: &str) -> String {
        match self {
            Self::Started(state, phase) => {
                format!("{name} is started already: it is {state} {phase}")
            }
            Self::StartedAndWaits => {
                format!("{name} is started already and waits: see `havre state -v`")
            }
            Self::StopFirst(state, phase) => {
                format!("{name} is {state} {phase} already: stop it first")
            }
            Self::StoppedAlready => format!("{name} is stopped already"),
            Self::Stopped => format!("{name} is stopped: use `start`"),
            Self::NotReady(state, phase) => {
                format!("{name} is {state} {phase}: only a Ready module can be restarted")
            }
            Self::PrimaryElsewhere(node) => {
                format!(
                    "{name} is already primary on {node}: to move it here, use `swap`; if its disk \
                     has failed, give `forcestop` there first"
                )
            }
            Self::NobodyToFollow(node) => {
                format!("{name} is not primary on {node}: start it there first")
            }
            Self::InconsistentCopy => "data may be inconsistent: this copy was stopped during \
                                 resynchronisation; start the other node, or accept mixed data \
                                 with `prim --force`"
                .to_owned(),
            Self::NoRolesToSwap(state, phase) => format!(
                "{name} is {state} {phase}: roles can be swapped only between PRIM Ready and \
                 SECOND Ready"
            ),
            Self::NotAFarm => format!(
                "{name} is a mirror: only the nodes of a farm are drained; to move the application \
                 away use `swap`"
            ),
            Self::NoPrimary => {
                format!("{name} has no primary: every node of it serves; use `start`")
            }
            Self::NotAMember => format!(
                "{name}: this node is on none of the farm's networks: add it to a <lan> of \
                 cluster.xml that <farm> names"
            ),
            Self::NotUp(state, phase) => {
                format!("{name} is {state} {phase}: only UP Ready can do that")
            }
            Self::NoSharedAddress => format!(
                "{name} shares no virtual address: take this node out of the load balancer instead"
            ),
            Self::DrainedAlready => format!("{name} is being drained already"),
            Self::NotDrained => format!("{name} is not being drained"),
            Self::NobodyElse => {
                format!("{name}: no other node would take the clients of this one")
            }
        }
    }
}
