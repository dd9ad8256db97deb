//! Failover rules map the states of resources to an action. A resource, such as `ping.gw`, is
//! something whose state a checker reports. The part of its name before the dot is its *class*. The
//! rules are written in SafeKit's original rule syntax, which is called *language 1* to distinguish
//! it from SafeKit's Lua rules.
//!
//! ```text
//! label: if (ping.? == down && !(remote.ping.gw == up)) then wait();
//! ```
//! `?` means any resource of the class, and `*` means all of them.
//!
//! If a resource's checker is running but has not reported yet, a comparison with that resource is
//! *undecided*. An undecided rule does not fire, and a module does not leave WAIT while a wait rule
//! is undecided. If a resource's checker is not running, the resource matches only the state
//! `init`.

mod bind;
mod lexer;
mod lua;
mod parser;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::resource::{ResourceName, ResourceSide, ResourceState};

pub use bind::{BoundRules, Evaluation, RuleOutcome, UndecidedRule, evaluate};
pub use parser::{PlacedRule, parse, parse_with_places};

/// The maximum number of rules in one configuration.
pub const RULES_MAX: usize = 4096;

/// An error in the text of the rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleError {
    /// The line number, starting at 1.
    pub line: u32,
    /// The column number, starting at 1.
    pub column: u32,
    /// A description of the error.
    pub message: String,
    /// Advice on what to write instead.
    pub remedy: String,
}

impl fmt::Display for RuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {} ({})", self.line, self.column, self.message, self.remedy)
    }
}

/// The action that a rule requests. The variants are listed strongest first, and the derived `Ord`
/// decides which action wins when several rules fire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RuleAction {
    Stop,
    Wait,
    StopStart,
    Swap,
    Restart,
    /// Lets a module continue after a wait rule has put it into WAIT.
    Wakeup,
}

impl RuleAction {
    pub const fn word(self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::Wait => "wait",
            Self::StopStart => "stopstart",
            Self::Swap => "swap",
            Self::Restart => "restart",
            Self::Wakeup => "wakeup",
        }
    }
}

impl fmt::Display for RuleAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

/// Selects resources within a class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResourceSelection {
    /// The resource with this ID.
    One(String),
    /// `?`: the comparison must hold for at least one resource of the class.
    Any,
    /// `*`: the comparison must hold for all resources of the class. It is false for an empty
    /// class.
    All,
}

/// A reference to one or more resources on this node or on the peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceReference {
    pub side: ResourceSide,
    pub class: String,
    pub pick: ResourceSelection,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleCondition {
    /// `reference == state` or `reference != state`.
    Compare {
        reference: ResourceReference,
        /// `true` for `==`, and `false` for `!=`.
        equal: bool,
        state: ResourceState,
    },
    /// `cluster() == state`. The state of `cluster()` is `up` while heartbeats from the peer arrive
    /// on any network.
    Cluster {
        /// `true` for `==`, and `false` for `!=`.
        equal: bool,
        state: ResourceState,
    },
    /// `!`
    Not(Box<RuleCondition>),
    /// `&&`
    And(Vec<RuleCondition>),
    /// `||`
    Or(Vec<RuleCondition>),
}

impl RuleCondition {
    /// Calls `visit` for each resource reference in this condition.
    pub fn references(&self, visit: &mut dyn FnMut(&ResourceReference)) {
        match self {
            Self::Compare { reference, .. } => visit(reference),
            Self::Cluster { .. } => {}
            Self::Not(inner) => inner.references(visit),
            Self::And(parts) | Self::Or(parts) => {
                parts.iter().for_each(|part| part.references(visit));
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleEffect {
    Act(RuleAction),
    Assign(ResourceName, ResourceState),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverRule {
    pub label: String,
    pub when: RuleCondition,
    pub then: RuleEffect,
}

impl FailoverRule {
    /// Creates the rule `label: if (class.id == down) then action();`.
    pub fn down(label: &str, class: &str, pick: ResourceSelection, action: RuleAction) -> Self {
        let reference =
            ResourceReference { side: ResourceSide::Local, class: class.to_owned(), pick };
        let when = RuleCondition::Compare { reference, equal: true, state: ResourceState::Down };
        Self { label: label.to_owned(), when, then: RuleEffect::Act(action) }
    }
}

impl fmt::Display for ResourceReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = if self.side == ResourceSide::Remote { "remote." } else { "" };
        let id = match &self.pick {
            ResourceSelection::One(id) => id,
            ResourceSelection::Any => "?",
            ResourceSelection::All => "*",
        };
        write!(f, "{side}{}.{id}", self.class)
    }
}

impl fmt::Display for RuleCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operator = |equal: &bool| if *equal { "==" } else { "!=" };
        let joined = |f: &mut fmt::Formatter<'_>, parts: &[RuleCondition], word| {
            for (number, part) in parts.iter().enumerate() {
                if number > 0 {
                    write!(f, " {word} ")?;
                }
                match part {
                    Self::And(_) | Self::Or(_) => write!(f, "({part})")?,
                    _ => write!(f, "{part}")?,
                }
            }
            Ok(())
        };
        match self {
            Self::Compare { reference, equal, state } => {
                write!(f, "{reference} {} {state}", operator(equal))
            }
            Self::Cluster { equal, state } => write!(f, "cluster() {} {state}", operator(equal)),
            Self::Not(inner) => write!(f, "!({inner})"),
            Self::And(parts) => joined(f, parts, "&&"),
            Self::Or(parts) => joined(f, parts, "||"),
        }
    }
}

impl fmt::Display for FailoverRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: if ({}) then ", self.label, self.when)?;
        match &self.then {
            RuleEffect::Act(action) => write!(f, "{action}();"),
            RuleEffect::Assign(name, state) => write!(f, "{name} = {state};"),
        }
    }
}

#[cfg(test)]
mod tests;
