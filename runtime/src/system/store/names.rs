//! Renames files and syncs directories, with workarounds for Windows.

use std::{
    fs::{self, File},
    io,
    path::Path,
    thread,
    time::Duration,
};

/// The Windows error codes for a file that another process has open: access denied, sharing
/// violation, lock violation, and mapped by another process.
const HELD: [i32; 4] = [5, 32, 33, 1224];
const ATTEMPTS: u32 = 200;
const PAUSE: Duration = Duration::from_millis(10);

/// Like [`fs::rename`], but on Windows it retries briefly if another program has the file open.
///
/// # Errors
/// The rename fails.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    when_released(|| fs::rename(&from, &to))
}

/// Runs `attempt`, and on Windows retries while another program has the file open. Virus scanners
/// and indexers briefly open every new file.
pub(crate) fn when_released<T>(attempt: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let is_held = |error: &io::Error| error.raw_os_error().is_some_and(|code| HELD.contains(&code));
    for _ in 1..ATTEMPTS {
        match attempt() {
            Err(error) if cfg!(windows) && is_held(&error) => thread::sleep(PAUSE),
            done => return done,
        }
    }
    attempt()
}

/// Makes the entries of a directory durable.
#[cfg(unix)]
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Tries to make the entries of a directory durable. Windows does not guarantee that this is
/// possible, so a failure is ignored. The durability of records does not depend on this call (see
/// `twin`).
#[cfg(windows)]
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    use std::os::windows::fs::OpenOptionsExt;
    const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
    let opened = File::options().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(dir);
    let _ = opened.and_then(|dir| dir.sync_all());
    Ok(())
}
