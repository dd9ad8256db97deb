//! Fuzzes the iSCSI target. Both the fuzzer in this directory and `runtime/tests/corpus.rs` use
//! this file.
//!
//! A fuzzer cannot guess the login secret. So if the first byte of the input is odd, the connection
//! begins with a correct login. The rest of the input consists of records. Each record has one byte
//! with the flags below, one byte with a length, and that many bytes to send on the connection.

use std::{cell::Cell, collections::VecDeque, io, time::Duration};

use havre_core::time::Instant;
use havre_runtime::{
    iscsi::{IscsiConnectionId, IscsiInitiator, IscsiTarget},
    volume::block::{
        BLOCK_BYTES, BlockFault, BlockOperation, BlockRequest, DiskAccess, REQUESTS_MAX,
        ZERO_BYTES_MAX,
    },
};

/// Pad the record with zeros, up to the length that its PDU header declares.
const PADDED: u8 = 0x01;
const DISK_ANSWERS: u8 = 0x02;
const INITIATOR_READS: u8 = 0x04;
const DISK_IS_FULL: u8 = 0x08;
const TIME_PASSES: u8 = 0x10;

const SIZES: [u64; 2] = [16 << 20, 4096];
const PADDED_BYTES_MAX: usize = 300 << 10;

thread_local! {
    /// The iSCSI target is reused across inputs, because it is slow to create. Reuse also makes
    /// leaked buffers accumulate, so that a leak gets noticed.
    static TARGET: Cell<Option<IscsiTarget>> = const { Cell::new(None) };
}

pub(crate) fn connection(bytes: &[u8]) {
    let Some((first, mut rest)) = bytes.split_first() else { return };
    let [target, user, secret] = ["t", "u", "s"].map(String::from);
    let portal = ([127, 0, 0, 1], 0).into();
    let access = DiskAccess { portal, target, user, secret, sizes: SIZES.into() };
    let mut target = TARGET.take().unwrap_or_else(|| IscsiTarget::new(&access, [7; 32]));
    let mut wire = FuzzedWire::to(&mut target);
    let logs_in = first % 2 == 1;
    if logs_in {
        IscsiInitiator::over(&mut wire, &access, 0).expect("the secret is right");
    }
    while let [flags, len, tail @ ..] = rest {
        let mut record = tail[..tail.len().min((*len).into())].to_vec();
        rest = &tail[record.len()..];
        if flags & PADDED != 0 && record.len() >= 8 {
            record.resize(pdu_bytes(&record).min(PADDED_BYTES_MAX), 0);
        }
        wire.feed(&record, *flags);
        wire.received_bytes.clear();
        assert!(logs_in || !wire.reached_disk, "an unauthenticated client reached a disk");
    }
    wire.hang_up();
    let mut wire = FuzzedWire::to(&mut target);
    let next = IscsiInitiator::over(&mut wire, &access, 1);
    next.and_then(|mut next| next.flush()).expect("the next initiator is served");
    wire.hang_up();
    TARGET.set(Some(target));
}

fn pdu_bytes(header: &[u8]) -> usize {
    let data = u32::from_be_bytes([0, header[5], header[6], header[7]]) as usize;
    48 + 4 * usize::from(header[4]) + data.next_multiple_of(4)
}

struct FuzzedWire<'a> {
    target: &'a mut IscsiTarget,
    id: IscsiConnectionId,
    now: Instant,
    at_disk: Vec<BlockRequest>,
    reached_disk: bool,
    received_bytes: VecDeque<u8>,
}

impl<'a> FuzzedWire<'a> {
    fn to(target: &'a mut IscsiTarget) -> Self {
        let (id, now) = (target.open(Instant::ZERO), Instant::ZERO);
        Self {
            target,
            id,
            now,
            at_disk: Vec::new(),
            reached_disk: false,
            received_bytes: VecDeque::new(),
        }
    }

    /// Sends bytes to the target and then acts on `flags`. Bytes that do not fit into the target's
    /// buffer are discarded.
    fn feed(&mut self, bytes: &[u8], flags: u8) {
        let len = io::Write::write(&mut self.target.room(self.id), bytes).expect("it is memory");
        self.target.received(self.id, len);
        if flags & TIME_PASSES != 0 {
            self.now += Duration::from_secs(11);
        }
        self.target.advance(self.now);
        assert!(self.target.deadline().is_none_or(|at| at > self.now), "the loop would spin");
        while let Some(request) = self.target.next_request() {
            self.check(&request);
            self.reached_disk = true;
            self.at_disk.push(request);
        }
        let result = if flags & DISK_IS_FULL == 0 { Ok(()) } else { Err(BlockFault::NoRoom) };
        while let Some(request) = self.at_disk.pop_if(|_| flags & DISK_ANSWERS != 0) {
            self.target.complete(request, result);
        }
        while let output @ [_, ..] = self.target.output(self.id)
            && flags & INITIATOR_READS != 0
        {
            let len = pdu_bytes(output);
            self.received_bytes.extend(output.get(..len).expect("whole PDUs"));
            self.target.sent(self.id, len);
        }
    }

    fn check(&self, request: &BlockRequest) {
        let BlockRequest { tag, operation, extent, buffer } = request;
        assert!((*tag as usize) < REQUESTS_MAX && self.at_disk.iter().all(|open| open.tag != *tag));
        assert!(extent.end() <= SIZES[usize::from(extent.disk)], "{request:?}");
        assert!((extent.offset | extent.end()).is_multiple_of(BLOCK_BYTES as u64), "{request:?}");
        let lengths = match operation {
            BlockOperation::Flush => 0..=0,
            BlockOperation::Zero => 1..=ZERO_BYTES_MAX,
            _ => 1..=buffer.len() as u32,
        };
        assert!(lengths.contains(&extent.len), "{request:?}");
    }

    fn hang_up(mut self) {
        self.target.close(self.id);
        self.feed(&[], DISK_ANSWERS);
    }
}

impl io::Write for FuzzedWire<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.feed(bytes, DISK_ANSWERS | INITIATOR_READS);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl io::Read for FuzzedWire<'_> {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        self.received_bytes.read(room)
    }
}
