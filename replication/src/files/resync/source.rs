//! The primary's half of a resync. It reads each dirty item, asks the target (the secondary) what
//! differs, and sends the differences.
//!
//! `source/directories.rs` handles directories, `source/linked.rs` handles hard links, and
//! `content.rs` handles the content of a file. `source/pruning.rs` frees space on the target.

use std::{collections::HashMap, iter::successors};

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        item::{DirtyItem, ListedEntry, MissingPart, ResyncStep, StepAnswer},
        record::Location,
        stream::{STREAM_PROTOCOL_LINKS, STREAM_PROTOCOL_PRUNING},
    },
};

use self::linked::KnownLinks;
use super::{
    content::{CopiedFile, Presence},
    link::{Conversation, CopyStop, CopyTally, StepLink},
    scan::{encode_xattrs, entry_at, open_file},
};
use crate::{
    files::{
        directories::ReplicatedDirectories,
        history::{ChangeCount, ChangeCounter, CopyRequest},
        surplus::SurplusQueue,
    },
    fs::{InodeKind, InodeStatus, found},
};

pub(crate) mod directories;
mod linked;
mod pruning;
#[cfg(test)]
mod tests;

/// The maximum number of trees and large files that are remembered as copied. Further ones may be
/// compared a second time.
const WHOLE_MAX: usize = 100_000;

/// How much of an entry the resync makes equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyDepth {
    /// Only the first region of a file, or only the direct entries of a directory.
    Shallow,
    /// The whole file, or the whole tree below a directory.
    Deep,
    /// The whole tree below a directory that the target has just created, and that is therefore
    /// empty.
    Fresh,
}

/// Copies items from this node to the target during one resync.
#[derive(Debug)]
pub struct ResyncSource {
    places: ReplicatedDirectories,
    counter: ChangeCounter,
    /// Whether the target supports the steps that were added in version 4 of the stream protocol.
    is_exact: bool,
    /// Whether the target supports the steps that were added in version 6.
    can_prune: bool,
    surplus: SurplusQueue,
    /// The trees and large files that were copied completely. Changes are numbered, and the value
    /// is the last change that the copied data certainly include.
    whole: HashMap<Location, ChangeCount>,
    /// For each listed directory, the number of the last change that the listing includes. It is
    /// used only if the target has an older protocol version.
    listed: HashMap<Location, ChangeCount>,
    /// The number of the last change to the items that are being copied.
    changed: ChangeCount,
    links: KnownLinks,
}

impl ResyncSource {
    /// Creates the source's half of a resync. `protocol` is the version of the stream protocol that
    /// the nodes have agreed on.
    pub fn new(places: ReplicatedDirectories, counter: ChangeCounter, protocol: u16) -> Self {
        let is_exact = protocol >= STREAM_PROTOCOL_LINKS;
        let can_prune = protocol >= STREAM_PROTOCOL_PRUNING;
        let (surplus, whole, listed, changed, links) = Default::default();
        Self { places, counter, is_exact, can_prune, surplus, whole, listed, changed, links }
    }

    /// Sends the hints before anything is copied. Hints are renames and links, which the target
    /// repeats on its own copy.
    pub fn hint(&mut self, hints: &[ResyncStep], link: &mut dyn StepLink) -> Result<(), CopyStop> {
        for hint in hints {
            link.send(hint, Vec::new())?;
            let ResyncStep::Linked { from, to } = hint else { continue };
            // Add these names to the index. That may save the directory walk that finds all names
            // of a file.
            for place in [from, to].into_iter().filter(|place| !self.places.excludes(place)) {
                if let Some(status) = self.places.status(place)? {
                    self.links.index.add(place, status.identity.inode);
                }
            }
        }
        Ok(())
    }

    /// Makes the target's copy of each item equal to the local copy. Every byte and attribute that
    /// is sent was read after the copy was requested.
    ///
    /// If an item no longer exists here, it is removed on the target immediately. The removal
    /// cannot wait, because the item counts as clean after this call. The application might then
    /// create an entry with the same name without making the item dirty again. The target's old
    /// data would survive in that entry.
    pub fn copy(
        &mut self,
        requests: &[CopyRequest],
        link: &mut dyn StepLink,
    ) -> Result<CopyTally, CopyStop> {
        let mut talk = Conversation::new(link);
        let is_region = |request: &CopyRequest| matches!(request.item, DirtyItem::Region { .. });
        for run in requests.chunk_by(|one, next| is_region(one) && is_region(next)) {
            self.surplus = run[0].surplus.clone();
            self.prune(&mut talk)?;
            // Drop the cached descriptors. An item refers to a path, but a descriptor stays with
            // its directory when that directory is renamed.
            self.places.forget_parents();
            self.links.compared.clear();
            self.links.compared_upto = self.counter.now();
            let due: Vec<&CopyRequest> =
                run.iter().filter(|request| self.is_due(request)).collect();
            let (Some(first), talk) = (due.first(), &mut talk) else { continue };
            let changed = due.iter().map(|request| request.changed).max().unwrap_or_default();
            self.changed = changed.min(self.counter.now());
            match (&first.item, &first.names) {
                (DirtyItem::Region { .. }, _) => self.regions(&due, talk),
                (DirtyItem::File { file }, _) => self.compare(file, CopyDepth::Deep, talk),
                (DirtyItem::Attributes { at }, _) => self.inspect(at, talk),
                (DirtyItem::Entries { directory }, Some(names)) if self.is_exact => {
                    self.some_entries(directory, names, talk)
                }
                (DirtyItem::Entries { directory }, _) => {
                    self.directory(directory, CopyDepth::Shallow, talk)
                }
                (DirtyItem::Tree { directory }, _) => {
                    self.directory(directory, CopyDepth::Deep, talk)
                }
            }?;
        }
        talk.end()
    }

