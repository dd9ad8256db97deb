//! Saves files in a quarantine before a resync overwrites or deletes them. This applies only to
//! files that Havre did not replicate.
//!
//! A quarantined file keeps its relative path under `.havre/diverged/<generation>/` in its
//! replicated directory. That folder is never replicated, and nothing in it is ever overwritten.
//!
//! | what the resync would do | what happens to the original file |
//! |---|---|
//! | delete or replace the file | It is moved into the quarantine. |
//! | change the file in place | It is moved too, and the resync changes a durable copy. |
//! | do either to a hard-linked file | It is copied durably, because other links may stay in use. |

use std::{
    collections::{BTreeSet, HashMap},
    io::{self, ErrorKind},
};

use havre_core::replication::{
    quarantine::is_room_short,
    record::{Location, RenameMode},
};

use self::folder::{DraftCopy, QuarantinePlace};
pub use self::{folder::DIVERGED, replicated::ReplicatedFiles};
use super::{directories::ReplicatedDirectories, resync::scan::open_file};
use crate::fs::{FileIdentity, InodeKind, found};

mod folder;
mod replicated;

/// The name prefix of the quarantine folders that [`displace`] creates.
const DISPLACED: &str = "not-replicated";
/// The number of bytes that may be written between two checks of the free space.
const ROOM_CHECK_BYTES: u64 = 4 << 20;

/// The payload of the I/O error that stops a resync before the quarantine fills the disk.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the quarantine leaves too little free disk space")]
pub struct RoomShortage {
    /// Position of the replicated directory in the configuration.
    pub root: u8,
    pub free_bytes: u64,
}

/// The quarantine for one resync attempt.
#[derive(Debug)]
pub struct FileQuarantine {
    name: Vec<u8>,
    /// The replicated directories to which the quarantine applies.
    roots: BTreeSet<u8>,
    replicated: ReplicatedFiles,
    /// Where each hard-linked file was copied to in the quarantine. This ensures that such a file
    /// is copied only once.
    linked: HashMap<FileIdentity, Location>,
    files: u64,
    bytes: u64,
    written_since_check: u64,
}

/// The result of examining a directory tree: the entries that must be quarantined. Directories are
/// not listed.
#[derive(Default)]
struct TreeSurvey {
    files: Vec<Location>,
    bytes: u64,
    /// Whether the tree contains an excluded, replicated or hard-linked entry. Such a tree cannot
    /// be moved as a whole.
    is_mixed: bool,
}

impl FileQuarantine {
    /// Creates a quarantine that uses the folder `name`.
    pub fn new(name: &str, roots: BTreeSet<u8>, replicated: ReplicatedFiles) -> Self {
        let (name, linked) = (name.as_bytes().to_vec(), HashMap::new());
        Self { name, roots, replicated, linked, files: 0, bytes: 0, written_since_check: 0 }
    }

    /// Returns the number of files that this attempt has quarantined.
    pub const fn count(&self) -> u64 {
        self.files
    }

    /// Returns whether the entry holds unreplicated data, which the quarantine must save.
    pub(super) fn protects(
        &self,
        places: &mut ReplicatedDirectories,
        place: &Location,
    ) -> io::Result<bool> {
        let identity = self.identity(places, place)?;
        Ok(identity.is_some_and(|identity| !self.replicated.contains(identity)))
    }

    /// Records that the entry came from the primary, or was found to be equal to the primary's
    /// entry.
    pub(super) fn note_replicated(
        &mut self,
        places: &mut ReplicatedDirectories,
        place: &Location,
    ) -> io::Result<()> {
        if let Some(identity) = self.identity(places, place)? {
            self.replicated.insert(identity);
        }
        Ok(())
    }

    /// Returns the entry's identity. Returns `None` if the entry does not exist, or if the
    /// quarantine does not apply to its replicated directory.
    fn identity(
        &self,
        places: &mut ReplicatedDirectories,
        place: &Location,
    ) -> io::Result<Option<FileIdentity>> {
        if !self.roots.contains(&place.root) {
            return Ok(None);
        }
        found(places.parent(place).and_then(|(dir, name)| Ok(dir.status(name)?.identity)))
    }

    /// Quarantines a file that is about to be changed in place, unless Havre replicated the file.
    /// Returns whether the file was quarantined. If so, the caller must reopen it.
    pub(super) fn before_change(
        &mut self,
        places: &mut ReplicatedDirectories,
        file: &Location,
    ) -> io::Result<bool> {
        if !self.protects(places, file)? {
            return Ok(false);
        }
        let Some((_, stat)) = open_file(places, file)? else { return Ok(false) };
        if stat.links > 1 {
            self.copy(places, file)?;
        } else {
            // The original goes into the quarantine, and a duplicate takes its place. Make the
            // duplicate durable first. The resync has already compared parts of the file, and would
            // not notice if a power cut lost those parts.
            let draft = self.draft(places, file)?;
            if self.rename(places, file)? {
                let (dir, name) = places.parent(file)?;
                draft.rename_to((&*dir, name))?;
            } else {
                self.keep_draft(places, &draft, file)?;
            }
        }
        self.counted(1, stat.size);
        self.note_replicated(places, file)?;
        Ok(true)
    }

    /// Quarantines an entry that is about to be deleted, with everything below it. Afterwards the
    /// caller deletes whatever remains.
    pub(crate) fn before_removal(
        &mut self,
        places: &mut ReplicatedDirectories,
        entry: &Location,
    ) -> io::Result<()> {
        if self.identity(places, entry)?.is_none() {
            return Ok(());
        }
        let survey = self.survey(places, entry)?;
        if survey.files.is_empty() {
            return Ok(());
        }
        if survey.is_mixed || !self.rename(places, entry)? {
            for file in &survey.files {
                let is_linked = open_file(places, file)?.is_some_and(|(_, stat)| stat.links > 1);
                if is_linked || !self.rename(places, file)? {
                    self.copy(places, file)?;
                }
            }
        }
        self.counted(survey.files.len() as u64, survey.bytes);
        Ok(())
    }

