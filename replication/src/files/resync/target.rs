//! The secondary's half of a resync. It executes the steps that the source (the primary) sends, and
//! replies with the parts that it needs.

use std::{
    collections::{BTreeMap, HashSet},
    io::{self, ErrorKind},
    ops::Range,
};

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        item::{Digest, DirtyItem, EntryKind, ListedEntry, MissingPart, ResyncStep, StepAnswer},
        record::{Location, RenameMode},
        stream::STREAM_PROTOCOL_LINKS,
    },
};

use super::scan::{decode_xattrs, entry_at, open_file, region_digests, small_digest};
use crate::{
    files::{
        directories::{EntryInDirectory, ReplicatedDirectories},
        dirty_set::{DirtySet, OwnDirtyRegion},
        quarantine::{self, FileQuarantine},
        removal,
    },
    fs::{self, EntryOf, Handle, InodeKind, InodeStatus, NewEntry, found},
    overwritten::OverwrittenBlocks,
};

mod linked;
mod overwritten;
mod patched;
mod pruning;
mod removed;
mod writing;

pub use self::overwritten::{OVERWRITTEN, delete_archives};
pub(in crate::files) use self::writing::set_attributes;
use self::{
    linked::LinkGroups,
    patched::PatchedFiles,
    removed::RemovedFiles,
    writing::{RewrittenFile, is_running},
};

/// The mode of a file until it is complete.
const PRIVATE: u16 = 0o600;

/// Executes the steps of one resync.
#[derive(Debug, Default)]
pub struct ResyncTarget {
    quarantine: Option<FileQuarantine>,
    /// Whether local reads cannot be trusted, so that every block is requested from the source.
    rewriting: bool,
    /// Whether the source sends the steps that were added in version 4 of the stream protocol.
    is_exact: bool,
    links: LinkGroups,
    /// Hard-linked files whose content has not arrived yet. They were created empty, so that their
    /// other names could be linked to them.
    empty: HashSet<Location>,
    /// The file that is being written.
    open: Option<RewrittenFile>,
    patched: PatchedFiles,
    overwritten: OverwrittenBlocks,
    cuts: OverwrittenBlocks,
    /// The removed files of each replicated directory.
    removed: BTreeMap<u8, RemovedFiles>,
    /// The file that is being compared, and how many bytes from its start were found to be equal.
    equal: Option<(Location, u64)>,
    /// The number of *displaced* directories. These held excluded files, and were quarantined
    /// because another entry needed their name.
    displaced: u64,
    /// A timestamp that is part of the name of the quarantine folder for displaced directories. It
    /// gives each resync a new folder. Files that are added to an earlier folder could go
    /// unnoticed, because an administrator may already have acknowledged that folder.
    stamp: u64,
    /// The directory that is being listed, with the names of its local entries.
    listed: Option<(Location, Vec<Vec<u8>>)>,
}

/// The index of a region, and the size that its file has on the primary.
struct FileRegion {
    size: u64,
    index: u32,
}

/// The secondary's directories and its dirty set.
pub(crate) struct SecondaryCopy<'a> {
    pub(crate) places: &'a mut ReplicatedDirectories,
    pub(crate) dirty: &'a mut DirtySet,
}

impl ResyncTarget {
    /// Creates the target's half of a resync. If a quarantine is given, files that differ are
    /// quarantined before they are changed. `stamp` is the current time in seconds since 1970.
    pub fn new(quarantine: Option<FileQuarantine>, stamp: u64, protocol: u16) -> Self {
        let is_exact = protocol >= STREAM_PROTOCOL_LINKS;
        let [overwritten, cuts] = [stamp; 2].map(OverwrittenBlocks::new);
        Self { quarantine, is_exact, overwritten, cuts, stamp, ..Self::default() }
    }

    /// If `rewriting` is true, makes the target request all data instead of comparing it. This is
    /// needed when local reads may return data that is in the cache but not on the disk.
    #[must_use]
    pub fn rewriting(self, rewriting: bool) -> Self {
        Self { rewriting, ..self }
    }

    /// Returns the number of files that were quarantined.
    pub fn kept(&self) -> u64 {
        self.quarantine.as_ref().map_or(0, FileQuarantine::count) + self.displaced
    }

