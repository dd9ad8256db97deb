//! The write-intent log of replicated directories. Before data is changed, the log records that
//! this data may differ from the peer's copy. The log holds small records, and appends each batch
//! with one write.
//!
//! This file treats records as bytes. [`DirtySet`](super::dirty_set::DirtySet) defines their
//! meaning. The log consists of two files of a fixed size, so that appending and compacting never
//! need free disk space. One file is active. [`IntentLog::replace`] writes a snapshot into the
//! inactive file and then activates that file by writing its header block.
//!
//! Block 0 of a file is the header. Its fields are: magic, generation, nonce, number of snapshot
//! frames, and hash. Frames follow, each at a block boundary. A frame's fields are: magic, blocks,
//! payload length, number of records, nonce, sequence, hash, and then the length and bytes of each
//! record. The log's *generation* counts its snapshots. Within one generation, no block is written
//! twice. A torn append therefore cannot damage records that were acknowledged earlier.

use std::{
    fmt::Debug,
    io::{self, ErrorKind},
};

use havre_core::rng::Rng;

#[cfg(test)]
mod tests;

/// The size of a frame's header, which precedes the payload.
const FRAME_HEAD: usize = 48;
/// The maximum size of a frame in blocks. A frame is written to the device with one write.
const FRAME_BLOCKS_MAX: usize = 64;
/// The number of blocks that are read at a time when a log is opened.
const WINDOW_BLOCKS: usize = 2 * FRAME_BLOCKS_MAX;

const HEADER_MAGIC: u64 = u64::from_le_bytes(*b"HVMARKS1");
const FRAME_MAGIC: u32 = u32::from_le_bytes(*b"HVMF");

/// One of the log's two files. Offsets, lengths and buffer addresses are multiples of the block
/// size.
pub trait IntentLogFile: Debug + Send {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes `bytes`, and returns only when they are durable.
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

/// The log's two files. Each has `capacity_blocks` blocks, and unwritten blocks read as zeros.
#[derive(Debug)]
pub struct IntentLogFiles {
    pub files: [Box<dyn IntentLogFile>; 2],
    /// Whether exactly one of the two files was missing.
    pub lacks_one: bool,
    /// The block size. It is a power of two and at least 64.
    pub block_bytes: usize,
    pub capacity_blocks: usize,
}

/// The reason why records could not be appended. Records that were already durable stay durable.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The log is full. The caller must write a snapshot with [`IntentLog::replace`].
    #[error("the write-intent log is full")]
    Full,
    /// An I/O error occurred. It is unknown whether the records are durable.
    #[error("write-intent log: {0}")]
    Io(#[from] io::Error),
}

/// The result of opening a log.
#[derive(Debug)]
pub struct LoadedIntentLog {
    /// The log, ready for appending.
    pub log: IntentLog,
    /// The records of the last snapshot, followed by all records that were appended since.
    pub records: Vec<Vec<u8>>,
    /// Whether acknowledged records are damaged or missing. If so, any data may differ from the
    /// peer's.
    pub rotten: bool,
}

/// An open log. It can be dropped without losing records.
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
    /// Opens the log and reads its records. The seed of `rng` must differ from the seed of every
    /// earlier run that used these files.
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

    /// Atomically replaces the content of the log with `records`.
    pub fn replace<R: AsRef<[u8]>>(&mut self, records: &[R]) -> Result<(), AppendError> {
        let other = 1 - self.active;
        let before = (self.generation, self.nonce, self.sequence, self.next_block);
        self.generation += 1;
        // The file may hold frames from an earlier snapshot that failed. A new nonce distinguishes
        // this snapshot's frames from those.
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

/// A window into a log file. Only part of the file is held in memory, because a log is large and
/// every module has its own log.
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

    /// Returns the file's bytes starting at `block`. The result is at least as long as the largest
    /// frame, except near the end of the file.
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

    /// Returns the bytes that are already in memory, starting at `block`.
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

/// Parses the frame at the start of `image`, and returns its length in blocks and its records.
/// Returns `None` if the frame is damaged or has another nonce. If `sequence` is given, the frame's
/// sequence number must match too.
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

/// Memory that is aligned to the block size, as `O_DIRECT` requires.
#[derive(Debug)]
struct AlignedBuffer {
    /// The block size in bytes.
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

    /// Fills the buffer with one frame that holds as many records as fit. Returns the number of
    /// records in the frame.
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
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "a record is too long for the write-intent log",
            ));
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
