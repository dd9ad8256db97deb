//! The expectations that a scenario can state, and their names in scenario files. There are three
//! kinds: properties that must always hold, events that must occur in some run, and conditions that
//! must be true at a given time.

use std::{fmt, str::FromStr};

use havre_core::status::{Phase, State, WaitReason};

use crate::{
    net::HostId,
    plan::{FurtherModule, Selector},
    syntax::SyntaxError,
};

/// A property that is checked throughout a run. [`promise`](Self::promise) describes each property.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Property {
    OnePrimary,
    OneAddress,
    AckedSurvive,
    NoStaleStart,
    ReadsCorrect,
    CopiesEqual,
    NoSilentDivergence,
    StatusTruthful,
    Announced,
    EpochsUnique,
    ClientsOnce,
    ConnectionsStay,
    OpenWhenReady,
    SharesWhole,
    WaitsEnd,
    Expected,
    LoopsBounded,
    RulesKept,
    VerdictHolds,
    VerdictTimely,
    HealthyServes,
    NoPanic,
    ComesBack,
    ChangesKept,
}

impl Property {
    pub const ALL: [Self; 24] = [
        Self::OnePrimary,
        Self::OneAddress,
        Self::AckedSurvive,
        Self::NoStaleStart,
        Self::ReadsCorrect,
        Self::CopiesEqual,
        Self::NoSilentDivergence,
        Self::StatusTruthful,
        Self::Announced,
        Self::EpochsUnique,
        Self::ClientsOnce,
        Self::ConnectionsStay,
        Self::OpenWhenReady,
        Self::SharesWhole,
        Self::WaitsEnd,
        Self::Expected,
        Self::LoopsBounded,
        Self::RulesKept,
        Self::VerdictHolds,
        Self::VerdictTimely,
        Self::HealthyServes,
        Self::NoPanic,
        Self::ComesBack,
        Self::ChangesKept,
    ];

    /// Returns the property's name in scenarios and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::OnePrimary => "one-primary",
            Self::OneAddress => "one-address",
            Self::AckedSurvive => "acked-survive",
            Self::NoStaleStart => "no-stale-start",
            Self::ReadsCorrect => "reads-correct",
            Self::CopiesEqual => "copies-equal",
            Self::NoSilentDivergence => "no-silent-divergence",
            Self::StatusTruthful => "status-truthful",
            Self::Announced => "announced",
            Self::EpochsUnique => "epochs-unique",
            Self::ClientsOnce => "clients-once",
            Self::ConnectionsStay => "connections-stay",
            Self::OpenWhenReady => "open-when-ready",
            Self::SharesWhole => "shares-whole",
            Self::WaitsEnd => "waits-end",
            Self::Expected => "expected",
            Self::LoopsBounded => "loops-bounded",
            Self::RulesKept => "rules-kept",
            Self::VerdictHolds => "verdict-holds",
            Self::VerdictTimely => "verdict-timely",
            Self::HealthyServes => "healthy-serves",
            Self::NoPanic => "no-panic",
            Self::ComesBack => "comes-back",
            Self::ChangesKept => "changes-kept",
        }
    }

    /// Describes the property in one sentence.
    pub const fn promise(self) -> &'static str {
        match self {
            Self::OnePrimary => "At most one node runs the application.",
            Self::OneAddress => "At most one node holds the virtual IP address.",
            Self::AckedSurvive => "Acknowledged writes are in the copy of every later primary.",
            Self::NoStaleStart => {
                "The application never starts on a copy known to be stale, inconsistent or \
                 diverged."
            }
            Self::ReadsCorrect => "Reads see the last acknowledged value or a later one.",
            Self::CopiesEqual => "A copy that is reported as in sync equals its source.",
            Self::NoSilentDivergence => {
                "Two copies never diverge without the split brain being reported."
            }
            Self::StatusTruthful => "The status that a node reports matches its real state.",
            Self::Announced => "The virtual IP is announced again when a network comes back.",
            Self::EpochsUnique => "Epochs and generations are never reused and never decrease.",
            Self::ClientsOnce => "Two connected farm nodes never both accept the same new client.",
            Self::ConnectionsStay => {
                "A farm node never resets the client connections of a node that it can reach."
            }
            Self::OpenWhenReady => "A farm node accepts clients only while its application runs.",
            Self::SharesWhole => {
                "Some time after the last fault, every bucket of a farm has exactly one owner."
            }
            Self::WaitsEnd => "Every wait ends after the faults have ended.",
            Self::Expected => {
                "The scenario's conditions become true in time and stay true as required."
            }
            Self::LoopsBounded => "Checkers trigger no more repairs than maxloop allows.",
            Self::RulesKept => {
                "A module waits while a rule requires it to, unless no node can reach the \
                 checker's shared target."
            }
            Self::VerdictHolds => {
                "If a module is protected, it survives the loss of any one machine with all data."
            }
            Self::VerdictTimely => {
                "A module is no longer reported as protected within seconds after a disk breaks \
                 or commits block."
            }
            Self::HealthyServes => {
                "If one node is faulty, the healthy node serves in time without an operator."
            }
            Self::NoPanic => "The code under test does not panic.",
            Self::ChangesKept => "No membership change overwrites another committed change.",
            Self::ComesBack => {
                "A healthy node with all data serves, unless its wait is unavoidable."
            }
        }
    }
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Property {
    type Err = SyntaxError;
    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        Self::ALL.into_iter().find(|p| p.name() == text).ok_or_else(|| {
            let names: Vec<&str> = Self::ALL.iter().map(|p| p.name()).collect();
            SyntaxError::Unknown { what: "property", word: (*text).to_owned(), known: names }
        })
    }
}

