//! Tracks operations that have been submitted but not applied, and holds back the requests that
//! must not overtake them.

use std::ops::Range;

use super::{
    FuseSession,
    abi::{IN_HEADER_BYTES, RequestHeader, RequestReader, op},
};

use super::intercept::Operation;

#[derive(Debug)]
struct UnappliedEntry {
    ticket: u64,
    /// The file and byte range that will change.
    data: Option<(u64, Range<u64>)>,
    moves_names: bool,
}

/// The operations that an interceptor holds.
#[derive(Debug, Default)]
pub(super) struct UnappliedOperations {
    entries: Vec<UnappliedEntry>,
}

impl UnappliedOperations {
    pub(super) fn add(&mut self, operation: &Operation) {
        let data = match (&operation.file, &operation.range) {
            (Some(file), Some(range)) => Some((file.inode, range.clone())),
            _ => None,
        };
        let moves_names = operation.action.moves_names();
        self.entries.push(UnappliedEntry { ticket: operation.ticket, data, moves_names });
    }

    pub(super) fn remove(&mut self, ticket: u64) {
        if let Some(at) = self.entries.iter().position(|entry| entry.ticket == ticket) {
            self.entries.swap_remove(at);
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether any of the operations changes the paths of other files.
    pub(super) fn moves_names(&self) -> bool {
        self.entries.iter().any(|entry| entry.moves_names)
    }

    /// Returns whether any of the operations changes bytes of the file within `range`.
    pub(super) fn touches(&self, inode: u64, range: Range<u64>) -> bool {
        self.entries.iter().filter_map(|entry| entry.data.as_ref()).any(|(file, changed)| {
            *file == inode && changed.start < range.end && range.start < changed.end
        })
    }
}

impl FuseSession {
    /// Returns whether a request must wait for operations that have not been applied.
    pub(super) fn must_wait(&self, header: &RequestHeader, request: &[u8]) -> bool {
        if self.files.unapplied.is_empty() {
            return false;
        }
        if matches!(header.opcode, op::FORGET | op::BATCH_FORGET | op::INTERRUPT) {
            return false;
        }
        if self.files.unapplied.moves_names() {
            return true;
        }
        let mut reader = RequestReader::new(request.get(IN_HEADER_BYTES..).unwrap_or_default());
        match header.opcode {
            op::READ => {
                let (Ok(_), Ok(offset), Ok(size)) = (reader.u64(), reader.u64(), reader.u32())
                else {
                    return false;
                };
                let end = offset.saturating_add(u64::from(size));
                self.files.unapplied.touches(header.node, offset..end)
            }
            op::LSEEK | op::COPY_FILE_RANGE | op::COPY_FILE_RANGE_64 => {
                self.files.unapplied.touches(header.node, 0..u64::MAX)
            }
            _ => false,
        }
    }
}
