//! Sends the replies to FUSE requests.

use rustix::io::Errno;

use super::{
    AppliedOperation, ServedFiles,
    abi::{self, ReplyEncoder},
    action::FileAction,
    attributes,
    notices::Notice,
    perform::ActionOutcome,
};

impl ServedFiles {
    /// Sends the reply, which unblocks the application.
    pub fn reply(&mut self, applied: AppliedOperation) {
        let AppliedOperation { operation, outcome, effect } = applied;
        let outcome = match outcome {
            Ok(ActionOutcome::Partly(error)) => Err(error),
            other => other,
        };
        self.expire_refused_bytes(&operation, &outcome);
        self.out.clear();
        let mut new_entry = None;
        if let (Some(unique), Ok(ActionOutcome::Count(written, _))) = (operation.unique, &outcome)
            && let Some(stale) = self.stale_content(&operation.action, *written)
        {
            self.notices.send(Notice::AnswerWrite { unique, written: *written as u32, stale });
            return self.recycle(operation.buffer);
        }
        if let Err(error) = outcome
            && self.expire_after_failure(&operation, effect, error)
        {
            return self.recycle(operation.buffer);
        }
        let result = outcome.map(|outcome| match outcome {
            ActionOutcome::Done | ActionOutcome::Partly(_) => {}
            ActionOutcome::Entry(node, about) | ActionOutcome::Opened(node, about) => {
                new_entry = Some(node);
                self.put_entry(node, about);
                if matches!(operation.action, FileAction::Temporary { .. }) {
                    self.out.put64(0);
                    self.out.put32(abi::FOPEN_KEEP_CACHE);
                    self.out.put32(0);
                }
            }
            ActionOutcome::Attributes(node, about) => {
                attributes::put_answer(&mut self.out, &self.tree.as_reported(node, about));
            }
            ActionOutcome::Count(count, wide) => {
                if wide {
                    self.out.put64(count);
                } else {
                    self.out.put32(count as u32);
                    self.out.put32(0);
                }
            }
        });
        if let Some(unique) = operation.unique {
            let delivered = self.answer(unique, result);
            if let (false, Some(node)) = (delivered, new_entry) {
                self.forget(node, 1);
            }
            if let Err(error) = self.tree.end_exchange(unique) {
                tracing::error!(%error, "the node table's memory cannot be written");
            }
        }
        self.recycle(operation.buffer);
    }

    /// Sends a reply that contains an error, or the bytes of the last read, or else `self.out`.
    /// Returns `false` if the reply was not delivered.
    pub(super) fn answer(&mut self, unique: u64, result: Result<(), Errno>) -> bool {
        let read = self.data_len.take();
        let sent = match (result, read) {
            (Err(error), _) => self.device.reply(unique, Some(error), &[]),
            (Ok(()), Some(len)) => self.device.reply(unique, None, &self.data[..len]),
            (Ok(()), None) => self.device.reply(unique, None, &self.out),
        };
        match sent {
            Ok(()) => true,
            // The request is no longer waiting, because the mount is being removed.
            Err(Errno::NOENT | Errno::NODEV | Errno::CONNABORTED) => false,
            Err(error) => {
                tracing::error!(%error, "writing /dev/fuse failed");
                false
            }
        }
    }
}