/// An event that must occur in at least one run. Otherwise the scenario did not test what it claims
/// to test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Occurrence {
    /// The application started on a node, and had last run on a different node.
    Failover,
    /// A resync finished.
    Resync,
    /// A node lost its lease.
    Fencing,
    /// A write was torn by a power cut.
    TornWrite,
    /// A replication source continued standalone, without its peer.
    Standalone,
    /// A node waited because it lacked quorum or up-to-date data.
    Wait,
    /// A checker detected a failure, and the node took a corrective action.
    Repair,
    /// A module was stopped because it reached its restart limit (`maxloop`).
    MaxLoop,
    /// A module resumed after a failover rule had made it wait.
    Wakeup,
}

impl Occurrence {
    pub const ALL: [Self; 9] = [
        Self::Failover,
        Self::Resync,
        Self::Fencing,
        Self::TornWrite,
        Self::Standalone,
        Self::Wait,
        Self::Repair,
        Self::MaxLoop,
        Self::Wakeup,
    ];

    /// Returns the occurrence's name in scenarios and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Failover => "failover",
            Self::Resync => "resync",
            Self::Fencing => "fencing",
            Self::TornWrite => "torn-write",
            Self::Standalone => "solo", // Stored name.
            Self::Wait => "wait",
            Self::Repair => "repair",
            Self::MaxLoop => "maxloop",
            Self::Wakeup => "wakeup",
        }
    }
}

impl FromStr for Occurrence {
    type Err = SyntaxError;
    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        Self::ALL.into_iter().find(|p| p.name() == text).ok_or_else(|| {
            let names: Vec<&str> = Self::ALL.iter().map(|p| p.name()).collect();
            SyntaxError::Unknown { what: "`sometimes`", word: (*text).to_owned(), known: names }
        })
    }
}

/// A condition that is either true or false at any given time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The node shows this state and, if a phase is given, this phase.
    State(Selector, State, Option<Phase>),
    /// The same for a further module.
    FurtherState(FurtherModule, Selector, State, Option<Phase>),
    /// The application runs on exactly one node, which holds the virtual IP and acknowledges
    /// writes.
    PrimaryServes,
    /// No node runs the application.
    NobodyServes,
    /// The application runs on both nodes.
    BothServe,
    /// This node runs the application.
    Runs(Selector),
    /// This node does not run the application.
    Idle(Selector),
    /// This node holds the virtual IP.
    HoldsAddress(Selector),
    /// This node tells the verdict that it may be unable to serve on the virtual IP.
    Warns(Selector),
    DoesNotWarn(Selector),
    /// Both copies hold the same bytes.
    CopiesIdentical,
    /// One node is PRIM Ready, the other SECOND Ready.
    InSync,
    /// Every member has completed the newest membership change.
    MembersAgree,
    /// This node waits for this reason.
    Waits(Selector, WaitWord),
    /// This node refused the last command.
    Refused(Selector),
    /// A program on this node tried to write, and its last write was refused.
    WriteRefused(Selector),
    /// This node serves, unless its own record or the witness's record forbids its promotion.
    ServesIfItMay(Selector),
    /// In a farm, every bucket is served by exactly one node.
    SharesWhole,
    /// In a farm, `SharesWhole` holds and the nodes that are UP Ready have equal shares.
    SharesEven,
    /// In a farm, this node serves exactly this many buckets.
    Share(Selector, u16),
    /// In a farm, this node has at least one client connection.
    Connected(Selector),
    /// The application runs, and was started only once in the whole run.
    NeverStopped(Selector),
}

/// The reasons for the WAIT state that a scenario can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
// The variants have the same names as in `WaitReason`.
pub enum WaitWord {
    NotUpToDate,
    NeverStarted,
    PeerNotReady,
    InconsistentCopy,
    FailoverOff,
    NoQuorum,
    LeaseHeld,
    NotInSync,
    Diverged,
    Fenced,
    Volume,
    Address,
    Rule,
    Any,
}

