//! The write-intent log of directories: small records, appended with one write for each batch.
//!
//! [`DirtySet`](super::dirty_set::DirtySet) decides what the records mean; here they are bytes. The
//! log has two files of a fixed size, so that neither an append nor a compaction needs space. One
//! of them is active; [`IntentLog::replace`] writes a snapshot into the other and activates it with
//! one block.
//!
//! Layout: block 0 is the header (magic, generation, nonce, number of snapshot frames, hash); then
//! frames, each at a block boundary (magic, blocks, payload length, records, nonce, sequence, hash,
//! records as length and bytes). Blocks are never rewritten within a generation, so a torn append
//! can damage nothing that was acknowledged earlier.

use std::{
    fmt::Debug,
    io::{self, ErrorKind},
};

use havre_core::rng::Rng;

#[cfg(test)]
mod tests;

/// Bytes before the payload of a frame.
const FRAME_HEAD: usize = 48;
/// Longest frame: one write of the device.
const FRAME_BLOCKS_MAX: usize = 64;
/// What is read at once when a log is opened.
const WINDOW_BLOCKS: usize = 2 * FRAME_BLOCKS_MAX;

const HEADER_MAGIC: u64 = u64::from_le_bytes(*b"HVMARKS1");
const FRAME_MAGIC: u32 = u32::from_le_bytes(*b"HVMF");

/// One of the two files. Offsets, lengths and the addresses of buffers are multiples of a block.
pub trait IntentLogFile: Debug + Send {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// The bytes are durable when it returns.
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

/// Both files, each of `capacity_blocks` blocks, which are zeros where nothing was written.
#[derive(Debug)]
pub struct IntentLogFiles {
    pub files: [Box<dyn IntentLogFile>; 2],
    /// Whether one of them was missing and the other was not.
    pub lacks_one: bool,
    /// A power of two, at least 64.
    pub block_bytes: usize,
    pub capacity_blocks: usize,
}

/// Why records could not be appended. What was durable before stays durable.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The log has no room: write a snapshot with [`IntentLog::replace`].
    #[error("the intent log is full")]
    Full,
    /// The operating system refused; whether the records are durable is unknown.
    #[error("intent log: {0}")]
    Io(#[from] io::Error),
}

/// What was found when the log was opened.
#[derive(Debug)]
pub struct LoadedIntentLog {
    /// The log, ready for appending.
    pub log: IntentLog,
    /// Every record since the last snapshot, the snapshot's first.
    pub records: Vec<Vec<u8>>,
    /// Acknowledged records are damaged or missing: anything may differ from the peer.
    pub rotten: bool,
}

/// The open log. Dropping it loses nothing.
#[derive(Debug)]
pub struct IntentLog {
    files: [Box<dyn IntentLogFile>; 2],
    active: usize,
    generation: u64,
    nonce: u64,
    sequence: u64,
    next_block: usize,
    capacity_blocks: usize,
    buffer: AlignedBuffer,
    rng: Rng,
}

impl IntentLog {
    /// `rng` must differ from that of every earlier run on these files.
    pub fn open(place: IntentLogFiles, rng: Rng) -> io::Result<LoadedIntentLog> {
        let IntentLogFiles { files, lacks_one, block_bytes, capacity_blocks } = place;
        let mut log = Self {
            files,
            active: 0,
            generation: 0,
            nonce: 0,
            sequence: 0,
            next_block: 1,
            capacity_blocks,
            buffer: AlignedBuffer::new(block_bytes),
            rng,
        };
        let (records, rotten) = log.load(lacks_one)?;
        if log.generation == 0 {
            log.replace::<&[u8]>(&[]).map_err(io::Error::other)?;
        }
        Ok(LoadedIntentLog { log, records, rotten })
    }

    /// Makes `records` durable, in one write if they fit into one frame.
    pub fn append<R: AsRef<[u8]>>(&mut self, records: &[R]) -> Result<(), AppendError> {
        self.write_frames(self.active, records)
    }

    /// Replaces everything by `records`, atomically.
    pub fn replace<R: AsRef<[u8]>>(&mut self, records: &[R]) -> Result<(), AppendError> {
        let other = 1 - self.active;
        let before = (self.generation, self.nonce, self.sequence, self.next_block);
        self.generation += 1;
        // Drawn anew, so that frames of an abandoned attempt never pass for this one's.
        self.nonce = self.rng.next_u64();
        self.sequence = 0;
        self.next_block = 1;
        let written = self.write_frames(other, records).and_then(|()| {
            self.buffer.fill_header(self.generation, self.nonce, self.sequence);
            Ok(self.files[other].write(self.buffer.bytes(), 0)?)
        });
        if written.is_err() {
            (self.generation, self.nonce, self.sequence, self.next_block) = before;
            return written;
        }
        self.active = other;
        Ok(())
    }

