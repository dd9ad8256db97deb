//! Decides what a failed call of the application counts as. It may have changed something, unless
//! the contrary is proved.

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        record::{AllocateMode, ReplicatedChange},
        source::ApplyOutcome,
    },
};

/// How far an operation has come on the backing file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum CallProgress {
    /// No call that changes anything was made, or its effect was undone.
    #[default]
    Untouched,
    /// The first such call has failed. A write has reported no bytes, a reservation has left the
    /// length as it was, and the front end replicates any new modification time by itself.
    Failed,
    /// Something has changed.
    Changed,
}

impl CallProgress {
    /// Notes the result of a call that changes the backing file system, and returns it.
    pub fn note<T, E>(&mut self, result: Result<T, E>) -> Result<T, E> {
        *self = (*self).max(if result.is_ok() { Self::Changed } else { Self::Failed });
        result
    }
}

/// The kind of error that a call has returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallError {
    /// The file system checks this before it begins: names, rights, limits and support.
    Rejected,
    /// Space or quota has run out, which can happen at any point of a call.
    NoRoom,
    DiskBroken,
    Other,
}

/// Returns what a failed operation counts as. `changes` are the changes that it asked for.
pub fn of_failed_call(
    changes: &[ReplicatedChange],
    progress: CallProgress,
    error: CallError,
) -> ApplyOutcome {
    let is_gradual = match changes.first() {
        Some(ReplicatedChange::Allocate { mode, .. }) => {
            !matches!(mode, AllocateMode::Reserve | AllocateMode::ReserveKeepSize)
        }
        Some(ReplicatedChange::Truncate { .. } | ReplicatedChange::CopyRange { .. }) => true,
        _ => false,
    };
    match (progress, error) {
        _ if mutant::active(Mutant::FileFailureChangesNothing) => ApplyOutcome::Refused,
        (CallProgress::Untouched, _) | (CallProgress::Failed, CallError::Rejected) => {
            ApplyOutcome::Refused
        }
        (CallProgress::Failed, CallError::NoRoom) if !is_gradual => ApplyOutcome::Refused,
        // A resync would outdate the secondary just when it has the only sound copy.
        (_, CallError::DiskBroken) => ApplyOutcome::DiskFailed,
        _ => ApplyOutcome::Unsure,
    }
}

#[cfg(test)]
mod tests {
    use havre_core::replication::record::{FileId, Location};

    use super::*;

    #[test]
    fn a_failed_call_is_refused_only_if_it_provably_changed_nothing() {
        use {
            ApplyOutcome::*,
            CallError::*,
            CallProgress::{Changed, Failed, Untouched},
        };
        let allocate = |mode| ReplicatedChange::Allocate { id: FileId(1), mode, offset: 0, len: 9 };
        let [zero, reserve] = [AllocateMode::ZeroRange, AllocateMode::Reserve].map(allocate);
        let unlink = ReplicatedChange::Unlink { location: Location::new(0, "f") };
        for (change, progress, error, expected) in [
            (&zero, Failed, NoRoom, Unsure),
            (&zero, Failed, Rejected, Refused),
            (&zero, Untouched, Other, Refused),
            (&reserve, Failed, NoRoom, Refused),
            (&unlink, Failed, NoRoom, Refused),
            (&unlink, Failed, Other, Unsure),
            (&unlink, Failed, DiskBroken, DiskFailed),
            (&unlink, Changed, Rejected, Unsure),
        ] {
            let outcome = of_failed_call(std::slice::from_ref(change), progress, error);
            assert_eq!(outcome, expected, "{change:?}, {progress:?}, {error:?}");
        }
    }
}