impl WaitWord {
    const NAMES: [(&'static str, Self); 15] = [
        ("not-up-to-date", Self::NotUpToDate),
        ("never-started", Self::NeverStarted),
        ("peer-not-ready", Self::PeerNotReady),
        ("inconsistent", Self::InconsistentCopy),
        ("half-copied", Self::InconsistentCopy), // Stored name.
        ("failover-off", Self::FailoverOff),
        ("no-quorum", Self::NoQuorum),
        ("lease-held", Self::LeaseHeld),
        ("not-in-sync", Self::NotInSync),
        ("diverged", Self::Diverged),
        ("fenced", Self::Fenced),
        ("volume", Self::Volume),
        ("address", Self::Address),
        ("rule", Self::Rule),
        ("any", Self::Any),
    ];

    /// Returns whether this word matches `reason`.
    pub const fn is_for(self, reason: &WaitReason) -> bool {
        matches!(
            (self, reason),
            (Self::Any, _)
                | (Self::NotUpToDate, WaitReason::NotUpToDate)
                | (Self::NeverStarted, WaitReason::NeverStarted)
                | (Self::PeerNotReady, WaitReason::PeerNotReady)
                | (Self::InconsistentCopy, WaitReason::InconsistentCopy)
                | (Self::FailoverOff, WaitReason::FailoverOff)
                | (Self::NoQuorum, WaitReason::NoQuorum)
                | (Self::LeaseHeld, WaitReason::LeaseHeld(_))
                | (Self::NotInSync, WaitReason::NotInSync)
                | (Self::Diverged, WaitReason::Diverged)
                | (Self::Fenced, WaitReason::Fenced)
                | (Self::Volume, WaitReason::Volume(_))
                | (Self::Address, WaitReason::Address(_))
                | (Self::Rule, WaitReason::Rule { .. })
        )
    }

    fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(_, word)| *word == self).map_or("any", |(name, _)| name)
    }
}

impl Selector {
    /// Returns the selector's name in scenarios.
    pub fn name(self) -> std::borrow::Cow<'static, str> {
        std::borrow::Cow::Borrowed(match self {
            Self::Group(bits) => {
                return Vec::from_iter(Self::members(bits).map(HostId::name)).join("+").into();
            }
            Self::Host(host) => host.name(),
            Self::Primary => "primary",
            Self::Secondary => "secondary",
            Self::SyncTarget => "sync-target",
            Self::Spare => "spare",
            Self::CurrentWitness => "current-witness",
            Self::Others => "others",
            Self::Nodes => "nodes",
            Self::All => "all",
        })
    }
}

impl FromStr for Selector {
    type Err = SyntaxError;
    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        Ok(match text {
            "a" => Self::Host(HostId::A),
            "b" => Self::Host(HostId::B),
            "w" | "witness" => Self::Host(HostId::W),
            "r" | "router" => Self::Host(HostId::R),
            "c" | "client" => Self::Host(HostId::C),
            "primary" => Self::Primary,
            "secondary" => Self::Secondary,
            "sync-target" => Self::SyncTarget,
            "spare" => Self::Spare,
            "current-witness" => Self::CurrentWitness,
            "others" => Self::Others,
            "nodes" => Self::Nodes,
            "all" => Self::All,
            group if group.contains('+') => {
                let add = |bits: u64, name: &str| match name.parse()? {
                    Self::Host(host) => Ok(bits | 1 << host.0),
                    _ => Err(SyntaxError::from("a group lists hosts, not roles")),
                };
                Self::Group(group.split('+').try_fold(0, add)?)
            }
            other => {
                if let Some(node) = farm_node(other) {
                    return Ok(Self::Host(node));
                }
                return Err(SyntaxError::Invalid(format!(
                    "unknown host `{other}`; known: a, b, n3 to n32, w (witness), r (router), \
                     c (client), primary, secondary, sync-target, spare, current-witness, \
                     others, nodes, all"
                )));
            }
        })
    }
}

