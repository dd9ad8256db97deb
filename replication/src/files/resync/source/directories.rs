//! Makes the target's directories equal to the source's during a resync.
//!
//! If the target already has a directory, the source sends a listing and the target replies with
//! the parts that it needs. If the target has just created the directory, the source sends the
//! files without asking.

use std::collections::BTreeSet;

use havre_core::replication::{
    item::{EntryKind, LISTING_BYTES, ListedEntry, MissingPart, ResyncStep, StepAnswer},
    record::Location,
};

use super::{CopyDepth, ResyncSource, WHOLE_MAX};
use crate::{
    files::resync::{
        content::CopiedFile,
        link::{Conversation, CopyStop},
        scan::{entry_at, open_file_at},
    },
    fs::{FileHandle, InodeKind, InodeStatus, found},
};

/// The maximum number of requests that may await a reply while a new directory is filled. Each
/// request covers one entry.
const PENDING_REQUESTS_MAX: usize = 1_024;

/// A directory that has not been processed yet.
pub(crate) struct DueDirectory {
    pub(super) directory: Location,
    pub(super) depth: CopyDepth,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ListingScope {
    /// The listing has every name in the directory, so the target removes the entries that are not
    /// listed.
    All,
    /// The listing has only the names that are known to have changed.
    Some,
}

/// One batch of a directory's entries.
pub(super) struct Listing {
    /// The last name in the previous batch.
    pub(super) after: Vec<u8>,
    pub(super) ends: bool,
    pub(super) entries: Vec<ListedEntry>,
    /// The entries that are files with several names. `linked.rs` copies them.
    pub(super) linked: Vec<Location>,
}

/// A directory that must be listed, with its open handle.
pub(crate) struct OpenDirectory<'a> {
    pub(crate) due: &'a DueDirectory,
    pub(crate) dir: &'a dyn FileHandle,
}

impl ResyncSource {
    pub(super) fn directory(
        &mut self,
        directory: &Location,
        depth: CopyDepth,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        self.directories(vec![DueDirectory { directory: directory.clone(), depth }], talk)
    }

    fn directories(
        &mut self,
        mut due: Vec<DueDirectory>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        while let Some(next) = due.pop() {
            let upto = self.counter.now();
            // Drop the cached descriptors, so that the path leads to the directory that has this
            // name now.
            self.places.forget_parents();
            let Some(dir) = found(self.places.directory(&next.directory))? else {
                self.replace(&next.directory, InodeKind::Directory, talk)?;
                continue;
            };
            if !self.is_exact && self.listed.len() < WHOLE_MAX {
                self.listed.insert(next.directory.clone(), upto);
            }
            let entries = dir.entries().map_err(CopyStop::at(&next.directory))?;
            if next.depth == CopyDepth::Fresh {
                self.fill(&next.directory, &*dir, entries, &mut due, talk)?;
            } else {
                let names = entries.into_iter().map(|(name, _)| name);
                self.list(
                    OpenDirectory { due: &next, dir: &*dir },
                    names,
                    ListingScope::All,
                    &mut due,
                    talk,
                )?;
            }
            if next.depth != CopyDepth::Shallow {
                let upto =
                    if self.links.compared.is_empty() { upto } else { self.links.compared_upto };
                self.note_whole(&next.directory, upto);
            }
        }
        Ok(())
    }

    /// Makes only the given entries of a directory equal, in the same way as a full listing would.
    pub(super) fn some_entries(
        &mut self,
        directory: &Location,
        names: &BTreeSet<Vec<u8>>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let Some(dir) = found(self.places.directory(directory))? else {
            return self.replace(directory, InodeKind::Directory, talk);
        };
        let due = DueDirectory { directory: directory.clone(), depth: CopyDepth::Shallow };
        let mut more = Vec::new();
        self.list(
            OpenDirectory { due: &due, dir: &*dir },
            names.iter().cloned(),
            ListingScope::Some,
            &mut more,
            talk,
        )?;
        self.directories(more, talk)
    }

    /// Sends the entries of a directory that is empty on the target.
    fn fill(
        &mut self,
        directory: &Location,
        dir: &dyn FileHandle,
        mut entries: Vec<(Vec<u8>, InodeKind)>,
        more: &mut Vec<DueDirectory>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        // Send the requests first, so that their replies arrive while the files are being sent.
        entries.sort_by_key(|(_, kind)| *kind == InodeKind::File);
        for some in entries.chunks(PENDING_REQUESTS_MAX) {
            let (mut asked, mut linked) = (Vec::new(), Vec::new());
            for (name, kind) in some {
                let place = directory.join(name);
                let is_file = *kind == InodeKind::File;
                if self.places.excludes_as(&place, || *kind == InodeKind::Directory)
                    || is_file && self.send_if_single(dir, name, &place, talk)?
                {
                    continue;
                }
                match self.describe(&place)? {
                    Some((_, status)) if self.is_linked(&status) => linked.push(place),
                    Some((entry, _)) => {
                        let step = ResyncStep::Inspect { at: place.clone(), entry };
                        asked.push((talk.ask_ahead(&step)?, place, is_file));
                    }
                    None => {}
                }
            }
            for (question, place, is_file) in asked {
                let StepAnswer::Wanted(wants) = talk.answer(question)? else {
                    return Err(CopyStop::VANISHED);
                };
                // If the target wants no content, it has linked this name to a file that it already
                // has. That file may have changed since it was sent, so compare it.
                let joined = is_file && wants.iter().all(|(_, want)| *want != MissingPart::Content);
                let wants = wants.into_iter().map(|(_, want)| want);
                for want in wants.chain(joined.then_some(MissingPart::Comparison)) {
                    self.satisfy_or_note(&place, want, more, talk)?;
                }
            }
            self.linked(&linked, CopyDepth::Deep, talk)?;
        }
        Ok(())
    }

