//! Stores small records durably and atomically: a record's file is either replaced completely or
//! left unchanged.
//!
//! A record is written to a temporary file, which is synced and renamed over the old file. The
//! directory is then synced, so a power cut cannot undo a [`Store::write`] that has returned. On
//! Windows, two files are used instead of the rename (`twin`).
//!
//! Each record carries a digest, so that a corrupt record can be distinguished from a missing one.
//! Otherwise, corruption could make a module look as if it had never run here.
//!
//! A file consists of the line `havre-record 1 DIGEST`, followed by the unmodified content. Havre's
//! records are JSON, so that a technician can read them.

mod modules;
mod names;
mod private;
mod twin;
mod unthrottled;

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use thiserror::Error;

pub(crate) use self::names::when_released;
pub use self::{
    modules::{ModuleRecords, next_run},
    names::{rename, sync_dir},
    private::{create_private_dir, hand_over, open_private, write_new_private, write_private},
    unthrottled::{write_options, write_unthrottled},
};

/// The size of the reserve file. If other programs have filled the disk, this file is deleted to
/// free space for a record.
const RESERVE_BYTES: usize = 64 * 1024;
/// The size of the spare file. On a full disk, a record is written into this file, which is then
/// exchanged with the record's old file.
const SPARE_BYTES: usize = 4096;
/// How long a daemon waits for the lock. A process that a killed daemon was just starting holds the
/// lock until it executes its program.
const LOCK_LIMIT: Duration = Duration::from_secs(2);
const HEADING: &str = "havre-record 1 ";

/// The reason why a record or the state directory cannot be used.
#[derive(Debug, Error)]
pub enum StoreError {
    #[error(
        "{}: another havre daemon uses this state directory; give each its own --state-dir. A \
         killed daemon also keeps the directory locked while it waits for a hung disk",
        .0.display()
    )]
    InUse(PathBuf),
    #[error(
        "{}: the record is damaged; delete it and copy the data \
         from the other node",
        .0.display()
    )]
    Damaged(PathBuf),
    #[error("{}: {source}", .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        source: io::Error,
    },
}

impl StoreError {
    fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { path, source }
    }
}

/// A directory of records.
#[derive(Debug, Clone)]
pub struct Store {
    dir: PathBuf,
}

/// An exclusive lock on a state directory, which keeps other daemons out until it is dropped.
#[derive(Debug)]
pub struct StateLock {
    _file: File,
}

impl StateLock {
    /// Locks the state directory for this process. Creates the directory (mode 0700) if it is
    /// missing.
    ///
    /// # Errors
    /// [`StoreError::InUse`], or the directory cannot be created.
    pub fn take(state_dir: &Path) -> Result<Self, StoreError> {
        create_private_dir(state_dir).map_err(StoreError::io(state_dir))?;
        let path = state_dir.join("lock");
        let file = open_private(&path).map_err(StoreError::io(&path))?;
        #[cfg(unix)]
        warn_if_accessible_to_others(state_dir);
        let begun = Instant::now();
        while begun.elapsed() < LOCK_LIMIT {
            match file.try_lock() {
                Ok(()) => return Ok(Self { _file: file }),
                Err(TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(10)),
                Err(TryLockError::Error(source)) => return Err(StoreError::Io { path, source }),
            }
        }
        Err(StoreError::InUse(state_dir.to_owned()))
    }

    /// Returns whether a daemon or a witness has locked the state directory.
    pub fn is_taken(state_dir: &Path) -> bool {
        let file = File::open(state_dir.join("lock"));
        file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }
}

