//! What the API tells of a module's verification.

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
    /// The schedule has started the run, and it rests most of the time.
    RunningSlowly,
    /// The run goes on when the secondary is in sync again.
    Paused,
    /// The secondary is being repaired. A run follows.
    Repairing,
}

/// The present or the last run, as one node knows it. Only the primary knows the activity.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerificationReport {
    pub is_primary: bool,
    pub activity: VerificationActivity,
    pub bytes_done: u64,
    /// `None` until the files are counted.
    pub bytes_total: Option<u64>,
    /// Files and directories that were compared.
    pub entries_done: u64,
    /// Names whose hard links were not compared, because too many files have several.
    pub unchecked_links: u64,
    /// When a run last reached its end, in milliseconds since 1970.
    pub completed_ms: Option<u64>,
    /// They are listed until a whole run no longer finds them.
    pub differences: Vec<ReportedDifference>,
    /// The run ended at the limit of differences, so there may be more.
    pub is_cut_short: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReportedDifference {
    /// The file, or the image of a virtual disk.
    pub path: String,
    pub kind: DifferenceKind,
    /// The start of a block of 64 KiB that differs.
    pub offset: Option<u64>,
}
