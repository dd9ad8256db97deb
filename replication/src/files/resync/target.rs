//! The secondary's half of a resync: carries out steps, and says what it needs.

use std::{
    collections::{HashMap, HashSet},
    io::{self, ErrorKind},
    ops::Range,
};

use havre_core::replication::{
    item::{Digest, EntryKind, ListedEntry, MissingPart, ResyncStep, StepAnswer},
    record::{Location, RenameMode},
};

use super::scan::{decode_xattrs, entry_at, open_file, region_digests, small_digest};
use crate::{
    files::{
        directories::{EntryInDirectory, ReplicatedDirectories},
        quarantine::{self, FileQuarantine},
        removal,
    },
    fs::{self, EntryOf, ITSELF, InodeKind, NewEntry, found},
};

mod writing;

use self::writing::RewrittenFile;
pub(in crate::files) use self::writing::set_attributes;

/// The mode of a file until it is complete.
const PRIVATE: u16 = 0o600;
/// Names of files with several names that are remembered within one resynchronisation.
const IDENTITIES_MAX: usize = 100_000;

/// Carries out the steps of one resynchronisation.
#[derive(Debug, Default)]
pub struct ResyncTarget {
    aside: Option<FileQuarantine>,
    /// Whether reading here proves nothing, so that every block is asked for.
    rewriting: bool,
    /// First place seen of each of the source's files with several names.
    identities: HashMap<u64, Location>,
    /// The same by place.
    identified: HashMap<Location, u64>,
    /// Files with several names that were made empty, so that their other names could join them,
    /// and whose content is still to come.
    empty: HashSet<Location>,
    /// The file that is being written.
    open: Option<RewrittenFile>,
    /// The file that is being compared, and how many of its first bytes were found equal.
    equal: Option<(Location, u64)>,
    /// Directories with excluded files that were in the way.
    displaced: u64,
    /// Makes the name of their quarantine folder new: an earlier one may have been acknowledged.
    stamp: u64,
    /// Entries of the directory that is being listed.
    listed: Option<(Location, Vec<Vec<u8>>)>,
}

impl ResyncTarget {
    /// Makes one; `aside` quarantines what differs. `stamp` is the time in seconds since 1970.
    pub fn new(aside: Option<FileQuarantine>, stamp: u64) -> Self {
        Self { aside, stamp, ..Self::default() }
    }

    /// Asks for everything instead of comparing it, if `rewriting`: what is read here may be in the
    /// cache and not on the disk.
    #[must_use]
    pub fn rewriting(self, rewriting: bool) -> Self {
        Self { rewriting, ..self }
    }

    /// How many files were quarantined.
    pub fn kept(&self) -> u64 {
        self.aside.as_ref().map_or(0, FileQuarantine::count) + self.displaced
    }

    /// Carries out one step. Steps come in order, and one after the other.
    pub fn step(
        &mut self,
        places: &mut ReplicatedDirectories,
        step: &ResyncStep,
        payload: &[u8],
    ) -> io::Result<Option<StepAnswer>> {
        match step {
            ResyncStep::Renamed { from, to } => self.renamed(places, from, to).map(|()| None),
            ResyncStep::Linked { from, to } => linked(places, from, to).map(|()| None),
            ResyncStep::List { directory, after, ends, entries } => {
                self.list(places, directory, after, *ends, entries).map(Some)
            }
            ResyncStep::Inspect { at, entry } => self.inspect(places, at, entry).map(Some),
            ResyncStep::Compare { file, size, index, digests } => {
                self.compare(places, file, (*size, *index), digests).map(Some)
            }
            ResyncStep::Create { file } => self.create(places, file).map(|()| None),
            ResyncStep::Write { file, offset } => {
                self.write(places, file, *offset, payload).map(|()| None)
            }
            ResyncStep::Zero { file, offset, len } => {
                self.zero(places, file, *offset, *len).map(|()| None)
            }
            ResyncStep::Xattrs { at } => set_xattrs(places, at, payload).map(|()| None),
            ResyncStep::Finish { file, size, attributes } => {
                self.finish(places, file, *size, *attributes).map(|()| None)
            }
        }
    }

