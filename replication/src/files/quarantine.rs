//! Quarantines the files that a resync would overwrite or delete and that Havre did not replicate.
//!
//! They keep their paths under `.havre/diverged/<generation>/` of their replicated directory, which
//! is never replicated. Nothing in a quarantine folder is ever overwritten.
//!
//! | the resync would | the original is |
//! |---|---|
//! | delete or replace it | renamed into the quarantine |
//! | change it in place | renamed too; a durable copy takes its place and is changed |
//! | do either, and it has several hard links | copied durably: another name may stay in use |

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

/// Begins the names of the quarantine folders of [`displace`].
const DISPLACED: &str = "not-replicated";
/// Bytes that may be written between two checks of the free space.
const ROOM_CHECK_BYTES: u64 = 4 << 20;

/// The payload of the I/O error that stops a resync before the quarantine fills the disk.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the quarantine leaves too little room")]
pub struct RoomShortage {
    /// Position of the replicated directory in the configuration.
    pub root: u8,
    pub free_bytes: u64,
}

/// The quarantine of one attempt at a resync.
#[derive(Debug)]
pub struct FileQuarantine {
    name: Vec<u8>,
    /// The replicated directories to which the quarantine applies.
    roots: BTreeSet<u8>,
    replicated: ReplicatedFiles,
    /// Where each file with several hard links was copied to, so that it is copied only once.
    linked: HashMap<FileIdentity, Location>,
    files: u64,
    bytes: u64,
    written_since_check: u64,
}

/// The entries below a place, other than directories, that must be quarantined.
#[derive(Default)]
struct TreeSurvey {
    files: Vec<Location>,
    bytes: u64,
    /// Something in the tree is excluded, replicated or hard-linked, so it cannot move as a whole.
    is_mixed: bool,
}

impl FileQuarantine {
    /// `name` is that of the quarantine folder.
    pub fn new(name: &str, roots: BTreeSet<u8>, replicated: ReplicatedFiles) -> Self {
        let (name, linked) = (name.as_bytes().to_vec(), HashMap::new());
        Self { name, roots, replicated, linked, files: 0, bytes: 0, written_since_check: 0 }
    }

    /// How many files this attempt has quarantined.
    pub const fn count(&self) -> u64 {
        self.files
    }

    /// Whether the entry holds data that Havre did not replicate.
    pub(super) fn protects(
        &self,
        places: &mut ReplicatedDirectories,
        place: &Location,
    ) -> io::Result<bool> {
        let identity = self.identity(places, place)?;
        Ok(identity.is_some_and(|identity| !self.replicated.contains(identity)))
    }

    /// Notes that the entry came from the primary, or was found equal to the primary's.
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

    /// `None` if there is no such entry, or if the quarantine does not apply to its directory.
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

    /// Saves a file that is about to be changed in place. Returns whether it did, in which case
    /// descriptors of the file must be opened again.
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
            // The copy is durable first: the resync will not compare its equal parts again.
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

    /// Saves an entry that is about to be deleted, with everything below it. The caller deletes
    /// whatever is still there afterwards.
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
        // A small file takes a whole block.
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

    /// Returns `false` if the entry cannot be renamed because it is in another subvolume or quota
    /// project than the quarantine.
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
            // If the first copy is gone or has too many links, the file is copied again.
            if let Ok((dir, name)) = places.parent(first)
                && dir.link(name, to.entry()).is_ok()
            {
                return to.dir.sync();
            }
        }
        let draft = self.draft(places, file)?;
        let kept = self.keep_draft(places, &draft, file)?;
        // Without a time of birth, another file could get this identity later.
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

/// Quarantines a directory with excluded files whose name the primary uses for something else.
/// Every resync does this, because excluded files exist on this node only.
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

/// Free space on the file system of a replicated directory; `None` if it does not tell.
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
