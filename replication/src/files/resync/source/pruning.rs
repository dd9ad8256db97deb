//! *Prunes* the target's copy: removes and shrinks what the source no longer has, before anything
//! is copied. The target then never needs more space than the result of the resync does.
//!
//! Pruning makes no item clean. The passes of the resync still compare everything that is dirty.

use std::{collections::VecDeque, io, ops::Range};

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        item::{
            FileFootprint, LISTING_BYTES, MissingPart, OutlinedEntry, OutlinedKind, ResyncStep,
            ShrunkFile, StepAnswer,
        },
        record::Location,
    },
};

use super::ResyncSource;
use crate::{
    files::{
        resync::link::{Conversation, CopyStop, Question},
        surplus::{DirtyDirectories, DirtyDirectory, DirtyExtent, SurplusPlaces},
    },
    fs::{FileHandle, InodeKind, InodeStatus, found},
};

/// No further directory is outlined while this many outlines await their replies.
const PENDING_REQUESTS_MAX: usize = 64;
/// The maximum number of entries in one step. With the longest names, they fit in a listing.
const ENTRIES_MAX: usize = 256;
/// The maximum number of holes in one step.
const HOLES_MAX: usize = 1_024;
/// A file with more names is not shrunk in advance, because each name's step lists all the names.
const NAMES_MAX: u32 = 64;

/// An outline that awaits its reply.
struct AskedOutline {
    question: Question,
    entries: Vec<(Location, DirtyExtent)>,
}

impl ResyncSource {
    /// Frees the surplus that is known by now. The first call of a resync visits everything that is
    /// dirty. Later calls follow the application, and may come between any two files.
    pub(super) fn prune(&mut self, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        let SurplusPlaces { dirty, freed } = self.surplus.take();
        if self.is_exact && !mutant::active(Mutant::FileCopiedBeforePruning) {
            self.prune_dirty(dirty, talk)?;
        }
        for (at, bytes) in freed {
            if !self.can_prune || self.places.excludes(&at) {
                continue;
            }
            match self.places.status(&at).map_err(CopyStop::at(&at))? {
                None => talk.send_step(&ResyncStep::Vacate { at }, Vec::new())?,
                Some(_) => self.shrink(&at, &[bytes], false, talk)?,
            }
        }
        Ok(())
    }

    fn prune_dirty(
        &mut self,
        mut due: DirtyDirectories,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let (mut asked, mut linked) = (VecDeque::new(), Vec::new());
        loop {
            while asked.len() < PENDING_REQUESTS_MAX
                && let Some((directory, dirty)) = due.pop()
            {
                self.outline(&directory, dirty, &mut asked, talk)?;
            }
            let Some(AskedOutline { question, entries }) = asked.pop_front() else { break };
            let StepAnswer::Wanted(wants) = talk.answer(question)? else { continue };
            for (index, want) in wants {
                let (place, extent) = entries.get(index as usize).ok_or(CopyStop::MISFIT)?;
                match want {
                    MissingPart::Entries if extent.is_tree => due.add_tree(place.clone()),
                    MissingPart::Content => {
                        self.shrink(place, &self.bytes_of(extent), false, talk)?
                    }
                    MissingPart::Comparison => {
                        let links = self.places.status(place)?.map(|it| it.links);
                        let rank = (!extent.is_whole_file, links);
                        linked.push((rank, place.clone(), self.bytes_of(extent)));
                    }
                    MissingPart::Xattrs if extent.has_attributes => {
                        self.send_xattrs(place, talk)?
                    }
                    MissingPart::Entries | MissingPart::Xattrs => {}
                }
            }
        }
        // Hard links can be judged only when the surplus names are gone. Names that have left a
        // file come first, so that the file can stay for its other names.
        linked.sort_by_key(|(rank, ..)| *rank);
        // A file that has lost its wrong names may turn out to be a duplicate, so go round twice.
        let mut twice = linked.iter().chain(&linked);
        twice.try_for_each(|(_, place, bytes)| self.shrink(place, bytes, true, talk))
    }

    fn bytes_of(&self, extent: &DirtyExtent) -> Vec<Range<u64>> {
        if extent.is_whole_file {
            return std::iter::once(0..u64::MAX).collect();
        }
        extent.regions.iter().map(|index| self.places.geometry().region(*index, u64::MAX)).collect()
    }

