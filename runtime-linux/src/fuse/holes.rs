//! Answers `SEEK_DATA` and `SEEK_HOLE`, with which `cp` and `tar` skip the holes of a file.
//!
//! A mapping may hold unwritten data where the backing file still has a hole, and the kernel does
//! not write them back before it asks. A hole is therefore dropped from the kernel's cache before
//! it is reported, which writes such data back.
//!
//! Sources: Linux `fs/fuse/file.c` (`fuse_lseek`, `fuse_launder_folio`).

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use rustix::{
    fs::{SeekFrom, seek},
    io::Errno,
};

use super::{
    ServedFiles,
    abi::{ReplyEncoder as _, RequestReader},
    notices::Notice,
    tree::SharedDescriptor,
};

#[derive(Debug)]
pub(super) struct HoleSearch {
    pub(super) node: u64,
    file: SharedDescriptor,
    to: SeekFrom,
    /// Whether the mount has data that wait for disk space. They may belong into a hole.
    has_unwritten: Arc<AtomicBool>,
}

impl HoleSearch {
    /// Returns the offset that was asked for. If `write_back` fails, the rest of the file counts as
    /// data, which is always safe.
    pub(super) fn run(
        &self,
        write_back: impl FnOnce(Range<u64>) -> Result<(), Errno>,
    ) -> Result<u64, Errno> {
        let file = &*self.file;
        let len = rustix::fs::fstat(file)?.st_size.cast_unsigned();
        let (start, without_holes) = match self.to {
            SeekFrom::Data(offset) => (offset, offset),
            to => (seek(file, to)?, len),
        };
        let hole = start..seek(file, SeekFrom::Data(start)).unwrap_or(len);
        let has_unwritten = || self.has_unwritten.load(Ordering::SeqCst);
        if !hole.is_empty() && (write_back(hole.clone()).is_err() || has_unwritten()) {
            return Ok(without_holes);
        }
        // Nothing is known of the cache beyond that hole.
        seek(file, self.to).map(|found| if found > hole.end { without_holes } else { found })
    }
}

impl ServedFiles {
    /// Handles an LSEEK request. Returns `None` if another thread sends the reply.
    pub(super) fn seek(
        &mut self,
        node: u64,
        unique: u64,
        reader: &mut RequestReader<'_>,
    ) -> Result<Option<()>, Errno> {
        // After `ENOSYS`, the kernel reports every file as data from its start to its end.
        if self.options.caches_writes() {
            return Err(Errno::NOSYS);
        }
        let (_, offset, whence) = (reader.u64()?, reader.u64()?, reader.u32()?);
        let to = match whence.cast_signed() {
            libc::SEEK_DATA => SeekFrom::Data(offset),
            libc::SEEK_HOLE => SeekFrom::Hole(offset),
            _ => return Err(Errno::INVAL),
        };
        let has_unwritten = self.tree.watch_unwritten();
        let search = HoleSearch { node, file: self.tree.handle(node)?, to, has_unwritten };
        // The kernel reads a page of a hole before it lets a mapping change that page.
        let mut may_be_mapped = false;
        let found = search.run(|_| {
            may_be_mapped = self.tree.was_read(node);
            Ok(())
        });
        if may_be_mapped {
            self.notices.send(Notice::AnswerSeek { unique, search });
            return Ok(None);
        }
        self.out.put64(found?);
        Ok(Some(()))
    }
}
