//! The reason for a module's current state. The code uses a typed value, and users see its text.
//!
//! Older releases compare the texts of `NotStarted`, `DaemonStarted`, `DaemonRestarted`, `Start`,
//! `Stop`, `ForceStop`, `Stopped`, `StoppedByForce`, `StopStart`, `Swap`, `Restart` and
//! `CouldNotStart`, so those texts must not change.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{WaitReason, older_daemons};
use crate::event::Actor;

macro_rules! reasons {
    ($($name:ident = $text:literal,)*) => {
        /// The reason for a module's current state.
        ///
        /// JSON contains only the text of a reason. When JSON is read, the fixed text of a variant
        /// becomes that variant, even in the wording of an older release. Any other text becomes
        /// [`Told`](Self::Told).
        #[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(remote = "Self")]
        pub enum StateReason {
            $(#[doc = $text] $name,)*
            Waits(WaitReason),
            StoppedBy(Actor),
            /// A free-form reason from the data path or from JSON.
            Told(String),
        }

        /// The reason for a module's current state. Later releases may add codes, but never rename
        /// them.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "snake_case")]
        pub enum ReasonCode {
            $(#[doc = $text] $name,)*
            /// The module is waiting for the reason in the field `wait`.
            Waits,
            /// A checker, a failover rule or a failed script stopped the module.
            StoppedAutomatically,
            /// Any other reason, or a code from a later release.
            #[serde(other)]
            Other,
        }

        impl StateReason {
            fn from_text(text: String) -> Self {
                let code = match text.as_str() {
                    $($text => ReasonCode::$name,)*
                    other => older_daemons::reason_code(other),
                };
                match code {
                    $(ReasonCode::$name => Self::$name,)*
                    _ => Self::Told(text),
                }
            }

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
    ResumesAfterRestart = "resuming after a restart of the daemon",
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
    NoHeartbeatOfPrimary = "no heartbeat from the primary",
    PrimaryStopped = "the primary stopped",
    Commanded = "requested by an administrator",
    UpToDate = "this copy is up to date",
    CouldNotBecomePrimary = "could not become primary",
    RecordNotWritten = "the record could not be written",
    LeaseLost = "the lease was lost",
    OtherIsPrimary = "the other node is primary",
    PrimaryHeardAgain = "the primary is responding again",
    PrimaryContinuesAlone = "the primary is continuing without this node",
    PrimaryContinuedAlone = "the primary has continued without this node",
    Resynchronising = "resynchronising",
    ResynchronisingAgain = "resynchronising again",
    FlushingCopy = "recording that this copy is in sync",
    LeftBehind = "this copy became outdated during the resync",
    Synchronised = "synchronised",
    NoHeartbeat = "no heartbeat",
    SecondaryLeft = "the secondary left",
    ContinuesAlone = "continuing without the secondary",
    SecondaryResyncs = "resynchronising the secondary",
    SecondaryCaughtUp = "the secondary has received all data",
    SecondarySynchronised = "the secondary is synchronised",
    SecondaryDoesNotAnswer = "the secondary does not acknowledge the replicated data",
    Failback = "the application cannot run here: failback to the other node",
}

impl From<WaitReason> for StateReason {
    fn from(reason: WaitReason) -> Self {
        Self::Waits(reason)
    }
}

/// Prints the text, because this output appears in the timelines of tests and simulations.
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
            return String::deserialize(from).map(Self::from_text);
        }
        Self::deserialize(from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_displays_as_text_and_keeps_its_type_in_an_image() {
        let stopped = StateReason::StoppedBy(Actor::Rule("r".to_owned()));
        for reason in [StateReason::Swap, WaitReason::NoQuorum.into(), stopped] {
            let image = crate::image::encode(&reason).expect("it has an encoding");
            assert_eq!(crate::image::decode::<StateReason>(&image).ok(), Some(reason));
        }
        assert_eq!(StateReason::Swap.to_string(), "swap");
    }

    #[test]
    fn a_logged_reason_is_read_back_in_the_current_and_in_the_older_wording() {
        let read = |text: &str| StateReason::from_text(text.to_owned());
        let reason = StateReason::ResumesAfterRestart;
        assert_eq!(read(&reason.to_string()), reason);
        assert_eq!(read("goes on after a restart of the daemon"), reason);
        assert_eq!(read("disk full"), StateReason::Told("disk full".to_owned()));
    }
}
