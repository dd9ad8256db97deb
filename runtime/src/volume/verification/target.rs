//! The secondary's half of a verification. A verification compares the two copies of a module's
//! data. The primary asks about one *item* at a time, such as a range of a file. The secondary
//! replies with a description of its own version. It also stores the results that the primary
//! sends.

use std::{
    fmt::Display,
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use havre_core::{
    effect::VolumeEvent,
    replication::{StoreFailure, stream::ToSource},
};
use havre_replication::{
    ReplicationError,
    verify::{CopyDifference, VerifiedItem, VerifyQuestion},
};

use super::{
    VerificationSetup,
    message::{VerificationRecord, VerifyReply, VerifyRequest, decode, encode},
    node::{VerifyingNode, path_of},
    source::START_DELAY,
};
use crate::volume::quarantine::QuarantineRecords;

const REPAIR: &str = "verification-repair";

/// A request that must be answered after all earlier elements of the stream have been applied, and
/// before any later element is applied.
#[derive(Debug)]
pub struct ExactQuestion {
    number: u64,
    pub item: VerifiedItem,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SentDemand {
    Outdated,
    Current,
}

pub struct TargetVerification {
    node: VerifyingNode,
    record: VerificationRecord,
    demand: Option<Duration>,
    /// The demand for a single run.
    owed: Option<Duration>,
    /// Whether the primary knows the demands. `None` until it has shown that it can verify.
    sent_demand: Option<SentDemand>,
    /// The event that waits to be reported to the control loop.
    pub event: Option<VolumeEvent>,
}

impl TargetVerification {
    pub fn new(setup: VerificationSetup) -> Self {
        let (node, record) = VerifyingNode::new(setup);
        let mut verification =
            Self { node, record, demand: None, owed: None, sent_demand: None, event: None };
        verification.publish();
        verification
    }

    /// Sets the interval at which the primary must start runs, in addition to the schedule.
    pub fn demand(&mut self, period: Option<Duration>) {
        if std::mem::replace(&mut self.demand, period) != period {
            self.sent_demand = self.sent_demand.map(|_| SentDemand::Outdated);
        }
    }

    fn publish(&mut self) {
        let report = self.node.report(&self.record);
        self.event = self.node.event(report.differences.len(), None).or(self.event.take());
        self.node.desk.publish(report);
    }

    /// Handles the body of a `StreamElement::Verify`. An exact request (an [`ExactQuestion`]) is
    /// returned for the caller to answer. Fails if the primary has violated the protocol.
    pub fn take(&mut self, body: &[u8]) -> Result<Option<ExactQuestion>, ReplicationError> {
        const MALFORMED: ReplicationError = ReplicationError::Protocol(
            "verification: a path leads out of the replicated directory",
        );
        match decode(body)? {
            VerifyRequest::Describe { number, question: VerifyQuestion { item, is_exact } } => {
                if !item.is_well_formed() {
                    return Err(MALFORMED);
                } else if is_exact {
                    return Ok(Some(ExactQuestion { number, item }));
                }
                self.node.begin_read(number, item);
            }
            VerifyRequest::Results(mut record) => {
                // A run that only this node owes is demanded until the primary has begun it.
                let is_owed = self.record.is_owed
                    && !record.is_owed
                    && self.record.ended_ms == record.ended_ms;
                record.is_owed |= is_owed;
                let owed = std::mem::replace(&mut self.owed, is_owed.then_some(START_DELAY));
                // The primary forgets the demand with each stream, and begins each with results.
                self.sent_demand = match self.demand.or(self.owed).or(owed) {
                    Some(_) => Some(SentDemand::Outdated),
                    None => self.sent_demand.or(Some(SentDemand::Current)),
                };
                if record != self.record {
                    self.node.save(record.clone());
                    self.record = record;
                    self.publish();
                }
            }
            VerifyRequest::Repair(differences) => {
                differences.iter().try_for_each(|it| it.place.check()).map_err(|_| MALFORMED)?;
                let records = QuarantineRecords::at(&self.node.setup.folder);
                self.node.writer.run(move |results| {
                    let noted = records.write(REPAIR, &differences).map_err(StoreFailure::of);
                    // Sending fails if the role has ended in the meantime.
                    let _ = results.send(noted);
                });
            }
        }
        Ok(None)
    }

    /// Reads the item on the caller's thread, and returns the reply.
    pub fn answer_now(&self, ExactQuestion { number, item }: ExactQuestion) -> ToSource {
        let description = self.node.setup.reader.describe(&item);
        ToSource::Verified(encode(&VerifyReply::Described { number, description }))
    }

    /// Returns the next reply that a helper thread has finished, if there is any.
    pub fn next_answer(&mut self) -> Option<ToSource> {
        let reply = match self.node.finished_read() {
            Some((number, description)) => VerifyReply::Described { number, description },
            None if self.sent_demand == Some(SentDemand::Outdated) => {
                self.sent_demand = Some(SentDemand::Current);
                VerifyReply::Demand(self.demand.into_iter().chain(self.owed).min())
            }
            None => VerifyReply::RepairNoted(self.node.writer.result()?),
        };
        Some(ToSource::Verified(encode(&reply)))
    }
}

/// The differences that an administrator has asked to repair. The secondary stores them at once,
/// but begins the repair only at its next resync. By that time its copy is recorded as
/// inconsistent, so a half-repaired copy cannot pass for a good one.
#[derive(Debug)]
pub struct RequestedRepair {
    pub differences: Vec<CopyDifference>,
    /// The name of the quarantine folder for this repair.
    pub folder: String,
}

impl RequestedRepair {
    /// Removes the stored repair request and returns it, so that the repair is attempted only once.
    /// An interrupted repair is not resumed. A new verification follows the resync, and reports any
    /// differences that remain.
    pub fn take(folder: &Path) -> Option<Self> {
        let records = QuarantineRecords::at(folder);
        let differences = records.read(REPAIR).ok()??;
        records.remove(REPAIR).ok()?;
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        Some(Self { differences, folder: format!("verify-{now}") })
    }

    pub fn failure(
        roots: &[PathBuf],
        difference: &CopyDifference,
        why: impl Display,
    ) -> VolumeEvent {
        VolumeEvent::Warning(format!("{} cannot be quarantined: {why}", path_of(roots, difference)))
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, task::Waker};

    use havre_replication::verify::{CopyReader, ItemDescription};

    use super::*;
    use crate::volume::verification::owe_run;

    struct EmptyCopy;

    impl CopyReader for EmptyCopy {
        fn beginning(&self) -> Vec<VerifyQuestion> {
            Vec::new()
        }

        fn describe(&self, _: &VerifiedItem) -> ItemDescription {
            ItemDescription::Absent
        }

        fn size(&self, _: &dyn Fn() -> bool) -> Option<u64> {
            Some(0)
        }
    }

    #[test]
    fn a_run_that_the_secondary_owes_is_demanded_until_it_begins() {
        let folder = tempfile::tempdir().expect("tempdir");
        owe_run(folder.path()).expect("the folder is writable");
        let mut target = TargetVerification::new(VerificationSetup {
            folder: folder.path().to_owned(),
            roots: Vec::new(),
            period: None,
            reader: Arc::new(EmptyCopy),
            waker: Waker::noop().clone(),
        });
        let mut reply_to = |is_owed, ended_ms| {
            let record = VerificationRecord { is_owed, ended_ms, ..Default::default() };
            target.take(&encode(&VerifyRequest::Results(record))).expect("it is well formed");
            target.next_answer()
        };
        let demand = |period| Some(ToSource::Verified(encode(&VerifyReply::Demand(period))));
        assert_eq!(reply_to(false, 0), demand(Some(START_DELAY)));
        assert_eq!(reply_to(false, 0), demand(Some(START_DELAY)));
        assert_eq!(reply_to(true, 0), demand(None));
        assert_eq!(reply_to(false, 1), None);
    }
}
