//! The daemon's side of the connection to its holder.

use std::{
    io,
    os::{
        fd::{AsFd, BorrowedFd, OwnedFd},
        unix::ffi::{OsStrExt, OsStringExt},
    },
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    net::{
        AddressFamily, Shutdown, SocketAddrUnix, SocketFlags, SocketType,
        sockopt::{Timeout, set_socket_timeout},
    },
};

use super::message::{DescriptorStoreMessage, DescriptorStoreMessageKind, receive, send};
use crate::fuse::{DescriptorKeeper, SessionDescriptors};

/// Packets in a backlog after which the holder is asked to read it.
const BACKLOG_MAX: u32 = 64;

/// Longest wait for a holder, which answers at once unless it is stopped.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The same limit while applications wait.
const BUSY_LIMIT: Duration = Duration::from_millis(500);
/// Pause before a holder that did not answer is asked again.
const RETRY_PERIOD: Duration = Duration::from_secs(60);

/// What a holder kept of a mount.
#[derive(Debug)]
pub struct HeldSession {
    /// The session's descriptors: for [`Session::resume`](crate::fuse::FuseSession::resume).
    pub parts: SessionDescriptors<OwnedFd>,
    /// Files without a name that applications may still use.
    pub orphans: Vec<(u64, OwnedFd)>,
}

/// A connection to a holder.
#[derive(Debug)]
pub struct DescriptorStoreClient {
    socket: OwnedFd,
    path: PathBuf,
}

impl DescriptorStoreClient {
    /// Connects to the holder that listens at `path`.
    ///
    /// # Errors
    /// `NotFound` or `ConnectionRefused`: no holder runs; start one. `TimedOut`, here and later: it
    /// does not answer, and this connection can no longer be used.
    pub fn connect(path: &Path) -> io::Result<Self> {
        Self::connect_within(path, ANSWER_LIMIT)
    }

    fn connect_within(path: &Path, limit: Duration) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC;
        let socket =
            rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        // Connecting waits too, if the queue of a holder that accepts nobody is full.
        for direction in [Timeout::Send, Timeout::Recv] {
            set_socket_timeout(&socket, direction, Some(limit))?;
        }
        let client = Self { socket, path: path.to_owned() };
        let connected = rustix::net::connect(&client.socket, &SocketAddrUnix::new(path)?);
        connected.map_err(|error| client.failed(error))?;
        Ok(client)
    }

    /// The holder's process; `None`: it cannot be seen from here.
    pub fn pid(&self) -> Option<u32> {
        let descriptor_store = rustix::net::sockopt::socket_peercred(&self.socket).ok()?;
        u32::try_from(descriptor_store.pid.as_raw_nonzero().get()).ok()
    }

    /// Has the holder keep a session of the mount over `directory`, in place of what it had. The
    /// keeper that comes back is for [`Session::set_keeper`](crate::fuse::FuseSession::set_keeper).
    ///
    /// # Errors
    /// If the holder is gone.
    pub fn hold(
        &self,
        directory: &Path,
        parts: &SessionDescriptors<OwnedFd>,
    ) -> io::Result<StoredDescriptors> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (mine, its) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        let name = directory.as_os_str().as_bytes();
        let descriptors =
            [parts.device.as_fd(), parts.directory.as_fd(), parts.table.as_fd(), its.as_fd()];
        self.ask(DescriptorStoreMessageKind::Hold, name, &descriptors)?;
        self.wait_done()?;
        let (path, name) = (self.path.clone(), name.to_vec());
        Ok(StoredDescriptors { path, control: None, ask_at: None, backlog: mine, name, unread: 0 })
    }

    /// Fetches what the holder keeps of the mount over `directory`; it goes on keeping it.
    ///
    /// # Errors
    /// If the holder is gone.
    pub fn fetch(&self, directory: &Path) -> io::Result<Option<HeldSession>> {
        self.ask(DescriptorStoreMessageKind::Fetch, directory.as_os_str().as_bytes(), &[])?;
        let mut parts = None;
        let mut orphans = Vec::new();
        loop {
            let mut packet = self.next()?;
            match packet.kind {
                DescriptorStoreMessageKind::Mount => {
                    let mut taken = packet.descriptors.drain(..);
                    if let (Some(device), Some(directory), Some(table)) =
                        (taken.next(), taken.next(), taken.next())
                    {
                        parts = Some(SessionDescriptors { device, directory, table });
                    }
                }
                DescriptorStoreMessageKind::Orphan => {
                    orphans.extend(packet.descriptors.pop().map(|fd| (packet.number, fd)));
                }
                _ => return Ok(parts.map(|parts| HeldSession { parts, orphans })),
            }
        }
    }

    /// The directories whose mounts the holder keeps.
    ///
    /// # Errors
    /// If the holder is gone.
    pub fn directories(&self) -> io::Result<Vec<PathBuf>> {
        self.ask(DescriptorStoreMessageKind::Names, &[], &[])?;
        let mut found = Vec::new();
        loop {
            let packet = self.next()?;
            if packet.kind != DescriptorStoreMessageKind::Mount {
                return Ok(found);
            }
            found.push(PathBuf::from(std::ffi::OsString::from_vec(packet.name)));
        }
    }

    /// Has the holder let go of the mount over `directory`: call it after a clean unmount.
    ///
    /// # Errors
    /// If the holder is gone.
    pub fn release(&self, directory: &Path) -> io::Result<()> {
        self.ask(DescriptorStoreMessageKind::Drop, directory.as_os_str().as_bytes(), &[])?;
        self.wait_done()
    }

    /// Has the holder unmount what it keeps and exit.
    ///
    /// # Errors
    /// If the holder is gone already.
    pub fn stop(&self) -> io::Result<()> {
        self.ask(DescriptorStoreMessageKind::Stop, &[], &[])?;
        self.wait_done()
    }

    fn purge(&self, name: &[u8]) -> io::Result<()> {
        self.ask(DescriptorStoreMessageKind::Purge, name, &[])?;
        self.wait_done()
    }

    fn ask(
        &self,
        kind: DescriptorStoreMessageKind,
        name: &[u8],
        descriptors: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        send(&self.socket, kind, 0, name, descriptors).map_err(|error| self.failed(error))
    }

    fn next(&self) -> io::Result<DescriptorStoreMessage> {
        let received = receive(&self.socket).map_err(|error| self.failed(error))?;
        received.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    fn failed(&self, error: Errno) -> io::Error {
        if error != Errno::AGAIN {
            return error.into();
        }
        // A late answer would be taken for the answer to the next question.
        let _ = rustix::net::shutdown(&self.socket, Shutdown::Both);
        io::Error::new(io::ErrorKind::TimedOut, "it does not answer")
    }

    fn wait_done(&self) -> io::Result<()> {
        self.next().map(|_| ())
    }
}

