//! Runs the verification of a module's two copies (`havre verify`), for both directories and block
//! volumes.
//!
//! ```text
//!   API -- desk --> source: walk, schedule, pace -- stream --> target: reads, keeps the results
//! ```
//! `havre_replication::verify` decides what is compared and what counts as a difference. Both nodes
//! store the results in the record `verification` in `STATE/volume/AM` (`AM` is the module's name),
//! so that the results survive a switchover. The record `verification-repair` lists the differences
//! that the secondary's next resync repairs.

mod client;
mod desk;
mod message;
mod node;
mod report;
mod source;
mod target;

pub use self::{
    desk::{VerifyCommand, give_command, report_of},
    node::{VerificationSetup, known_results, owe_run},
    report::{ReportedDifference, VerificationActivity, VerificationReport},
    source::{SourceVerification, VerificationStep},
    target::{ExactQuestion, RequestedRepair, TargetVerification},
};
