//! Makes directories equal. One that the target has is listed to it, and it says what it wants; of
//! one that it has just made, files are sent without a question.

use havre_core::replication::{
    item::{EntryKind, LISTING_BYTES, ListedEntry, MissingPart, ResyncStep, StepAnswer},
    record::Location,
};

use super::{CopyDepth, ResyncSource, unless_absent};
use crate::{
    files::resync::{
        content::CopiedFile,
        link::{Conversation, CopyStop},
        scan::{entry_at, open_file_at},
    },
    fs::{FileHandle, InodeKind, found},
};

/// Attempts to bring the directories above an item to the target.
const ATTEMPTS_MAX: u32 = 2;
/// Entries of a fresh directory about which questions are open at once.
const QUESTIONS_MAX: usize = 1_024;

/// A directory still to be dealt with.
pub(super) struct DueDirectory {
    pub(super) directory: Location,
    pub(super) depth: CopyDepth,
}

/// Some entries of a directory.
pub(super) struct Listing {
    /// The last name of the listing before.
    pub(super) after: Vec<u8>,
    pub(super) ends: bool,
    pub(super) entries: Vec<ListedEntry>,
}

impl ResyncSource {
    pub(super) fn directory(
        &mut self,
        directory: &Location,
        depth: CopyDepth,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let mut due = vec![DueDirectory { directory: directory.clone(), depth }];
        while let Some(next) = due.pop() {
            let upto = self.counter.now();
            // The directory that has this name now, not one that had it when it was kept open.
            self.places.forget_parents();
            let done = match next.depth {
                CopyDepth::Fresh => self.fill(&next.directory, &mut due, talk),
                CopyDepth::Shallow | CopyDepth::Deep => self.list(&next, &mut due, talk),
            };
            if done.is_ok() && next.depth != CopyDepth::Shallow {
                self.note_whole(&next.directory, upto);
            }
            unless_absent(done)?;
        }
        Ok(())
    }

    /// Sends the entries of a directory that is empty on the target.
    fn fill(
        &mut self,
        directory: &Location,
        more: &mut Vec<DueDirectory>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let dir = self.places.directory(directory)?;
        let mut entries = dir.entries()?;
        // Questions first: their answers come while the files are sent.
        entries.sort_by_key(|(_, kind)| *kind == InodeKind::File);
        for some in entries.chunks(QUESTIONS_MAX) {
            let mut asked = Vec::new();
            for (name, kind) in some {
                let place = directory.join(name);
                let is_file = *kind == InodeKind::File;
                if self.places.excludes_as(&place, || *kind == InodeKind::Directory)
                    || is_file && self.send_if_single(&*dir, name, &place, talk)?
                {
                    continue;
                }
                if let Some(step) = self.inspection(&place)? {
                    asked.push((talk.ask_ahead(&step)?, place, is_file));
                }
            }
            for (question, place, is_file) in asked {
                let StepAnswer::Wanted(wants) = talk.answer(question)? else {
                    return Err(CopyStop::Peer("a directory is missing that was made just now"));
                };
                // Joined to another name, under which it may have changed since it was sent.
                let joined = is_file && wants.iter().all(|(_, want)| *want != MissingPart::Content);
                let wants = wants.into_iter().map(|(_, want)| want);
                for want in wants.chain(joined.then_some(MissingPart::Comparison)) {
                    self.satisfy_or_note(&place, want, more, talk)?;
                }
            }
        }
        Ok(())
    }

    /// Sends a file unless it has several names, which the target must be told of.
    fn send_if_single(
        &mut self,
        dir: &dyn FileHandle,
        name: &[u8],
        place: &Location,
        talk: &mut Conversation<'_>,
    ) -> Result<bool, CopyStop> {
        let upto = self.counter.now();
        let single = open_file_at((dir, name))?.filter(|(_, status)| status.links == 1);
        let Some(single) = single else { return Ok(false) };
        let file = CopiedFile::new(place.clone(), single, self.places.geometry());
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
        due: &DueDirectory,
        more: &mut Vec<DueDirectory>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let dir = self.places.directory(&due.directory)?;
        let mut names = dir.entries()?.into_iter().map(|(name, _)| name).peekable();
        let (mut after, mut lacked_all) = (Vec::new(), false);
        loop {
            let (mut entries, mut bytes) = (Vec::new(), 0);
            // A target that lacked all entries of the last listing needs no digests.
            let digests = (!lacked_all).then_some(self.places.geometry().block_bytes);
            while bytes < LISTING_BYTES
                && let Some(name) = names.next()
            {
                if !self.places.excludes(&due.directory.join(&name))
                    && let Some((entry, _)) = found(entry_at((&*dir, &name), digests))?
                {
                    bytes += entry.encoded_len_max();
                    entries.push(entry);
                }
            }
            let (ends, count) = (names.peek().is_none(), entries.len());
            let last = entries.last().map(|entry| entry.name.clone());
            lacked_all =
                self.send_list(due, Listing { after, ends, entries }, more, talk)? == count;
            match last {
                Some(name) if !ends => after = name,
                _ => return Ok(()),
            }
        }
    }

    /// Says how many of the entries the target lacked.
    pub(super) fn send_list(
        &mut self,
        due: &DueDirectory,
        Listing { after, ends, entries }: Listing,
        more: &mut Vec<DueDirectory>,
        talk: &mut Conversation<'_>,
    ) -> Result<usize, CopyStop> {
        let step = ResyncStep::List { directory: due.directory.clone(), after, ends, entries };
        let wants = self.wants(&due.directory, &step, talk)?;
        let ResyncStep::List { entries, .. } = step else { return Ok(0) };
        let (mut served, mut lacked) = (vec![false; entries.len()], 0);
        for (index, want) in wants {
            let index = index as usize;
            let entry = entries.get(index).ok_or(CopyStop::Peer("an entry that was not listed"))?;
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
        Ok(lacked)
    }

    fn wants(
        &mut self,
        directory: &Location,
        listing: &ResyncStep,
        talk: &mut Conversation<'_>,
    ) -> Result<Vec<(u32, MissingPart)>, CopyStop> {
        for _ in 0..ATTEMPTS_MAX {
            match talk.ask(listing)? {
                StepAnswer::Wanted(wants) => return Ok(wants),
                StepAnswer::Absent => self.bring(directory, talk)?,
                StepAnswer::Blocks(_) => return Err(CopyStop::MISFIT),
            }
        }
        Err(CopyStop::Peer("a directory cannot be made"))
    }
}