impl Store {
    /// Opens a directory of records, and creates it (mode 0700) if it is missing.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, StoreError> {
        let dir = dir.into();
        create_private_dir(&dir).map_err(StoreError::io(&dir))?;
        Ok(Self { dir })
    }

    /// Replaces a record. Once this returns `Ok`, a power cut cannot undo the change. After an
    /// error, the store contains either the old or the new record, as it would after a power cut.
    ///
    /// # Errors
    /// The disk is full or failing.
    pub fn write(&self, name: &str, content: &[u8]) -> Result<(), StoreError> {
        let path = self.path(name);
        let bytes = framed(content);
        let write = if cfg!(windows) { twin::write } else { write_private };
        let mut written = write(&path, &bytes);
        let full = |error: &io::Error| error.kind() == io::ErrorKind::StorageFull;
        if written.as_ref().is_err_and(full) && self.exchange_with_spare(&path, &bytes).is_ok() {
            return Ok(());
        }
        if written.as_ref().is_err_and(full) && fs::remove_file(self.reserve()).is_ok() {
            // The reserve file has been deleted, so retry in the space that it freed. A failover
            // must be recorded even if the disk is full.
            written = sync_dir(&self.dir).and_then(|()| write(&path, &bytes));
        } else if written.is_ok() && !self.reserve().exists() {
            // If there is no space for a reserve now, the next write tries again.
            let _ = write_private(&self.reserve(), &[0; RESERVE_BYTES]);
        }
        if cfg!(target_os = "linux") && written.is_ok() && !self.spare().exists() {
            // If the spare file cannot be created, the reserve file still allows a write on a full
            // disk.
            let _ = write_private(&self.spare(), &[0; SPARE_BYTES]);
        }
        written.map_err(StoreError::io(&path))
    }

    /// Overwrites the spare file with a record, and then exchanges it with the record's file. This
    /// works any number of times on a full disk, because it frees no block or inode that another
    /// program could take.
    #[cfg(target_os = "linux")]
    fn exchange_with_spare(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        use std::{
            io::Write as _,
            sync::{Mutex, PoisonError},
        };

        use rustix::fs::{CWD, RenameFlags, renameat_with};

        static IN_USE: Mutex<()> = Mutex::new(());
        let _lock = IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
        // A new record has no file to exchange, so fail. The caller then uses the reserve file.
        fs::metadata(path)?;
        // Make the previous exchange durable first. Otherwise a power cut could turn the spare file
        // back into a record's file, after the write below has overwritten it.
        sync_dir(&self.dir)?;
        let mut file = File::options().write(true).open(self.spare())?;
        file.write_all(bytes)?;
        file.set_len(bytes.len() as u64)?;
        file.sync_all()?;
        renameat_with(CWD, self.spare(), CWD, path, RenameFlags::EXCHANGE)?;
        sync_dir(&self.dir)
    }

    #[cfg(not(target_os = "linux"))]
    fn exchange_with_spare(&self, _: &Path, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns whether the next record can probably be written. It writes nothing, so it never
    /// waits for a busy disk.
    fn looks_writable(&self) -> bool {
        #[cfg(unix)]
        if rustix::fs::access(&self.dir, rustix::fs::Access::WRITE_OK).is_err() {
            return false;
        }
        self.reserve().exists()
    }

    fn spare(&self) -> PathBuf {
        self.dir.join("spare")
    }

    fn reserve(&self) -> PathBuf {
        self.dir.join("reserve")
    }

    /// Makes the current records durable. If a process was killed during a write, its record may be
    /// readable although a power cut would still undo it.
    ///
    /// # Errors
    /// The disk is failing.
    pub fn settle(&self) -> Result<(), StoreError> {
        if cfg!(windows) {
            for path in self.names()?.iter().map(|name| self.path(name)) {
                twin::flush(&path).map_err(StoreError::io(&path))?;
            }
        }
        sync_dir(&self.dir).map_err(StoreError::io(&self.dir))
    }

    /// Reads a record. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// [`StoreError::Damaged`], or the disk fails.
    pub fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        let path = self.path(name);
        let read = if cfg!(windows) { twin::read(&path) } else { fs::read(&path) };
        let bytes = match read {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(StoreError::Io { path, source }),
        };
        match checked(&bytes) {
            Some(content) => Ok(Some(content.to_vec())),
            None => Err(StoreError::Damaged(path)),
        }
    }

    /// Removes a record if it exists.
    ///
    /// # Errors
    /// The file cannot be removed, or the directory cannot be synced.
    pub fn remove(&self, name: &str) -> Result<(), StoreError> {
        let path = self.path(name);
        for path in [Some(path.clone()), cfg!(windows).then(|| twin::of(&path))].iter().flatten() {
            match when_released(|| fs::remove_file(path)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map_err(StoreError::io(path))?,
            }
        }
        sync_dir(&self.dir).map_err(StoreError::io(&self.dir))
    }

    /// Returns the sorted names of the records.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn names(&self) -> Result<Vec<String>, StoreError> {
        let failed = || StoreError::io(&self.dir);
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(failed())? {
            let name = entry.map_err(failed())?.file_name();
            if let Some(name) = name.to_str().and_then(|name| name.strip_suffix(".record")) {
                names.push(name.to_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.record"))
    }
}

fn framed(content: &[u8]) -> Vec<u8> {
    [format!("{HEADING}{}\n", blake3::hash(content).to_hex()).as_bytes(), content].concat()
}

/// Returns the content of a record's file, or `None` if the heading or digest is wrong.
fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let rest = bytes.strip_prefix(HEADING.as_bytes())?;
    let end = rest.iter().position(|byte| *byte == b'\n')?;
    let (digest, content) = (&rest[..end], &rest[end + 1..]);
    (blake3::hash(content).to_hex().as_bytes() == digest).then_some(content)
}

/// Logs a warning if users other than the owner can access the state directory. This may happen if
/// the directory was created manually.
#[cfg(unix)]
fn warn_if_accessible_to_others(state_dir: &Path) {
    if let Ok(metadata) = fs::metadata(state_dir)
        && std::os::unix::fs::PermissionsExt::mode(&metadata.permissions()) & 0o077 != 0
    {
        let dir = state_dir.display();
        tracing::warn!("other users can access {dir}: run `chmod 0700 {dir}`");
    }
}

#[cfg(test)]
mod tests;
