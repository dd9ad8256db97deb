//! The messages with which the members agree on a membership change, and report its progress.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::layout::{ClusterLayout, LayoutId};

/// How far a member has come with a committed layout.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum LayoutStage {
    /// The member has not stored the layout yet.
    Unknown,
    /// The layout is durable on the member, which will apply it even after a restart.
    Stored,
    /// Each affected module on the member is stopped, or is primary without a secondary.
    Parted,
    /// The member works with the layout.
    Applied,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReconfigurationMessage {
    /// Asks whether the receiver could apply `layout`, which was derived from the layout `base`.
    Propose { base: LayoutId, layout: Box<ClusterLayout> },
    /// The reply to a proposal. `objection` gives the reason for a refusal, and the remedy.
    Vote { id: LayoutId, objection: Option<String> },
    /// The sender's newest committed layout, and the sender's progress with it.
    Report {
        id: LayoutId,
        stage: LayoutStage,
        /// The layout itself, unless the receiver is known to have it.
        layout: Option<Box<ClusterLayout>>,
        wants_reply: bool,
    },
}

impl ReconfigurationMessage {
    /// Returns whether a witness that moves must get this message only at its new address, so that
    /// its reply shows that it can be reached there. Only the first proposal goes to both.
    pub fn skips_old_witness_address(&self) -> bool {
        !matches!(self, Self::Propose { base, layout } if layout.id().revision == base.revision + 1)
    }
}
