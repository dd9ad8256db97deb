//! The packets that a daemon and its descriptor store exchange. Each packet has a kind, a number, a
//! name and descriptors.
//!
//! A mount's backlog is a separate socket, which the store reads only on request.

use std::{
    io::{IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::{
    io::Errno,
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
        SendAncillaryMessage, SendFlags,
    },
};

/// The maximum number of descriptors in one packet.
pub(super) const DESCRIPTORS_MAX: usize = 4;
/// The maximum length of a name (a directory's path), in bytes.
pub(super) const NAME_BYTES_MAX: usize = 4096;
const FIXED_BYTES: usize = 9;

/// The kind of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DescriptorStoreMessageKind {
    /// To the store: keep these descriptors of the mount `name`.
    Hold,
    /// To the store: send the descriptors of the mount `name`.
    Fetch,
    /// To the store: send the names of all mounts.
    Names,
    /// To the store: read the backlog of the mount `name`.
    Purge,
    /// To the store: close the descriptors of the mount `name`.
    Drop,
    /// To the store: unmount everything and exit.
    Stop,
    /// To the store, through a backlog: keep the descriptor of file `number`.
    Keep,
    /// To the store, through a backlog: close the descriptor of file `number`.
    Release,
    /// From the store: a mount's descriptors or name.
    Mount,
    /// From the store: the descriptor of the unlinked file `number`.
    Orphan,
    /// From the store: the reply is complete.
    Done,
}

const KINDS: [DescriptorStoreMessageKind; 11] = [
    DescriptorStoreMessageKind::Hold,
    DescriptorStoreMessageKind::Fetch,
    DescriptorStoreMessageKind::Names,
    DescriptorStoreMessageKind::Purge,
    DescriptorStoreMessageKind::Drop,
    DescriptorStoreMessageKind::Stop,
    DescriptorStoreMessageKind::Keep,
    DescriptorStoreMessageKind::Release,
    DescriptorStoreMessageKind::Mount,
    DescriptorStoreMessageKind::Orphan,
    DescriptorStoreMessageKind::Done,
];

#[derive(Debug)]
pub(super) struct DescriptorStoreMessage {
    pub(super) kind: DescriptorStoreMessageKind,
    pub(super) number: u64,
    pub(super) name: Vec<u8>,
    pub(super) descriptors: Vec<OwnedFd>,
}

pub(super) fn send(
    socket: impl AsFd,
    kind: DescriptorStoreMessageKind,
    number: u64,
    name: &[u8],
    descriptors: &[BorrowedFd<'_>],
) -> Result<(), Errno> {
    let code = KINDS.iter().position(|known| *known == kind).unwrap_or_default() as u8;
    let number = number.to_ne_bytes();
    let parts =
        [IoSlice::new(std::slice::from_ref(&code)), IoSlice::new(&number), IoSlice::new(name)];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() && !control.push(SendAncillaryMessage::ScmRights(descriptors)) {
        return Err(Errno::INVAL);
    }
    loop {
        match rustix::net::sendmsg(&socket, &parts, &mut control, SendFlags::NOSIGNAL) {
            Ok(_) => return Ok(()),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Receives one packet. Returns `None` if the other side has closed the connection.
pub(super) fn receive(socket: impl AsFd) -> Result<Option<DescriptorStoreMessage>, Errno> {
    let mut bytes = vec![0; FIXED_BYTES + NAME_BYTES_MAX];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let len = loop {
        let mut parts = [IoSliceMut::new(&mut bytes)];
        match rustix::net::recvmsg(&socket, &mut parts, &mut control, RecvFlags::CMSG_CLOEXEC) {
            Ok(message) => break message.bytes,
            Err(Errno::INTR) => {}
            Err(error) => return Err(error),
        }
    };
    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = message {
            descriptors.extend(received);
        }
    }
    if len == 0 {
        return Ok(None);
    }
    let (Some(code), Some(number)) = (bytes.first(), bytes[1..len.max(1)].first_chunk::<8>())
    else {
        return Err(Errno::PROTO);
    };
    let kind = *KINDS.get(usize::from(*code)).ok_or(Errno::PROTO)?;
    let number = u64::from_ne_bytes(*number);
    Ok(Some(DescriptorStoreMessage {
        kind,
        number,
        name: bytes[FIXED_BYTES..len].to_vec(),
        descriptors,
    }))
}
