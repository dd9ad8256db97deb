//! Reads and writes the labels of replicated directories. Labels reveal a replaced or restored
//! disk.
//!
//! A label is the file `.havre/label` in the directory. It contains the name of this copy of the
//! data, and an edition number that increases while data is being written. A note in the state
//! directory records the label's last content. [`havre_replication::files::labels`] compares a
//! label with its note and interprets the result.
//!
//! Labels and notes are fixed-length lines. A helper thread overwrites them in place every few
//! seconds, but only while data is being written. If a label cannot be created on a file system,
//! the module runs without one. A label that is removed while a data path runs is written again.
//! So is a label that is removed later, if the directory still matches its [`outline`].

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use havre_core::{
    config::module::ReplicatedConfig,
    replication::{
        label::{CopyIdentity, LabelFileId},
        record::FileTime,
    },
    rng::Rng,
};
use havre_replication::{
    files::{
        housekeeping::{self, LABEL},
        labels::{LINE_BYTES, LabelEdition, LabelFile, LabelNotes},
    },
    fs::{FileHandle, Handle, is_absent},
};
use havre_runtime::volume::helper::HelperThread;
use rustix::fs::OFlags;

use super::{
    fs::{open_own_file, root_handle},
    offline_changes::KnownCopyState,
    settings::VolumeSettings,
};
use crate::storage::origin::FileOrigin;
use crate::{daemon::clock, process::waker::Waker};

mod misplaced;
mod outline;
#[cfg(test)]
mod tests;

const THREAD: &str = "havre-label";
/// The interval between two editions while data is being written.
const EDITION_PERIOD: Duration = Duration::from_secs(5);
/// The shortest interval between two checks that the labels still exist.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

/// The result of comparing a directory's label with its note.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DirectoryFinding {
    /// The directory holds the copy that this node last used.
    Known,
    /// There is no note for this directory.
    Unlabelled,
    /// The directory holds a different copy than the one that this node last used, or an older
    /// state of that copy. Contains the cause, to which the mirror adds the remedy.
    Foreign(String),
    /// The copy's file system is not mounted, or its note cannot be read. Contains the message for
    /// the administrator.
    Unavailable(String),
}

#[derive(Clone)]
struct OpenLabel {
    /// The backing directory.
    root: Handle,
    file: Arc<File>,
}

/// The labels of one module's directories, and their notes.
pub(super) struct CopyLabels {
    notes: LabelNotes,
    /// The read error, if the notes have never been read successfully.
    read_error: Option<io::Error>,
    path: PathBuf,
    /// The label files, which stay open while a data path runs.
    open: Vec<OpenLabel>,
    /// When each directory was last written to, for its outline.
    last_writes: BTreeMap<PathBuf, FileTime>,
    checked: Instant,
    written: Option<Instant>,
    due: Option<Instant>,
    helper: HelperThread<()>,
    waker: Arc<Waker>,
    rng: Rng,
}

impl CopyLabels {
    /// Reads the notes of the module.
    pub(super) fn of(settings: &VolumeSettings, waker: &Arc<Waker>) -> Self {
        let path = settings.state_dir.join(format!("{}.labels", settings.module));
        Self::at(path, Rng::new(settings.seed ^ clock::now().as_nanos()), waker)
    }

    fn at(path: PathBuf, rng: Rng, waker: &Arc<Waker>) -> Self {
        let helper = HelperThread::new(THREAD, Arc::clone(waker));
        let (notes, read_error) = match read(&path) {
            Ok(notes) => (notes, None),
            Err(error) => (LabelNotes::default(), Some(error)),
        };
        let waker = Arc::clone(waker);
        Self {
            notes,
            read_error,
            path,
            open: Vec::new(),
            last_writes: BTreeMap::new(),
            checked: Instant::now(),
            written: None,
            due: None,
            helper,
            waker,
            rng,
        }
    }

    /// Waits for pending writes to finish, then reads the notes from disk again.
    pub(super) fn settle(&mut self) {
        // Dropping the old helper finishes its jobs first.
        self.helper = HelperThread::new(THREAD, Arc::clone(&self.waker));
        match read(&self.path) {
            Ok(notes) => {
                self.notes.replace(notes);
                self.read_error = None;
            }
            // Continue with the notes in memory. Without them the copy would get a new name, and
            // the next start would treat it as foreign.
            Err(error) => {
                tracing::warn!(%error, "cannot read the notes that record the directories' labels")
            }
        }
    }

    /// Compares a directory's label with its note. Call this before anything is mounted over the
    /// directory, and after [`settle`](Self::settle).
    pub(super) fn inspect(&self, dir: &Path) -> DirectoryFinding {
        let root = root_handle(dir).ok();
        let finding = self.inspect_beneath(dir, root.clone());
        let is_fetched =
            |root: &Handle| is_missing(&**root) && self.fetch_misplaced(dir, root).unwrap_or(false);
        match finding {
            DirectoryFinding::Foreign(_) if root.as_ref().is_some_and(is_fetched) => {
                self.inspect_beneath(dir, root)
            }
            _ => finding,
        }
    }