    /// Executes one step. The caller must pass the steps in order, one at a time.
    pub fn step(
        &mut self,
        places: &mut ReplicatedDirectories,
        dirty: &mut DirtySet,
        step: &ResyncStep,
        payload: &[u8],
    ) -> io::Result<Option<StepAnswer>> {
        let answer = self.perform(SecondaryCopy { places, dirty }, step, payload);
        step.places()[0].inspect(|place| self.sync_blocks(places, place));
        if answer.as_ref().is_err_and(|error| error.kind() == ErrorKind::StorageFull) {
            self.give_up_patched(SecondaryCopy { places, dirty }, step.places()[0])?;
        }
        answer
    }

    fn perform(
        &mut self,
        SecondaryCopy { places, dirty }: SecondaryCopy<'_>,
        step: &ResyncStep,
        payload: &[u8],
    ) -> io::Result<Option<StepAnswer>> {
        match step {
            ResyncStep::List { directory, after, ends, entries } => {
                return self
                    .list(SecondaryCopy { places, dirty }, directory, after, *ends, entries)
                    .map(Some);
            }
            ResyncStep::Outline { directory, after, ends, entries } => {
                let copy = SecondaryCopy { places, dirty };
                return self.outline(copy, directory, after, *ends, entries).map(Some);
            }
            ResyncStep::Shrink(file) => self.shrink(SecondaryCopy { places, dirty }, file)?,
            ResyncStep::Vacate { at } => self.vacate(SecondaryCopy { places, dirty }, at)?,
            ResyncStep::Inspect { at, entry } => {
                return self.inspect(places, dirty, at, entry).map(Some);
            }
            ResyncStep::Link { at, identity, entry } => {
                return self
                    .link(SecondaryCopy { places, dirty }, at, *identity, entry, payload)
                    .map(Some);
            }
            ResyncStep::Compare { file, size, index, digests }
            | ResyncStep::CompareLinked { file, size, index, digests } => {
                let is_single = self.is_exact
                    && matches!(step, ResyncStep::Compare { .. })
                    && !mutant::active(Mutant::FileWrittenThroughLink);
                let must_go = |it: &InodeStatus| it.is_linked() || is_running(places, file);
                let found = open_file(places, file)?.filter(|it| !(is_single && must_go(&it.1)));
                if is_single {
                    self.links.forget(file);
                }
                let Some(found) = found else { return Ok(Some(StepAnswer::Absent)) };
                let region = FileRegion { size: *size, index: *index };
                return self.compare(places, file, found, region, digests).map(Some);
            }
            ResyncStep::Renamed { from, to } => self.renamed(places, from, to)?,
            ResyncStep::Linked { from, to } => linked(places, from, to)?,
            ResyncStep::Names { identity, names } => {
                names.iter().for_each(|name| self.links.add(*identity, name));
            }
            ResyncStep::Remove { at } => {
                if !at.path.is_empty() && found(places.parent(at))?.is_some() {
                    self.discard(places, dirty, at)?;
                }
            }
            ResyncStep::Create { file } => self.create(places, file)?,
            ResyncStep::Write { file, offset } => self.write(places, file, *offset, payload)?,
            ResyncStep::Zero { file, offset, len } => self.zero(places, file, *offset, *len)?,
            ResyncStep::Xattrs { at } => set_xattrs(places, at, payload)?,
            ResyncStep::Finish { file, size, attributes } => {
                self.finish(places, file, *size, *attributes)?
            }
        }
        Ok(None)
    }

    fn compare(
        &mut self,
        places: &mut ReplicatedDirectories,
        file: &Location,
        (open, status): (Handle, InodeStatus),
        FileRegion { size, index }: FileRegion,
        digests: &[Digest],
    ) -> io::Result<StepAnswer> {
        let own = if self.rewriting {
            Vec::new()
        } else {
            // If the local file is longer, `Finish` truncates it. If it is shorter, its missing
            // blocks have no digest and count as different.
            region_digests(&*open, places.geometry(), index, status.size.min(size))?
        };
        if own == digests && !own.is_empty() {
            self.found_equal(file, places.geometry().region(index, size));
        }
        let blocks = (0..digests.len()).filter(|at| own.get(*at) != digests.get(*at));
        let blocks = Vec::from_iter(blocks.filter_map(|at| u16::try_from(at).ok()));
        self.keep_blocks(places, (file, index), &blocks)?;
        Ok(StepAnswer::Blocks(blocks))
    }

    /// Tracks how much of a file has been found to be equal, so that a completely equal file is
    /// never quarantined later.
    fn found_equal(&mut self, file: &Location, range: Range<u64>) {
        match &mut self.equal {
            _ if self.quarantine.is_none() => {}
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
        self.quarantine
            .as_mut()
            .map_or(Ok(()), |quarantine| quarantine.note_replicated(places, place))
    }

    fn is_protected(&self, places: &mut ReplicatedDirectories, at: &Location) -> io::Result<bool> {
        self.quarantine.as_ref().map_or(Ok(false), |quarantine| quarantine.protects(places, at))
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
            unless_full(done),
        )?;
        places.forget_parents();
        Ok(())
    }