    fn compare(
        &mut self,
        places: &ReplicatedDirectories,
        file: &Location,
        (size, index): (u64, u32),
        digests: &[Digest],
    ) -> io::Result<StepAnswer> {
        let Some((open, status)) = open_file(places, file)? else { return Ok(StepAnswer::Absent) };
        let own = if self.rewriting {
            Vec::new()
        } else {
            // `Finish` cuts a longer file. The blocks that a shorter one lacks get no digest.
            region_digests(&*open, places.geometry(), index, status.size.min(size))?
        };
        if own == digests && !own.is_empty() {
            self.found_equal(file, places.geometry().region(index, size));
        }
        let blocks = (0..digests.len()).filter(|at| own.get(*at) != digests.get(*at));
        Ok(StepAnswer::Blocks(blocks.filter_map(|at| u16::try_from(at).ok()).collect()))
    }

    /// Follows how far a file is equal, so that a wholly equal one is never quarantined later.
    fn found_equal(&mut self, file: &Location, range: Range<u64>) {
        match &mut self.equal {
            _ if self.aside.is_none() => {}
            _ if range.start == 0 => self.equal = Some((file.clone(), range.end)),
            Some((known, end)) if known == file && *end == range.start => *end = range.end,
            _ => {}
        }
    }

    fn note_replicated(
        &mut self,
        places: &mut ReplicatedDirectories,
        place: &Location,
    ) -> io::Result<()> {
        self.aside.as_mut().map_or(Ok(()), |aside| aside.note_replicated(places, place))
    }

    fn is_protected(&self, places: &mut ReplicatedDirectories, at: &Location) -> io::Result<bool> {
        self.aside.as_ref().map_or(Ok(false), |aside| aside.protects(places, at))
    }

    fn renamed(
        &mut self,
        places: &mut ReplicatedDirectories,
        from: &Location,
        to: &Location,
    ) -> io::Result<()> {
        let Some(((from_dir, from_name), (to_dir, to_name))) = ends(places, from, to)? else {
            return Ok(());
        };
        let done = from_dir.rename(from_name, (&*to_dir, to_name), RenameMode::NoReplace);
        tolerating(
            &[ErrorKind::NotFound, ErrorKind::AlreadyExists, ErrorKind::InvalidInput],
            done,
        )?;
        places.forget_parents();
        Ok(())
    }

