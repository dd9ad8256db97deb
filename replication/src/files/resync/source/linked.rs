//! Copies files that have several hard links, from version 4 of the stream on.
//!
//! The target is told all names of a file once, so that it can make them one file that has no other
//! name. Only then is anything written into it. The file is opened before the target is asked about
//! it, so the content that follows is that file's, whatever happens to its names meanwhile.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    io,
};

use havre_core::replication::{
    item::{EntryKind, LISTING_BYTES, ListedEntry, MissingPart, ResyncStep, StepAnswer},
    record::Location,
};

use super::{CopyDepth, ResyncSource};
use crate::{
    files::{
        history::ChangeCount,
        links::LinkIndex,
        resync::{
            content::{CopiedFile, Presence},
            link::{Conversation, CopyStop, Question},
            scan::{encode_xattrs, entry_at},
        },
    },
    fs::{EntryOf, FileIdentity, ITSELF, InodeStatus, OpenFor, found},
};

/// Files that are open, and about which questions are open, at once.
const QUESTIONS_MAX: usize = 64;
/// Entries of a walk after which the target gets a sign of life.
const SILENT_ENTRIES_MAX: u32 = 20_000;

/// What one resync knows of hard links.
#[derive(Debug, Default)]
pub(super) struct KnownLinks {
    pub(super) index: LinkIndex,
    /// The files whose names the target has been told.
    told: HashSet<(u8, u64)>,
    /// A name of each of those files, if the module has several directories.
    first_names: HashMap<FileIdentity, Location>,
    /// The files that the present item has compared completely, under any name.
    pub(super) compared: HashSet<(u8, u64)>,
    /// The last change that those comparisons have certainly carried.
    pub(super) compared_upto: ChangeCount,
}

/// A name about which the target was asked.
struct AskedLink {
    question: Question,
    /// `None` if it is no regular file.
    file: Option<CopiedFile>,
    has_digest: bool,
}

/// What the target has made of a name.
pub(super) enum LinkOutcome {
    /// The name leads to the right file, whose content is not compared yet.
    Joined(CopiedFile),
    Equal,
    /// The target lacks its directory.
    Absent,
}

impl ResyncSource {
    /// Makes these names, which had several links a moment ago, equal as far as `depth` says.
    pub(super) fn linked(
        &mut self,
        names: &[Location],
        depth: CopyDepth,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        for some in names.chunks(QUESTIONS_MAX) {
            let mut asked = Vec::new();
            for place in some {
                asked.extend(self.ask_link(place, self.open(place)?, talk)?);
            }
            for link in asked {
                match self.serve_link(link, talk)? {
                    LinkOutcome::Joined(file) => self.compare_linked(&file, depth, talk)?,
                    LinkOutcome::Equal => {}
                    LinkOutcome::Absent => return Err(CopyStop::VANISHED),
                }
            }
        }
        Ok(())
    }

    /// Makes one name lead to the right file, and brings its directories if need be.
    pub(super) fn join(
        &mut self,
        place: &Location,
        file: Option<CopiedFile>,
        talk: &mut Conversation<'_>,
    ) -> Result<Option<CopiedFile>, CopyStop> {
        let Some(link) = self.ask_link(place, file, talk)? else { return Ok(None) };
        match self.serve_link(link, talk)? {
            LinkOutcome::Joined(file) => return Ok(Some(file)),
            LinkOutcome::Equal => {}
            LinkOutcome::Absent => self.bring_parent(place, talk)?,
        }
        Ok(None)
    }

    /// `file` is the regular file that was opened at `place`. `None`: nothing is there any more.
    fn ask_link(
        &mut self,
        place: &Location,
        file: Option<CopiedFile>,
        talk: &mut Conversation<'_>,
    ) -> Result<Option<AskedLink>, CopyStop> {
        let small = Some(self.places.geometry().block_bytes);
        let described = match &file {
            Some(file) => Some(describe((file.handle(), ITSELF), small)?),
            None => found(
                // The name may pass to another entry between two calls, so they use one handle.
                (self.places.parent(place).and_then(|(dir, name)| dir.open(name, OpenFor::Status)))
                    .and_then(|entry| describe((&*entry, ITSELF), None)),
            )?
            .filter(|(entry, ..)| {
                !matches!(entry.kind, EntryKind::File { .. } | EntryKind::Directory)
            }),
        };
        let Some((entry, status, xattrs)) = described else {
            return self.gone(place, talk).map(|()| None);
        };
        self.refuse_link_between_directories(place, &status)?;
        self.tell_names(place, &status, talk)?;
        let has_digest = matches!(entry.kind, EntryKind::File { digest: Some(_), .. });
        let step = ResyncStep::Link { at: place.clone(), identity: status.identity.inode, entry };
        let question = talk.ask_ahead_with(&step, xattrs)?;
        Ok(Some(AskedLink { question, file: file.map(CopiedFile::linked), has_digest }))
    }

