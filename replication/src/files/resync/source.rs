//! The primary's half of a resync: reads items, asks the target what differs, and sends that.
//!
//! Directories are in `source/directories.rs`, hard links in `source/linked.rs`, and the content of
//! a file in `content.rs`.

use std::{collections::HashMap, iter::successors};

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        item::{DirtyItem, ListedEntry, MissingPart, ResyncStep, StepAnswer},
        record::Location,
        stream::STREAM_PROTOCOL_LINKS,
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
        history::{ChangeCount, ChangeCounter, CopyOrder},
    },
    fs::{InodeKind, InodeStatus, found},
};

pub(crate) mod directories;
mod linked;
#[cfg(test)]
mod tests;

/// Trees and large files that are remembered as copied; further ones may be compared once more.
const WHOLE_MAX: usize = 100_000;

/// How much of an entry is made equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyDepth {
    /// A file's first region; a directory's entries.
    Shallow,
    /// Everything in it.
    Deep,
    /// Everything in a directory that the target has just made.
    Fresh,
}

/// Copies items of the local copy in one resync.
#[derive(Debug)]
pub struct ResyncSource {
    places: ReplicatedDirectories,
    counter: ChangeCounter,
    /// Whether the target knows the steps of version 4 of the stream.
    is_exact: bool,
    /// Trees and large files that were copied with everything in them, and the last change that
    /// this has certainly carried.
    whole: HashMap<Location, ChangeCount>,
    /// For an older target: the last change that the listing of each directory has carried.
    listed: HashMap<Location, ChangeCount>,
    /// The last change under the items that are being copied.
    changed: ChangeCount,
    links: KnownLinks,
}

impl ResyncSource {
    /// `protocol` is the version of the stream that the nodes have agreed on.
    pub fn new(places: ReplicatedDirectories, counter: ChangeCounter, protocol: u16) -> Self {
        let is_exact = protocol >= STREAM_PROTOCOL_LINKS;
        let (whole, listed, changed) = Default::default();
        Self { places, counter, is_exact, whole, listed, changed, links: KnownLinks::default() }
    }

    /// Has the target repeat renames and links, before anything is copied.
    pub fn hint(&mut self, hints: &[ResyncStep], link: &mut dyn StepLink) -> Result<(), CopyStop> {
        for hint in hints {
            link.send(hint, Vec::new())?;
            let ResyncStep::Linked { from, to } = hint else { continue };
            // They may spare the walk that finds all names of a file.
            for place in [from, to].into_iter().filter(|place| !self.places.excludes(place)) {
                if let Some(status) = self.places.status(place)? {
                    self.links.index.add(place, status.identity.inode);
                }
            }
        }
        Ok(())
    }

