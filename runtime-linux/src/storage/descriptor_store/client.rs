//! The daemon's client for the descriptor store, the process that keeps mounts alive while the
//! daemon restarts.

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
    event::{PollFd, PollFlags, Timespec},
    io::Errno,
    net::{
        AddressFamily, Shutdown, SocketAddrUnix, SocketFlags, SocketType,
        sockopt::{Timeout, set_socket_timeout},
    },
};

use super::message::{DescriptorStoreMessage, DescriptorStoreMessageKind, receive, send};
use crate::fuse::{DescriptorKeeper, SessionDescriptors};

/// When this many packets are queued for the store, the daemon asks the store to read them. The
/// queue is called the backlog.
const BACKLOG_MAX: u32 = 64;

/// The timeout for a reply. The store replies immediately unless its process is suspended.
const REPLY_LIMIT: Duration = Duration::from_secs(5);
/// The shorter reply timeout that applies while applications are blocked.
const BUSY_LIMIT: Duration = Duration::from_millis(500);
/// How long to wait before contacting an unresponsive store again.
const RETRY_PERIOD: Duration = Duration::from_secs(60);

/// The descriptors of one mount, as fetched from the store.
#[derive(Debug)]
pub struct HeldSession {
    /// The descriptors to pass to [`FuseSession::resume`](crate::fuse::FuseSession::resume).
    pub parts: SessionDescriptors<OwnedFd>,
    /// Unlinked files that applications may still have open.
    pub orphans: Vec<(u64, OwnedFd)>,
    /// When the last daemon stopped serving the mount, in nanoseconds since 1970. A store of
    /// release 0.2.0 does not report it.
    pub abandoned_ns: Option<u64>,
}

/// A connection to the descriptor store.
#[derive(Debug)]
pub struct DescriptorStoreClient {
    socket: OwnedFd,
    path: PathBuf,
}

impl DescriptorStoreClient {
    /// Connects to the store that listens at `path`.
    ///
    /// # Errors
    /// Returns `NotFound` or `ConnectionRefused` if no store is running, in which case the caller
    /// should start one. This method and all others return `TimedOut` if the store does not
    /// respond. The connection is unusable after a timeout.
    pub fn connect(path: &Path) -> io::Result<Self> {
        Self::connect_within(path, REPLY_LIMIT)
    }

    fn connect_within(path: &Path, limit: Duration) -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC;
        let socket =
            rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        // `connect` can block too, if the store accepts nothing and its listen queue is full.
        for direction in [Timeout::Send, Timeout::Recv] {
            set_socket_timeout(&socket, direction, Some(limit))?;
        }
        let client = Self { socket, path: path.to_owned() };
        let connected = rustix::net::connect(&client.socket, &SocketAddrUnix::new(path)?);
        connected.map_err(|error| client.failed(error))?;
        Ok(client)
    }

    /// Returns the store's PID, or `None` if the PID is not visible from this process.
    pub fn pid(&self) -> Option<u32> {
        let peer = rustix::net::sockopt::socket_peercred(&self.socket).ok()?;
        u32::try_from(peer.pid.as_raw_nonzero().get()).ok()
    }

    /// Stores the session descriptors of the mount over `directory`, replacing any earlier ones.
    /// Pass the result to [`FuseSession::set_keeper`](crate::fuse::FuseSession::set_keeper).
    ///
    /// # Errors
    /// Fails if the store has exited.
    pub fn hold(
        &self,
        directory: &Path,
        parts: &SessionDescriptors<OwnedFd>,
    ) -> io::Result<StoredDescriptors> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (daemon_end, store_end) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        let name = directory.as_os_str().as_bytes();
        let descriptors =
            [parts.device.as_fd(), parts.directory.as_fd(), parts.table.as_fd(), store_end.as_fd()];
        self.ask(DescriptorStoreMessageKind::Hold, name, &descriptors)?;
        self.wait_done()?;
        let (path, name) = (self.path.clone(), name.to_vec());
        Ok(StoredDescriptors {
            path,
            control: None,
            retry_at: None,
            backlog: daemon_end,
            name,
            unread: 0,
        })
    }

    /// Fetches the stored descriptors of the mount over `directory`. The store keeps its own
    /// copies.
    ///
    /// # Errors
    /// Fails if the store has exited.
    pub fn fetch(&self, directory: &Path) -> io::Result<Option<HeldSession>> {
        self.ask(DescriptorStoreMessageKind::Fetch, directory.as_os_str().as_bytes(), &[])?;
        let (mut parts, mut abandoned_ns) = (None, None);
        let mut orphans = Vec::new();
        loop {
            let mut packet = self.next()?;
            match packet.kind {
                DescriptorStoreMessageKind::Mount => {
                    abandoned_ns = Some(packet.number).filter(|at| *at > 0);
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
                _ => return Ok(parts.map(|parts| HeldSession { parts, orphans, abandoned_ns })),
            }
        }
    }

    /// Returns the directories whose mounts the store keeps.
    ///
    /// # Errors
    /// Fails if the store has exited.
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

    /// Asks the store to close its descriptors of the mount over `directory`. Call this after a
    /// clean unmount.
    ///
    /// # Errors
    /// Fails if the store has exited.
    pub fn release(&self, directory: &Path) -> io::Result<()> {
        self.ask(DescriptorStoreMessageKind::Drop, directory.as_os_str().as_bytes(), &[])?;
        self.wait_done()
    }

    /// Asks the store to unmount all its mounts and exit.
    ///
    /// # Errors
    /// Fails if the store has already exited.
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
        // Shut the socket down, because a late reply would be mistaken for the next reply.
        let _ = rustix::net::shutdown(&self.socket, Shutdown::Both);
        io::Error::new(io::ErrorKind::TimedOut, "the descriptor store does not respond")
    }

    fn wait_done(&self) -> io::Result<()> {
        self.next().map(|_| ())
    }
}