    fn list(
        &mut self,
        SecondaryCopy { places, dirty }: SecondaryCopy<'_>,
        directory: &Location,
        after: &[u8],
        ends: bool,
        entries: &[ListedEntry],
    ) -> io::Result<StepAnswer> {
        let Some(dir) = found(places.directory(directory))? else { return Ok(StepAnswer::Absent) };
        let names = Vec::from_iter(entries.iter().map(|entry| &entry.name[..]));
        for place in self.unlisted((directory, &*dir), after, ends, &names)? {
            self.discard(places, dirty, &place)?;
        }
        let places_of = entries.iter().map(|entry| (directory.join(&entry.name), entry)).zip(0..);
        let is_due = |((place, entry), _): &((Location, &ListedEntry), u32)| {
            let is_left = self.is_exact && is_shared(&entry.kind);
            !is_left && !places.excludes_as(place, || entry.kind == EntryKind::Directory)
        };
        let due: Vec<_> = places_of.filter(is_due).collect();
        // Mark new directories as dirty first. Otherwise, if the resync is interrupted, the
        // repeated listing would treat a partly filled directory as complete.
        let is_new = |((_, entry), _): &&((Location, &ListedEntry), u32)| {
            entry.kind == EntryKind::Directory
                && !dir.status(&entry.name).is_ok_and(|own| own.kind == InodeKind::Directory)
        };
        let trees = due.iter().filter(is_new).map(|((directory, _), _)| directory.clone());
        self.mark_dirty(dirty, trees.map(|directory| DirtyItem::Tree { directory }))?;
        let (mut wants, mut large) = (Vec::new(), Vec::new());
        let region_bytes = places.geometry().region_bytes;
        for ((place, entry), index) in due {
            let before = wants.len();
            self.fit(places, &place, entry, true, &mut |want| wants.push((index, want)))?;
            if wants[before..].contains(&(index, MissingPart::Content))
                && matches!(entry.kind, EntryKind::File { size, .. } if size > region_bytes)
            {
                large.push(DirtyItem::File { file: place });
            }
        }
        self.mark_dirty(dirty, large)?;
        Ok(StepAnswer::Wanted(wants))
    }

    fn inspect(
        &mut self,
        places: &mut ReplicatedDirectories,
        dirty: &mut DirtySet,
        at: &Location,
        entry: &ListedEntry,
    ) -> io::Result<StepAnswer> {
        let mut wants = Vec::new();
        let Some((dir, name)) = found(places.entry(at))? else { return Ok(StepAnswer::Absent) };
        let own = found(entry_at((&*dir, name), None))?;
        match &own {
            Some((own, _)) if at.path.is_empty() => {
                set_entry_attributes((&*dir, name), entry, own)?;
                wants.extend((own.xattrs != entry.xattrs).then_some((0, MissingPart::Xattrs)));
                return Ok(StepAnswer::Wanted(wants));
            }
            Some((own, status)) if self.can_stay(own, status, entry) => {}
            _ if entry.kind == EntryKind::Directory => {
                let place = at.clone();
                self.mark_dirty(
                    dirty,
                    [
                        DirtyItem::Attributes { at: place },
                        DirtyItem::Tree { directory: at.clone() },
                    ],
                )?;
            }
            _ => self.mark_dirty(dirty, [DirtyItem::File { file: at.clone() }])?,
        }
        self.fit(places, at, entry, false, &mut |want| wants.push((0, want)))?;
        Ok(StepAnswer::Wanted(wants))
    }

    /// Returns whether a local entry can be updated to match the source's entry, without being
    /// recreated.
    fn can_stay(&self, own: &ListedEntry, status: &InodeStatus, entry: &ListedEntry) -> bool {
        match (&own.kind, &entry.kind) {
            (EntryKind::File { .. }, EntryKind::File { .. }) => {
                !status.is_linked() || is_shared(&entry.kind)
            }
            (own, other) => own == other && !(self.is_exact && status.is_linked()),
        }
    }

