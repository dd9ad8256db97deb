//! The labels of replicated directories. Each lies in `.havre/label` on the file system that it
//! describes; what it said last is noted in the state directory. What both mean together is decided
//! in [`havre_replication::files::labels`].
//!
//! Labels and notes are lines of one length. A thread beside the data path overwrites them in
//! place, a few seconds apart and only while something is written. If a file system takes no label,
//! the module serves without one.

use std::{
    fs::File,
    io,
    os::{
        fd::{AsFd as _, BorrowedFd},
        unix::fs::FileExt as _,
    },
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use havre_core::{config::module::ReplicatedConfig, replication::label::CopyIdentity, rng::Rng};
use havre_replication::files::{
    exclusions::HOUSEKEEPING,
    labels::{LINE_BYTES, LabelEdition, LabelFile, LabelNotes},
};
use havre_runtime::volume::helper::HelperThread;
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};

use super::{
    fs::{DIRECTORY, open_root},
    offline_changes::KnownCopyState,
    settings::VolumeSettings,
};
use crate::{daemon::clock, process::waker::Waker};

#[cfg(test)]
mod tests;

const THREAD: &str = "havre-label";
/// Time between two editions while something is written.
const EDITION_PERIOD: Duration = Duration::from_secs(5);
/// Seconds after the last edition within which this node itself may have changed a file.
const OWN_CHANGES: i64 = 10;

/// What one directory holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DirectoryFinding {
    /// The copy that was here last.
    Known,
    /// Nothing is noted of this directory.
    Unlabelled,
    /// Another copy than the one that was here last, or an older one, with the text for the
    /// administrator.
    Foreign(String),
    /// The copy's file system is not mounted or its note cannot be read, with the text for the
    /// administrator.
    Unavailable(String),
}