    fn write_frames<R: AsRef<[u8]>>(
        &mut self,
        file: usize,
        records: &[R],
    ) -> Result<(), AppendError> {
        let mut rest = records;
        while !rest.is_empty() {
            let taken = self.buffer.fill_frame(rest, self.nonce, self.sequence)?;
            let blocks = self.buffer.blocks();
            if self.next_block + blocks > self.capacity_blocks {
                return Err(AppendError::Full);
            }
            let offset = (self.next_block * self.buffer.block) as u64;
            self.files[file].write(self.buffer.bytes(), offset)?;
            self.next_block += blocks;
            self.sequence += 1;
            rest = &rest[taken..];
        }
        Ok(())
    }

    fn load(&mut self, lacks_one: bool) -> io::Result<(Vec<Vec<u8>>, bool)> {
        let block = self.buffer.block;
        let window = |file| IntentLogWindow::new(file, self.capacity_blocks, block);
        let mut windows = self.files.each_ref().map(|file| window(&**file));
        let [first, second] = &mut windows;
        let headers = [&first.at(0)?[..block], &second.at(0)?[..block]].map(parse_header);
        let mut rotten = headers.contains(&IntentLogHeader::Damaged);
        let newest = (0..2)
            .filter_map(|i| match headers[i] {
                IntentLogHeader::Valid { generation, nonce, frames } => {
                    Some((generation, nonce, frames, i))
                }
                IntentLogHeader::Blank | IntentLogHeader::Damaged => None,
            })
            .max();
        let Some((generation, nonce, frames, active)) = newest else {
            return Ok((Vec::new(), rotten));
        };
        rotten |= lacks_one;
        self.generation = generation;
        self.nonce = nonce;
        self.active = active;
        let window = &mut windows[active];
        let mut records = Vec::new();
        while let Some((blocks, mut found)) =
            parse_frame(window.at(self.next_block)?, block, nonce, Some(self.sequence))
        {
            records.append(&mut found);
            self.next_block += blocks;
            self.sequence += 1;
        }
        rotten |= self.sequence < frames;
        for later in self.next_block + 1..self.capacity_blocks {
            rotten |= parse_frame(window.at(later)?, block, nonce, None).is_some();
        }
        Ok((records, rotten))
    }
}

/// A part of a file in memory: a whole log is long, and every module has one.
struct IntentLogWindow<'a> {
    file: &'a dyn IntentLogFile,
    capacity_blocks: usize,
    start: usize,
    buffer: AlignedBuffer,
}

impl<'a> IntentLogWindow<'a> {
    fn new(file: &'a dyn IntentLogFile, capacity_blocks: usize, block_bytes: usize) -> Self {
        Self { file, capacity_blocks, start: 0, buffer: AlignedBuffer::new(block_bytes) }
    }

    /// The file's bytes from a block on: at least as many as a frame may have, fewer at the end.
    fn at(&mut self, block: usize) -> io::Result<&[u8]> {
        let end = self.capacity_blocks.min(block + FRAME_BLOCKS_MAX);
        if block < self.start || end > self.start + self.buffer.blocks() {
            let mut next = AlignedBuffer::new(self.buffer.block);
            next.clear(WINDOW_BLOCKS.min(self.capacity_blocks.saturating_sub(block)));
            let (known, rest) = next.bytes_mut().split_at_mut(self.after(block).len());
            known.copy_from_slice(self.after(block));
            self.file.read(rest, (block * self.buffer.block + known.len()) as u64)?;
            (self.start, self.buffer) = (block, next);
        }
        Ok(self.after(block))
    }

