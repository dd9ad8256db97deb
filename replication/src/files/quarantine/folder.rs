//! Finds unused names in a quarantine folder, and makes durable copies of files.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use havre_core::replication::record::{Location, RenameMode};

use crate::{
    files::{
        directories::ReplicatedDirectories, exclusions::HOUSEKEEPING, housekeeping,
        resync::set_attributes,
    },
    fs::{EntryOf, FileHandle, Handle, ITSELF, InodeStatus, NewEntry, OpenFor, found, set_xattrs},
};

/// The folder in [`HOUSEKEEPING`] that holds the quarantine folders.
pub const DIVERGED: &[u8] = b"diverged";
/// The temporary file in [`HOUSEKEEPING`] into which a file is copied. If a crash left this file
/// behind, it is replaced.
const DRAFT: &[u8] = b"quarantine-draft";
/// The maximum number of versions of one path in a quarantine folder.
const VERSIONS_MAX: u32 = 10_000;
/// A name is cut to this length before a version number is added, so that it stays within the limit
/// of 255 bytes.
const STEM_BYTES_MAX: usize = 240;

/// An unused name in a quarantine folder.
pub(super) struct QuarantinePlace {
    pub(super) dir: Handle,
    pub(super) location: Location,
}

impl QuarantinePlace {
    /// Finds an unused name for `entry` in the quarantine, and creates its parent directories. If
    /// the name is already taken, it gets a suffix, as in `report.txt.~1~`.
    pub(super) fn free_for(
        places: &ReplicatedDirectories,
        folder: &[u8],
        entry: &Location,
    ) -> io::Result<Self> {
        let (parent, name) = entry.split().ok_or(ErrorKind::InvalidInput)?;
        let above = parent.path.split(|byte| *byte == b'/').filter(|part| !part.is_empty());
        let mut original = Arc::clone(places.root(entry.root)?);
        let dir = housekeeping::ensure(&*original)?;
        let top = Self { dir, location: Location::new(entry.root, HOUSEKEEPING) };
        let mut place = top.enter(DIVERGED, None)?.enter(folder, Some(&*original))?;
        for part in above {
            original = original.open(part, OpenFor::Entries)?;
            place = place.enter(part, Some(&*original))?;
        }
        for name in versions(name) {
            if found(place.dir.status(&name))?.is_none() {
                return Ok(Self { location: place.location.join(&name), ..place });
            }
        }
        Err(ErrorKind::AlreadyExists.into())
    }

    pub(super) fn entry(&self) -> EntryOf<'_> {
        (&*self.dir, self.location.path.rsplit(|byte| *byte == b'/').next().unwrap_or_default())
    }

    fn enter(self, name: &[u8], original: Option<&dyn FileHandle>) -> io::Result<Self> {
        for name in versions(name) {
            // If the name cannot be opened as a directory, a file was quarantined under that name
            // earlier. Try the next version of the name.
            if let Some(dir) = found(open_or_create(&*self.dir, &name, original))? {
                return Ok(Self { dir, location: self.location.join(&name) });
            }
        }
        Err(ErrorKind::AlreadyExists.into())
    }
}

fn versions(name: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let stem = &name[..name.len().min(STEM_BYTES_MAX)];
    let numbered = (1..VERSIONS_MAX).map(move |n| [stem, format!(".~{n}~").as_bytes()].concat());
    std::iter::once(name.to_vec()).chain(numbered)
}

/// Opens a directory, and creates it if necessary. A new directory is made durable before anything
/// is moved into it. It gets the owner and mode of its `original`, so that `cp -a` restores those.
fn open_or_create(
    parent: &dyn FileHandle,
    name: &[u8],
    original: Option<&dyn FileHandle>,
) -> io::Result<Handle> {
    if found(parent.status(name))?.is_none() {
        parent.make(name, NewEntry::Directory)?;
        if let Some(original) = original {
            let wanted = original.status(ITSELF)?.attributes;
            // The files matter more than these, which a daemon without root may be unable to set.
            let _ = parent.set_owner(name, Some(wanted.uid), Some(wanted.gid));
            let _ = parent.set_mode(name, wanted.mode | 0o700);
            parent.open(name, OpenFor::Entries)?.sync()?;
        }
        parent.sync()?;
    }
    parent.open(name, OpenFor::Entries)
}

/// A durable copy of a file, with its holes and attributes, under a temporary name.
pub(super) struct DraftCopy {
    housekeeping: Handle,
}

impl DraftCopy {
    pub(super) fn of(
        root: &dyn FileHandle,
        from: &dyn FileHandle,
        status: &InodeStatus,
    ) -> io::Result<Self> {
        let draft = Self { housekeeping: housekeeping::ensure(root)? };
        draft.remove();
        let to = draft.housekeeping.create(DRAFT, 0o600)?;
        if !to.reflink(from) {
            copy_data(from, &*to, status.size)?;
        }
        to.set_len(status.size)?;
        set_attributes(&*to, to.status(ITSELF)?.attributes, status.attributes)?;
        set_xattrs(&*to, ITSELF, &from.xattrs(ITSELF)?)?;
        to.sync()?;
        Ok(draft)
    }

    /// Durably renames the copy to its final name.
    pub(super) fn rename_to(&self, to: EntryOf<'_>) -> io::Result<()> {
        self.housekeeping.rename(DRAFT, to, RenameMode::NoReplace)?;
        to.0.sync()
    }

    fn remove(&self) {
        // Usually there is no draft to remove. If a draft exists and cannot be removed, creating
        // the next draft reports the error.
        let _ = self.housekeeping.unlink(DRAFT);
    }
}

impl Drop for DraftCopy {
    fn drop(&mut self) {
        self.remove();
    }
}

fn copy_data(from: &dyn FileHandle, to: &dyn FileHandle, size: u64) -> io::Result<()> {
    let mut buffer = vec![0u8; size.min(1 << 20) as usize];
    let mut offset = 0;
    while let Some(at) = from.next_data(offset)? {
        let len = from.read_at(&mut buffer, at)?;
        if len == 0 {
            break;
        }
        if buffer[..len].iter().any(|byte| *byte != 0) {
            to.write_at(&buffer[..len], at)?;
        }
        offset = at + len as u64;
    }
    Ok(())
}
