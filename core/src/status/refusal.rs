//! The reasons why a module refuses a command, with messages that say what to do instead.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Phase, Refusal, RefusalCode, State};
use crate::effect::ModuleCommand;

/// Whether a module would accept a command now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CommandStatus {
    #[serde(rename = "order")]
    pub command: ModuleCommand,
    /// The reason why the command would be refused, or `None` if it would be accepted.
    pub refusal: Option<CommandRefusal>,
}

impl CommandStatus {
    pub(crate) fn all(refusal: impl Fn(ModuleCommand) -> Option<CommandRefusal>) -> Vec<Self> {
        ModuleCommand::ALL.map(|command| Self { command, refusal: refusal(command) }).into()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CommandRefusal {
    /// The module is already running.
    Started(State, Phase),
    /// The module is already started, and is waiting.
    StartedAndWaits,
    /// A role can be chosen only when the module starts.
    StopFirst(State, Phase),
    /// The module is already stopped.
    StoppedAlready,
    /// A stopped module cannot carry out `stopstart`.
    Stopped,
    /// Only a module in the phase Ready can be restarted.
    NotReady(State, Phase),
    /// The other node of the mirror is primary.
    PrimaryElsewhere(String),
    /// This node cannot become secondary, because the other node of the mirror is stopped.
    NobodyToFollow(String),
    /// The local copy is inconsistent, because a resync was interrupted.
    #[serde(rename = "HalfCopied")]
    InconsistentCopy,
    /// A switchover requires a primary with a synchronised secondary.
    NoRolesToSwap(State, Phase),
    /// The command is for farms, but the module is a mirror.
    NotAFarm,
    /// The command is for mirrors, but a farm has no primary or secondary.
    NoPrimary,
    /// This node is not a member of the farm.
    NotAMember,
    /// The farm is not serving on this node.
    NotUp(State, Phase),
    /// The farm has no virtual IP address, so an external load balancer distributes the clients.
    NoSharedAddress,
    /// This node of the farm is already being drained.
    DrainedAlready,
    /// This node of the farm is not being drained.
    NotDrained,
    /// No other node of the farm is serving.
    NobodyElse,
    /// The witness is being replaced, so it cannot tell whether the other node is primary.
    WitnessChanging(String),
}

impl CommandRefusal {
    /// Returns the code and the text of this refusal for the module `name`.
    pub fn refusal(&self, name: &str) -> Refusal {
        let code = match self {
            Self::Started(..) => RefusalCode::AlreadyStarted,
            Self::StartedAndWaits => RefusalCode::AlreadyStarted,
            Self::StopFirst(..) => RefusalCode::NeedsStop,
            Self::StoppedAlready => RefusalCode::AlreadyStopped,
            Self::Stopped | Self::NotReady(State::Stop, _) | Self::NotUp(State::Stop, _) => {
                RefusalCode::Stopped
            }
            Self::NotReady(..) => RefusalCode::NotReady,
            Self::PrimaryElsewhere(..) | Self::WitnessChanging(..) => RefusalCode::PrimaryElsewhere,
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

    /// Returns the message for users. `name` is the name of the module.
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
                    "{name} is already primary on {node}: use `swap` for a switchover to this \
                     node; if the disk of {node} has failed, run `forcestop` there first"
                )
            }
            Self::WitnessChanging(node) => format!(
                "{name} may be running on {node}: the change of the witness is not complete, so \
                 the witness cannot rule that out; see `havre cluster members`; if {node} is dead, \
                 see \"One node left, and no witness\" in the manual"
            ),
            Self::NobodyToFollow(node) => {
                format!("{name} is not primary on {node}: start it there first")
            }
            Self::InconsistentCopy => "data may be inconsistent: the resynchronisation of this \
                copy was interrupted; start the other node, or accept a mix of old and new \
                data with `prim --force`"
                .to_owned(),
            Self::NoRolesToSwap(state, phase) => format!(
                "{name} is {state} {phase}: roles can be swapped only between PRIM Ready and \
                 SECOND Ready"
            ),
            Self::NotAFarm => format!(
                "{name} is a mirror, and only the nodes of a farm can be drained: use `swap` for \
                 a switchover to the other node"
            ),
            Self::NoPrimary => {
                format!("{name} has no primary, because all its nodes serve: use `start`")
            }
            Self::NotAMember => format!(
                "{name}: this node is on none of the farm's networks: in cluster.xml, add the \
                 node to a <lan> that the module's <farm> lists"
            ),
            Self::NotUp(state, phase) => {
                format!("{name} is {state} {phase}: this command requires the state UP Ready")
            }
            Self::NoSharedAddress => format!(
                "{name} shares no virtual IP address: take this node out of the load balancer \
                 instead"
            ),
            Self::DrainedAlready => format!("{name} is being drained already"),
            Self::NotDrained => format!("{name} is not being drained"),
            Self::NobodyElse => {
                format!("{name}: no other node would take this node's clients")
            }
        }
    }
}
