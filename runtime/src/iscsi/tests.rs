//! The test rig for the iSCSI target. The tests simulate the initiators, the disks and the clock.

mod commands;
mod logins;
mod sessions;
mod sockets;

use std::{collections::BTreeMap, io::Write as _, time::Duration};

use havre_core::time::Instant;

use super::{
    chap::{ChapChallenge, binary_value},
    connection::WAIT_LIMIT,
    initiator::cdb_16,
    keys::value_of,
    pdu::{IMMEDIATE, NO_TAG, PduHeader, PduQueue, field, flag, opcode},
    scsi::{READ_16, WRITE_16},
    sense::ScsiSense,
    *,
};
use crate::volume::block::{BLOCK_BYTES, BlockFault, BlockOperation, BlockRequest, DiskAccess};

const NAMES: &str = "InitiatorName=iqn.1991-05.com.microsoft:one TargetName=iqn.test:m";
const BLOCK: &[u8] = &[7; BLOCK_BYTES];
/// The first command number is close to the maximum, so that the numbers wrap around in most tests.
const FIRST_CMD_SN: u32 = u32::MAX - 2;

type Pdu = (PduHeader, Vec<u8>);

fn access() -> DiskAccess {
    let [target, user, secret] = ["iqn.test:m", "havre", "0123456789abcdef"].map(String::from);
    let portal = ([127, 0, 0, 1], 3260).into();
    DiskAccess { portal, target, user, secret, sizes: vec![64 << 20, 32 << 40] }
}

fn bytes_of(header: PduHeader, data: &[u8]) -> Vec<u8> {
    let mut queue = PduQueue::new(data.len());
    queue.push(header, data);
    queue.bytes().to_vec()
}

fn command(cdb: &[u8], direction: u8, expected: usize) -> PduHeader {
    let mut header = PduHeader::new(opcode::COMMAND, flag::FINAL | direction);
    header.0[field::CDB][..cdb.len()].copy_from_slice(cdb);
    header.with(field::EXPECTED_LENGTH, expected as u32)
}

fn write(first: usize, count: usize) -> PduHeader {
    command(&cdb_16(WRITE_16, 0, first as u64, count as u64), flag::WRITE, count * BLOCK_BYTES)
}

fn read(first: usize, count: usize) -> PduHeader {
    command(&cdb_16(READ_16, 0, first as u64, count as u64), flag::READ, count * BLOCK_BYTES)
}

/// Returns the header of the first Data-Out PDU that answers an R2T.
fn data_for(asked: &PduHeader) -> PduHeader {
    let header = asked.reply(opcode::DATA_OUT, 0);
    header.with_same(field::TRANSFER_TAG, asked).with_same(field::OFFSET, asked)
}

#[derive(Default)]
struct MemoryDisks {
    blocks: BTreeMap<(u8, u64), Vec<u8>>,
    /// The completed operations, each with its first block and block count.
    done: Vec<(BlockOperation, u64, u32)>,
}

impl MemoryDisks {
    fn perform(&mut self, request: &mut BlockRequest) {
        let BlockRequest { operation, extent, buffer, .. } = request;
        let (first, count) = (extent.offset / 4096, extent.len / 4096);
        self.done.push((*operation, first, count));
        let mut pieces = buffer.chunks_mut(BLOCK_BYTES);
        for key in (first..first + u64::from(count)).map(|block| (extent.disk, block)) {
            match operation {
                BlockOperation::Zero => drop(self.blocks.remove(&key)),
                BlockOperation::Read => {
                    let block = self.blocks.get(&key).map_or(&[0; BLOCK_BYTES][..], Vec::as_slice);
                    pieces.next().unwrap().copy_from_slice(block);
                }
                _ => drop(self.blocks.insert(key, pieces.next().unwrap().to_vec())),
            }
        }
    }
}

struct Rig {
    target: IscsiTarget,
    disks: MemoryDisks,
    now: Instant,
    /// The maximum number of bytes that the simulated socket transfers at a time.
    stride: usize,
    /// The next CmdSN and StatSN.
    numbers: BTreeMap<IscsiConnectionId, (u32, u32)>,
}

impl Rig {
    fn new() -> Self {
        let (target, disks) = (IscsiTarget::new(&access(), [1; 32]), MemoryDisks::default());
        Self { target, disks, now: Instant::ZERO, stride: usize::MAX, numbers: BTreeMap::new() }
    }

    fn with_session() -> (Self, IscsiConnectionId) {
        let mut rig = Self::new();
        let id = rig.session(1, "");
        (rig, id)
    }

