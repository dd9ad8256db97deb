//! iSCSI protocol data units (PDUs, RFC 7143, 11). A PDU consists of a 48-byte header and data that
//! is padded to a multiple of 4 bytes.

use std::ops::Range;

pub(super) const HEADER_BYTES: usize = 48;
/// The value of a task tag or transfer tag that means "no tag".
pub(super) const NO_TAG: u32 = u32::MAX;
/// A flag in the opcode byte. An immediate request does not consume a command number.
pub(super) const IMMEDIATE: u8 = 0x40;

pub(super) mod opcode {
    pub(crate) const NOP_OUT: u8 = 0x00;
    pub(crate) const COMMAND: u8 = 0x01;
    pub(crate) const MANAGEMENT: u8 = 0x02;
    pub(crate) const LOGIN: u8 = 0x03;
    pub(crate) const TEXT: u8 = 0x04;
    pub(crate) const DATA_OUT: u8 = 0x05;
    pub(crate) const LOGOUT: u8 = 0x06;
    pub(crate) const NOP_IN: u8 = 0x20;
    pub(crate) const RESPONSE: u8 = 0x21;
    pub(crate) const MANAGEMENT_RESPONSE: u8 = 0x22;
    pub(crate) const LOGIN_RESPONSE: u8 = 0x23;
    pub(crate) const TEXT_RESPONSE: u8 = 0x24;
    pub(crate) const DATA_IN: u8 = 0x25;
    pub(crate) const LOGOUT_RESPONSE: u8 = 0x26;
    pub(crate) const READY_TO_TRANSFER: u8 = 0x31;
    pub(crate) const REJECT: u8 = 0x3f;
}

pub(super) mod flag {
    pub(crate) const FINAL: u8 = 0x80;
    pub(crate) const TRANSIT: u8 = 0x80;
    pub(crate) const CONTINUE: u8 = 0x40;
    pub(crate) const READ: u8 = 0x40;
    pub(crate) const WRITE: u8 = 0x20;
    pub(crate) const OVERFLOW: u8 = 0x04;
    pub(crate) const UNDERFLOW: u8 = 0x02;
    pub(crate) const STATUS: u8 = 0x01;
}

/// The byte ranges of the fields in a header. The opcode determines which fields a header has.
pub(super) mod field {
    use std::ops::Range;

    pub(crate) const RESPONSE: Range<usize> = 2..3;
    pub(crate) const STATUS: Range<usize> = 3..4;
    pub(crate) const VERSION_MIN: Range<usize> = 3..4;
    pub(crate) const EXTRA_WORDS: Range<usize> = 4..5;
    pub(crate) const DATA_LENGTH: Range<usize> = 5..8;
    /// The first of the four levels of a LUN. Linux and Windows use only this level.
    pub(crate) const LUN: Range<usize> = 8..10;
    pub(crate) const ISID: Range<usize> = 8..14;
    pub(crate) const TSIH: Range<usize> = 14..16;
    pub(crate) const TASK_TAG: Range<usize> = 16..20;
    pub(crate) const TRANSFER_TAG: Range<usize> = 20..24;
    pub(crate) const REFERENCED_TAG: Range<usize> = 20..24;
    pub(crate) const EXPECTED_LENGTH: Range<usize> = 20..24;
    pub(crate) const CMD_SN: Range<usize> = 24..28;
    pub(crate) const STAT_SN: Range<usize> = 24..28;
    pub(crate) const EXP_CMD_SN: Range<usize> = 28..32;
    pub(crate) const EXP_STAT_SN: Range<usize> = 28..32;
    pub(crate) const MAX_CMD_SN: Range<usize> = 32..36;
    pub(crate) const CDB: Range<usize> = 32..48;
    pub(crate) const LOGIN_STATUS: Range<usize> = 36..38;
    pub(crate) const DATA_SN: Range<usize> = 36..40;
    pub(crate) const OFFSET: Range<usize> = 40..44;
    pub(crate) const RESIDUAL: Range<usize> = 44..48;
    pub(crate) const DESIRED_LENGTH: Range<usize> = 44..48;
}