/// Sends file descriptors to the store, so that the files stay open if the daemon exits.
///
/// The descriptors are queued on a socket called the backlog. Only the store has the other end of
/// this socket. The store reads the backlog only on request, so sending does not wake the store.
/// Queued descriptors stay open even if the daemon exits.
#[derive(Debug)]
pub struct StoredDescriptors {
    path: PathBuf,
    control: Option<DescriptorStoreClient>,
    /// When to contact the store again after it failed to respond.
    retry_at: Option<Instant>,
    backlog: OwnedFd,
    name: Vec<u8>,
    /// An upper bound on the number of packets in the backlog.
    unread: u32,
}

impl StoredDescriptors {
    fn enqueue(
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
            // A warning was already logged when the store failed to respond.
            Err(Errno::AGAIN) if self.retry_at.is_some() => {}
            Err(error) => {
                tracing::warn!(
                    node,
                    %error,
                    "cannot send a file's descriptor to the descriptor store"
                );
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
        self.enqueue(DescriptorStoreMessageKind::Keep, node, &[descriptor]);
    }

    fn release(&mut self, node: u64) {
        self.enqueue(DescriptorStoreMessageKind::Release, node, &[]);
    }

    fn is_gone(&self) -> bool {
        let mut backlog = [PollFd::new(&self.backlog, PollFlags::empty())];
        rustix::event::poll(&mut backlog, Some(&Timespec::default()))
            .is_ok_and(|_| backlog[0].revents().contains(PollFlags::HUP))
    }

    /// Asks the store to read the backlog. Applications are blocked during this call. An
    /// unresponsive store is therefore not contacted again for a while. The messages stay in the
    /// backlog.
    fn settle(&mut self) {
        let now = Instant::now();
        if self.unread == 0 || self.retry_at.is_some_and(|at| now < at) {
            return;
        }
        match self.purge() {
            Ok(()) => (self.unread, self.retry_at) = (0, None),
            Err(error) => {
                tracing::warn!(%error, "the descriptor store does not respond: applications will \
                    notice if the daemon crashes");
                self.retry_at = Some(now + RETRY_PERIOD);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    //! Tests with a store that does not respond.

    use super::*;

    #[test]
    fn an_unresponsive_store_does_not_block_callers_for_long() {
        let place = tempfile::tempdir().expect("a directory");
        let path = place.path().join("holder");
        let _unresponsive = crate::storage::descriptor_store::listen(&path).expect("listens");
        let limit = Duration::from_millis(50);
        let client =
            DescriptorStoreClient::connect_within(&path, limit).expect("the connection is queued");
        let error = client.directories().expect_err("the store does not respond");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        let error =
            client.directories().expect_err("a reply now would belong to the first request");
        assert_ne!(error.kind(), io::ErrorKind::TimedOut);

        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (backlog, _store_end) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)
                .expect("a pair");
        let mut keeper = StoredDescriptors {
            path,
            control: None,
            retry_at: None,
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
        assert!(keeper.unread > 0, "the store is asked again later");
    }
}
