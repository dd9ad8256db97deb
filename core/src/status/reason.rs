//! Why a module has its state: a type where it is decided, text where people read it.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::WaitReason;
use crate::event::Actor;

macro_rules! reasons {
    ($($name:ident = $text:literal,)*) => {
        /// Why a module has its state.
        ///
        /// JSON holds only its text, so a reason that is read from JSON is [`Told`](Self::Told).
        /// Programs decide by the [`ReasonCode`] that stands beside the text.
        #[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(remote = "Self")]
        pub enum StateReason {
            $(#[doc = $text] $name,)*
            Waits(WaitReason),
            StoppedBy(Actor),
            /// In the words of the data path, or of another release.
            Told(String),
        }

        /// Why a module has its state. Codes are added in later releases, but never renamed.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "snake_case")]
        pub enum ReasonCode {
            $(#[doc = $text] $name,)*
            /// The module waits, and the field `wait` says for what.
            Waits,
            /// A checker, a failover rule or a failed script has stopped the module.
            StoppedAutomatically,
            /// Any other reason, or a code of a later release.
            #[serde(other)]
            Other,
        }

        impl StateReason {
            pub fn code(&self) -> ReasonCode {
                match self {
                    $(Self::$name => ReasonCode::$name,)*
                    Self::Waits(_) => ReasonCode::Waits,
                    Self::StoppedBy(actor) if actor.reason().is_empty() => ReasonCode::Stopped,
                    Self::StoppedBy(_) => ReasonCode::StoppedAutomatically,
                    Self::Told(_) => ReasonCode::Other,
                }
            }
        }

        impl fmt::Display for StateReason {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$name => f.write_str($text),)*
                    Self::Waits(reason) => reason.fmt(f),
                    Self::StoppedBy(actor) => write!(f, "stopped{}", actor.reason()),
                    Self::Told(text) => f.write_str(text),
                }
            }
        }
    };
}

reasons! {
    NotStarted = "not started yet",
    DaemonStarted = "daemon started",
    DaemonRestarted = "the daemon was restarted",
    RestartedBesideApplication = "the daemon was restarted while the application ran",
    GoesOnAfterRestart = "goes on after a restart of the daemon",
    Start = "start",
    ReadyToStart = "ready to start",
    Started = "started",
    CouldNotStart = "could not start",
    Stop = "stop",
    ForceStop = "forcestop",
    Stopped = "stopped",
    StoppedByForce = "stopped by force",
    StopStart = "stopstart",
    Swap = "swap",
    Restart = "restart",
    Restarted = "restarted",
    AsksForQuorum = "asking for quorum",
    NoHeartbeatOfPrimary = "no heartbeat of the primary",
    PrimaryStopped = "the primary stopped",
    Commanded = "ordered by an administrator",
    UpToDate = "this copy is up to date",
    CouldNotBecomePrimary = "could not become primary",
    RecordNotWritten = "the record could not be written",
    LeaseLost = "the right to run was lost",
    OtherIsPrimary = "the other node is primary",
    PrimaryHeardAgain = "the primary is heard again",
    PrimaryGoesOnAlone = "the primary goes on alone",
    PrimaryWentOnAlone = "the primary went on alone",
    Resynchronising = "resynchronising",
    ResynchronisingAgain = "resynchronising again",
    MakesCopyDurable = "making it durable",
    LeftBehind = "left behind",
    Synchronised = "synchronised",
    NoHeartbeat = "no heartbeat",
    SecondaryLeft = "the secondary left",
    GoesOnAlone = "goes on without the secondary",
    SecondaryComes = "the secondary is resynchronised",
    SecondaryHoldsEverything = "the secondary holds everything",
    SecondarySynchronised = "the secondary is synchronised",
    SecondaryDoesNotAnswer = "the secondary does not confirm what is sent to it",
    Failback = "the application cannot run here: failback to the other node",
}

impl From<WaitReason> for StateReason {
    fn from(reason: WaitReason) -> Self {
        Self::Waits(reason)
    }
}

/// Timelines show the text.
impl fmt::Debug for StateReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_string())
    }
}

impl JsonSchema for StateReason {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "StateReason".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        String::json_schema(generator)
    }
}

impl Serialize for StateReason {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() { to.collect_str(self) } else { Self::serialize(self, to) }
    }
}

impl<'de> Deserialize<'de> for StateReason {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if from.is_human_readable() {
            return String::deserialize(from).map(Self::Told);
        }
        Self::deserialize(from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_read_text_and_machines_keep_the_type() {
        let stopped = StateReason::StoppedBy(Actor::Rule("r".to_owned()));
        for reason in [StateReason::Swap, WaitReason::NoQuorum.into(), stopped] {
            let image = crate::image::encode(&reason).expect("it has an encoding");
            assert_eq!(crate::image::decode::<StateReason>(&image).ok(), Some(reason));
        }
        assert_eq!(StateReason::Swap.to_string(), "swap");
    }
}