    /// Returns whether an item must be copied. An excluded item is not copied. Nor is an item that
    /// has not changed since it was copied as part of a whole tree or file.
    fn is_due(&self, CopyRequest { item, changed, .. }: &CopyRequest) -> bool {
        let place = item.place();
        let carried = |place: &Location| self.whole.get(place).is_some_and(|upto| upto >= changed);
        let came = match item {
            DirtyItem::Attributes { .. } => false,
            _ => carried(place) || place.split().is_some_and(|(parent, _)| carried(&parent)),
        };
        !came && !self.places.excludes(place)
    }

    fn note_whole(&mut self, place: &Location, upto: ChangeCount) {
        if self.whole.len() < WHOLE_MAX {
            self.whole.insert(place.clone(), upto);
        }
    }

    /// Remembers a large file as completely copied. `upto` is the change count from before the file
    /// was opened.
    fn note_whole_file(&mut self, file: &CopiedFile, upto: ChangeCount) {
        // A file with several links is not remembered, because the target may still relink one of
        // its names to a different file.
        if file.is_large() && file.status.links == 1 {
            self.note_whole(&file.place, upto);
        }
    }

    fn open(&self, place: &Location) -> Result<Option<CopiedFile>, CopyStop> {
        let file =
            |(open, status)| CopiedFile::new(place.clone(), open, status, self.places.geometry());
        Ok(open_file(&self.places, place).map_err(CopyStop::at(place))?.map(file))
    }

    /// Returns whether a file must be handled by `source/linked.rs`.
    fn is_linked(&self, status: &InodeStatus) -> bool {
        self.is_exact && status.is_linked()
    }

    /// Copies regions of files. All comparison requests are sent first. Steps that change names on
    /// the target are sent only after all the compared regions have been repaired.
    fn regions(
        &mut self,
        requests: &[&CopyRequest],
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let (mut asked, mut others, mut linked) = (Vec::new(), Vec::new(), Vec::new());
        for request in requests {
            let DirtyItem::Region { file, index } = &request.item else { continue };
            match self.open(file)? {
                Some(file) if self.is_linked(&file.status) => linked.push((file, *index, request)),
                Some(file) => asked.push((
                    file.request_differences(*index, request.pages.clone(), talk)?,
                    file,
                    request,
                )),
                None => others.push(request),
            }
        }
        for (region, file, request) in asked {
            match file.send_differences(region, talk)? {
                Presence::There => file.finish(talk)?,
                Presence::Absent => others.push(request),
            }
        }
        for (file, index, request) in linked {
            if let Some(file) = self.join(request.item.place(), Some(file), talk)? {
                match file.send_differences(
                    file.request_differences(index, request.pages.clone(), talk)?,
                    talk,
                )? {
                    Presence::There => file.finish(talk)?,
                    Presence::Absent => return Err(CopyStop::VANISHED),
                }
            }
        }
        for request in others {
            if self.is_due(request) {
                self.replace(request.item.place(), InodeKind::File, talk)?;
            }
        }
        Ok(())
    }

    fn compare(
        &mut self,
        place: &Location,
        depth: CopyDepth,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        self.prune(talk)?;
        let upto = self.counter.now();
        let Some(file) = self.open(place)? else {
            return self.replace(place, InodeKind::File, talk);
        };
        if self.is_linked(&file.status) {
            let joined = self.join(place, Some(file), talk)?;
            return joined.map_or(Ok(()), |file| self.compare_linked(&file, depth, talk));
        }
        if file.compare_start(talk)? == Presence::Absent {
            return self.replace(place, InodeKind::File, talk);
        }
        if depth == CopyDepth::Shallow {
            return file.finish(talk);
        }
        file.compare_rest(talk)?;
        self.note_whole_file(&file, upto);
        file.finish(talk)
    }