    fn list(
        &mut self,
        places: &mut ReplicatedDirectories,
        directory: &Location,
        after: &[u8],
        ends: bool,
        entries: &[ListedEntry],
    ) -> io::Result<StepAnswer> {
        let Some(dir) = found(places.directory(directory))? else { return Ok(StepAnswer::Absent) };
        let own = match self.listed.take() {
            Some((known, own)) if known == *directory && !after.is_empty() => own,
            _ => dir.entries()?.into_iter().map(|(name, _)| name).collect(),
        };
        let last = entries.last().map_or(after, |entry| entry.name.as_slice());
        let later = &own[own.partition_point(|name| name.as_slice() <= after)..];
        for name in later.iter().take_while(|name| ends || name.as_slice() <= last) {
            if entries.binary_search_by(|entry| entry.name.cmp(name)).is_err() {
                self.remove(places, &directory.join(name))?;
            }
        }
        let mut wants = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            let place = directory.join(&entry.name);
            if !places.excludes(&place) {
                let index = u32::try_from(index).unwrap_or(u32::MAX);
                self.fit(places, &place, entry, true, &mut |want| wants.push((index, want)))?;
            }
        }
        if !ends {
            self.listed = Some((directory.clone(), own));
        }
        Ok(StepAnswer::Wanted(wants))
    }

    fn inspect(
        &mut self,
        places: &mut ReplicatedDirectories,
        at: &Location,
        entry: &ListedEntry,
    ) -> io::Result<StepAnswer> {
        let mut wants = Vec::new();
        if at.path.is_empty() {
            let dir = places.directory(at)?;
            let (own, _) = entry_at((&*dir, ITSELF), None)?;
            set_entry_attributes((&*dir, ITSELF), entry, &own)?;
            if own.xattrs != entry.xattrs {
                wants.push((0, MissingPart::Xattrs));
            }
            return Ok(StepAnswer::Wanted(wants));
        }
        if found(places.parent(at))?.is_none() {
            return Ok(StepAnswer::Absent);
        }
        self.fit(places, at, entry, false, &mut |want| wants.push((0, want)))?;
        Ok(StepAnswer::Wanted(wants))
    }

    /// Makes an entry what the source says, and names what is missing for that.
    fn fit(
        &mut self,
        places: &mut ReplicatedDirectories,
        place: &Location,
        entry: &ListedEntry,
        content: bool,
        want: &mut dyn FnMut(MissingPart),
    ) -> io::Result<()> {
        self.empty.remove(place);
        self.fit_identity(places, place, entry)?;
        let (dir, name) = places.parent(place)?;
        let Some((own, _)) = found(entry_at((&*dir, name), None))? else {
            return self.make(places, place, entry, want);
        };
        if !can_stay(&own.kind, &entry.kind) {
            self.make_room(places, place)?;
            return self.make(places, place, entry, want);
        }
        // A change of the owner takes file capabilities away.
        let owner = |entry: &ListedEntry| (entry.attributes.uid, entry.attributes.gid);
        let xattrs_differ = own.xattrs != entry.xattrs || owner(&own) != owner(entry);
        if let (
            EntryKind::File { size, digest, .. },
            EntryKind::File { size: own_size, .. },
            true,
        ) = (&entry.kind, &own.kind, content)
        {
            let same_small = match digest {
                Some(digest) if size == own_size && !self.rewriting => {
                    Some(small_digest((&*dir, name), *own_size)? == *digest)
                }
                Some(_) => Some(false),
                // Renaming a file into the quarantine is cheaper than copying it there.
                None if size != own_size && self.is_protected(places, place)? => Some(false),
                None => None,
            };
            // A file that is replaced gets its attributes with its content, and the original goes
            // into the quarantine with its own.
            let is_replaced =
                same_small == Some(false) && !is_shared(&own.kind) && !is_shared(&entry.kind);
            if xattrs_differ && !(is_replaced && self.is_protected(places, place)?) {
                want(MissingPart::Xattrs);
            }
            match same_small {
                Some(true) => {
                    self.note_replicated(places, place)?;
                    return set_entry_attributes((&*dir, name), entry, &own);
                }
                Some(false) if is_replaced => want(MissingPart::Content),
                // It may have another name, here or in what is listed next: it must stay the
                // same file.
                Some(false) | None => want(MissingPart::Comparison),
            }
            return Ok(());
        }
        if xattrs_differ {
            want(MissingPart::Xattrs);
        }
        set_entry_attributes((&*dir, name), entry, &own)
    }

    fn make(
        &mut self,
        places: &mut ReplicatedDirectories,
        place: &Location,
        entry: &ListedEntry,
        want: &mut dyn FnMut(MissingPart),
    ) -> io::Result<()> {
        let (dir, name) = places.parent(place)?;
        if is_shared(&entry.kind) {
            dir.create(name, PRIVATE)?;
            self.empty.insert(place.clone());
        }
        make((&*dir, name), entry, want)?;
        if entry.kind == EntryKind::Directory {
            return Ok(());
        }
        self.note_replicated(places, place)
    }

    /// Joins the names of one file. The file is compared under each name all the same, because it
    /// may have changed since it was met under another.
    fn fit_identity(
        &mut self,
        places: &mut ReplicatedDirectories,
        place: &Location,
        entry: &ListedEntry,
    ) -> io::Result<()> {
        let identity = match entry.kind {
            EntryKind::File { identity, .. } => identity,
            _ => None,
        };
        // Another file has the place by now: names of the old one must not join it.
        if let Some(old) = self.identified.get(place).copied()
            && identity != Some(old)
        {
            self.identified.remove(place);
            self.identities.remove(&old);
        }
        let Some(identity) = identity else { return Ok(()) };
        let first = match self.identities.get(&identity) {
            Some(known) if known == place => return Ok(()),
            Some(known) => open_file(places, known)?.map(|(_, stat)| (known.clone(), stat)),
            None => None,
        };
        let Some((known, first)) = first else {
            self.identify(identity, place);
            return Ok(());
        };
        let (dir, name) = places.parent(place)?;
        if dir.status(name).is_ok_and(|here| here.identity == first.identity) {
            return Ok(());
        }
        self.make_room(places, place)?;
        let (from_dir, from_name) = places.parent(&known)?;
        let (dir, name) = places.parent(place)?;
        from_dir.link(from_name, (&*dir, name))
    }

    fn identify(&mut self, identity: u64, place: &Location) {
        if let Some(gone) = self.identities.remove(&identity) {
            self.identified.remove(&gone);
        }
        if self.identities.len() < IDENTITIES_MAX {
            self.identities.insert(identity, place.clone());
            self.identified.insert(place.clone(), identity);
        }
    }

    /// Frees a name. A directory that still holds excluded files is quarantined with them.
    fn make_room(
        &mut self,
        places: &mut ReplicatedDirectories,
        place: &Location,
    ) -> io::Result<()> {
        if !self.remove(places, place)? && !places.excludes(place) {
            quarantine::displace(places, place, self.stamp)?;
            self.displaced += 1;
        }
        Ok(())
    }

    /// Returns whether the entry is gone.
    fn remove(&mut self, places: &mut ReplicatedDirectories, place: &Location) -> io::Result<bool> {
        if places.excludes(place) {
            return Ok(false);
        }
        self.open = None;
        if let Some(aside) = &mut self.aside {
            aside.before_removal(places, place)?;
        }
        let (dir, name) = places.parent(place)?;
        places.forget_parents();
        removal::remove(places, &*dir, name, place)
    }
}

