//! The local endpoint of the daemon's API. It is a Unix socket in the state directory, and only the
//! socket's owner may open it.
//!
//! On Windows the endpoint is a named pipe, and the socket file is a plain file that identifies the
//! pipe.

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

/// Returns the path of the socket in a state directory.
pub fn socket(state_dir: &Path) -> PathBuf {
    state_dir.join("havre.sock")
}

/// Returns the file that exists while a running daemon restarts its API. Clients then try again.
pub(crate) fn restart_marker(state_dir: &Path) -> PathBuf {
    state_dir.join("havre.sock.restarting")
}

/// Listens on the socket, with mode 0600. The caller must hold the lock on the state directory,
/// because only that lock proves that an existing socket is stale and may be removed.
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
