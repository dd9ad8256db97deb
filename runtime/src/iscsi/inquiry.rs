//! Builds the replies to the SCSI INQUIRY command, with which a disk describes itself. This
//! includes the pages of vital product data (SPC-4, SBC-3).

use std::{io::Write as _, ops::Range};

use super::{
    pdu::{number, put},
    scsi::BLOCK,
    sense::ScsiSense,
};
use crate::volume::block::TRANSFER_BYTES_MAX;

/// The vendor, product and revision. They must never change, because Windows derives the device's
/// name from them.
const PRODUCT: &[u8; 28] = b"HAVRE   Replicated disk 0001";
/// The version descriptors of the supported standards: SAM-5, iSCSI, SPC-4 and SBC-3.
const STANDARDS: [u8; 8] = [0x00, 0xa0, 0x09, 0x60, 0x04, 0x60, 0x04, 0xc0];
/// The maximum number of blocks in one UNMAP or WRITE SAME command (128 MiB). The limit lets the
/// command finish before the initiator times out. The command runs in steps, and each step may have
/// to wait until its region has been logged as dirty.
pub(super) const FREED_BLOCKS_MAX: u64 = 1 << 15;
const UNMAP_ENTRIES_MAX: u64 = 32;

const LIST: u8 = 0x00;
const SERIAL: u8 = 0x80;
const IDENTIFICATION: u8 = 0x83;
const LIMITS: u8 = 0xb0;
const CHARACTERISTICS: u8 = 0xb1;
const PROVISIONING: u8 = 0xb2;

/// Returns the serial number of a disk as 16 hexadecimal digits. It is the same on both nodes.
pub fn serial_of(target: &str, disk: u8) -> String {
    format!("{:016X}", LogicalUnit::new(target, disk, 0).identifier)
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LogicalUnit {
    pub(super) disk: u8,
    pub(super) blocks: u64,
    /// An NAA name of type 3, "locally assigned".
    identifier: u64,
}

impl LogicalUnit {
    pub(super) fn new(target: &str, disk: u8, size: u64) -> Self {
        let digest = number(&blake3::hash(target.as_bytes()).as_bytes()[..6]);
        Self { disk, blocks: size / BLOCK, identifier: 3 << 60 | digest << 8 | u64::from(disk) }
    }

    pub(super) const fn last_block(&self) -> u64 {
        self.blocks.saturating_sub(1)
    }

    /// Converts a range of blocks to a range of bytes. Fails if the range exceeds the disk.
    pub(super) fn span(&self, first: u64, count: u64) -> Result<Range<u64>, ScsiSense> {
        let end = first.checked_add(count).filter(|end| *end <= self.blocks);
        end.map(|end| first * BLOCK..end * BLOCK).ok_or(ScsiSense::OutOfRange)
    }
}

/// Writes the reply to an INQUIRY into `out`, which must be zeroed. Returns the length of the
/// reply.
pub(super) fn answer(
    cdb: &[u8],
    unit: Option<&LogicalUnit>,
    out: &mut [u8],
) -> Result<usize, ScsiSense> {
    match (cdb[1] & 3, cdb[2]) {
        (0, 0) => Ok(standard(unit, out)),
        (1, code) => {
            let len = page(code, unit.ok_or(ScsiSense::NoSuchDisk)?, out)?;
            out[1] = code;
            put(&mut out[2..4], len as u64 - 4);
            Ok(len)
        }
        _ => Err(ScsiSense::InvalidField),
    }
}

fn standard(unit: Option<&LogicalUnit>, out: &mut [u8]) -> usize {
    const LEN: u8 = 96;
    const NO_DEVICE: u8 = 0x7f;
    const SPC_4: u8 = 6;
    const HIERARCHICAL_FORMAT_2: u8 = 0x12;
    const QUEUES_COMMANDS: u8 = 0x02;
    out[0] = if unit.is_some() { 0 } else { NO_DEVICE };
    out[2..8].copy_from_slice(&[SPC_4, HIERARCHICAL_FORMAT_2, LEN - 5, 0, 0, QUEUES_COMMANDS]);
    out[8..36].copy_from_slice(PRODUCT);
    out[58..66].copy_from_slice(&STANDARDS);
    LEN.into()
}

fn page(code: u8, unit: &LogicalUnit, out: &mut [u8]) -> Result<usize, ScsiSense> {
    match code {
        LIST => {
            let codes = [LIST, SERIAL, IDENTIFICATION, LIMITS, CHARACTERISTICS, PROVISIONING];
            out[4..10].copy_from_slice(&codes);
            Ok(10)
        }
        SERIAL => {
            write!(&mut out[4..20], "{:016X}", unit.identifier).expect("16 digits");
            Ok(20)
        }
        IDENTIFICATION => {
            // The designator is binary, is an NAA name of the logical unit, and has 8 bytes.
            out[4..8].copy_from_slice(&[0x01, 0x03, 0, 8]);
            put(&mut out[8..16], unit.identifier);
            Ok(16)
        }
        LIMITS => {
            let transfer_blocks = TRANSFER_BYTES_MAX as u64 / BLOCK;
            out[4] = 1; // WRITE SAME needs a non-zero block count.
            put(&mut out[6..8], 1); // Granularity of transfers.
            put(&mut out[8..12], transfer_blocks); // Maximum transfer length.
            put(&mut out[12..16], transfer_blocks); // Optimal transfer length.
            put(&mut out[20..24], FREED_BLOCKS_MAX);
            put(&mut out[24..28], UNMAP_ENTRIES_MAX);
            put(&mut out[28..32], 1); // Granularity of UNMAP. Windows divides by this value.
            out[32] = 0x80; // The UNMAP granularity is aligned to block 0.
            put(&mut out[36..44], FREED_BLOCKS_MAX);
            Ok(64)
        }
        CHARACTERISTICS => {
            // Report a non-rotating medium, because defragmentation would only enlarge the image
            // and load the network.
            put(&mut out[4..6], 1);
            Ok(64)
        }
        PROVISIONING => {
            out[5] = 0xe0; // UNMAP and both forms of WRITE SAME can free blocks.
            out[6] = 2; // Thin provisioning.
            Ok(8)
        }
        _ => Err(ScsiSense::InvalidField),
    }
}
