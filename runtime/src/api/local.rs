//! The daemon's interface on its own machine: a socket in the state directory that only its owner
//! may open.
//!
//! On Windows it is a named pipe, and the file of the socket holds the pipe's name.

#[cfg(windows)]
mod pipe;

#[cfg(unix)]
use std::io;
use std::path::{Path, PathBuf};

#[cfg(unix)]
use tokio::net::{UnixListener as Listener, UnixStream as Stream};

#[cfg(windows)]
pub use self::pipe::PipeMaker;
#[cfg(windows)]
pub(crate) use self::pipe::{connect, listen};

/// Where the socket of a state directory is.
pub fn socket(state_dir: &Path) -> PathBuf {
    state_dir.join("havre.sock")
}

/// Opens the socket with mode 0600. The caller must hold the lock of the state directory: only then
/// is a socket that exists a leftover, which may be removed.
#[cfg(unix)]
pub(crate) fn listen(socket: &Path) -> io::Result<Listener> {
    use std::os::unix::fs::PermissionsExt;
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = Listener::bind(socket)?;
    std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

#[cfg(unix)]
pub(super) async fn connect(socket: &Path) -> io::Result<Stream> {
    Stream::connect(socket).await
}