    /// Handles a path at which one node lacked an entry of the `expected` kind. If this node has
    /// such an entry now, it is copied from scratch. It may have been created in the meantime and
    /// be unrelated to the target's entry.
    fn replace(
        &mut self,
        place: &Location,
        expected: InodeKind,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let described = self.describe(place)?;
        if self.is_exact && described.as_ref().is_some_and(|(_, status)| status.kind == expected) {
            self.gone(place, talk)?;
        }
        self.inspect_as(place, described, talk)
    }

    /// Removes an entry on the target. Before version 4, the protocol has no `Remove` step. An
    /// older target therefore gets a listing of the parent directory, and removes what is not
    /// listed.
    fn gone(&mut self, place: &Location, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        match place.split() {
            None => Ok(()),
            Some(_) if mutant::active(Mutant::FileAbsentIsDone) => Ok(()),
            Some(_) if self.is_exact => {
                self.whole.remove(place);
                talk.send_step(&ResyncStep::Remove { at: place.clone() }, Vec::new())
            }
            Some((directory, _)) => {
                let is_listed =
                    self.listed.get(&directory).is_some_and(|upto| *upto >= self.changed);
                if is_listed {
                    Ok(())
                } else {
                    self.directory(&directory, CopyDepth::Shallow, talk)
                }
            }
        }
    }

    /// Describes the entry at a location. Returns `None` if there is no entry.
    fn describe(&mut self, at: &Location) -> Result<Option<(ListedEntry, InodeStatus)>, CopyStop> {
        let described = self.places.entry(at).and_then(|(dir, name)| entry_at((&*dir, name), None));
        let unnamed = |(entry, status)| (ListedEntry { name: Vec::new(), ..entry }, status);
        Ok(found(described).map_err(CopyStop::at(at))?.map(unnamed))
    }

    /// Ensures that the target has this entry, with the same attributes.
    fn inspect(&mut self, at: &Location, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        let described = self.describe(at)?;
        self.inspect_as(at, described, talk)
    }

    fn inspect_as(
        &mut self,
        at: &Location,
        described: Option<(ListedEntry, InodeStatus)>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let Some((entry, status)) = described else { return self.gone(at, talk) };
        if self.is_linked(&status) {
            return self.join(at, self.open(at)?, talk).map(drop);
        }
        match talk.request(&ResyncStep::Inspect { at: at.clone(), entry })? {
            StepAnswer::Wanted(wants) => {
                (wants.into_iter()).try_for_each(|(_, want)| self.satisfy(at, want, talk))
            }
            StepAnswer::Absent => self.bring_parent(at, talk),
            StepAnswer::Blocks(_) => Err(CopyStop::MISFIT),
        }
    }

    /// Copies an entry whose parent directory is missing on the target. To do so, it copies the
    /// topmost missing directory with everything in it.
    fn bring_parent(
        &mut self,
        place: &Location,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let above = |at: &Location| at.split().map(|(parent, _)| parent);
        let chain = successors(above(place), above).take_while(|at| !at.path.is_empty());
        for at in chain.collect::<Vec<_>>().into_iter().rev() {
            let Some((entry, _)) =
                self.describe(&at)?.filter(|it| it.1.kind == InodeKind::Directory)
            else {
                // The entry has been removed together with its directory. That removal has made the
                // entry dirty again.
                return Ok(());
            };
            let StepAnswer::Wanted(wants) =
                talk.request(&ResyncStep::Inspect { at: at.clone(), entry })?
            else {
                return Err(CopyStop::VANISHED);
            };
            wants.iter().try_for_each(|(_, want)| self.satisfy(&at, *want, talk))?;
            if wants.iter().any(|(_, want)| *want == MissingPart::Entries) {
                break;
            }
        }
        Ok(())
    }

    /// Sends the part of an entry that the target has asked for.
    fn satisfy(
        &mut self,
        place: &Location,
        want: MissingPart,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        match want {
            MissingPart::Content => {
                self.prune(talk)?;
                let upto = self.counter.now();
                let Some(file) = self.open(place)? else { return self.gone(place, talk) };
                self.note_whole_file(&file, upto);
                file.replace(talk)
            }
            MissingPart::Comparison => self.compare(place, CopyDepth::Deep, talk),
            MissingPart::Xattrs => self.send_xattrs(place, talk),
            MissingPart::Entries => self.directory(place, CopyDepth::Fresh, talk),
        }
    }

    fn send_xattrs(
        &mut self,
        place: &Location,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let xattrs = self.places.entry(place).and_then(|(dir, name)| dir.xattrs(name));
        let Some(xattrs) = found(xattrs)? else { return Ok(()) };
        talk.send_step(&ResyncStep::Xattrs { at: place.clone() }, encode_xattrs(&xattrs))
    }
}
