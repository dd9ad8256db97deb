//! The steps of a plan that concern the cluster's members, and their syntax in scenarios.

use std::{fmt, str::FromStr};

use super::Selector;
use crate::syntax::SyntaxError;

/// What happens on the selected machine. Most variants are subcommands of `havre cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembersStep {
    AddNode,
    /// The new machine gets the address of the old one.
    ReplaceNode(Selector),
    /// The new machine gets another address.
    ReplaceElsewhere(Selector),
    RemoveNode(Selector),
    /// Places the first module on two nodes.
    Place(Selector, Selector),
    SetWitness,
    RemoveWitness,
    /// A node or the witness gets a new address, and keeps the old one during the change.
    SetAddress(Selector),
    /// The witness gets a new address, and has already lost the old one.
    MoveWitness,
    /// A copy of the witness's machine starts at a new address, which the witness then gets.
    CopyWitness,
    /// A node gets a new address, and has already lost the old one.
    MoveNode(Selector),
    /// The machine dies for good, if the cluster is meant to survive that.
    Destroy,
    /// An impatient administrator runs `prim --force`, if the node is idle and has lost its peer.
    Insist,
}

impl fmt::Display for MembersStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddNode => f.write_str("add-node"),
            Self::ReplaceNode(who) => write!(f, "replace-node {}", who.name()),
            Self::ReplaceElsewhere(who) => write!(f, "replace-node {} elsewhere", who.name()),
            Self::RemoveNode(who) => write!(f, "remove-node {}", who.name()),
            Self::Place(one, other) => write!(f, "place {} {}", one.name(), other.name()),
            Self::SetWitness => f.write_str("set-witness"),
            Self::RemoveWitness => f.write_str("remove-witness"),
            Self::SetAddress(who) => write!(f, "set-address {}", who.name()),
            Self::CopyWitness => f.write_str("copy-witness"),
            Self::MoveNode(who) => write!(f, "move-node {}", who.name()),
            Self::MoveWitness => f.write_str("move-witness"),
            Self::Destroy => f.write_str("destroy"),
            Self::Insist => f.write_str("insist"),
        }
    }
}

impl FromStr for MembersStep {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        Ok(match Vec::from_iter(text.split_whitespace())[..] {
            ["add-node"] => Self::AddNode,
            ["replace-node", who] => Self::ReplaceNode(who.parse()?),
            ["replace-node", who, "elsewhere"] => Self::ReplaceElsewhere(who.parse()?),
            ["remove-node", who] => Self::RemoveNode(who.parse()?),
            ["place", one, other] => Self::Place(one.parse()?, other.parse()?),
            ["set-witness"] => Self::SetWitness,
            ["remove-witness"] => Self::RemoveWitness,
            ["set-address", who] => Self::SetAddress(who.parse()?),
            ["copy-witness"] => Self::CopyWitness,
            ["move-node", who] => Self::MoveNode(who.parse()?),
            ["move-witness"] => Self::MoveWitness,
            ["destroy"] => Self::Destroy,
            ["insist"] => Self::Insist,
            _ => {
                return Err(SyntaxError::Invalid(format!(
                    "unknown membership step `{text}`; known: add-node, replace-node WHO \
                     [elsewhere], remove-node WHO, place WHO WHO, set-witness, remove-witness, \
                     set-address WHO, move-node WHO, move-witness, copy-witness, destroy, insist"
                )));
            }
        })
    }
}
