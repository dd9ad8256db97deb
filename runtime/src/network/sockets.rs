//! Duplicates sockets so that no child process inherits them.

use std::io;

use socket2::{SockRef, Socket};

/// Duplicates a socket. Use this instead of `try_clone`, whose result child processes inherit on
/// Windows. A program that a script leaves running would then hold the port after the daemon's end.
/// Source: <https://github.com/rust-lang/rust/issues/70719>
///
/// # Errors
/// Fails if the process has too many open sockets.
pub fn duplicate<S: From<Socket>>(socket: SockRef<'_>) -> io::Result<S> {
    let copy = socket.try_clone()?;
    #[cfg(windows)]
    copy.set_no_inherit(true)?;
    Ok(copy.into())
}