    /// Sends the outline of a directory's dirty entries. A target with an older protocol only
    /// learns which of the known names are gone.
    fn outline(
        &mut self,
        directory: &Location,
        mut dirty: DirtyDirectory,
        asked: &mut VecDeque<AskedOutline>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        if self.places.excludes(directory) {
            return Ok(());
        }
        self.places.forget_parents();
        let unreadable = CopyStop::at(directory);
        let Some(dir) = found(self.places.directory(directory)).map_err(&unreadable)? else {
            let is_gone = self.places.status(directory)?.is_none();
            return if is_gone { self.gone(directory, talk) } else { Ok(()) };
        };
        let is_complete = self.can_prune && (dirty.is_tree || dirty.is_listed);
        let all = if is_complete { dir.entries().map_err(unreadable)? } else { Vec::new() };
        for (name, _) in all {
            dirty.names.entry(name).or_default();
        }
        let (mut names, mut after) = (dirty.names.into_iter(), Vec::new());
        loop {
            let (mut entries, mut extents) = (Vec::new(), Vec::new());
            for (name, mut extent) in names.by_ref().take(ENTRIES_MAX) {
                let place = directory.join(&name);
                let Some(status) = found(dir.status(&name)).map_err(CopyStop::at(&place))? else {
                    if !is_complete {
                        self.gone(&place, talk)?;
                    }
                    continue;
                };
                if !self.places.excludes_as(&place, || status.kind == InodeKind::Directory) {
                    extent.is_tree |= dirty.is_tree;
                    extent.is_whole_file |= dirty.is_tree;
                    extent.has_attributes |= extent.is_tree || dirty.is_listed;
                    extent.regions.extend(dirty.is_listed.then_some(0));
                    entries.push(OutlinedEntry { name, kind: outlined(&status) });
                    extents.push((place, extent));
                }
            }
            let is_last = names.len() == 0;
            let last = entries.last().map_or(&after, |entry| &entry.name).clone();
            if self.can_prune && (is_complete || !entries.is_empty()) {
                // The target removes the unlisted names between `after` and the last name.
                let after = if is_complete { after } else { last.clone() };
                let (directory, ends) = (directory.clone(), is_complete && is_last);
                let step = ResyncStep::Outline { directory, after, ends, entries };
                asked
                    .push_back(AskedOutline { question: talk.ask_ahead(&step)?, entries: extents });
            }
            if is_last {
                return Ok(());
            }
            after = last;
        }
    }

    /// Sends the size and the names of an entry, and its holes within the ascending ranges `bytes`.
    fn shrink(
        &mut self,
        place: &Location,
        bytes: &[Range<u64>],
        may_unlink: bool,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let (status, holes) = match self.places.status(place)? {
            Some(status) if status.kind == InodeKind::File => {
                let Some(file) = self.open(place)? else { return Ok(()) };
                let holes = holes(file.handle(), file.status.size, bytes);
                (file.status, holes.map_err(CopyStop::at(place))?)
            }
            Some(status) if status.kind != InodeKind::Directory => (status, Vec::new()),
            _ => return Ok(()),
        };
        let mut others = match status.links {
            1 => Vec::new(),
            2..=NAMES_MAX => Vec::from_iter(self.all_names(place, &status, talk)?),
            _ => return Ok(()),
        };
        others.retain(|name| name != place);
        if others.iter().map(|name| name.path.len()).sum::<usize>() > LISTING_BYTES {
            return Ok(());
        }
        let footprint = footprint(&status);
        for holes in holes.chunks(HOLES_MAX).chain(holes.is_empty().then_some(&[][..])) {
            let (file, others, holes) = (place.clone(), others.clone(), holes.to_vec());
            let shrunk = ShrunkFile { file, others, footprint, holes, may_unlink };
            talk.send_step(&ResyncStep::Shrink(shrunk), Vec::new())?;
        }
        Ok(())
    }
}

const fn footprint(status: &InodeStatus) -> FileFootprint {
    FileFootprint { size: status.size, allocated: status.allocated, links: status.links }
}

const fn outlined(status: &InodeStatus) -> OutlinedKind {
    match status.kind {
        InodeKind::Directory => OutlinedKind::Directory,
        InodeKind::File => OutlinedKind::File(footprint(status)),
        _ => OutlinedKind::Other { links: status.links },
    }
}

/// Returns the holes within ascending ranges. No part of the file is searched twice.
fn holes(file: &dyn FileHandle, size: u64, bytes: &[Range<u64>]) -> io::Result<Vec<Range<u64>>> {
    let (mut holes, mut at) = (Vec::new(), 0);
    for range in bytes {
        let end = range.end.min(size);
        at = range.start.max(at);
        while at < end {
            let data = file.next_data(at)?.map_or(end, |data| data.min(end));
            holes.extend((at < data).then_some(at..data));
            at = if data < end { file.next_hole(data)?.max(data + 1) } else { end };
        }
    }
    Ok(holes)
}
