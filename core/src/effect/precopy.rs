//! The requests of a *pre-copy*, which fills a mirror's next secondary while the present secondary
//! stays in sync.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::NodeId;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrecopyRequest {
    /// On a source: begin or continue the pre-copy to this node, and report its progress. A
    /// pre-copy that is not continued expires.
    Continue { node: NodeId, certificate_name: String },
    /// On a source: forget the pre-copy.
    Cancel,
    /// On the next secondary: the local data come from a pre-copy. The first resync then neither
    /// quarantines them nor asks to compare everything, although the source still may.
    Trust,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PrecopyProgress {
    /// `bytes` have been compared or copied in this pass.
    Copying { pass: u32, bytes: u64 },
    /// Further passes would not shorten the final resync.
    Ready,
}
