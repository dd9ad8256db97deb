//! Keeps child processes from inheriting the sockets that the daemon duplicates or accepts.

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
    withhold((&copy).into())?;
    Ok(copy.into())
}

/// Marks a socket as not inheritable. Call this for every accepted socket, because Winsock's
/// `accept` takes no flag for the purpose. A child that held a connection would keep the other side
/// from noticing the daemon's end. On other systems, every socket already has the mark.
///
/// # Errors
/// The system refuses the change.
#[cfg_attr(not(windows), expect(unused_variables))]
pub fn withhold(socket: SockRef<'_>) -> io::Result<()> {
    #[cfg(windows)]
    socket.set_no_inherit(true)?;
    Ok(())
}