    /// Fails with a [`RoomShortage`] if the disk is nearly full because of the quarantine.
    pub(super) fn before_writing(
        &mut self,
        places: &ReplicatedDirectories,
        root: u8,
        bytes: u64,
    ) -> io::Result<()> {
        // Even a small file occupies a whole block.
        self.written_since_check += bytes.max(4096);
        if self.written_since_check < ROOM_CHECK_BYTES || !self.roots.contains(&root) {
            return Ok(());
        }
        self.written_since_check = 0;
        check_room(places, root, self.bytes, bytes)
    }

    const fn counted(&mut self, files: u64, bytes: u64) {
        self.files += files;
        self.bytes = self.bytes.saturating_add(bytes);
    }

    fn survey(&self, places: &mut ReplicatedDirectories, top: &Location) -> io::Result<TreeSurvey> {
        let (mut due, mut survey) = (vec![top.clone()], TreeSurvey::default());
        while let Some(place) = due.pop() {
            let (dir, name) = places.parent(&place)?;
            let stat = dir.status(name)?;
            let is_directory = stat.kind == InodeKind::Directory;
            if places.excludes_as(&place, || is_directory) {
                survey.is_mixed = true;
            } else if is_directory {
                let entries = places.directory(&place)?.entries()?;
                due.extend(entries.iter().map(|(name, _)| place.join(name)));
            } else if self.replicated.contains(stat.identity) {
                survey.is_mixed = true;
            } else {
                survey.is_mixed |= stat.links > 1;
                survey.bytes = survey.bytes.saturating_add(stat.size);
                survey.files.push(place);
            }
        }
        Ok(survey)
    }

    /// Moves an entry into the quarantine. Returns `false` if a rename is impossible, because the
    /// entry and the quarantine are in different subvolumes or quota projects.
    fn rename(&self, places: &mut ReplicatedDirectories, entry: &Location) -> io::Result<bool> {
        let to = QuarantinePlace::free_for(places, &self.name, entry)?;
        let (dir, name) = places.parent(entry)?;
        match dir.rename(name, to.entry(), RenameMode::NoReplace) {
            Err(error) if error.kind() == ErrorKind::CrossesDevices => return Ok(false),
            renamed => renamed?,
        }
        places.forget_parents();
        Ok(true)
    }

    /// Puts a durable copy of a regular file into the quarantine.
    fn copy(&mut self, places: &mut ReplicatedDirectories, file: &Location) -> io::Result<()> {
        let identity = self.identity(places, file)?.ok_or(ErrorKind::NotFound)?;
        if let Some(first) = self.linked.get(&identity) {
            let to = QuarantinePlace::free_for(places, &self.name, file)?;
            // If the earlier copy is gone or has too many links, the file is copied again.
            if let Ok((dir, name)) = places.parent(first)
                && dir.link(name, to.entry()).is_ok()
            {
                return to.dir.sync();
            }
        }
        let draft = self.draft(places, file)?;
        let kept = self.keep_draft(places, &draft, file)?;
        // Remember the copy only if the file has a birth time. Without one, another file could get
        // the same identity later.
        if identity.birth_ns != 0 {
            self.linked.insert(identity, kept);
        }
        Ok(())
    }

    fn draft(&self, places: &ReplicatedDirectories, file: &Location) -> io::Result<DraftCopy> {
        let (original, stat) = open_file(places, file)?.ok_or(ErrorKind::CrossesDevices)?;
        let needed = stat.allocated;
        check_room(places, file.root, self.bytes.saturating_add(needed), needed)?;
        DraftCopy::of(&**places.root(file.root)?, &*original, &stat)
    }

    fn keep_draft(
        &self,
        places: &ReplicatedDirectories,
        draft: &DraftCopy,
        file: &Location,
    ) -> io::Result<Location> {
        let to = QuarantinePlace::free_for(places, &self.name, file)?;
        draft.rename_to(to.entry())?;
        Ok(to.location)
    }
}

/// Quarantines a directory whose name the primary uses for another kind of entry. The directory
/// cannot be deleted, because it holds excluded files, which exist only on this node. Even a resync
/// that quarantines nothing else calls this function.
pub(super) fn displace(
    places: &mut ReplicatedDirectories,
    entry: &Location,
    stamp: u64,
) -> io::Result<()> {
    let folder = format!("{DISPLACED}-{stamp}");
    let moved = FileQuarantine::new(&folder, BTreeSet::new(), ReplicatedFiles::default())
        .rename(places, entry)?;
    if moved { Ok(()) } else { Err(ErrorKind::CrossesDevices.into()) }
}

/// Returns the free space on the file system of a replicated directory, or `None` if it is unknown.
pub fn free_bytes(places: &ReplicatedDirectories, root: u8) -> Option<u64> {
    places.root(root).ok()?.free_bytes()
}

fn check_room(
    places: &ReplicatedDirectories,
    root: u8,
    quarantined_bytes: u64,
    needed_bytes: u64,
) -> io::Result<()> {
    match free_bytes(places, root) {
        Some(free_bytes) if is_room_short(quarantined_bytes, needed_bytes, free_bytes) => {
            Err(io::Error::other(RoomShortage { root, free_bytes }))
        }
        _ => Ok(()),
    }
}
