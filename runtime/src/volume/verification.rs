//! Runs the verification of a module's copies, for directories and block volumes alike.
//!
//! ```text
//!   API -- desk --> source: walk, schedule, pace -- stream --> target: reads, keeps the results
//! ```
//! What is asked and what counts as a difference is decided in `havre_replication::verify`. Both
//! nodes keep the results in the record `verification` in `STATE/volume/AM`, so that they outlast a
//! switchover. The record `verification-repair` holds what the secondary's next resync repairs.

mod client;
mod desk;
mod message;
mod node;
mod report;
mod source;
mod target;

pub use self::{
    desk::{VerifyCommand, give_command, report_of},
    node::{VerificationSetup, known_results},
    report::{ReportedDifference, VerificationActivity, VerificationReport},
    source::{SourceVerification, VerificationStep},
    target::{ExactQuestion, RequestedRepair, TargetVerification},
};
