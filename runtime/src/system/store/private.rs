//! Creates files and directories that only their owner can read.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

/// Durably creates a directory and its parents, with mode 0700. An existing directory is left
/// unchanged.
///
/// # Errors
/// A directory cannot be created or synced.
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

/// Opens a file of mode 0600 for writing without truncating it, and creates it if it is missing.
/// The mode matters for lock files, because any user who can open the file can lock it and so
/// prevent the daemon from starting.
///
/// # Errors
/// The file cannot be opened, or its mode cannot be set.
pub fn open_private(path: &Path) -> io::Result<File> {
    let mut options = super::write_options();
    options.create(true).truncate(false);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.open(path)?;
    // An older release may have created the file with read permission for all users.
    #[cfg(unix)]
    file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    Ok(file)
}

/// Durably replaces a file with a new file of mode 0600.
///
/// # Errors
/// The file cannot be written or renamed.
pub fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    drop(file);
    super::rename(&temporary, path)?;
    path.parent().map_or(Ok(()), super::sync_dir)
}

/// Writes a new file of mode 0600. If the write fails, the partial file is removed.
///
/// # Errors
/// The file already exists or cannot be written.
pub fn write_new_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = create_new(path)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    if written.is_err() {
        // Remove the incomplete file. Only the write error is reported.
        let _ = fs::remove_file(path);
    }
    written
}

/// Gives `path` to the user who owns the state directory. The same is done for the folders between
/// `path` and the state directory. Root wrote these files, but a service that runs as a dedicated
/// user must be able to read them.
///
/// # Errors
/// The owner cannot be read or changed.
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

/// Does nothing, because on this system files inherit the permissions of their directory.
///
/// # Errors
/// Never fails.
#[cfg(not(unix))]
pub fn hand_over(_state_dir: &Path, _path: &Path) -> io::Result<()> {
    Ok(())
}

/// Creates an empty file of mode 0600, replacing any existing file.
fn create(path: &Path) -> io::Result<File> {
    // Remove any existing file first, because it could have wider permissions.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    create_new(path)
}

fn create_new(path: &Path) -> io::Result<File> {
    let mut options = super::write_options();
    options.create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}
