//! Copies files that have several hard links. This needs version 4 or later of the stream protocol.
//!
//! The source sends all names of a file once. The target then links these names to a single file
//! that has no other names. Only after that is any content written to the file.
//!
//! The source opens the file before it asks the target to link a name (the `Link` request). The
//! content that it sends afterwards therefore belongs to that file, even if the file's names change
//! in the meantime.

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

/// The maximum number of files that are open while their requests await a reply.
const PENDING_REQUESTS_MAX: usize = 64;
/// The search for a file's names walks a directory tree, which can take long. It sends the target a
/// keep-alive request each time it has visited this many entries.
const KEEP_ALIVE_ENTRIES: u32 = 20_000;

/// The information about hard links that one resync has collected.
#[derive(Debug, Default)]
pub(super) struct KnownLinks {
    pub(super) index: LinkIndex,
    /// The files whose names have been sent to the target.
    announced: HashSet<(u8, u64)>,
    /// One name for each file that was sent, to detect hard links between two replicated
    /// directories. It stays empty if the module has only one replicated directory.
    first_names: HashMap<FileIdentity, Location>,
    /// The files that have been compared completely during the copy of the current item. It does
    /// not matter under which name they were compared.
    pub(super) compared: HashSet<(u8, u64)>,
    /// The number of the last change that the comparisons in `compared` are certain to include.
    pub(super) compared_upto: ChangeCount,
}

/// A file name for which a `Link` request has been sent to the target.
struct AskedLink {
    question: Question,
    /// The open file, or `None` if the entry is not a regular file.
    file: Option<CopiedFile>,
    has_digest: bool,
}

/// The result of a `Link` request on the target.
pub(super) enum LinkOutcome {
    /// The name refers to the correct file, but the file's content has not been compared yet.
    Joined(CopiedFile),
    Equal,
    /// The name's parent directory is missing on the target.
    Absent,
}

impl ResyncSource {
    /// Makes the given entries equal on the target, to the extent that `depth` specifies. Each
    /// entry had several links when it was listed.
    pub(super) fn linked(
        &mut self,
        names: &[Location],
        depth: CopyDepth,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        for some in names.chunks(PENDING_REQUESTS_MAX) {
            self.prune(talk)?;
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

    /// Makes one name on the target refer to the correct file, and copies missing parent
    /// directories. Returns the file if its content must still be compared.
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

    /// Sends the `Link` request for one name. `file` is the regular file that was opened at
    /// `place`, if any. Returns `None` if the entry no longer exists.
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
                // Open the entry once and describe it through that handle, because another entry
                // could take over the name at any time.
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
        self.send_names(place, &status, talk)?;
        let has_digest = matches!(entry.kind, EntryKind::File { digest: Some(_), .. });
        let step = ResyncStep::Link { at: place.clone(), identity: status.identity.inode, entry };
        let question = talk.ask_ahead_with(&step, xattrs)?;
        Ok(Some(AskedLink { question, file: file.map(CopiedFile::linked), has_digest }))
    }

    /// Fails if a file has hard links in two replicated directories. Each replicated directory is a
    /// separate mount, and may be a separate file system on the target. A change through one name
    /// would therefore never reach the other name.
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

    /// Sends all known names of a file to the target, unless they were sent before. A name that is
    /// missing from the index was created or moved after the walk. Such a name is dirty, so it is
    /// linked to the others when the resync reaches it.
    fn send_names(
        &mut self,
        place: &Location,
        status: &InodeStatus,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let file = (place.root, status.identity.inode);
        if !self.links.announced.insert(file) {
            return Ok(());
        }
        let mut names = self.all_names(place, status, talk)?.into_iter().peekable();
        while names.peek().is_some() {
            let mut bytes = 0;
            let mut fits = |name: &Location| {
                let is_first = bytes == 0;
                bytes += name.path.len() + 16;
                is_first || bytes <= LISTING_BYTES
            };
            let names = std::iter::from_fn(|| names.next_if(&mut fits)).collect();
            talk.send_step(&ResyncStep::Names { identity: file.1, names }, Vec::new())?;
        }
        Ok(())
    }

    /// Returns the names of a file, including `place`. The first call may walk the directory.
    pub(super) fn all_names(
        &mut self,
        place: &Location,
        status: &InodeStatus,
        talk: &mut Conversation<'_>,
    ) -> Result<BTreeSet<Location>, CopyStop> {
        let file = (place.root, status.identity.inode);
        let names = self.names_of(place, file)?;
        if names.len() >= status.links as usize || self.links.index.is_walked(place.root) {
            return Ok(names);
        }
        self.walk(file, talk)?;
        self.names_of(place, file)
    }

    fn names_of(&self, place: &Location, file: (u8, u64)) -> Result<BTreeSet<Location>, CopyStop> {
        let names = self.links.index.names(&self.places, file).chain([Ok(place)]);
        Ok(names.map(|name| name.cloned()).collect::<Result<_, _>>()?)
    }

    fn walk(&mut self, file: (u8, u64), talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        // The connection counts as lost after a long time without messages. A request that has no
        // effect therefore serves as a keep-alive.
        let top = Location::new(file.0, *b"");
        let keep_alive = ResyncStep::Compare { file: top, size: 0, index: 0, digests: Vec::new() };
        let (mut entries, mut sent) = (0u32, Ok(()));
        let mut go_on = || {
            entries = entries.wrapping_add(1);
            if entries.is_multiple_of(KEEP_ALIVE_ENTRIES) {
                sent = talk.request(&keep_alive).map(drop);
            }
            sent.is_ok()
        };
        self.links.index.walk(&self.places, file, &mut go_on)?;
        sent
    }
}

/// Returns the description of an entry (without its name), its status, and its encoded extended
/// attributes.
fn describe(
    at: EntryOf<'_>,
    digest_bytes_max: Option<u64>,
) -> std::io::Result<(ListedEntry, InodeStatus, Vec<u8>)> {
    let (entry, status) = entry_at(at, digest_bytes_max)?;
    Ok((ListedEntry { name: Vec::new(), ..entry }, status, encode_xattrs(&at.0.xattrs(at.1)?)))
}
