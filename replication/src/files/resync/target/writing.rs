//! Writes the content of a file on the secondary during a resync.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use havre_core::replication::{
    item::ComparedAttributes,
    record::{AllocateMode, Location},
};

use super::{PRIVATE, ResyncTarget};
use crate::{
    files::directories::ReplicatedDirectories,
    fs::{ACCESS_ACL, FileHandle, Handle, ITSELF, OpenFor},
};

/// A file that is receiving new content. The old mode may be too permissive for that content. Only
/// root can therefore read the file until `ResyncStep::Finish` sets the final mode.
#[derive(Debug)]
pub(super) struct RewrittenFile {
    place: Location,
    file: Handle,
    /// Whether this resync created the file. If so, there is no old content to quarantine.
    new: bool,
    /// Whether the old content is taken care of: either it has been quarantined, or it needs no
    /// quarantine.
    is_saved: bool,
    /// The file's previous mode. It is stored while only root can read the file.
    mode: Option<u16>,
}

impl RewrittenFile {
    fn shut(&mut self) -> io::Result<()> {
        if self.mode.is_none() && !self.new {
            let mode = self.file.status(ITSELF)?.attributes.mode;
            self.file.set_mode(ITSELF, 0)?;
            self.mode = Some(mode);
        }
        Ok(())
    }
}

impl Drop for RewrittenFile {
    /// Restores the owner's permissions on a file whose copy is incomplete.
    fn drop(&mut self) {
        if let Some(mode) = self.mode {
            // If this fails, only root can read the file, which is incomplete anyway.
            let _ = self.file.set_mode(ITSELF, mode & 0o700);
        }
    }
}

impl ResyncTarget {
    pub(super) fn write(
        &mut self,
        places: &mut ReplicatedDirectories,
        file: &Location,
        offset: u64,
        bytes: &[u8],
    ) -> io::Result<()> {
        self.keep_copy(places, file)?;
        if let Some(quarantine) = &mut self.quarantine {
            quarantine.before_writing(places, file.root, bytes.len() as u64)?;
        }
        self.note_replaced(places, file, offset, bytes.len() as u64)?;
        let open = self.shut_file(places, file)?;
        open.write_at(bytes, offset)?;
        // Announce the sync now, because the resync cannot finish until this data is on the disk.
        open.expect_sync(offset..offset + bytes.len() as u64);
        Ok(())
    }

    pub(super) fn zero(
        &mut self,
        places: &mut ReplicatedDirectories,
        file: &Location,
        offset: u64,
        len: u64,
    ) -> io::Result<()> {
        // Usually the range is already a hole on this node.
        let end = offset.saturating_add(len);
        let data = self.file(places, file)?.next_data(offset)?;
        if data.is_none_or(|at| at >= end)
            || self.is_protected(places, file)? && is_zero(self.file(places, file)?, offset, len)?
        {
            self.found_equal(file, offset..end);
            return Ok(());
        }
        self.keep_copy(places, file)?;
        self.note_replaced(places, file, offset, len)?;
        self.shut_file(places, file)?.allocate(AllocateMode::PunchHole, offset..end)
    }

    fn note_replaced(
        &mut self,
        places: &ReplicatedDirectories,
        file: &Location,
        offset: u64,
        len: u64,
    ) -> io::Result<()> {
        let open = self.opened(places, file)?;
        let (is_new, open) = (open.new, Arc::clone(&open.file));
        if is_new || !open.keeps_replaced_data() || open.next_data(offset)? != Some(offset) {
            return Ok(());
        }
        self.patched.note(file, &*open, len)
    }