    /// Makes an entry match the source's description, and calls `want` for each part that the
    /// source must still send.
    fn fit(
        &mut self,
        places: &mut ReplicatedDirectories,
        place: &Location,
        entry: &ListedEntry,
        content: bool,
        want: &mut dyn FnMut(MissingPart),
    ) -> io::Result<()> {
        self.empty.remove(place);
        match entry.kind {
            EntryKind::File { identity: Some(identity), .. } => {
                self.join_listed(places, place, identity)?;
            }
            _ => self.links.forget(place),
        }
        let (dir, name) = places.parent(place)?;
        let Some((own, status)) = found(entry_at((&*dir, name), None))? else {
            return self.make(places, place, entry, want);
        };
        if !self.can_stay(&own, &status, entry) {
            self.make_room(places, place)?;
            return self.make(places, place, entry, want);
        }
        // A change of owner removes file capabilities, so the extended attributes must be set
        // again.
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
            // A replaced file receives its attributes together with its content. The original file
            // goes into the quarantine with its attributes unchanged.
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
                Some(false) if is_replaced => {
                    self.keep_blocks(places, (place, 0), &[0])?;
                    want(MissingPart::Content);
                }
                // Update the file in place, because it may have another name. That name may exist
                // on this node already, or may come later in the listing.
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

    /// Links a name to the first name that was listed for the same file. Only a source with a
    /// protocol version before 4 needs this. That source compares the file under each of its names.
    fn join_listed(
        &mut self,
        places: &mut ReplicatedDirectories,
        place: &Location,
        identity: u64,
    ) -> io::Result<()> {
        self.links.add(identity, place);
        let key = (place.root, identity);
        if let Some((anchor, first)) = self.links.anchor(places, key)?
            && first.kind == InodeKind::File
            && places.status(place)?.is_none_or(|here| here.identity != first.identity)
        {
            self.relink(places, &anchor, place)?;
        }
        self.links.joined(key, place);
        Ok(())
    }

    /// Removes an entry so that its name can be reused. If the entry is a directory that still
    /// holds excluded files, it is quarantined together with those files.
    fn make_room(
        &mut self,
        places: &mut ReplicatedDirectories,
        place: &Location,
    ) -> io::Result<()> {
        if !self.remove(places, place)?
            && !places.excludes(place)
            && !mutant::active(Mutant::FileLeftoverBlocks)
        {
            quarantine::displace(places, place, self.stamp)?;
            self.displaced += 1;
        }
        Ok(())
    }

    /// Removes an entry that the source does not have. A directory that holds excluded files is not
    /// removed, and is marked as dirty instead.
    fn discard(
        &mut self,
        places: &mut ReplicatedDirectories,
        dirty: &mut DirtySet,
        place: &Location,
    ) -> io::Result<()> {
        self.links.forget(place);
        if self.remove(places, place)? || places.excludes(place) {
            return Ok(());
        }
        let leftover = DirtyItem::Tree { directory: place.clone() };
        dirty.persist_own([leftover], OwnDirtyRegion::Leftover).map_err(io::Error::other)
    }

    /// Removes an entry, after quarantining it if necessary. Returns whether the entry is gone.
    fn remove(&mut self, places: &mut ReplicatedDirectories, place: &Location) -> io::Result<bool> {
        if places.excludes(place) {
            return Ok(false);
        }
        self.open = None;
        if let Some(quarantine) = &mut self.quarantine {
            quarantine.before_removal(places, place)?;
        }
        self.keep_removed(places, place);
        let (dir, name) = places.parent(place)?;
        places.forget_parents();
        removal::remove(places, &*dir, name, place)
    }
}

/// Returns the parent directory and the name for both paths of a rename or link. Returns `None` if
/// either path is excluded, or if its parent directory does not exist yet.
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
    tolerating(&[NotFound, AlreadyExists, PermissionDenied, TooManyLinks], unless_full(done))
}

/// Ignores a lack of space in an optional step, so that the steps that free space are reached.
fn unless_full(done: io::Result<()>) -> io::Result<()> {
    tolerating(&[ErrorKind::StorageFull, ErrorKind::QuotaExceeded], done)
}

fn tolerating(kinds: &[ErrorKind], done: io::Result<()>) -> io::Result<()> {
    done.or_else(|error| if kinds.contains(&error.kind()) { Ok(()) } else { Err(error) })
}

/// Returns whether the entry is a file with several names.
const fn is_shared(kind: &EntryKind) -> bool {
    matches!(kind, EntryKind::File { identity: Some(_), .. })
}

/// Creates a missing entry. For a regular file, it only requests the content from the source.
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

/// Sets the attributes that differ. The modification time of a directory is not copied, because it
/// changes whenever the directory's entries change.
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
    // The entry may have been pruned since it was listed. It is then dirty again.
    found(fs::set_xattrs(&*dir, name, &wanted)).map(drop)
}
