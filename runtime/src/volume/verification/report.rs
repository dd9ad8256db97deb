//! The report that the API gives about a module's verification.

use havre_core::replication::item::DifferenceKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VerificationActivity {
    #[default]
    Idle,
    /// An administrator has started the run, and it reads at full speed.
    Running,
    /// The schedule has started the run, and it pauses most of the time to limit the load.
    RunningSlowly,
    /// The run continues when the secondary is in sync again.
    Paused,
    /// The secondary is being repaired. A verification run follows the repair.
    Repairing,
}

/// The state of the current or last verification run on one node. Only the primary knows the
/// activity.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerificationReport {
    pub is_primary: bool,
    pub activity: VerificationActivity,
    pub bytes_done: u64,
    /// The total number of bytes to compare. It is absent until the files have been counted.
    pub bytes_total: Option<u64>,
    /// The number of files and directories that have been compared.
    pub entries_done: u64,
    /// A run tracks only a limited number of hard-linked files. This is the number of file names
    /// whose links it therefore did not compare.
    pub unchecked_links: u64,
    /// When a run last completed, in milliseconds since 1970.
    pub completed_ms: Option<u64>,
    /// The known differences. A difference is listed until a complete run no longer finds it.
    pub differences: Vec<ReportedDifference>,
    /// Whether the run ended because it reached the limit on differences. If so, there may be more
    /// differences.
    pub is_cut_short: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReportedDifference {
    /// The path of the file, or of the virtual disk's image.
    pub path: String,
    pub kind: DifferenceKind,
    /// The offset of a 64 KiB block that differs.
    pub offset: Option<u64>,
}