    /// What is in memory from a block on.
    fn after(&self, block: usize) -> &[u8] {
        match block.checked_sub(self.start) {
            Some(skipped) if skipped < self.buffer.blocks() => {
                &self.buffer.bytes()[skipped * self.buffer.block..]
            }
            _ => &[],
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IntentLogHeader {
    Blank,
    Damaged,
    Valid { generation: u64, nonce: u64, frames: u64 },
}

fn parse_header(block: &[u8]) -> IntentLogHeader {
    if block.iter().all(|byte| *byte == 0) {
        return IntentLogHeader::Blank;
    }
    let valid = word(block, 0) == HEADER_MAGIC
        && block[32..48] == frame_hash(&block[..32], &[])
        && word(block, 8) > 0;
    if valid {
        IntentLogHeader::Valid {
            generation: word(block, 8),
            nonce: word(block, 16),
            frames: word(block, 24),
        }
    } else {
        IntentLogHeader::Damaged
    }
}

/// Reads the frame with which `image` begins, if a whole frame of this nonce (and sequence)
/// begins there: its length in blocks, and its records.
fn parse_frame(
    image: &[u8],
    block_bytes: usize,
    nonce: u64,
    sequence: Option<u64>,
) -> Option<(usize, Vec<Vec<u8>>)> {
    let head = image.get(..FRAME_HEAD)?;
    let blocks = usize::try_from(half(head, 4)).ok()?;
    let length = usize::try_from(half(head, 8)).ok()?;
    if half(head, 0) != FRAME_MAGIC
        || word(head, 16) != nonce
        || sequence.is_some_and(|expected| word(head, 24) != expected)
        || blocks == 0
        || blocks > FRAME_BLOCKS_MAX
        || length > blocks * block_bytes - FRAME_HEAD
    {
        return None;
    }
    let payload = image.get(FRAME_HEAD..FRAME_HEAD + length)?;
    if head[32..48] != frame_hash(&head[..32], payload) {
        return None;
    }
    let mut records = Vec::new();
    let mut rest = payload;
    for _ in 0..half(head, 12) {
        let (size, tail) = rest.split_at_checked(4)?;
        let (record, tail) = tail.split_at_checked(usize::try_from(half(size, 0)).ok()?)?;
        records.push(record.to_vec());
        rest = tail;
    }
    Some((blocks, records))
}

fn frame_hash(head: &[u8], payload: &[u8]) -> [u8; 16] {
    let whole = *blake3::Hasher::new().update(head).update(payload).finalize().as_bytes();
    *whole.first_chunk().expect("a hash has 32 bytes")
}

fn word(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("callers pass whole headers"))
}

fn half(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("callers pass whole headers"))
}

/// Memory aligned to a block, as `O_DIRECT` asks.
#[derive(Debug)]
struct AlignedBuffer {
    /// Bytes of a block.
    block: usize,
    memory: Vec<u8>,
    length: usize,
}

impl AlignedBuffer {
    const fn new(block: usize) -> Self {
        Self { block, memory: Vec::new(), length: 0 }
    }

    fn clear(&mut self, blocks: usize) {
        self.length = blocks * self.block;
        let needed = self.length + self.block;
        if self.memory.len() < needed {
            self.memory = vec![0; needed];
        } else {
            self.bytes_mut().fill(0);
        }
    }

    fn start(&self) -> usize {
        self.memory.as_ptr().align_offset(self.block)
    }

    fn bytes(&self) -> &[u8] {
        let start = self.start();
        &self.memory[start..start + self.length]
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        let start = self.start();
        &mut self.memory[start..start + self.length]
    }

    fn blocks(&self) -> usize {
        self.length / self.block
    }

    fn fill_header(&mut self, generation: u64, nonce: u64, frames: u64) {
        self.clear(1);
        let block = self.bytes_mut();
        block[..8].copy_from_slice(&HEADER_MAGIC.to_le_bytes());
        block[8..16].copy_from_slice(&generation.to_le_bytes());
        block[16..24].copy_from_slice(&nonce.to_le_bytes());
        block[24..32].copy_from_slice(&frames.to_le_bytes());
        let digest = frame_hash(&block[..32], &[]);
        block[32..48].copy_from_slice(&digest);
    }

    /// Packs as many records as one frame takes; returns how many.
    fn fill_frame<R: AsRef<[u8]>>(
        &mut self,
        records: &[R],
        nonce: u64,
        sequence: u64,
    ) -> io::Result<usize> {
        let mut length = 0;
        let mut count = 0;
        for record in records {
            let grown = length + 4 + record.as_ref().len();
            if grown > FRAME_BLOCKS_MAX * self.block - FRAME_HEAD {
                break;
            }
            length = grown;
            count += 1;
        }
        if count == 0 {
            return Err(io::Error::new(ErrorKind::InvalidInput, "an intent record is too long"));
        }
        let blocks = (FRAME_HEAD + length).div_ceil(self.block);
        self.clear(blocks);
        let bytes = self.bytes_mut();
        let mut at = FRAME_HEAD;
        for record in &records[..count] {
            let record = record.as_ref();
            let size = u32::try_from(record.len()).expect("a record fits into a frame");
            bytes[at..at + 4].copy_from_slice(&size.to_le_bytes());
            bytes[at + 4..at + 4 + record.len()].copy_from_slice(record);
            at += 4 + record.len();
        }
        let small = |n: usize| u32::try_from(n).expect("a frame is small").to_le_bytes();
        bytes[..4].copy_from_slice(&FRAME_MAGIC.to_le_bytes());
        bytes[4..8].copy_from_slice(&small(blocks));
        bytes[8..12].copy_from_slice(&small(length));
        bytes[12..16].copy_from_slice(&small(count));
        bytes[16..24].copy_from_slice(&nonce.to_le_bytes());
        bytes[24..32].copy_from_slice(&sequence.to_le_bytes());
        let (head, payload) = bytes.split_at(FRAME_HEAD);
        let digest = frame_hash(&head[..32], &payload[..length]);
        bytes[32..48].copy_from_slice(&digest);
        Ok(count)
    }
}
