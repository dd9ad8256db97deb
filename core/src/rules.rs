//! Failover rules: from states of resources to an action. The language is SafeKit's language 1.
//!
//! ```text
//! label: if (ping.? == down && !(remote.ping.gw == up)) then wait();
//! ```
//! `?` means any resource of the class, `*` all of them. Comparing a resource whose checker is at
//! work and has not reported yet is *undecided*: such a rule does not fire, and a module does not
//! leave WAIT while a wait rule is undecided. A resource whose checker does not run matches
//! nothing but `init`.

mod bind;
mod lexer;
mod lua;
mod parser;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::resource::{ResourceName, ResourceSide, ResourceState};

pub use bind::{BoundRules, Evaluation, RuleOutcome, UndecidedRule, evaluate};
pub use parser::{PlacedRule, parse, parse_with_places};

/// Most rules of one configuration.
pub const RULES_MAX: usize = 4096;

/// A fault in the text of rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleError {
    /// Line, from 1.
    pub line: u32,
    /// Column, from 1.
    pub column: u32,
    /// What is wrong.
    pub message: String,
    /// What to write instead.
    pub remedy: String,
}

impl fmt::Display for RuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {} ({})", self.line, self.column, self.message, self.remedy)
    }
}

/// What a rule does to the module, strongest first: the derived order decides between rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RuleAction {
    Stop,
    Wait,
    StopStart,
    Swap,
    Restart,
    /// Lets a module go on that an earlier rule made wait.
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

/// Which resources of a class are meant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResourceSelection {
    /// The one of that name.
    One(String),
    /// `?`: at least one.
    Any,
    /// `*`: all of them; never true for a class without resources.
    All,
}

/// A resource, or several, on one side.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceReference {
    pub side: ResourceSide,
    pub class: String,
    pub pick: ResourceSelection,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleCondition {
    /// `reference == state`, or `!=`.
    Compare {
        reference: ResourceReference,
        /// `==` rather than `!=`.
        equal: bool,
        state: ResourceState,
    },
    /// `cluster() == state`: whether the other node is heard on any network.
    Cluster {
        /// `==` rather than `!=`.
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
    /// Calls `visit` with each reference in it.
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
    /// `label: if (class.id == down) then action();`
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
