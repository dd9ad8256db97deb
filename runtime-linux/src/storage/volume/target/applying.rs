//! Applies the elements of the stream to the target's copy.
//!
//! A large write goes to the [`DirectWriter`], and counts as applied at once, like a write into the
//! page cache. Only other writes may overtake it, and a sync waits for it.
//!
//! [`DirectWriter`]: crate::storage::volume::direct::DirectWriter

use std::{ops::Range, os::fd::AsFd as _, sync::Arc};

use bytes::BytesMut;
use havre_core::replication::{
    StoreFailure, record::FileId, stream::StreamElement, target::TargetInput,
};
use havre_replication::{
    driver::TargetDriver as _,
    files::{bindings::root_of, target::ElementFailure},
    fs::Handle,
};

use super::{TargetDataPath, WaitingElement};
use crate::storage::volume::{
    direct::{DirectOutcome, OwnedWrite},
    fs::descriptor,
    offline_changes::KnownCopyState,
    usable,
};

/// A write whose data is still in the buffer that received it.
pub(super) struct ReceivedWrite {
    id: FileId,
    file: Handle,
    offset: u64,
    input: Arc<BytesMut>,
    payload: Range<usize>,
}

// SAFETY: the buffer is on the heap, and cannot be changed while it is shared.
unsafe impl OwnedWrite for ReceivedWrite {
    fn bytes(&self) -> &[u8] {
        &self.input[self.payload.clone()]
    }
}

impl TargetDataPath {
    /// Applies the waiting elements. `saved` is the result of making their dirty regions durable.
    pub(super) fn apply_due(&mut self, input: &Arc<BytesMut>, saved: Result<(), StoreFailure>) {
        while let Some(waiting) = self.waiting.pop_front() {
            let result = saved.clone().and_then(|()| self.apply_element(&waiting, input));
            self.input(TargetInput::Applied { seq: waiting.seq, result });
        }
        if let Err(error) = saved {
            self.feed(TargetInput::Spoiled { error: error.to_string() });
        }
    }

    fn apply_element(
        &mut self,
        WaitingElement { element, payload, .. }: &WaitingElement,
        input: &Arc<BytesMut>,
    ) -> Result<(), StoreFailure> {
        let bytes = input.get(payload.clone()).unwrap_or_default();
        if *element == StreamElement::SyncPoint {
            return Ok(());
        }
        let write = self.files.plain_write(element);
        let admission = match &write {
            Some((id, file, offset)) => {
                if let Some(time) = self.last_writes.get_mut(usize::from(root_of(*id))) {
                    *time = Some(KnownCopyState::present());
                }
                self.direct.admit(descriptor(&**file).as_fd(), *offset, bytes)
            }
            None => {
                self.direct.wait_for_all();
                None
            }
        };
        self.take_direct_writes();
        self.lost_write.clone().map_or(Ok(()), Err)?;
        let Some((admission, (id, file, offset))) = admission.zip(write) else {
            return self.carry_out(element, bytes);
        };
        let (input, payload) = (Arc::clone(input), payload.clone());
        self.direct.queue(admission, ReceivedWrite { id, file, offset, input, payload });
        Ok(())
    }

    /// Handles the direct writes that have ended, and returns whether there were any. The caller
    /// must call `run` afterwards, unless `run` is already executing.
    pub(super) fn take_direct_writes(&mut self) -> bool {
        let mut is_active = false;
        while let Some((write, outcome)) = self.direct.finished() {
            is_active = true;
            if outcome != DirectOutcome::Written
                && let Err(error) = write.file.write_at(write.bytes(), write.offset)
            {
                let text = format!("Write at offset {}: {error}", write.offset);
                let (cause, place) = (Some(error), self.files.applier.name_of(write.id));
                let error = self.describe_failure(ElementFailure { text, cause, place });
                self.lost_write = Some(StoreFailure(error.clone()));
                self.feed(TargetInput::Spoiled { error });
            }
            self.spare_inputs.extend(Arc::into_inner(write.input));
        }
        is_active
    }

    fn carry_out(&mut self, element: &StreamElement, payload: &[u8]) -> Result<(), StoreFailure> {
        let answer = match element {
            StreamElement::Verify(body) => self
                .verification
                .take(body)
                .map_err(StoreFailure::of)?
                .map(|question| self.verification.answer_now(question)),
            _ => {
                let is_step = matches!(element, StreamElement::Item { .. });
                is_step
                    .then(|| self.quarantine.refusal())
                    .flatten()
                    .map(StoreFailure)
                    .map_or(Ok(()), Err)?;
                let done = self.files.carry_out(element, payload);
                done.map_err(|failure| StoreFailure(self.describe_failure(failure)))?
            }
        };
        answer.iter().for_each(|answer| self.peer.send(answer));
        Ok(())
    }

    fn describe_failure(
        &mut self,
        ElementFailure { text, cause, place }: ElementFailure,
    ) -> String {
        let Some(error) = cause else { return text };
        let question = self.ask_for_room(&error);
        question.unwrap_or_else(|| usable::describe_disk_error(&self.settings, &error, place, text))
    }
}