    /// Creates a new, empty file. The old file is not truncated, because it may have other names.
    pub(super) fn create(
        &mut self,
        places: &mut ReplicatedDirectories,
        file: &Location,
    ) -> io::Result<()> {
        let made = if self.empty.remove(file) {
            places.open(file, OpenFor::Writing)?
        } else {
            self.links.forget(file);
            let (dir, name) = places.parent(file)?;
            let make = || dir.create(name, PRIVATE);
            match make() {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    self.make_room(places, file)?;
                    make()?
                }
                made => made?,
            }
        };
        // Remove any ACL that the new file has inherited from its directory. The source's file may
        // not have that ACL.
        made.remove_xattr(ITSELF, ACCESS_ACL)?;
        let place = file.clone();
        self.open =
            Some(RewrittenFile { place, file: made, new: true, is_saved: true, mode: None });
        self.note_replicated(places, file)
    }

    fn opened(
        &mut self,
        places: &ReplicatedDirectories,
        file: &Location,
    ) -> io::Result<&mut RewrittenFile> {
        if self.open.as_ref().is_none_or(|open| open.place != *file) {
            let open = places.open(file, OpenFor::Writing)?;
            let place = file.clone();
            self.open =
                Some(RewrittenFile { place, file: open, new: false, is_saved: false, mode: None });
        }
        Ok(self.open.as_mut().expect("it has just been opened"))
    }

    fn file(
        &mut self,
        places: &ReplicatedDirectories,
        file: &Location,
    ) -> io::Result<&dyn FileHandle> {
        Ok(&*self.opened(places, file)?.file)
    }

    /// Works like [`file`](Self::file), and also makes the file readable only by root until it is
    /// finished.
    fn shut_file(
        &mut self,
        places: &ReplicatedDirectories,
        file: &Location,
    ) -> io::Result<&dyn FileHandle> {
        let open = self.opened(places, file)?;
        open.shut()?;
        Ok(&*open.file)
    }

    fn keep_copy(&mut self, places: &mut ReplicatedDirectories, file: &Location) -> io::Result<()> {
        let is_saved = self.open.as_ref().is_some_and(|open| open.is_saved && open.place == *file);
        let Some(quarantine) = self.quarantine.as_mut().filter(|_| !is_saved) else {
            return Ok(());
        };
        if quarantine.before_change(places, file)? {
            // The open descriptor may refer to the original file, which is now in the quarantine.
            self.open = None;
        }
        self.opened(places, file)?.is_saved = true;
        Ok(())
    }

    pub(super) fn finish(
        &mut self,
        places: &mut ReplicatedDirectories,
        file: &Location,
        size: u64,
        attributes: ComparedAttributes,
    ) -> io::Result<()> {
        let status = self.file(places, file)?.status(ITSELF)?;
        if status.size != size {
            if status.size > size && !self.is_protected(places, file)? {
                self.keep_cuts(places, file, Some(size..status.size));
            }
            self.keep_copy(places, file)?;
            self.note_replaced(places, file, size, status.size.saturating_sub(size))?;
            self.file(places, file)?.set_len(size)?;
        }
        if self.equal.take().is_some_and(|(known, end)| known == *file && end >= size) {
            self.note_replicated(places, file)?;
        }
        let open = self.opened(places, file)?;
        set_attributes(&*open.file, status.attributes, attributes)?;
        open.mode = None;
        self.open = None;
        Ok(())
    }
}

/// Returns whether a regular file is being executed. It then cannot be written, only replaced.
pub(super) fn is_running(places: &ReplicatedDirectories, file: &Location) -> bool {
    places.open(file, OpenFor::Writing).is_err_and(|it| it.kind() == ErrorKind::ExecutableFileBusy)
}

/// Sets a file's owner, mode and modification time. `have` holds the file's current attributes.
pub(in crate::files) fn set_attributes(
    file: &dyn FileHandle,
    have: ComparedAttributes,
    attributes: ComparedAttributes,
) -> io::Result<()> {
    if (have.uid, have.gid) != (attributes.uid, attributes.gid) {
        file.set_owner(ITSELF, Some(attributes.uid), Some(attributes.gid))?;
    }
    file.set_mode(ITSELF, attributes.mode)?;
    file.set_times(ITSELF, None, Some(attributes.modified))
}

/// Returns whether a range of the file contains only zeros. `len` must not exceed the size of a
/// region.
fn is_zero(file: &dyn FileHandle, offset: u64, len: u64) -> io::Result<bool> {
    let mut bytes = vec![0; usize::try_from(len).unwrap_or(0)];
    file.read_at(&mut bytes, offset)?;
    Ok(bytes.iter().all(|byte| *byte == 0))
}
