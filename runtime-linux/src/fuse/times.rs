//! Defers the setting of modification times. With the write-back cache, the kernel first sends a
//! file's data and then reports the file's time. This code records those times and later sets them
//! on the backing files.

use super::{
    FuseSession, ServedFiles,
    abi::{IN_HEADER_BYTES, RequestHeader, RequestReader, fattr, op},
    attributes,
    intercept::Interceptor,
    notices::Notice,
    prepare,
};

/// After this many bytes were written to a file, the kernel is notified that the file's allocated
/// size has changed.
const GROWN_BYTES_MIN: u32 = 16 << 10;

impl FuseSession {
    /// Submits the deferred modification times, and makes the descriptor store read its queued
    /// messages. Call this about once a second, and before a clean shutdown. The next turn retries
    /// the data that wait for disk space.
    pub fn settle(&mut self, interceptor: &mut impl Interceptor) {
        self.files.keeper.settle();
        if std::mem::take(&mut self.files.lull) {
            self.files.tree.lull();
        }
        if !self.is_retrying() {
            self.retry_unwritten();
        }
        self.settle_times(interceptor);
    }

    pub(super) fn settle_times(&mut self, interceptor: &mut impl Interceptor) {
        for node in std::mem::take(self.files.tree.noted()) {
            if let Some(operation) = self.files.prepare_times(node) {
                interceptor.submit(&mut self.files, operation);
            }
            let has_grown = self.files.tree.take_grown_bytes(node) >= GROWN_BYTES_MIN;
            if has_grown && self.files.options.caches_writes() {
                self.files.notices.send(Notice::Grown { node });
            }
        }
        self.report_dropped(interceptor);
    }

    /// Tells the descriptor keeper and the interceptor which files are no longer used.
    pub(super) fn report_dropped(&mut self, interceptor: &mut impl Interceptor) {
        for dropped in self.files.tree.take_gone() {
            if let Some(file) = dropped.orphan {
                self.files.keeper.release(dropped.number);
                self.files.free(file);
            }
            if let Some(id) = dropped.file {
                interceptor.closed(id);
            }
        }
    }

    /// Handles a SETATTR request that only reports a file's modification time. With the write-back
    /// cache, the kernel sends such a request after each flush. The time is recorded now and set a
    /// little later. The delay is harmless, because the write itself has already set a time that is
    /// nearly right. Returns `true` if this function has replied to the request.
    pub(super) fn note_time(&mut self, header: &RequestHeader, request: &[u8]) -> bool {
        const ONLY: u32 = fattr::MTIME | fattr::CTIME | fattr::FH | fattr::LOCKOWNER;
        if header.opcode != op::SETATTR || !self.files.options.caches_writes() {
            return false;
        }
        let body = request.get(IN_HEADER_BYTES..).unwrap_or_default();
        let Ok(valid) = RequestReader::new(body).u32() else { return false };
        if valid & fattr::MTIME == 0 || valid & !ONLY != 0 {
            // An explicitly set time replaces the deferred one.
            if valid & fattr::MTIME != 0 {
                self.files.tree.take_time(header.node);
            }
            return false;
        }
        let Ok(attributes) = prepare::read_attributes(&mut RequestReader::new(body)) else {
            return false;
        };
        let Some(time) = attributes.modified else { return false };
        // The times in the reply do not matter, because the kernel keeps its own.
        let Ok(about) = self.files.tree.stat_untimed(header.node) else { return false };
        if !self.files.tree.note_reported(header.node, time, attributes.changed) {
            return false;
        }
        self.files.out.clear();
        let about = self.files.tree.as_reported(header.node, about);
        attributes::put_answer(&mut self.files.out, &about);
        self.files.answer(header.unique, Ok(()));
        true
    }
}

impl ServedFiles {
    /// Undoes [`InodeTree::hold`](super::tree::InodeTree::hold).
    pub(super) fn release_held(&mut self, node: u64) {
        if let Err(error) = self.tree.release(node) {
            tracing::error!(node, %error, "the node table's memory cannot be written");
        }
    }
}
