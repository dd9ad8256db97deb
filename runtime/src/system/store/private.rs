//! Files and directories that only their owner can read.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    path::Path,
};

/// Creates a directory with its parents, mode 0700, durably; leaves an existing one as it is.
///
/// # Errors
/// The operating system refuses.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    create_private_dir(parent)?;
    let builder = &mut fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
    match builder.create(path) {
        // Another process has just created it.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => {}
        created => created?,
    }
    super::sync_dir(parent)
}

/// Opens a file of mode 0600 for writing and keeps its content; creates it if it is missing. The
/// mode matters for locks: whoever can open the file can lock it, and keep the daemon from
/// starting.
///
/// # Errors
/// The operating system refuses.
pub fn open_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.create(true).truncate(false).write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.open(path)?;
    // An older release may have made it for everybody.
    #[cfg(unix)]
    file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    Ok(file)
}

/// Replaces a file with one of mode 0600, durably.
///
/// # Errors
/// The operating system refuses.
pub fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    drop(file);
    super::rename(&temporary, path)?;
    path.parent().map_or(Ok(()), super::sync_dir)
}

/// Makes a file of mode 0600 that must not exist yet; nothing is left of it after an error.
///
/// # Errors
/// There is one of that name, or the operating system refuses.
pub fn write_new_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = create_new(path)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    if written.is_err() {
        // The file is incomplete; the first error is the one to report.
        let _ = fs::remove_file(path);
    }
    written
}

/// Gives `path` and the folders that lead to it to the owner of the state directory. Root has
/// written them, and a service that runs as a user of its own must be able to read them.
///
/// # Errors
/// The operating system refuses.
#[cfg(unix)]
pub fn hand_over(state_dir: &Path, path: &Path) -> io::Result<()> {
    use std::os::unix::fs::{MetadataExt, lchown};
    let owner = fs::metadata(state_dir)?;
    let inside = path.ancestors().take_while(|path| *path != state_dir && path.parent().is_some());
    for path in inside.filter(|path| path.starts_with(state_dir)) {
        if fs::symlink_metadata(path)?.uid() != owner.uid() {
            lchown(path, Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    Ok(())
}

/// Elsewhere, whoever may read a directory may read what is put into it.
///
/// # Errors
/// None.
#[cfg(not(unix))]
pub fn hand_over(_state_dir: &Path, _path: &Path) -> io::Result<()> {
    Ok(())
}

/// Creates or empties a file of mode 0600.
fn create(path: &Path) -> io::Result<File> {
    // An older file could have wider permissions: begin with a new one.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    create_new(path)
}

fn create_new(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}
