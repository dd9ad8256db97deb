//! With the write-back cache the kernel reports modification times late: notes them, and sets them
//! on the files beneath.

use std::path::Path;

use super::{
    FuseSession, ServedFiles,
    abi::{IN_HEADER_BYTES, RequestHeader, RequestReader, fattr, op},
    attributes,
    change_times::ChangeTimeTable,
    intercept::Interceptor,
    notices::Notice,
    prepare,
};

/// Bytes written to a file from which the kernel is told that it takes more space on the disk.
const GROWN_BYTES_MIN: u32 = 16 << 10;

impl FuseSession {
    /// Keeps the change times that the kernel gives to files in the table at `path`, so that they
    /// outlive the mount.
    pub fn keep_change_times(&mut self, path: &Path) {
        if !self.files.options.caches_writes() {
            return;
        }
        match ChangeTimeTable::open(path, self.files.options.root) {
            Ok(table) => self.files.tree.keep_change_times(table),
            Err(error) => tracing::warn!(%error, "change times will move at the next start"),
        }
    }

    /// Submits the modification times that were only noted, and passes on to the keeper what has
    /// gathered. Call it about once a second, and before a clean end.
    pub fn settle(&mut self, interceptor: &mut impl Interceptor) {
        self.files.keeper.settle();
        if std::mem::take(&mut self.files.lull) {
            self.files.tree.lull();
        }
        self.settle_times(interceptor);
    }

    pub(super) fn settle_times(&mut self, interceptor: &mut impl Interceptor) {
        for node in std::mem::take(self.files.tree.noted()) {
            if let Some(operation) = self.files.prepare_times(node) {
                interceptor.submit(&mut self.files, operation);
            }
            if self.files.tree.take_grown_bytes(node) >= GROWN_BYTES_MIN {
                self.files.notices.send(Notice::Grown { node });
            }
        }
        self.tell_gone(interceptor);
    }

    /// Tells the keeper and the interceptor which files nobody uses any more.
    pub(super) fn tell_gone(&mut self, interceptor: &mut impl Interceptor) {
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

    /// With the write-back cache the kernel reports a file's modification time after each flush. It
    /// is noted here and set a little later: the write itself has set one that is nearly right.
    /// Returns whether the request has been answered.
    pub(super) fn note_time(&mut self, header: &RequestHeader, request: &[u8]) -> bool {
        const ONLY: u32 = fattr::MTIME | fattr::CTIME | fattr::FH | fattr::LOCKOWNER;
        if header.opcode != op::SETATTR || !self.files.options.caches_writes() {
            return false;
        }
        let body = request.get(IN_HEADER_BYTES..).unwrap_or_default();
        let Ok(valid) = RequestReader::new(body).u32() else { return false };
        if valid & fattr::MTIME == 0 || valid & !ONLY != 0 {
            // Another explicit time replaces the noted one.
            if valid & fattr::MTIME != 0 {
                self.files.tree.take_time(header.node);
            }
            return false;
        }
        let Ok(attributes) = prepare::read_attributes(&mut RequestReader::new(body)) else {
            return false;
        };
        let Some(time) = attributes.modified else { return false };
        // The times in the answer do not matter: the kernel keeps its own.
        let Ok(about) = self.files.tree.stat_untimed(header.node) else { return false };
        if !self.files.tree.note_told(header.node, time, attributes.changed) {
            return false;
        }
        self.files.out.clear();
        let about = self.files.tree.as_told(header.node, about);
        attributes::put_answer(&mut self.files.out, &about);
        self.files.answer(header.unique, Ok(()));
        true
    }
}

impl ServedFiles {
    /// Ends what [`InodeTree::hold`](super::tree::InodeTree::hold) began.
    pub(super) fn release_held(&mut self, node: u64) {
        if let Err(error) = self.tree.release(node) {
            tracing::error!(node, %error, "the node table's memory cannot be written");
        }
    }
}
