//! Handles failed operations, which may have changed the backing directory all the same.

use havre_core::replication::source::ApplyOutcome;
use havre_replication::files::outcome::{CallError, CallProgress, of_failed_call};
use havre_runtime::system::storage::is_disk_failure;
use rustix::io::Errno;

use super::{
    AppliedOperation, Operation, ServedFiles, action::FileAction, notices::Notice,
    perform::ActionOutcome,
};

fn kind_of(error: Errno) -> CallError {
    match error {
        Errno::NOSPC | Errno::DQUOT => CallError::NoRoom,
        Errno::NOENT
        | Errno::EXIST
        | Errno::NOTEMPTY
        | Errno::NOTDIR
        | Errno::ISDIR
        | Errno::NAMETOOLONG
        | Errno::ILSEQ
        | Errno::LOOP
        | Errno::XDEV
        | Errno::MLINK
        | Errno::PERM
        | Errno::ACCESS
        | Errno::ROFS
        | Errno::BUSY
        | Errno::TXTBSY
        | Errno::BADF
        | Errno::STALE
        | Errno::INVAL
        | Errno::OPNOTSUPP
        | Errno::NOSYS
        | Errno::FBIG
        | Errno::OVERFLOW
        | Errno::NODATA
        | Errno::RANGE
        | Errno::TOOBIG => CallError::Rejected,
        _ if is_disk_failure(&error.into()) => CallError::DiskBroken,
        _ => CallError::Other,
    }
}

impl Operation {
    /// Returns what the operation counts as. If it has failed, no change remains to be sent.
    pub(super) fn conclude(&mut self, error: Option<Errno>) -> ApplyOutcome {
        let Some(error) = error else { return ApplyOutcome::Changed };
        of_failed_call(&std::mem::take(&mut self.changes), self.progress, kind_of(error))
    }
}

impl AppliedOperation {
    /// Returns the effect of a write that has repeated a failed direct write of `len` bytes. The
    /// direct write may have changed more bytes than its repetition.
    pub fn effect_after_failed_write(&self, len: usize) -> ApplyOutcome {
        let error = match self.outcome {
            Err(error) | Ok(ActionOutcome::Partly(error)) => kind_of(error),
            Ok(_) if self.payload().len() < len => CallError::Other,
            Ok(_) => return ApplyOutcome::Changed,
        };
        of_failed_call(self.changes(), CallProgress::Changed, error)
    }
}

impl ServedFiles {
    /// Undoes the side effects of a failed write or `fallocate`, of which neither the kernel's FUSE
    /// cache nor the peer knows. Such a call removes the file's capabilities before it fails, and
    /// ext4 may leave the file longer than its former `size`.
    pub(super) fn undo_failed_call(
        &mut self,
        operation: &mut Operation,
        node: u64,
        size: Option<u64>,
    ) -> Result<(), Errno> {
        operation.progress = CallProgress::Changed;
        if let Some(size) = size
            && self.tree.stat_untimed(node)?.stx_size != size
        {
            rustix::fs::ftruncate(&*self.tree.handle(node)?, size)?;
        }
        self.tree.restore_capability(node)?;
        operation.progress = CallProgress::Failed;
        Ok(())
    }

    /// Drops the part of a buffered `write` that was not written. The kernel has already copied it
    /// into its cache. The reply cannot wait for this, because the writer may hold a page's lock.
    pub(super) fn expire_refused_bytes(
        &mut self,
        operation: &Operation,
        outcome: &Result<ActionOutcome, Errno>,
    ) {
        let written = if let Ok(ActionOutcome::Count(count, _)) = outcome { *count } else { 0 };
        if let FileAction::Write { node, cached: false, direct: false, .. } = operation.action
            && let Some(range) = operation.range.as_ref().filter(|it| it.start + written < it.end)
        {
            self.notices.send(Notice::Refused { stale: (node, range.start + written..range.end) });
        }
    }

    /// Makes the kernel drop cached data that may differ from the backing file after a failure.
    /// Returns `true` if the reply is taken care of too.
    pub(super) fn expire_after_failure(
        &mut self,
        operation: &Operation,
        effect: ApplyOutcome,
        error: Errno,
    ) -> bool {
        match (&operation.action, operation.range.clone(), operation.unique) {
            // These data are kept, and will be written again.
            (FileAction::Write { cached: true, .. }, _, unique)
                if unique.is_none() || matches!(kind_of(error), CallError::NoRoom) => {}
            (FileAction::Write { node, cached: true, .. }, Some(bytes), _) => {
                self.notices.send(Notice::Refused { stale: (*node, bytes) })
            }
            _ if effect != ApplyOutcome::Unsure => {}
            (
                FileAction::Allocate { stretch, .. } | FileAction::CopyRange { to: stretch, .. },
                Some(bytes),
                Some(unique),
            ) => {
                let stale = (stretch.node, bytes);
                self.notices.send(Notice::AnswerFailure { unique, error, stale });
                return true;
            }
            // These replies cannot wait, because the kernel blocks write-back or holds pages until
            // they arrive.
            (FileAction::SetAttributes { node, .. } | FileAction::Write { node, .. }, ..) => {
                self.notices.send(Notice::Outdated { node: *node })
            }
            (action, ..) => self.outdate_entries(&action.entries()),
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use havre_core::{config::module::WriteMode, replication::record::FileId};
    use havre_harness::need;

    use super::*;
    use crate::{
        fuse::{self, FuseSession, Interceptor, MountOptions},
        storage::volume::testkit::until,
    };

    /// Executes each operation, and then reports that it has failed.
    struct LateFailure;

    impl Interceptor for LateFailure {
        fn submit(&mut self, files: &mut ServedFiles, mut operation: Operation) {
            files.perform(&mut operation).expect("the call itself succeeds");
            let applied = files.finish(operation, Err(Errno::NOMEM));
            files.reply(applied);
        }

        fn closed(&mut self, _: FileId) {}
    }

    #[test]
    fn the_mount_shows_the_names_that_a_failed_call_has_changed() {
        need::root();
        let directory = tempfile::tempdir().expect("tempdir");
        let [old, new] = ["old", "new"].map(|name| directory.path().join(name));
        fs::write(&old, "").expect("write");
        let options = MountOptions::new(0, WriteMode::Back);
        let mut session = FuseSession::mount(directory.path(), options).expect("mount");
        let application = std::thread::spawn(move || {
            assert!(old.exists() && !new.exists());
            fs::rename(&old, &new).expect_err("the call fails");
            until("the new name", || new.exists() && !old.exists());
        });
        while !application.is_finished() {
            session.turn(&mut LateFailure);
        }
        fuse::unmount(directory.path()).expect("unmount");
        application.join().expect("the cache is not stale");
    }
}