/// The directories and names of both ends of a rename or a link. `None`: one end is not
/// replicated, or its directory is not there yet.
fn ends<'a>(
    places: &mut ReplicatedDirectories,
    from: &'a Location,
    to: &'a Location,
) -> io::Result<Option<(EntryInDirectory<'a>, EntryInDirectory<'a>)>> {
    if places.excludes(from) || places.crosses(from, to, RenameMode::NoReplace) {
        return Ok(None);
    }
    found(places.parent(from).and_then(|from| Ok((from, places.parent(to)?))))
}

fn linked(places: &mut ReplicatedDirectories, from: &Location, to: &Location) -> io::Result<()> {
    use ErrorKind::{AlreadyExists, NotFound, PermissionDenied, TooManyLinks};
    let Some(((from_dir, from_name), (to_dir, to_name))) = ends(places, from, to)? else {
        return Ok(());
    };
    let done = from_dir.link(from_name, (&*to_dir, to_name));
    tolerating(&[NotFound, AlreadyExists, PermissionDenied, TooManyLinks], done)
}

fn tolerating(kinds: &[ErrorKind], done: io::Result<()>) -> io::Result<()> {
    done.or_else(|error| if kinds.contains(&error.kind()) { Ok(()) } else { Err(error) })
}

/// Whether an entry of this kind can become the other without being made anew.
fn can_stay(own: &EntryKind, other: &EntryKind) -> bool {
    match (own, other) {
        (EntryKind::File { identity: Some(_), .. }, EntryKind::File { identity: None, .. }) => {
            false
        }
        (EntryKind::File { .. }, EntryKind::File { .. }) => true,
        (own, other) => own == other,
    }
}

/// Whether a file has several names.
const fn is_shared(kind: &EntryKind) -> bool {
    matches!(kind, EntryKind::File { identity: Some(_), .. })
}

/// Makes an entry that is not there.
fn make(at: EntryOf<'_>, entry: &ListedEntry, want: &mut dyn FnMut(MissingPart)) -> io::Result<()> {
    let new = match &entry.kind {
        EntryKind::File { .. } => {
            want(MissingPart::Content);
            return Ok(());
        }
        EntryKind::Directory => {
            want(MissingPart::Entries);
            NewEntry::Directory
        }
        EntryKind::Symlink { target } => NewEntry::Symlink(target),
        EntryKind::Fifo => NewEntry::Node(InodeKind::Fifo, 0),
        EntryKind::Socket => NewEntry::Node(InodeKind::Socket, 0),
        EntryKind::CharacterDevice(number) => NewEntry::Node(InodeKind::CharacterDevice, *number),
        EntryKind::BlockDevice(number) => NewEntry::Node(InodeKind::BlockDevice, *number),
    };
    at.0.make(at.1, new)?;
    let (own, _) = entry_at(at, None)?;
    if own.xattrs != entry.xattrs {
        want(MissingPart::Xattrs);
    }
    set_entry_attributes(at, entry, &own)
}

/// Sets what differs. The modification time of a directory follows its entries, not the source.
fn set_entry_attributes(
    (dir, name): EntryOf<'_>,
    entry: &ListedEntry,
    own: &ListedEntry,
) -> io::Result<()> {
    let (wanted, have) = (entry.attributes, own.attributes);
    let owner_differs = (wanted.uid, wanted.gid) != (have.uid, have.gid);
    if owner_differs {
        dir.set_owner(name, Some(wanted.uid), Some(wanted.gid))?;
    }
    let symlink = matches!(entry.kind, EntryKind::Symlink { .. });
    if !symlink && (owner_differs || wanted.mode != have.mode) {
        dir.set_mode(name, wanted.mode)?;
    }
    if entry.kind != EntryKind::Directory && wanted.modified != have.modified {
        dir.set_times(name, None, Some(wanted.modified))?;
    }
    Ok(())
}

fn set_xattrs(places: &mut ReplicatedDirectories, at: &Location, payload: &[u8]) -> io::Result<()> {
    let wanted = decode_xattrs(payload).ok_or(ErrorKind::InvalidInput)?;
    let (dir, name) = places.entry(at)?;
    fs::set_xattrs(&*dir, name, &wanted)
}
