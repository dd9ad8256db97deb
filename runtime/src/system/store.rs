//! Small durable records: a file is replaced as a whole, or stays as it was.
//!
//! A record is written to a temporary file, synced, renamed over the old one, and the directory
//! is synced: after [`Store::write`] returns, a power cut does not undo it. Each record carries a
//! digest, so that rot is told apart from absence: a rotten record must never pass for a module
//! that never ran here. On Windows two files take the place of the rename (`twin`).
//!
//! The file is one line `havre-record 1 DIGEST`, then the content as it was given (JSON for all
//! records of Havre, so that a technician can read them).

mod modules;
mod names;
mod private;
mod twin;

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use thiserror::Error;

pub(crate) use self::names::when_released;
pub use self::{
    modules::{ModuleRecords, next_run},
    names::{rename, sync_dir},
    private::{create_private_dir, hand_over, open_private, write_new_private, write_private},
};

/// Size of the file that is deleted to make room for a record when others have filled the disk.
const RESERVE_BYTES: usize = 64 * 1024;
/// Size of the file through which an existing record is replaced on a full disk.
const SPARE_BYTES: usize = 4096;
const HEADING: &str = "havre-record 1 ";

/// Why a record or the state directory cannot be used.
#[derive(Debug, Error)]
pub enum StoreError {
    #[error(
        "{}: another havre daemon uses this state directory; give each its own --state-dir. A \
         killed daemon also keeps it for as long as it waits for a disk that hangs",
        .0.display()
    )]
    InUse(PathBuf),
    #[error(
        "{}: the record is damaged; restore it from a backup, or delete it and copy the data \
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

/// Keeps other daemons out of a state directory until it is dropped.
#[derive(Debug)]
pub struct StateLock {
    _file: File,
}

impl StateLock {
    /// Takes the state directory for this process. Creates it (mode 0700) if it is missing.
    ///
    /// # Errors
    /// [`StoreError::InUse`], or the directory cannot be created.
    pub fn take(state_dir: &Path) -> Result<Self, StoreError> {
        create_private_dir(state_dir).map_err(StoreError::io(state_dir))?;
        let path = state_dir.join("lock");
        let file = open_private(&path).map_err(StoreError::io(&path))?;
        #[cfg(unix)]
        warn_of_onlookers(state_dir);
        match file.try_lock() {
            Ok(()) => Ok(Self { _file: file }),
            Err(TryLockError::WouldBlock) => Err(StoreError::InUse(state_dir.to_owned())),
            Err(TryLockError::Error(source)) => Err(StoreError::Io { path, source }),
        }
    }

    /// Whether a daemon or a witness runs on the state directory.
    pub fn is_taken(state_dir: &Path) -> bool {
        let file = File::open(state_dir.join("lock"));
        file.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }
}

impl Store {
    /// Opens a directory of records; creates it (mode 0700) if it is missing.
    ///
    /// # Errors
    /// It cannot be created.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, StoreError> {
        let dir = dir.into();
        create_private_dir(&dir).map_err(StoreError::io(&dir))?;
        Ok(Self { dir })
    }

    /// Replaces a record. When this returns `Ok`, a power cut does not undo it. After an error the
    /// old record stands or the new one, as after a power cut at that moment.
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
            // The reserve is for this moment: a takeover must be recorded even if the disk is full.
            written = sync_dir(&self.dir).and_then(|()| write(&path, &bytes));
        } else if written.is_ok() && !self.reserve().exists() {
            // If there is no room for a reserve now, the next record tries again.
            let _ = write_private(&self.reserve(), &[0; RESERVE_BYTES]);
        }
        if cfg!(target_os = "linux") && written.is_ok() && !self.spare().exists() {
            // Without it, the reserve is still there.
            let _ = write_private(&self.spare(), &[0; SPARE_BYTES]);
        }
        written.map_err(StoreError::io(&path))
    }

    /// Overwrites the spare file with a record and exchanges the two. That frees no block and no
    /// inode that another program could take, so it works again and again.
    #[cfg(target_os = "linux")]
    fn exchange_with_spare(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        use std::{
            io::Write as _,
            sync::{Mutex, PoisonError},
        };

        use rustix::fs::{CWD, RenameFlags, renameat_with};

        static IN_USE: Mutex<()> = Mutex::new(());
        let _alone = IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
        // A record that does not exist yet needs the reserve.
        fs::metadata(path)?;
        // An exchange that is not durable would leave this file under a record's name.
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

    /// Whether the next record can probably be written. It writes nothing, so it never waits for a
    /// busy disk.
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

    /// Makes the records durable as they are now. A process that was killed in the middle of a
    /// write leaves a record that can be read, but that a power cut would take back.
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

    /// Reads a record; `None` if there is none.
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

    /// Removes a record, if it is there.
    ///
    /// # Errors
    /// The operating system refuses.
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

    /// Names of the records, in order.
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

/// The content of a record's file, if it is whole.
fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let rest = bytes.strip_prefix(HEADING.as_bytes())?;
    let end = rest.iter().position(|byte| *byte == b'\n')?;
    let (digest, content) = (&rest[..end], &rest[end + 1..]);
    (blake3::hash(content).to_hex().as_bytes() == digest).then_some(content)
}

/// Says if others than the owner can look into the state directory, as into one made by hand.
#[cfg(unix)]
fn warn_of_onlookers(state_dir: &Path) {
    if let Ok(metadata) = fs::metadata(state_dir)
        && std::os::unix::fs::PermissionsExt::mode(&metadata.permissions()) & 0o077 != 0
    {
        let dir = state_dir.display();
        tracing::warn!("other users can look into {dir}: run `chmod 0700 {dir}`");
    }
}

#[cfg(test)]
mod tests;