    /// Sends a file if it has exactly one name, and returns whether it was sent. A file with
    /// several names needs extra steps that tell the target about its links.
    fn send_if_single(
        &mut self,
        dir: &dyn FileHandle,
        name: &[u8],
        place: &Location,
        talk: &mut Conversation<'_>,
    ) -> Result<bool, CopyStop> {
        self.prune(talk)?;
        let upto = self.counter.now();
        let single = open_file_at((dir, name))
            .map_err(CopyStop::at(place))?
            .filter(|(_, status)| status.links == 1);
        let Some((open, status)) = single else { return Ok(false) };
        let file = CopiedFile::new(place.clone(), open, status, self.places.geometry());
        self.note_whole_file(&file, upto);
        file.replace(talk).map(|()| true)
    }

    fn satisfy_or_note(
        &mut self,
        place: &Location,
        want: MissingPart,
        more: &mut Vec<DueDirectory>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        if want != MissingPart::Entries {
            return self.satisfy(place, want, talk);
        }
        more.push(DueDirectory { directory: place.clone(), depth: CopyDepth::Fresh });
        Ok(())
    }

    fn list(
        &mut self,
        OpenDirectory { due, dir }: OpenDirectory<'_>,
        names: impl Iterator<Item = Vec<u8>>,
        scope: ListingScope,
        more: &mut Vec<DueDirectory>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let mut names = names.peekable();
        let (mut after, mut lacked_all) = (Vec::new(), false);
        loop {
            let (mut entries, mut linked, mut bytes) = (Vec::new(), Vec::new(), 0);
            // If the target lacked every entry of the previous batch, it probably lacks these too,
            // so digests are not worth computing.
            let digests = (!lacked_all).then_some(self.places.geometry().block_bytes);
            while bytes < LISTING_BYTES
                && let Some(name) = names.next()
            {
                let place = due.directory.join(&name);
                let is_directory = |it: &InodeStatus| it.kind == InodeKind::Directory;
                let described = found(entry_at((dir, &name), digests));
                let described = described.map_err(CopyStop::at(&place))?.filter(|(_, status)| {
                    !self.places.excludes_as(&place, || is_directory(status))
                });
                match described {
                    Some((mut entry, status)) => {
                        if self.is_linked(&status) {
                            // Set `identity`, which marks the entry as hard-linked. The target then
                            // skips the entry in this listing, and `linked.rs` copies it later.
                            let identity = Some(status.identity.inode);
                            entry.kind = EntryKind::File { size: 0, identity, digest: None };
                            linked.push(place);
                        }
                        bytes += entry.encoded_len_max();
                        entries.push(entry);
                    }
                    None if scope == ListingScope::Some => self.gone(&place, talk)?,
                    None => {}
                }
            }
            let (is_last, count) = (names.peek().is_none(), entries.len());
            let last = entries.last().map(|entry| entry.name.clone());
            let listing = match (scope, &last) {
                (ListingScope::All, _) => Listing { after, ends: is_last, entries, linked },
                // The target removes unlisted names only in the range from `after` to the batch's
                // last name. Make that range empty, so that the target removes nothing.
                (ListingScope::Some, Some(last)) => {
                    Listing { after: last.clone(), ends: false, entries, linked }
                }
                (ListingScope::Some, None) => return Ok(()),
            };
            match (self.send_list(due, listing, more, talk)?, last) {
                (Some(lacked), Some(name)) if !is_last => {
                    (after, lacked_all) = (name, lacked == count)
                }
                _ => return Ok(()),
            }
        }
    }

    /// Sends one batch of a listing and the parts that the target asks for. Returns the number of
    /// entries that the target lacked. Returns `None` if the target lacked the directory itself. In
    /// that case, the whole directory has been sent.
    pub(super) fn send_list(
        &mut self,
        due: &DueDirectory,
        Listing { after, ends, entries, linked }: Listing,
        more: &mut Vec<DueDirectory>,
        talk: &mut Conversation<'_>,
    ) -> Result<Option<usize>, CopyStop> {
        let step = ResyncStep::List { directory: due.directory.clone(), after, ends, entries };
        let wants = match talk.request(&step)? {
            StepAnswer::Wanted(wants) => wants,
            StepAnswer::Absent => return self.inspect(&due.directory, talk).map(|()| None),
            StepAnswer::Blocks(_) => return Err(CopyStop::MISFIT),
        };
        let ResyncStep::List { entries, .. } = step else { return Ok(None) };
        let (mut served, mut lacked) = (vec![false; entries.len()], 0);
        for (index, want) in wants {
            let index = index as usize;
            let entry = entries
                .get(index)
                .ok_or(CopyStop::Peer("the reply names an entry that was not listed"))?;
            let place = due.directory.join(&entry.name);
            served[index] |= want != MissingPart::Xattrs;
            lacked += usize::from(matches!(want, MissingPart::Content | MissingPart::Entries));
            match want {
                MissingPart::Comparison => self.compare(&place, due.depth, talk)?,
                want => self.satisfy_or_note(&place, want, more, talk)?,
            }
        }
        for (entry, _) in entries.iter().zip(served).filter(|(_, served)| !served) {
            match entry.kind {
                EntryKind::File { size, .. } => talk.passed(size),
                EntryKind::Directory if due.depth == CopyDepth::Deep => {
                    let directory = due.directory.join(&entry.name);
                    more.push(DueDirectory { directory, depth: CopyDepth::Deep });
                }
                _ => {}
            }
        }
        self.linked(&linked, due.depth, talk)?;
        Ok(Some(lacked))
    }
}
