//! The file that a resync is writing on the secondary.

use std::io::{self, ErrorKind};

use havre_core::replication::{
    item::ComparedAttributes,
    record::{AllocateMode, Location},
};

use super::{PRIVATE, ResyncTarget};
use crate::{
    files::directories::ReplicatedDirectories,
    fs::{ACCESS_ACL, FileHandle, Handle, ITSELF, OpenFor},
};

/// A file that gets new content. Its mode comes last, with `ResyncStep::Finish`, and may allow
/// less than the old one: until then nobody but root reads it.
#[derive(Debug)]
pub(super) struct RewrittenFile {
    place: Location,
    file: Handle,
    /// Made by this resynchronisation: there is no old content to keep aside.
    new: bool,
    /// The quarantine has saved the old content, or does not need to.
    is_saved: bool,
    /// The mode of before, while nobody but root can read the file.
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
    /// Gives a file that is only half copied back to its owner.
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
        if let Some(aside) = &mut self.aside {
            aside.before_writing(places, file.root, bytes.len() as u64)?;
        }
        let open = self.shut_file(places, file)?;
        open.write_at(bytes, offset)?;
        // The copy is not done before the disk has it.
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
        // Most of these steps concern a hole that is here too.
        let end = offset.saturating_add(len);
        let data = self.file(places, file)?.next_data(offset)?;
        if data.is_none_or(|at| at >= end)
            || self.is_protected(places, file)? && is_zero(self.file(places, file)?, offset, len)?
        {
            self.found_equal(file, offset..end);
            return Ok(());
        }
        self.keep_copy(places, file)?;
        self.shut_file(places, file)?.allocate(AllocateMode::PunchHole, offset..end)
    }

    /// Makes a new, empty file instead of emptying the old one, which may have other names.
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
        // Its directory may have handed a list down that the source's file does not have.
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

    /// As [`file`](Self::file), and nobody else can read it until it is finished.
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
        let Some(aside) = self.aside.as_mut().filter(|_| !is_saved) else { return Ok(()) };
        if aside.before_change(places, file)? {
            // The descriptor may belong to the file that is in the quarantine now.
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
            self.keep_copy(places, file)?;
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

/// `have` are the file's present attributes.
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

/// `len` is at most a region.
fn is_zero(file: &dyn FileHandle, offset: u64, len: u64) -> io::Result<bool> {
    let mut bytes = vec![0; usize::try_from(len).unwrap_or(0)];
    file.read_at(&mut bytes, offset)?;
    Ok(bytes.iter().all(|byte| *byte == 0))
}