    fn open(&mut self) -> IscsiConnectionId {
        let id = self.target.open(self.now);
        self.numbers.insert(id, (FIRST_CMD_SN, 0));
        id
    }

    fn wait(&mut self, time: Duration) {
        self.target.advance(self.now);
        self.now += time;
        self.target.advance(self.now);
    }

    fn feed(&mut self, id: IscsiConnectionId, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let len = self.target.room(id).write(&bytes[..bytes.len().min(self.stride)]).unwrap();
            assert_ne!(len, 0, "the target accepts no more input");
            self.target.received(id, len);
            self.target.advance(self.now);
            bytes = &bytes[len..];
        }
    }

    fn send(&mut self, id: IscsiConnectionId, header: PduHeader, data: &[u8]) {
        let (cmd_sn, _) = self.numbers.get_mut(&id).unwrap();
        let header = header.with(field::CMD_SN, *cmd_sn);
        if !header.is_immediate() && header.opcode() != opcode::DATA_OUT {
            *cmd_sn = cmd_sn.wrapping_add(1);
        }
        self.feed(id, &bytes_of(header, data));
    }

    /// Returns all PDUs that the target can send without waiting for the disk.
    fn hear(&mut self, id: IscsiConnectionId) -> Vec<Pdu> {
        let (mut bytes, mut pdus) = (Vec::new(), Vec::new());
        while let output @ [_, ..] = self.target.output(id) {
            let len = output.len().min(self.stride);
            bytes.extend_from_slice(&output[..len]);
            self.target.sent(id, len);
        }
        let (mut rest, (_, stat_sn)) = (&bytes[..], self.numbers.get_mut(&id).unwrap());
        while let Some(header) = rest.first_chunk().copied().map(PduHeader) {
            assert_eq!(header.get(field::STAT_SN), *stat_sn);
            let is_transfer =
                [opcode::DATA_IN, opcode::READY_TO_TRANSFER].contains(&header.opcode());
            *stat_sn += u32::from(!is_transfer || header.has(flag::STATUS));
            pdus.push((header, rest[header.data()].to_vec()));
            rest = &rest[header.pdu_bytes()..];
        }
        pdus
    }

    /// Runs disk requests until the target waits for the initiator, and returns the PDUs that the
    /// target sent.
    fn settle(&mut self, id: IscsiConnectionId) -> Vec<Pdu> {
        let mut pdus = Vec::new();
        loop {
            pdus.extend(self.hear(id));
            if let Some(mut request) = self.target.next_request() {
                self.disks.perform(&mut request);
                self.target.complete(request, Ok(()));
            } else if !self.target.advance(self.now) {
                return pdus;
            }
        }
    }

    #[track_caller]
    fn ask(&mut self, id: IscsiConnectionId, header: PduHeader, data: &[u8]) -> Pdu {
        self.send(id, header, data);
        let [answer] = self.settle(id).try_into().expect("one answer");
        answer
    }

    /// Sends a text request and returns the reply. In both texts, blanks separate the keys instead
    /// of NUL bytes.
    fn talk(
        &mut self,
        id: IscsiConnectionId,
        header: PduHeader,
        text: &str,
    ) -> (PduHeader, String) {
        let (answer, text) = self.ask(id, header, text.replace(' ', "\0").as_bytes());
        (answer, String::from_utf8(text).unwrap().replace('\0', " "))
    }

    /// Logs in up to the CHAP challenge, and returns the connection and the correct response.
    fn challenged(&mut self, isid: u32, names: &str) -> (IscsiConnectionId, String) {
        let id = self.open();
        self.talk(id, login(0).with(field::ISID, isid), &format!("{names} AuthMethod=None,CHAP "));
        let text = self.talk(id, login(0), "CHAP_A=7,5 ").1.replace(' ', "\0");
        let identifier = value_of(&text, "CHAP_I").unwrap().parse().unwrap();
        let value = binary_value(value_of(&text, "CHAP_C").unwrap()).unwrap();
        let response = ChapChallenge { identifier, value }.response(&access().secret);
        (id, format!("CHAP_N=havre CHAP_R={response:#x} "))
    }

    #[track_caller]
    fn session(&mut self, isid: u32, terms: &str) -> IscsiConnectionId {
        let (id, proof) = self.challenged(isid, NAMES);
        self.talk(id, login(0x81), &proof);
        assert_eq!(self.talk(id, login(0x87), terms).0.flags(), 0x87);
        id
    }
}

const fn login(flags: u8) -> PduHeader {
    PduHeader::new(IMMEDIATE | opcode::LOGIN, flags)
}