    /// Works like [`inspect`](Self::inspect), but reads the label in the backing directory `root`.
    pub(super) fn inspect_beneath(&self, dir: &Path, root: Option<Handle>) -> DirectoryFinding {
        if let Some(error) = &self.read_error {
            // Refuse the directory. Without the note, a wrong copy could not be recognised.
            let path = self.path.display();
            return DirectoryFinding::Unavailable(format!("{path} cannot be read: {error}"));
        }
        let place = dir.display();
        let label = root.as_ref().and_then(|root| open_label(&**root, OFlags::RDONLY).ok());
        let found = label.map(|label| (content(&label), id_of(&label)));
        let file = found.as_ref().map(|(content, id)| LabelFile { content, id: *id });
        let what = match self.notes.judge(dir, file) {
            CopyIdentity::Known => return DirectoryFinding::Known,
            CopyIdentity::Unlabelled => return DirectoryFinding::Unlabelled,
            CopyIdentity::Other => {
                "holds a different copy than the one that this node last used there"
            }
            CopyIdentity::Older => {
                "holds an older state of its data than this node last used there, as if a backup \
                 or snapshot had been restored"
            }
            CopyIdentity::Moved => {
                "was put back from a backup or snapshot, or copied while it was in use"
            }
            CopyIdentity::Missing if root.is_some_and(|it| self.matches_outline(dir, &it)) => {
                return DirectoryFinding::Known;
            }
            CopyIdentity::Missing if self.notes.was_mount_point(dir) && !is_mounted(dir) => {
                return DirectoryFinding::Unavailable(format!(
                    "{place} was a file system of its own when this node last used it, but that \
                     file system is not mounted now: mount it (or, to keep the data in this \
                     directory permanently, delete {})",
                    self.path.display()
                ));
            }
            CopyIdentity::Missing => {
                "does not hold the data that this node last used there, as if the disk had been \
                 replaced or formatted"
            }
        };
        DirectoryFinding::Foreign(format!(
            "{place} {what} (if you moved the data here yourself, delete {})",
            self.path.display()
        ))
    }

    /// If the last data path was killed, returns what is known about the directories. Returns
    /// `None` if that data path shut down cleanly.
    pub(super) fn known(&self, timing: &super::DetectionTiming) -> Option<KnownCopyState> {
        self.notes.killed_after().map(|alive| KnownCopyState::of_killed(alive, timing))
    }

    /// Opens the labels and writes a new edition. Call this when a data path starts, before
    /// anything is mounted over the directories. Set `is_new_copy` if the directories hold, or will
    /// hold, a different copy than before. That copy gets a new name.
    pub(super) fn begin(&mut self, directories: &[ReplicatedConfig], is_new_copy: bool) {
        self.take_outlines();
        self.last_writes.retain(|_, _| !is_new_copy);
        self.open.clear();
        self.notes.end();
        for ReplicatedConfig { dir, .. } in directories {
            self.add(dir, root_handle(dir), is_mounted(dir), is_new_copy);
        }
        self.write(false);
    }

    /// Opens the label of a directory whose mount has outlived the previous daemon, and writes a
    /// new edition. `root` is the backing directory, because the path leads into the mount.
    pub(super) fn resume(&mut self, dir: &Path, root: &Handle) {
        self.add(dir, Ok(Arc::clone(root)), self.notes.was_mount_point(dir), false);
        self.write(false);
    }

    fn add(&mut self, dir: &Path, root: io::Result<Handle>, is_mounted: bool, is_new_copy: bool) {
        match root.and_then(|root| Ok((make_label(&*root)?, root))) {
            Ok((label, root)) => {
                let content = if is_new_copy { Vec::new() } else { content(&label) };
                let file = LabelFile { content: &content, id: id_of(&label) };
                self.notes.begin(dir, file, is_mounted, &mut self.rng);
                self.open.push(OpenLabel { root, file: Arc::new(label) });
            }
            // Run without a label. The file system may be full, or may not allow the file.
            Err(error) => tracing::warn!(
                dir = %dir.display(),
                %error,
                "cannot create the directory's label: a replaced or restored copy may go undetected"
            ),
        }
    }

    /// Schedules a new edition, because data was written.
    pub(super) fn touched(&mut self) {
        if self.due.is_none() && !self.open.is_empty() {
            let last = self.written.unwrap_or_else(Instant::now);
            self.due = Some(last.max(Instant::now() - EDITION_PERIOD) + EDITION_PERIOD);
        }
    }

