//! Changes of names in a directory, and what makes them last.

use std::{
    fs::{self, File},
    io,
    path::Path,
    thread,
    time::Duration,
};

/// Windows' errors for a file that is open elsewhere: access denied, sharing violation, lock
/// violation, mapped by another process.
const HELD: [i32; 4] = [5, 32, 33, 1224];
const ATTEMPTS: u32 = 200;
const PAUSE: Duration = Duration::from_millis(10);

/// As [`fs::rename`]. On Windows it waits a little for a file that another program holds.
///
/// # Errors
/// The operating system refuses.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    when_released(|| fs::rename(&from, &to))
}

/// Virus scanners and indexers open every new file for a moment.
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

/// Makes the names in a directory durable.
#[cfg(unix)]
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Asks for the names in a directory to be made durable. Windows does not promise that this is
/// possible, so a refusal is no error, and records do not depend on it (`twin`).
#[cfg(windows)]
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    use std::os::windows::fs::OpenOptionsExt;
    const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
    let opened = File::options().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(dir);
    let _ = opened.and_then(|dir| dir.sync_all());
    Ok(())
}
