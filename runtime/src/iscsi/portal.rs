//! The sockets of the iSCSI target, for use in a polling loop. No function here blocks.
//!
//! Each iteration polls all sockets with one system call, so idle sessions and unauthenticated
//! clients cost no additional calls.

use std::{
    io::{self, ErrorKind, Read as _, Write as _},
    net::{TcpListener, TcpStream},
};

use havre_core::time::Instant;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{
    report::IscsiTrouble,
    target::{CONNECTIONS_MAX, GRACE, IscsiConnectionId, IscsiTarget},
};
use crate::{
    network::cluster::random,
    volume::block::{BlockFault, BlockRequest, DiskAccess},
};

struct InitiatorSocket {
    id: IscsiConnectionId,
    stream: TcpStream,
    /// Whether the socket's send buffer is full, so that some output is still waiting.
    is_full: bool,
}

pub struct IscsiPortal {
    listener: TcpListener,
    /// No connection is accepted before this time. New clients wait in the listener's queue.
    accept_paused_until: Option<Instant>,
    sockets: Vec<InitiatorSocket>,
    target: IscsiTarget,
}

impl IscsiPortal {
    pub fn new(listener: TcpListener, access: &DiskAccess) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let target = IscsiTarget::new(access, random().map_err(io::Error::other)?);
        Ok(Self {
            listener,
            accept_paused_until: None,
            sockets: Vec::with_capacity(CONNECTIONS_MAX),
            target,
        })
    }

    /// Accepts connections, reads from the sockets and handles timeouts. Returns whether anything
    /// happened.
    pub fn receive(&mut self, now: Instant) -> bool {
        self.accept_paused_until.take_if(|until| *until <= now);
        let ready = self.readable();
        let mut is_active = false;
        for (index, socket) in self.sockets.iter_mut().enumerate() {
            is_active |= ready & 2 << index != 0 && socket.read(&mut self.target);
        }
        is_active |= self.target.advance(now);
        is_active |= ready & 1 != 0 && self.accept_paused_until.is_none() && self.accept(now);
        if is_active {
            self.drop_ended();
        }
        is_active
    }

    pub fn next_request(&mut self) -> Option<BlockRequest> {
        self.target.next_request()
    }

    pub fn complete(&mut self, request: BlockRequest, result: Result<(), BlockFault>) {
        self.target.complete(request, result);
    }

    /// Writes pending output to the sockets. Returns whether the loop needs another iteration.
    pub fn send(&mut self) -> bool {
        let mut is_active = false;
        for socket in &mut self.sockets {
            is_active |= socket.write(&mut self.target);
        }
        if is_active {
            self.drop_ended();
        }
        is_active
    }

    pub fn awaited(&self) -> impl Iterator<Item = PollFd<'_>> {
        let sockets = self.sockets.iter().filter_map(|socket| {
            let mut flags = PollFlags::empty();
            flags.set(PollFlags::IN, self.target.has_room(socket.id));
            flags.set(PollFlags::OUT, socket.is_full);
            (!flags.is_empty()).then(|| PollFd::new(&socket.stream, flags))
        });
        sockets.chain(
            self.accept_paused_until.is_none().then(|| PollFd::new(&self.listener, PollFlags::IN)),
        )
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.target.deadline().into_iter().chain(self.accept_paused_until).min()
    }

    /// Returns a bit set of the readable sockets. Bit 0 is the listener, and each following bit is
    /// one connection.
    fn readable(&self) -> u64 {
        let listener = PollFd::new(&self.listener, PollFlags::IN);
        let mut all: [_; 1 + CONNECTIONS_MAX] = std::array::repeat(listener);
        let all = &mut all[..=self.sockets.len()];
        for (entry, socket) in all[1..].iter_mut().zip(&self.sockets) {
            *entry = PollFd::new(&socket.stream, PollFlags::IN);
        }
        match poll(all, Some(&Timespec::default())) {
            Ok(_) => {
                all.iter().rfold(0, |bits, it| bits << 1 | u64::from(!it.revents().is_empty()))
            }
            // If polling fails, it is harmless to try every socket.
            Err(_) => u64::MAX,
        }
    }

    fn accept(&mut self, now: Instant) -> bool {
        self.accept_paused_until = self.target.crowded_until().filter(|until| now < *until);
        if self.accept_paused_until.is_some() {
            return false;
        }
        match self.listener.accept() {
            Ok((stream, _)) => {
                let prepared = crate::network::sockets::withhold((&stream).into())
                    .and_then(|()| stream.set_nonblocking(true))
                    .and_then(|()| stream.set_nodelay(true));
                if prepared.is_ok() {
                    let id = self.target.open(now);
                    self.drop_ended();
                    self.sockets.push(InitiatorSocket { id, stream, is_full: false });
                }
                return true;
            }
            Err(error) if is_transient(&error) || is_aborted(&error) => {}
            // Stop accepting connections for a while. The listener stays readable, so the loop
            // would otherwise spin.
            Err(_) => {
                self.target.log.report(IscsiTrouble::Accept);
                self.accept_paused_until = Some(now + GRACE);
            }
        }
        false
    }

    fn drop_ended(&mut self) {
        self.sockets.retain(|socket| self.target.is_open(socket.id));
    }
}

impl InitiatorSocket {
    fn read(&mut self, target: &mut IscsiTarget) -> bool {
        let room = target.room(self.id);
        if room.is_empty() {
            return false;
        }
        match self.stream.read(room) {
            Err(error) if is_transient(&error) => return false,
            Ok(0) | Err(_) => target.close(self.id),
            Ok(len) => target.received(self.id, len),
        }
        true
    }

    fn write(&mut self, target: &mut IscsiTarget) -> bool {
        let was_full = std::mem::take(&mut self.is_full);
        let mut is_active = false;
        while let output @ [_, ..] = target.output(self.id) {
            match self.stream.write(output) {
                Err(error) if is_transient(&error) => {
                    self.is_full = true;
                    // If the socket has just become full, ask for another iteration of the loop.
                    // That iteration starts the timeout within which the initiator must read.
                    return is_active || !was_full;
                }
                Ok(0) | Err(_) => target.close(self.id),
                Ok(len) => target.sent(self.id, len),
            }
            is_active = true;
        }
        is_active
    }
}

fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

fn is_aborted(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset)
}
