//! The primary's half of a resync: reads items, asks the target what differs, and sends that.
//!
//! Directories are in `source/directories.rs`, the content of a file in `content.rs`.

use std::collections::HashMap;

use havre_core::replication::{
    item::{ListedEntry, MarkedItem, MissingPart, ResyncStep, StepAnswer},
    record::Location,
};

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
    fs::{found, is_absent},
};

mod directories;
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

/// Copies items of the local copy in one resynchronisation.
#[derive(Debug)]
pub struct ResyncSource {
    places: ReplicatedDirectories,
    counter: ChangeCounter,
    /// Trees and large files that were copied with everything in them, and the last change that
    /// this has certainly carried.
    whole: HashMap<Location, ChangeCount>,
}

impl ResyncSource {
    pub fn new(places: ReplicatedDirectories, counter: ChangeCounter) -> Self {
        Self { places, counter, whole: HashMap::new() }
    }

    /// Makes the target's copy of each item equal to the local one, as of some moment after it was
    /// ordered for each byte and attribute. An item that is not there is done: the entries of its
    /// directory are another item.
    pub fn copy(
        &mut self,
        orders: &[CopyOrder],
        link: &mut dyn StepLink,
    ) -> Result<CopyTally, CopyStop> {
        let mut talk = Conversation::new(link);
        let is_region = |order: &CopyOrder| matches!(order.item, MarkedItem::Region { .. });
        for run in orders.chunk_by(|one, next| is_region(one) && is_region(next)) {
            // A cached descriptor follows its directory when that is renamed, but an item names a
            // path.
            self.places.forget_parents();
            let due: Vec<&CopyOrder> = run.iter().filter(|order| self.is_due(order)).collect();
            let talk = &mut talk;
            unless_absent(match due.first().map(|order| &order.item) {
                None => Ok(()),
                Some(MarkedItem::Region { .. }) => self.regions(&due, talk),
                Some(MarkedItem::File { file }) => self.compare(file, CopyDepth::Deep, talk),
                Some(MarkedItem::Attributes { at }) => self.inspect(at, talk),
                Some(MarkedItem::Entries { directory }) => {
                    self.directory(directory, CopyDepth::Shallow, talk)
                }
                Some(MarkedItem::Tree { directory }) => {
                    self.directory(directory, CopyDepth::Deep, talk)
                }
            })?;
        }
        talk.end()
    }

    /// Whether an item is replicated, and has not come with a tree or file since its last change.
    fn is_due(&self, CopyOrder { item, changed, .. }: &CopyOrder) -> bool {
        let place = item.place();
        let carried = |place: &Location| self.whole.get(place).is_some_and(|upto| upto >= changed);
        let came = match item {
            MarkedItem::Attributes { .. } => false,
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
        let file = |found| CopiedFile::new(place.clone(), found, self.places.geometry());
        Ok(open_file(&self.places, place)?.map(file))
    }

    /// Asks about all regions first. No name changes on the target until all are mended.
    fn regions(
        &mut self,
        orders: &[&CopyOrder],
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let mut asked = Vec::new();
        for order in orders {
            if let MarkedItem::Region { file, index } = &order.item
                && let Some(file) = self.open(file)?
            {
                asked.push((file.ask(*index, order.pages.clone(), talk)?, file, order));
            }
        }
        let mut absent = Vec::new();
        for (region, file, order) in asked {
            match file.mend(region, talk)? {
                Presence::There => file.finish(talk)?,
                Presence::Absent => absent.push(order),
            }
        }
        for order in absent {
            if self.is_due(order) {
                unless_absent(self.bring(order.item.place(), talk))?;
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
        let Some(file) = self.open(place)? else { return Ok(()) };
        if file.compare_start(talk)? == Presence::Absent {
            return self.bring(place, talk);
        }
        if depth != CopyDepth::Shallow {
            file.compare_rest(talk)?;
            self.note_whole_file(&file, upto);
        }
        file.finish(talk)
    }

    /// The step that makes the target have this entry with these attributes.
    fn inspection(&mut self, at: &Location) -> Result<Option<ResyncStep>, CopyStop> {
        let Some((dir, name)) = found(self.places.entry(at))? else { return Ok(None) };
        let Some((entry, _)) = found(entry_at((&*dir, name), None))? else { return Ok(None) };
        let entry = ListedEntry { name: Vec::new(), ..entry };
        Ok(Some(ResyncStep::Inspect { at: at.clone(), entry }))
    }

    fn inspect(&mut self, at: &Location, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        let Some(step) = self.inspection(at)? else { return Ok(()) };
        match talk.ask(&step)? {
            StepAnswer::Wanted(wants) => {
                (wants.into_iter()).try_for_each(|(_, want)| self.satisfy(at, want, talk))
            }
            StepAnswer::Absent => self.bring(at, talk),
            StepAnswer::Blocks(_) => Err(CopyStop::MISFIT),
        }
    }

    /// Brings an item whose directories the target does not have: the uppermost missing one comes
    /// with everything in it.
    fn bring(&mut self, place: &Location, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        let mut chain = vec![place.clone()];
        while let Some((parent, _)) = chain.last().and_then(Location::split) {
            if parent.path.is_empty() {
                break;
            }
            chain.push(parent);
        }
        while let Some(at) = chain.pop() {
            let Some(step) = self.inspection(&at)? else { return Ok(()) };
            let StepAnswer::Wanted(wants) = talk.ask(&step)? else {
                return Err(CopyStop::Peer("a directory is missing that was there just now"));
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
                let Some(file) = self.open(place)? else { return Ok(()) };
                self.note_whole_file(&file, upto);
                file.replace(talk)
            }
            MissingPart::Comparison => self.compare(place, CopyDepth::Deep, talk),
            MissingPart::Xattrs => {
                let Some((dir, name)) = found(self.places.entry(place))? else { return Ok(()) };
                let Some(xattrs) = found(dir.xattrs(name))? else { return Ok(()) };
                talk.tell(&ResyncStep::Xattrs { at: place.clone() }, encode_xattrs(&xattrs))
            }
            MissingPart::Entries => self.directory(place, CopyDepth::Fresh, talk),
        }
    }
}

fn unless_absent(result: Result<(), CopyStop>) -> Result<(), CopyStop> {
    match result {
        Err(CopyStop::Local(error)) if is_absent(&error) => Ok(()),
        other => other,
    }
}
