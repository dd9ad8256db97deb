//! Lets a volume's thread sleep on its sockets, and lets other threads wake it.

use std::{
    io,
    net::{Ipv4Addr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// The maximum number of sockets that a volume polls. They belong to initiators, the peer and
/// unauthenticated clients.
const SOCKETS_MAX: usize = 128;

/// Wakes the loop through a UDP socket that is connected to itself. A socket is used because
/// Windows can poll only sockets.
#[derive(Debug)]
pub(super) struct LoopWaker {
    socket: UdpSocket,
    sleeps: AtomicBool,
    woken: AtomicBool,
}

impl std::task::Wake for LoopWaker {
    fn wake(self: std::sync::Arc<Self>) {
        Self::wake(&self);
    }
}

impl LoopWaker {
    pub(super) fn new() -> io::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.connect(socket.local_addr()?)?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, sleeps: AtomicBool::new(false), woken: AtomicBool::new(false) })
    }

    pub(super) fn wake(&self) {
        self.woken.store(true, SeqCst);
        if self.sleeps.swap(false, SeqCst) {
            // If the send fails because the socket is full, the queued datagrams wake the loop.
            let _ = self.socket.send(&[0]);
        }
    }

    /// Sleeps until a socket is ready, the loop is woken or `limit` has passed. It may return
    /// earlier.
    pub(super) fn sleep<'a>(&'a self, sockets: impl Iterator<Item = PollFd<'a>>, limit: Duration) {
        let mut all = [(); SOCKETS_MAX].map(|()| PollFd::new(&self.socket, PollFlags::IN));
        let mut count = 1;
        for socket in sockets.take(SOCKETS_MAX - 1) {
            all[count] = socket;
            count += 1;
        }
        self.sleeps.store(true, SeqCst);
        if !self.woken.swap(false, SeqCst) {
            let _ = poll(&mut all[..count], Timespec::try_from(limit).ok().as_ref());
        }
        self.sleeps.store(false, SeqCst);
        if !all[0].revents().is_empty() {
            let _ = self.socket.recv(&mut [0]);
        }
    }
}