/// Reads a big-endian number of up to 8 bytes.
pub(super) fn number(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// Writes the low bytes of `number` in big-endian order, as many as fit in the slice.
pub(super) fn put(room: &mut [u8], number: u64) {
    room.copy_from_slice(&number.to_be_bytes()[8 - room.len()..]);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PduHeader(pub(super) [u8; HEADER_BYTES]);

impl PduHeader {
    pub(super) const fn new(opcode: u8, flags: u8) -> Self {
        let mut bytes = [0; HEADER_BYTES];
        (bytes[0], bytes[1]) = (opcode, flags);
        Self(bytes)
    }

    /// Returns the header of a reply, with the same task tag as this header.
    pub(super) fn reply(&self, opcode: u8, flags: u8) -> Self {
        Self::new(opcode, flags).with_same(field::TASK_TAG, self)
    }

    pub(super) fn with(mut self, field: Range<usize>, value: u32) -> Self {
        put(&mut self.0[field], value.into());
        self
    }

    pub(super) fn with_same(mut self, field: Range<usize>, other: &Self) -> Self {
        self.0[field.clone()].copy_from_slice(&other.0[field]);
        self
    }

    pub(super) fn get(&self, field: Range<usize>) -> u32 {
        number(&self.0[field]) as u32
    }

    pub(super) const fn opcode(&self) -> u8 {
        self.0[0] & 0x3f
    }

    pub(super) const fn is_immediate(&self) -> bool {
        self.0[0] & IMMEDIATE != 0
    }

    pub(super) const fn flags(&self) -> u8 {
        self.0[1]
    }

    pub(super) const fn has(&self, flag: u8) -> bool {
        self.flags() & flag != 0
    }

    /// Returns the byte range of the data within the PDU. Additional header segments are skipped.
    pub(super) fn data(&self) -> Range<usize> {
        let start = HEADER_BYTES + 4 * self.get(field::EXTRA_WORDS) as usize;
        start..start + self.get(field::DATA_LENGTH) as usize
    }

    pub(super) fn pdu_bytes(&self) -> usize {
        self.data().end.next_multiple_of(4)
    }
}

/// A fixed-size buffer for the bytes that are read from or written to a socket.
pub(super) struct PduQueue {
    memory: Box<[u8]>,
    filled: Range<usize>,
}

impl PduQueue {
    /// Creates a queue that fits one PDU with `data_bytes` of data and the longest possible
    /// headers, plus a few short PDUs.
    pub(super) fn new(data_bytes: usize) -> Self {
        // Fill the buffer with ones, so that the operating system allocates the pages now.
        Self { memory: vec![u8::MAX; data_bytes + 2048].into(), filled: 0..0 }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.memory[self.filled.clone()]
    }

    pub(super) fn header(&self) -> Option<PduHeader> {
        self.bytes().first_chunk().copied().map(PduHeader)
    }

    /// Returns the first PDU, or `None` if it has not arrived completely.
    pub(super) fn front(&self) -> Option<(PduHeader, &[u8])> {
        let header = self.header()?;
        Some((header, &self.bytes().get(..header.pdu_bytes())?[header.data()]))
    }

    /// Drops the first `len` bytes, or all bytes if there are fewer.
    pub(super) fn consume(&mut self, len: usize) {
        self.filled.start += len;
        if self.filled.is_empty() {
            self.clear();
        }
    }

    pub(super) const fn clear(&mut self) {
        self.filled = 0..0;
    }

    /// Moves the buffered bytes to the start, to make space for the rest of a partly received PDU.
    pub(super) fn compact(&mut self) {
        if self.filled.start > 0 {
            self.memory.copy_within(self.filled.clone(), 0);
            self.filled = 0..self.filled.len();
        }
    }

    pub(super) const fn is_full(&self) -> bool {
        self.filled.end == self.memory.len()
    }

    pub(super) fn room(&mut self) -> &mut [u8] {
        &mut self.memory[self.filled.end..]
    }

    /// Records that `len` bytes were written into [`room`](Self::room).
    pub(super) const fn grow(&mut self, len: usize) {
        self.filled.end += len;
    }

    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.room()[..bytes.len()].copy_from_slice(bytes);
        self.grow(bytes.len());
    }

    pub(super) const fn fits(&self, data_bytes: usize) -> bool {
        self.filled.end + HEADER_BYTES + data_bytes.next_multiple_of(4) <= self.memory.len()
    }

    /// Appends a PDU. The caller must have checked that it [`fits`](Self::fits).
    pub(super) fn push(&mut self, header: PduHeader, data: &[u8]) {
        self.extend(&header.with(field::DATA_LENGTH, data.len() as u32).0);
        self.extend(data);
        self.extend(&[0; 3][..data.len().wrapping_neg() % 4]);
    }
}
