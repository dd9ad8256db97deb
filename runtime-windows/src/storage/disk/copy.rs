//! Copies a directory tree, including alternate data streams, attributes, times, owners and access
//! control lists. Links are copied as links and are never followed. Each name of a hard-linked file
//! becomes a separate file.

use std::{
    ffi::c_void,
    fs::{self, File, FileTimes, Metadata},
    io::{self, Read},
    os::windows::fs::{FileTimesExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    ptr::null_mut,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use havre_runtime::{terminal::bytes, volume::block::size};
use windows_sys::Win32::{
    Foundation::{ERROR_SHARING_VIOLATION, HANDLE},
    Storage::FileSystem::{
        CopyFileExW, FILE_FLAG_BACKUP_SEMANTICS, FILE_SHARE_READ, FILE_WRITE_ATTRIBUTES,
        PROGRESS_CONTINUE, SetFileAttributesW,
    },
};

use super::{
    native::links,
    security::{self, RightsOrigin},
};
use crate::win32::{check, is_code, wide};

const REPORT_PERIOD: Duration = Duration::from_secs(2);
const COMPARED_BYTES: u64 = 1 << 20;

/// A summary of a directory tree. The summary changes if a name changes, or if a file's size or
/// modification time changes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TreeSurvey {
    entries: u64,
    bytes: u64,
    digest: blake3::Hash,
}

impl TreeSurvey {
    /// Scans a tree. Fails if any file in the tree is open for writing.
    pub(super) fn of(root: &Path) -> Result<Self> {
        let (mut entries, mut bytes, mut digest) = (0, 0, blake3::Hasher::new());
        walk(root, root, |path, _, facts| {
            entries += 1;
            digest.update(path.as_os_str().as_encoded_bytes());
            if facts.is_file() {
                open_at_rest(path)?;
                bytes += facts.len();
                let numbers = [facts.len(), facts.last_write_time()];
                digest.update(numbers.map(u64::to_le_bytes).as_flattened());
            }
            Ok(())
        })?;
        Ok(Self { entries, bytes, digest: digest.finalize() })
    }

    /// Returns an upper bound for the size of the disk that a copy of the tree needs.
    pub(super) fn room(&self) -> u64 {
        size::needed_for(self.bytes, self.entries)
    }
}

/// Calls `visit` for each entry, with its path in both trees. A folder is visited before its
/// contents.
fn walk(
    from: &Path,
    to: &Path,
    mut visit: impl FnMut(&Path, &Path, &Metadata) -> Result<()>,
) -> Result<()> {
    let mut waiting = vec![(verbatim(from), verbatim(to))];
    while let Some((from, to)) = waiting.pop() {
        let mut enter = || -> Result<()> {
            let facts = from.symlink_metadata()?;
            visit(&from, &to, &facts)?;
            for entry in
                facts.is_dir().then(|| fs::read_dir(&from)).transpose()?.into_iter().flatten()
            {
                let name = entry?.file_name();
                waiting.push((from.join(&name), to.join(name)));
            }
            Ok(())
        };
        enter().with_context(|| from.to_string_lossy().replace(r"\\?\", ""))?;
    }
    Ok(())
}

/// Adds the prefix `\\?\`. Only paths with this prefix may be long or contain names that end in a
/// dot.
fn verbatim(path: &Path) -> PathBuf {
    let mut text = std::ffi::OsString::from(r"\\?\");
    text.push(path);
    text.into()
}

fn open_at_rest(path: &Path) -> Result<File> {
    let mut options = File::options();
    options.read(true).share_mode(FILE_SHARE_READ).custom_flags(FILE_FLAG_BACKUP_SEMANTICS);
    match options.open(path) {
        Err(error) if is_code(&error, ERROR_SHARING_VIOLATION) => {
            bail!("it is in use: stop the application")
        }
        opened => Ok(opened?),
    }
}

/// Copies the tree `from` to the new directory `to`.
pub(super) fn tree(
    from: &Path,
    to: &Path,
    all: &TreeSurvey,
    report: &dyn Fn(String),
) -> Result<()> {
    let mut progress = CopyProgress::new("copied", all, report);
    walk(from, to, |from, to, facts| {
        if facts.is_symlink() {
            links::copy(from, to, facts)?;
        } else if facts.is_dir() {
            fs::create_dir(to)?;
            // SAFETY: the name is zero-terminated.
            check(unsafe { SetFileAttributesW(wide(to).as_ptr(), facts.file_attributes()) })?;
        } else {
            copy_file(from, to, &mut progress)?;
            progress.add(facts.len());
        }
        Ok(())
    })?;
    progress.report(0);
    // Copy times and permissions last. Adding files to a folder changes the folder's time, and the
    // folder's permissions might forbid adding files.
    report(format!("copying permissions and times of {} files and folders", all.entries));
    let mut origin = RightsOrigin::Own;
    walk(from, to, |from, to, facts| {
        let times = FileTimes::new().set_created(facts.created()?).set_modified(facts.modified()?);
        links::open_itself(to, FILE_WRITE_ATTRIBUTES)?.set_times(times)?;
        Ok(security::copy(from, to, std::mem::replace(&mut origin, RightsOrigin::AsBefore))?)
    })
}

fn copy_file(from: &Path, to: &Path, progress: &mut CopyProgress) -> io::Result<()> {
    unsafe extern "system" fn moved(
        _: i64,
        done: i64,
        _: i64,
        _: i64,
        _: u32,
        _: u32,
        _: HANDLE,
        _: HANDLE,
        progress: *const c_void,
    ) -> u32 {
        // SAFETY: this is the pointer that is passed to `CopyFileExW` below, and nothing else uses
        // it during the copy.
        unsafe { &mut *progress.cast_mut().cast::<CopyProgress>() }.note(done.cast_unsigned());
        PROGRESS_CONTINUE
    }
    let (from, to, progress) = (wide(from), wide(to), std::ptr::from_mut(progress).cast());
    // SAFETY: the names are zero-terminated, and `moved` is called only before the function
    // returns.
    check(unsafe { CopyFileExW(from.as_ptr(), to.as_ptr(), Some(moved), progress, null_mut(), 0) })
}

/// Reads both trees, and fails at the first entry that is missing in `to` or differs.
pub(super) fn compare(
    from: &Path,
    to: &Path,
    all: &TreeSurvey,
    report: &dyn Fn(String),
) -> Result<()> {
    let mut progress = CopyProgress::new("compared", all, report);
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    let next = |file: &File, part: &mut Vec<u8>| {
        part.clear();
        file.take(COMPARED_BYTES).read_to_end(part)
    };
    let differs =
        "its copy differs: check that the application is stopped and that the drive has free space";
    walk(from, to, |from, to, facts| {
        to.symlink_metadata().context(differs)?;
        if facts.is_file() {
            let (from, to) = (open_at_rest(from)?, open_at_rest(to)?);
            while next(&from, &mut ours)? + next(&to, &mut theirs)? > 0 {
                ensure!(ours == theirs, differs);
                progress.add(ours.len() as u64);
            }
        }
        Ok(())
    })?;
    progress.report(0);
    Ok(())
}

struct CopyProgress<'a> {
    verb: &'static str,
    done: u64,
    total: u64,
    reported_at: Instant,
    listener: &'a dyn Fn(String),
}

impl<'a> CopyProgress<'a> {
    fn new(verb: &'static str, all: &TreeSurvey, listener: &'a dyn Fn(String)) -> Self {
        Self { verb, done: 0, total: all.bytes, reported_at: Instant::now(), listener }
    }

    fn add(&mut self, count: u64) {
        self.done += count;
        self.note(0);
    }

    /// Reports progress if a report is due. `partly` is how many bytes of the current file have
    /// been copied.
    fn note(&mut self, partly: u64) {
        if self.reported_at.elapsed() >= REPORT_PERIOD {
            self.report(partly);
        }
    }

    fn report(&mut self, partly: u64) {
        let (done, total) = (bytes(self.done + partly), bytes(self.total));
        (self.listener)(format!("{} {done} of {total}", self.verb));
        self.reported_at = Instant::now();
    }
}