    /// Each replicated directory is a mount of its own, and may be another file system on the
    /// target. So a change by one of these names would never reach the other.
    fn refuse_link_between_directories(
        &mut self,
        place: &Location,
        status: &InodeStatus,
    ) -> io::Result<()> {
        if self.places.tops().nth(1).is_none() {
            return Ok(());
        }
        let first = self.links.first_names.entry(status.identity).or_insert_with(|| place.clone());
        let is_same = |there: InodeStatus| there.identity == status.identity;
        if first.root == place.root || !self.places.status(first)?.is_some_and(is_same) {
            return Ok(());
        }
        let [first, place] = [first, place].map(|at| {
            format!("`{}` in directory {}", at.path.escape_ascii(), u16::from(at.root) + 1)
        });
        Err(io::Error::other(format!(
            "{first} and {place} are hard links between two replicated directories, which cannot \
             be replicated: replace one of them with a copy"
        )))
    }

    fn serve_link(
        &mut self,
        AskedLink { question, file, has_digest }: AskedLink,
        talk: &mut Conversation<'_>,
    ) -> Result<LinkOutcome, CopyStop> {
        let want = match talk.answer(question)? {
            StepAnswer::Wanted(wants) => wants.first().map(|(_, want)| *want),
            StepAnswer::Absent => return Ok(LinkOutcome::Absent),
            StepAnswer::Blocks(_) => return Err(CopyStop::MISFIT),
        };
        let Some(file) = file else { return Ok(LinkOutcome::Equal) };
        match want {
            Some(MissingPart::Content) => file.replace(talk)?,
            Some(_) => {
                self.links.compared.remove(&file.key());
                self.compare_linked(&file, CopyDepth::Deep, talk)?;
            }
            None if has_digest => talk.passed(file.status.size),
            None => return Ok(LinkOutcome::Joined(file)),
        }
        self.links.compared.insert(file.key());
        Ok(LinkOutcome::Equal)
    }

    pub(super) fn compare_linked(
        &mut self,
        file: &CopiedFile,
        depth: CopyDepth,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        if self.links.compared.contains(&file.key()) {
            talk.passed(file.status.size);
            return Ok(());
        }
        if file.compare_start(talk)? == Presence::Absent {
            return Err(CopyStop::VANISHED);
        }
        if depth != CopyDepth::Shallow {
            file.compare_rest(talk)?;
            self.links.compared.insert(file.key());
        }
        file.finish(talk)
    }

    /// A name that the index lacks has been made or moved since the walk. It is dirty, so it joins
    /// the others when its own turn comes.
    fn tell_names(
        &mut self,
        place: &Location,
        status: &InodeStatus,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let file = (place.root, status.identity.inode);
        if !self.links.told.insert(file) {
            return Ok(());
        }
        let mut names = self.names_of(place, file)?;
        if names.len() < status.links as usize && !self.links.index.is_walked(place.root) {
            self.walk(file, talk)?;
            names = self.names_of(place, file)?;
        }
        let mut names = names.into_iter().peekable();
        while names.peek().is_some() {
            let mut bytes = 0;
            let mut fits = |name: &Location| {
                let is_first = bytes == 0;
                bytes += name.path.len() + 16;
                is_first || bytes <= LISTING_BYTES
            };
            let names = std::iter::from_fn(|| names.next_if(&mut fits)).collect();
            talk.tell(&ResyncStep::Names { identity: file.1, names }, Vec::new())?;
        }
        Ok(())
    }

    fn names_of(&self, place: &Location, file: (u8, u64)) -> Result<BTreeSet<Location>, CopyStop> {
        let names = self.links.index.names(&self.places, file).chain([Ok(place)]);
        Ok(names.map(|name| name.cloned()).collect::<Result<_, _>>()?)
    }

    fn walk(&mut self, file: (u8, u64), talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        // A target that hears nothing for long counts as lost. This question changes nothing.
        let top = Location::new(file.0, *b"");
        let sign_of_life =
            ResyncStep::Compare { file: top, size: 0, index: 0, digests: Vec::new() };
        let (mut entries, mut talked) = (0u32, Ok(()));
        let mut go_on = || {
            entries = entries.wrapping_add(1);
            if entries.is_multiple_of(SILENT_ENTRIES_MAX) {
                talked = talk.ask(&sign_of_life).map(drop);
            }
            talked.is_ok()
        };
        self.links.index.walk(&self.places, file, &mut go_on)?;
        talked
    }
}

/// An entry without its name, its status, and its extended attributes as they are sent.
fn describe(
    at: EntryOf<'_>,
    digest_bytes_max: Option<u64>,
) -> std::io::Result<(ListedEntry, InodeStatus, Vec<u8>)> {
    let (entry, status) = entry_at(at, digest_bytes_max)?;
    Ok((ListedEntry { name: Vec::new(), ..entry }, status, encode_xattrs(&at.0.xattrs(at.1)?)))
}