/// Parses the name of a farm node, `n1` to `n32`.
fn farm_node(text: &str) -> Option<HostId> {
    let number: u8 = text.strip_prefix('n')?.parse().ok()?;
    (1..=crate::net::NODES_MAX).contains(&number).then(|| HostId::node(number - 1))
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::State(who, state, None) => write!(f, "{} {state}", who.name()),
            Self::State(who, state, Some(phase)) => write!(f, "{} {state} {phase}", who.name()),
            Self::FurtherState(module, who, state, phase) => {
                write!(f, "{module} {}", Self::State(*who, *state, *phase))
            }
            Self::PrimaryServes => f.write_str("primary serves"),
            Self::NobodyServes => f.write_str("nobody serves"),
            Self::BothServe => f.write_str("both serve"),
            Self::Runs(who) => write!(f, "{} runs", who.name()),
            Self::Idle(who) => write!(f, "{} idle", who.name()),
            Self::HoldsAddress(who) => write!(f, "{} holds address", who.name()),
            Self::Warns(who) => write!(f, "{} warns", who.name()),
            Self::DoesNotWarn(who) => write!(f, "{} does not warn", who.name()),
            Self::CopiesIdentical => f.write_str("copies identical"),
            Self::InSync => f.write_str("in sync"),
            Self::MembersAgree => f.write_str("members agree"),
            Self::Waits(who, word) => write!(f, "{} waits {}", who.name(), word.name()),
            Self::Refused(who) => write!(f, "{} refused", who.name()),
            Self::WriteRefused(who) => write!(f, "{} write refused", who.name()),
            Self::ServesIfItMay(who) => write!(f, "{} serves if it may", who.name()),
            Self::SharesWhole => f.write_str("shares whole"),
            Self::SharesEven => f.write_str("shares even"),
            Self::Share(who, share) => write!(f, "{} share {share}", who.name()),
            Self::Connected(who) => write!(f, "{} connected", who.name()),
            Self::NeverStopped(who) => write!(f, "{} never stopped", who.name()),
        }
    }
}

impl FromStr for Condition {
    type Err = SyntaxError;
    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        let words: Vec<&str> = text.split_whitespace().collect();
        match words.as_slice() {
            ["primary", "serves"] => return Ok(Self::PrimaryServes),
            ["nobody", "serves"] => return Ok(Self::NobodyServes),
            ["both", "serve"] => return Ok(Self::BothServe),
            ["copies", "identical"] => return Ok(Self::CopiesIdentical),
            ["in", "sync"] => return Ok(Self::InSync),
            ["members", "agree"] => return Ok(Self::MembersAgree),
            ["shares", "whole"] => return Ok(Self::SharesWhole),
            ["shares", "even"] => return Ok(Self::SharesEven),
            _ => {}
        }
        let (who, rest) = words.split_first().ok_or("an empty condition")?;
        if let Ok(module) = who.parse() {
            return match rest.join(" ").parse()? {
                Self::State(who, state, phase) => Ok(Self::FurtherState(module, who, state, phase)),
                _ => Err("a further module has only states, such as `m2 a PRIM Ready`".into()),
            };
        }
        let who: Selector = who.parse()?;
        match rest {
            ["runs"] => Ok(Self::Runs(who)),
            ["idle"] => Ok(Self::Idle(who)),
            ["holds", "address"] => Ok(Self::HoldsAddress(who)),
            ["warns"] => Ok(Self::Warns(who)),
            ["does", "not", "warn"] => Ok(Self::DoesNotWarn(who)),
            ["refused"] => Ok(Self::Refused(who)),
            ["write", "refused"] => Ok(Self::WriteRefused(who)),
            ["serves", "if", "it", "may"] => Ok(Self::ServesIfItMay(who)),
            ["connected"] => Ok(Self::Connected(who)),
            ["share", share] => match share.parse() {
                Ok(share) if share <= 256 => Ok(Self::Share(who, share)),
                _ => Err(SyntaxError::Invalid(format!(
                    "`{share}` is not a valid share; shares are 0 to 256"
                ))),
            },
            ["never", "stopped"] => Ok(Self::NeverStopped(who)),
            ["waits", word] => WaitWord::NAMES
                .iter()
                .find(|(name, _)| name == word)
                .map(|(_, word)| Self::Waits(who, *word))
                .ok_or_else(|| {
                    let names: Vec<&str> = WaitWord::NAMES.iter().map(|(name, _)| *name).collect();
                    SyntaxError::Unknown { what: "reason", word: (*word).to_owned(), known: names }
                }),
            [state] => Ok(Self::State(who, state_named(state)?, None)),
            [state, phase] => Ok(Self::State(who, state_named(state)?, Some(phase_named(phase)?))),
            _ => Err(SyntaxError::Invalid(format!(
                "`{text}` is not a condition; see scenarios/README.md"
            ))),
        }
    }
}

fn state_named(text: &str) -> Result<State, SyntaxError> {
    [State::Stop, State::Wait, State::Alone, State::Prim, State::Second, State::Up]
        .into_iter()
        .find(|state| state.to_string() == text)
        .ok_or_else(|| {
            SyntaxError::Invalid(format!(
                "`{text}` is not a state; states: STOP WAIT ALONE PRIM SECOND UP"
            ))
        })
}

fn phase_named(text: &str) -> Result<Phase, SyntaxError> {
    [Phase::NotReady, Phase::Transient, Phase::Ready]
        .into_iter()
        .find(|phase| phase.to_string() == text)
        .ok_or_else(|| {
            SyntaxError::Invalid(format!(
                "`{text}` is not a colour; colours: NotReady Transient Ready"
            ))
        })
}