/// Tells a holder which files must outlive the daemon.
///
/// It writes into a socket whose other end only the holder has and which the holder does not read
/// until asked: that costs no wake-up, and what is queued there survives the daemon.
#[derive(Debug)]
pub struct StoredDescriptors {
    path: PathBuf,
    control: Option<DescriptorStoreClient>,
    /// When to ask a holder again that did not answer.
    ask_at: Option<Instant>,
    backlog: OwnedFd,
    name: Vec<u8>,
    /// Upper bound of the packets in the backlog.
    unread: u32,
}

impl StoredDescriptors {
    fn tell(
        &mut self,
        kind: DescriptorStoreMessageKind,
        node: u64,
        descriptors: &[BorrowedFd<'_>],
    ) {
        if self.unread >= BACKLOG_MAX {
            self.settle();
        }
        self.unread = self.unread.saturating_add(1);
        let mut sent = send(&self.backlog, kind, node, &[], descriptors);
        if sent == Err(Errno::AGAIN) {
            self.settle();
            sent = send(&self.backlog, kind, node, &[], descriptors);
        }
        match sent {
            // The warning was given when the holder did not answer.
            Err(Errno::AGAIN) if self.ask_at.is_some() => {}
            Err(error) => {
                tracing::warn!(node, %error, "the holder does not take a file's descriptor");
            }
            Ok(()) => {}
        }
    }

    fn purge(&mut self) -> io::Result<()> {
        let control = match self.control.take() {
            Some(control) => control,
            None => DescriptorStoreClient::connect_within(&self.path, BUSY_LIMIT)?,
        };
        control.purge(&self.name)?;
        self.control = Some(control);
        Ok(())
    }
}

impl DescriptorKeeper for StoredDescriptors {
    fn keep(&mut self, node: u64, descriptor: BorrowedFd<'_>) {
        self.tell(DescriptorStoreMessageKind::Keep, node, &[descriptor]);
    }

    fn release(&mut self, node: u64) {
        self.tell(DescriptorStoreMessageKind::Release, node, &[]);
    }

    /// Applications wait meanwhile, so a holder that does not answer is left alone for a while.
    /// What it has been told stays in the backlog.
    fn settle(&mut self) {
        let now = Instant::now();
        if self.unread == 0 || self.ask_at.is_some_and(|at| now < at) {
            return;
        }
        match self.purge() {
            Ok(()) => (self.unread, self.ask_at) = (0, None),
            Err(error) => {
                tracing::warn!(%error, "the holder does not answer: a crash will be seen");
                self.ask_at = Some(now + RETRY_PERIOD);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    //! A holder that is stopped.

    use super::*;

    #[test]
    fn nobody_waits_long_for_a_holder_that_does_not_answer() {
        let place = tempfile::tempdir().expect("a directory");
        let path = place.path().join("holder");
        let _deaf = crate::storage::descriptor_store::listen(&path).expect("listens");
        let limit = Duration::from_millis(50);
        let client =
            DescriptorStoreClient::connect_within(&path, limit).expect("it is in the queue");
        let error = client.directories().expect_err("it does not answer");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let error = client.directories().expect_err("the answer would be that to the first");
        assert_ne!(error.kind(), io::ErrorKind::TimedOut);

        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (backlog, _its) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)
                .expect("a pair");
        let mut keeper = StoredDescriptors {
            path,
            control: None,
            ask_at: None,
            backlog,
            name: vec![],
            unread: 0,
        };
        let begun = Instant::now();
        for node in 0..5000 {
            keeper.release(node);
        }
        keeper.settle();
        assert!(begun.elapsed() < 4 * BUSY_LIMIT, "an application waited {:?}", begun.elapsed());
        assert!(keeper.unread > 0, "the holder is asked again later");
    }
}