    /// Makes the target's copy of each item equal to the local one, as of some moment after it was
    /// ordered for each byte and attribute. An item that is gone here is removed there at once,
    /// because its mark is spent, and something new may take its name without such a mark.
    pub fn copy(
        &mut self,
        commands: &[CopyOrder],
        link: &mut dyn StepLink,
    ) -> Result<CopyTally, CopyStop> {
        let mut talk = Conversation::new(link);
        let is_region = |command: &CopyOrder| matches!(command.item, DirtyItem::Region { .. });
        for run in commands.chunk_by(|one, next| is_region(one) && is_region(next)) {
            // A cached descriptor follows its directory when that is renamed, but an item names a
            // path.
            self.places.forget_parents();
            self.links.compared.clear();
            self.links.compared_upto = self.counter.now();
            let due: Vec<&CopyOrder> = run.iter().filter(|command| self.is_due(command)).collect();
            let (Some(first), talk) = (due.first(), &mut talk) else { continue };
            let changed = due.iter().map(|command| command.changed).max().unwrap_or_default();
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

    /// Whether an item is replicated, and has not come with a tree or file since its last change.
    fn is_due(&self, CopyOrder { item, changed, .. }: &CopyOrder) -> bool {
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

    /// `upto` was read before the file was opened.
    fn note_whole_file(&mut self, file: &CopiedFile, upto: ChangeCount) {
        // The target may still join a name to another file of its own.
        if file.is_large() && file.status.links == 1 {
            self.note_whole(&file.place, upto);
        }
    }

    fn open(&self, place: &Location) -> Result<Option<CopiedFile>, CopyStop> {
        let file =
            |(open, status)| CopiedFile::new(place.clone(), open, status, self.places.geometry());
        Ok(open_file(&self.places, place)?.map(file))
    }

    /// Whether a file takes the way of `source/linked.rs`.
    fn is_linked(&self, status: &InodeStatus) -> bool {
        self.is_exact && status.is_linked()
    }

    /// Asks about all regions first. No name changes on the target until all are mended.
    fn regions(
        &mut self,
        commands: &[&CopyOrder],
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let (mut asked, mut others, mut linked) = (Vec::new(), Vec::new(), Vec::new());
        for command in commands {
            let DirtyItem::Region { file, index } = &command.item else { continue };
            match self.open(file)? {
                Some(file) if self.is_linked(&file.status) => linked.push((file, *index, command)),
                Some(file) => {
                    asked.push((file.ask(*index, command.pages.clone(), talk)?, file, command))
                }
                None => others.push(command),
            }
        }
        for (region, file, command) in asked {
            match file.mend(region, talk)? {
                Presence::There => file.finish(talk)?,
                Presence::Absent => others.push(command),
            }
        }
        for (file, index, command) in linked {
            if let Some(file) = self.join(command.item.place(), Some(file), talk)? {
                match file.mend(file.ask(index, command.pages.clone(), talk)?, talk)? {
                    Presence::There => file.finish(talk)?,
                    Presence::Absent => return Err(CopyStop::VANISHED),
                }
            }
        }
        for command in others {
            if self.is_due(command) {
                self.replace(command.item.place(), InodeKind::File, talk)?;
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
        file.finish_all(talk)
    }

    /// Deals with a place where one of the two nodes did not have an entry of the `expected` kind.
    /// If there is one now, it may differ completely.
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

    /// Removes a place on the target. An older target is told by a listing of the directory.
    fn gone(&mut self, place: &Location, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        match place.split() {
            None => Ok(()),
            Some(_) if mutant::active(Mutant::FileAbsentIsDone) => Ok(()),
            Some(_) if self.is_exact => {
                self.whole.remove(place);
                talk.tell(&ResyncStep::Remove { at: place.clone() }, Vec::new())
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

    /// What is at a place; `None` if nothing is.
    fn describe(&mut self, at: &Location) -> Result<Option<(ListedEntry, InodeStatus)>, CopyStop> {
        let described = self.places.entry(at).and_then(|(dir, name)| entry_at((&*dir, name), None));
        let unnamed = |(entry, status)| (ListedEntry { name: Vec::new(), ..entry }, status);
        Ok(found(described)?.map(unnamed))
    }

    /// Makes the target have this entry with these attributes.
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
        match talk.ask(&ResyncStep::Inspect { at: at.clone(), entry })? {
            StepAnswer::Wanted(wants) => {
                (wants.into_iter()).try_for_each(|(_, want)| self.satisfy(at, want, talk))
            }
            StepAnswer::Absent => self.bring_parent(at, talk),
            StepAnswer::Blocks(_) => Err(CopyStop::MISFIT),
        }
    }

    /// Brings a place whose directory the target lacks: the uppermost missing directory comes with
    /// everything in it.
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
                // The place has gone with its directory, so it is dirty again.
                return Ok(());
            };
            let StepAnswer::Wanted(wants) =
                talk.ask(&ResyncStep::Inspect { at: at.clone(), entry })?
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

    /// Sends all of what the target wants of an entry.
    fn satisfy(
        &mut self,
        place: &Location,
        want: MissingPart,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        match want {
            MissingPart::Content => {
                let upto = self.counter.now();
                let Some(file) = self.open(place)? else { return self.gone(place, talk) };
                self.note_whole_file(&file, upto);
                file.replace(talk)
            }
            MissingPart::Comparison => self.compare(place, CopyDepth::Deep, talk),
            MissingPart::Xattrs => {
                let xattrs = self.places.entry(place).and_then(|(dir, name)| dir.xattrs(name));
                let Some(xattrs) = found(xattrs)? else { return Ok(()) };
                talk.tell(&ResyncStep::Xattrs { at: place.clone() }, encode_xattrs(&xattrs))
            }
            MissingPart::Entries => self.directory(place, CopyDepth::Fresh, talk),
        }
    }
}