    /// Returns the time until [`turn`](Self::turn) has work to do.
    pub(super) fn due_in(&self) -> Option<Duration> {
        self.due.map(|due| due.saturating_duration_since(Instant::now()))
    }

    /// Writes a new edition if one is due, or if a label was removed.
    pub(super) fn turn(&mut self) {
        let now = Instant::now();
        let is_replaced = now >= self.checked + CHECK_PERIOD && self.replace_removed();
        if is_replaced || self.due.is_some_and(|due| due <= now) {
            self.write(false);
        }
    }

    /// Creates the labels that another process has removed from the backing directories, and
    /// returns whether there were any. Another file in a label's place stays, because it reveals a
    /// restore.
    fn replace_removed(&mut self) -> bool {
        self.checked = Instant::now();
        let mut is_replaced = false;
        for (number, OpenLabel { root, file }) in self.open.iter_mut().enumerate() {
            // If the disk is full, the next check tries again.
            if is_missing(&**root)
                && let Ok(label) = make_label(&**root)
            {
                tracing::warn!(
                    "a label was removed or given to another user, and is written again"
                );
                self.notes.relabel(number, id_of(&label));
                (*file, is_replaced) = (Arc::new(label), true);
            }
        }
        is_replaced
    }

    /// Writes the last edition and closes the labels. Call this after the data path has stopped and
    /// all data is durable.
    pub(super) fn end(&mut self) {
        if !self.open.is_empty() {
            self.replace_removed();
            self.write(true);
        }
        self.open.clear();
        self.notes.end();
        self.due = None;
        self.settle();
    }

    fn write(&mut self, at_rest: bool) {
        self.due = None;
        self.written = Some(Instant::now());
        let LabelEdition { labels, notes } =
            self.notes.next_edition(KnownCopyState::present(), at_rest);
        let (open, path) = (self.open.clone(), self.path.clone());
        self.helper.run(move |_| {
            let labelled =
                open.iter().zip(&labels).try_for_each(|(label, text)| overwrite(&label.file, text));
            if let Err(error) = labelled.and_then(|()| write_notes(&path, &notes)) {
                // The previous edition remains, and it is still valid.
                tracing::warn!(%error, "cannot update the labels of the replicated directories");
            }
        });
    }
}

fn read(path: &Path) -> io::Result<LabelNotes> {
    let notes = match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        notes => notes?,
    };
    Ok(LabelNotes::decode(&notes))
}

/// Returns the label's content, which is empty if the label cannot be read.
fn content(label: &File) -> Vec<u8> {
    let mut line = vec![0; LINE_BYTES];
    label.read_exact_at(&mut line, 0).map_or(Vec::new(), |()| line)
}

fn overwrite(file: &File, text: &[u8]) -> io::Result<()> {
    file.write_all_at(text, 0)?;
    Ok(rustix::fs::fdatasync(file)?)
}

/// Writes the notes. Replaces the file atomically if it is new or its length changes. Otherwise
/// overwrites it in place, which is safe because a line is smaller than a sector.
fn write_notes(path: &Path, notes: &[u8]) -> io::Result<()> {
    if let Ok(file) = File::options().write(true).open(path)
        && file.metadata()?.len() == notes.len() as u64
    {
        return overwrite(&file, notes);
    }
    havre_runtime::system::store::write_private(path, notes)
}

/// Returns whether the backing directory `root` has no label.
pub(super) fn is_missing(root: &dyn FileHandle) -> bool {
    let label = housekeeping::open(root).and_then(|own| own.status(LABEL));
    label.map_or_else(|error| is_absent(&error), |label| label.size == 0)
}

fn open_label(root: &dyn FileHandle, flags: OFlags) -> io::Result<File> {
    open_own_file(&*housekeeping::open(root)?, LABEL, flags)
}

/// Opens the label for writing, and durably creates it if it is missing.
fn make_label(root: &dyn FileHandle) -> io::Result<File> {
    let own = housekeeping::ensure(root)?;
    let label = open_own_file(&*own, LABEL, OFlags::RDWR | OFlags::CREATE)?;
    if label.metadata()?.len() == 0 {
        label.write_all_at(&[b'\n'; LINE_BYTES], 0)?;
        label.sync_all()?;
        own.sync()?;
        root.sync()?;
    }
    Ok(label)
}

fn id_of(label: &File) -> LabelFileId {
    let id = |origin: FileOrigin| LabelFileId { current: origin.id(), released: origin.inode };
    FileOrigin::of(label).map_or(LabelFileId::plain(0), id)
}

/// Returns whether `dir` is on a different file system than its parent.
fn is_mounted(dir: &Path) -> bool {
    let device = |path: &Path| rustix::fs::stat(path).map(|stat| stat.st_dev).ok();
    let real = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    real.parent().is_some_and(|above| device(above) != device(&real))
}