/// The labels of one module's directories, and what is noted of them.
pub(super) struct CopyLabels {
    notes: LabelNotes,
    /// Why the notes have never been read.
    unread: Option<io::Error>,
    path: PathBuf,
    /// Labels that are open while a data path runs.
    open: Vec<Arc<File>>,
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
        let (notes, unread) = match read(&path) {
            Ok(notes) => (notes, None),
            Err(error) => (LabelNotes::default(), Some(error)),
        };
        let waker = Arc::clone(waker);
        Self { notes, unread, path, open: Vec::new(), written: None, due: None, helper, waker, rng }
    }

    /// Waits until nothing is being written, then reads the durable notes again.
    pub(super) fn settle(&mut self) {
        // Dropping the old helper finishes its jobs first.
        self.helper = HelperThread::new(THREAD, Arc::clone(&self.waker));
        match read(&self.path) {
            Ok(notes) => {
                self.notes.replace(notes);
                self.unread = None;
            }
            // Go on with the notes in memory: without them the copy would get a new name, and be
            // foreign at the next start.
            Err(error) => tracing::warn!(%error, "the notes of labels cannot be read"),
        }
    }

    /// Judges a directory that nothing is mounted over. [`settle`](Self::settle) comes first.
    pub(super) fn look(&self, dir: &Path) -> DirectoryFinding {
        if let Some(error) = &self.unread {
            // Without its note, any copy would pass for the right one.
            let path = self.path.display();
            return DirectoryFinding::Unavailable(format!("{path} cannot be read: {error}"));
        }
        let place = dir.display();
        let label = open_label(dir, OFlags::RDONLY).ok();
        let found = label.map(|label| (content(&label), inode(label.as_fd())));
        let file = found.as_ref().map(|(content, inode)| LabelFile { content, inode: *inode });
        let what = match self.notes.judge(dir, file) {
            CopyIdentity::Known => return DirectoryFinding::Known,
            CopyIdentity::Unlabelled => return DirectoryFinding::Unlabelled,
            CopyIdentity::Other => "holds another copy than the one that this node had there",
            CopyIdentity::Older => {
                "holds an older state of its data than this node had there, as after a restored \
                 backup or snapshot"
            }
            CopyIdentity::Moved => {
                "was put back from a backup, or copied from somewhere while it was in use"
            }
            CopyIdentity::Missing if self.notes.was_mount_point(dir) && !is_mounted(dir) => {
                return DirectoryFinding::Unavailable(format!(
                    "{place} was a file system of its own when this node last used it, and that is \
                     not mounted now: mount it (if its data are to stay in this directory for \
                     good, delete {})",
                    self.path.display()
                ));
            }
            CopyIdentity::Missing => {
                "does not hold the data that this node had there, as after a replaced or newly \
                 formatted disk"
            }
        };
        DirectoryFinding::Foreign(format!(
            "{place} {what}: it is copied from the other node once that serves (if both wait: \
             `havre prim -m AM` there). Only if no other copy is left, or the data here are the \
             right ones: `havre prim --force -m AM` here (or, if you moved them here yourself, \
             delete {} instead)",
            self.path.display()
        ))
    }

    /// What is known of the directories if the last data path was killed; `None` if it ended in
    /// order.
    pub(super) fn known(&self, settings: &VolumeSettings) -> Option<KnownCopyState> {
        let until = self.notes.killed_after()?;
        Some(KnownCopyState::of_killed(settings, until, OWN_CHANGES))
    }

    /// Opens the labels and writes a new edition when a data path begins, while nothing is mounted
    /// over the directories. `anew`: they hold, or will hold, another copy than before, which gets
    /// a new name.
    pub(super) fn begin(&mut self, directories: &[ReplicatedConfig], anew: bool) {
        self.open.clear();
        self.notes.end();
        for config in directories {
            let label = match make_label(&config.dir) {
                Ok(label) => label,
                Err(error) => {
                    // Serve all the same: the file system may be full, or take no such file.
                    let dir = config.dir.display();
                    tracing::warn!(%dir, %error, "takes no label: another copy may pass for it");
                    continue;
                }
            };
            let content = if anew { Vec::new() } else { content(&label) };
            let file = LabelFile { content: &content, inode: inode(label.as_fd()) };
            self.notes.begin(&config.dir, file, is_mounted(&config.dir), &mut self.rng);
            self.open.push(Arc::new(label));
        }
        self.write(false);
    }

    /// Something was written: a new edition becomes due.
    pub(super) fn touched(&mut self) {
        if self.due.is_none() && !self.open.is_empty() {
            let last = self.written.unwrap_or_else(Instant::now);
            self.due = Some(last.max(Instant::now() - EDITION_PERIOD) + EDITION_PERIOD);
        }
    }

    /// How long until [`turn`](Self::turn) has something to do.
    pub(super) fn due_in(&self) -> Option<Duration> {
        self.due.map(|due| due.saturating_duration_since(Instant::now()))
    }

    /// Writes a new edition if one is due.
    pub(super) fn turn(&mut self) {
        if self.due.is_some_and(|due| due <= Instant::now()) {
            self.write(false);
        }
    }

    /// Writes the last edition once the data path has ended and everything is durable. No label is
    /// open when this returns.
    pub(super) fn end(&mut self) {
        if !self.open.is_empty() {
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
                open.iter().zip(&labels).try_for_each(|(label, text)| overwrite(label, text));
            if let Err(error) = labelled.and_then(|()| note_down(&path, &notes)) {
                // The older edition stays: what it says is still true.
                tracing::warn!(%error, "the labels of replicated directories are not up to date");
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

/// Empty if the label cannot be read.
fn content(label: &File) -> Vec<u8> {
    let mut line = vec![0; LINE_BYTES];
    label.read_exact_at(&mut line, 0).map_or(Vec::new(), |()| line)
}

fn overwrite(file: &File, text: &[u8]) -> io::Result<()> {
    file.write_all_at(text, 0)?;
    Ok(rustix::fs::fdatasync(file)?)
}

/// Writes the file atomically the first time, and in place later, which is safe because a line is
/// smaller than a sector.
fn note_down(path: &Path, notes: &[u8]) -> io::Result<()> {
    if let Ok(file) = File::options().write(true).open(path)
        && file.metadata()?.len() == notes.len() as u64
    {
        return overwrite(&file, notes);
    }
    havre_runtime::system::store::write_private(path, notes)
}

/// Opens the label of a directory, never through a symbolic link.
fn open_label(dir: &Path, flags: OFlags) -> io::Result<File> {
    let root = open_root(dir)?;
    let folder = rustix::fs::openat(&root, HOUSEKEEPING, DIRECTORY, Mode::empty())?;
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let label = File::from(rustix::fs::openat(&folder, "label", flags, Mode::RUSR | Mode::WUSR)?);
    if !label.metadata()?.is_file() {
        return Err(Errno::INVAL.into());
    }
    Ok(label)
}

/// As [`open_label`], but makes a missing label, durably.
fn make_label(dir: &Path) -> io::Result<File> {
    match open_label(dir, OFlags::RDWR) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        other => return other,
    }
    let root = open_root(dir)?;
    match rustix::fs::mkdirat(&root, HOUSEKEEPING, Mode::RWXU) {
        Err(error) if error != Errno::EXIST => return Err(error.into()),
        _ => {}
    }
    let label = open_label(dir, OFlags::RDWR | OFlags::CREATE)?;
    label.write_all_at(&[b'\n'; LINE_BYTES], 0)?;
    label.sync_all()?;
    rustix::fs::fsync(rustix::fs::openat(&root, HOUSEKEEPING, DIRECTORY, Mode::empty())?)?;
    rustix::fs::fsync(&root)?;
    Ok(label)
}

fn inode(file: BorrowedFd<'_>) -> u64 {
    rustix::fs::fstat(file).map_or(0, |stat| stat.st_ino)
}

/// Whether a file system begins at `dir`.
fn is_mounted(dir: &Path) -> bool {
    let device = |path: &Path| rustix::fs::stat(path).map(|stat| stat.st_dev).ok();
    let real = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    real.parent().is_some_and(|above| device(above) != device(&real))
}
