//! Decodes a SCSI command (SPC-4, SBC-3). The command is either answered immediately or converted
//! into work for the disk.

use std::ops::Range;

use super::{
    inquiry::{self, FREED_BLOCKS_MAX, LogicalUnit},
    modes,
    pdu::{number, put},
    sense::{SENSE_BYTES, ScsiSense},
};
use crate::volume::block::{BLOCK_BYTES, BlockOperation};

const TEST_UNIT_READY: u8 = 0x00;
const REQUEST_SENSE: u8 = 0x03;
const READ_6: u8 = 0x08;
const WRITE_6: u8 = 0x0a;
const INQUIRY: u8 = 0x12;
const MODE_SENSE_6: u8 = 0x1a;
const START_STOP_UNIT: u8 = 0x1b;
const PREVENT_ALLOW_REMOVAL: u8 = 0x1e;
const READ_CAPACITY_10: u8 = 0x25;
const READ_10: u8 = 0x28;
const WRITE_10: u8 = 0x2a;
const VERIFY_10: u8 = 0x2f;
const SYNCHRONIZE_CACHE_10: u8 = 0x35;
const WRITE_SAME_10: u8 = 0x41;
pub(super) const UNMAP: u8 = 0x42;
const MODE_SENSE_10: u8 = 0x5a;
pub(super) const READ_16: u8 = 0x88;
pub(super) const WRITE_16: u8 = 0x8a;
const VERIFY_16: u8 = 0x8f;
pub(super) const SYNCHRONIZE_CACHE_16: u8 = 0x91;
const WRITE_SAME_16: u8 = 0x93;
pub(super) const SERVICE_ACTION_IN: u8 = 0x9e;
const REPORT_LUNS: u8 = 0xa0;
const READ_12: u8 = 0xa8;
const WRITE_12: u8 = 0xaa;
const VERIFY_12: u8 = 0xaf;

/// Service actions.
pub(super) const READ_CAPACITY_16: u8 = 0x10;
const GET_LBA_STATUS: u8 = 0x12;

/// Options in the second byte of a command.
const PROTECT: u8 = 0xe0;
pub(super) const FUA: u8 = 0x08;
const MAY_UNMAP: u8 = 0x08;
const BYTE_CHECK: u8 = 0x06;
const ANCHOR: u8 = 0x01;

pub(super) const BLOCK: u64 = BLOCK_BYTES as u64;
/// The maximum length of a reply that needs no disk access.
const ANSWER_BYTES_MAX: usize = 512;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ScsiWork {
    /// The reply is already in the buffer, and may be empty.
    #[default]
    Answer,
    Read,
    Write(BlockOperation),
    /// Reads the blocks without sending them to the initiator.
    Verify,
    /// Reads the blocks and compares them with the data that the initiator sends.
    Compare,
    WriteSame,
    Unmap,
    Flush,
}

impl ScsiWork {
    pub(super) const fn takes_data(self) -> bool {
        matches!(self, Self::Write(_) | Self::Compare | Self::WriteSame | Self::Unmap)
    }
}

#[derive(Debug, Default)]
pub(super) struct ScsiPlan {
    pub(super) work: ScsiWork,
    /// The byte range on the disk.
    pub(super) span: Range<u64>,
    /// The number of bytes that the command would transfer between initiator and target.
    pub(super) data_bytes: u64,
}

/// Decodes a command. `unit` is the addressed disk, or `None` if that disk does not exist. An
/// immediate reply is written to `buffer`.
pub(super) fn plan(
    cdb: &[u8],
    unit: Option<&LogicalUnit>,
    units: usize,
    buffer: &mut [u8],
) -> Result<ScsiPlan, ScsiSense> {
    // In six-byte commands, the second byte is part of the block address and holds no options.
    let options = if matches!(cdb[0], READ_6 | WRITE_6) { 0 } else { cdb[1] };
    let work = match cdb[0] {
        READ_6 | READ_10 | READ_12 | READ_16 => ScsiWork::Read,
        WRITE_6 | WRITE_10 | WRITE_12 | WRITE_16 => match options & FUA {
            0 => ScsiWork::Write(BlockOperation::Write),
            _ => ScsiWork::Write(BlockOperation::WriteThrough),
        },
        VERIFY_10 | VERIFY_12 | VERIFY_16 => match (options & BYTE_CHECK) >> 1 {
            0 => ScsiWork::Verify,
            1 => ScsiWork::Compare,
            _ => return Err(ScsiSense::InvalidField),
        },
        SYNCHRONIZE_CACHE_10 | SYNCHRONIZE_CACHE_16 => ScsiWork::Flush,
        WRITE_SAME_10 | WRITE_SAME_16 => ScsiWork::WriteSame,
        UNMAP => ScsiWork::Unmap,
        _ => {
            let data_bytes = answer(cdb, unit, units, &mut buffer[..ANSWER_BYTES_MAX])?;
            return Ok(ScsiPlan { data_bytes, ..ScsiPlan::default() });
        }
    };
    let unit = unit.ok_or(ScsiSense::NoSuchDisk)?;
    let (first, count) = address_in(cdb);
    let (span, data_bytes) = match work {
        ScsiWork::Flush => (0..0, 0),
        ScsiWork::Unmap if options & ANCHOR == 0 => (0..0, count),
        ScsiWork::WriteSame
            if options & !MAY_UNMAP == 0 && (1..=FREED_BLOCKS_MAX).contains(&count) =>
        {
            (unit.span(first, count)?, BLOCK)
        }
        ScsiWork::Unmap | ScsiWork::WriteSame => return Err(ScsiSense::InvalidField),
        _ if options & PROTECT != 0 => return Err(ScsiSense::InvalidField),
        ScsiWork::Verify => (unit.span(first, count)?, 0),
        _ => (unit.span(first, count)?, count * BLOCK),
    };
    Ok(ScsiPlan { work, span, data_bytes })
}

/// Returns the first block and the block count of a command. Their positions depend on the
/// command's length. The high bits of the operation code give that length.
fn address_in(cdb: &[u8]) -> (u64, u64) {
    match cdb[0] >> 5 {
        0 => (number(&cdb[1..4]) & 0x1f_ffff, if cdb[4] == 0 { 256 } else { cdb[4].into() }),
        4 => (number(&cdb[2..10]), number(&cdb[10..14])),
        5 => (number(&cdb[2..6]), number(&cdb[6..10])),
        _ => (number(&cdb[2..6]), number(&cdb[7..9])),
    }
}

/// Writes an immediate reply into `out`. Returns its length, truncated to the command's allocation
/// length.
fn answer(
    cdb: &[u8],
    unit: Option<&LogicalUnit>,
    units: usize,
    out: &mut [u8],
) -> Result<u64, ScsiSense> {
    out.fill(0);
    let (len, room) = match (cdb[0], unit) {
        (INQUIRY, _) => (inquiry::answer(cdb, unit, out)?, &cdb[3..5]),
        (REPORT_LUNS, _) => (list_units(cdb[2], units, out)?, &cdb[6..10]),
        (REQUEST_SENSE, _) => {
            let sense = unit.is_none().then_some(ScsiSense::NoSuchDisk);
            out[..SENSE_BYTES].copy_from_slice(&ScsiSense::encode(sense));
            (SENSE_BYTES, &cdb[4..5])
        }
        (_, None) => return Err(ScsiSense::NoSuchDisk),
        (TEST_UNIT_READY | START_STOP_UNIT | PREVENT_ALLOW_REMOVAL, _) => return Ok(0),
        (MODE_SENSE_6, Some(unit)) => (modes::answer_6(cdb, unit, out)?, &cdb[4..5]),
        (MODE_SENSE_10, Some(unit)) => (modes::answer_10(cdb, unit, out)?, &cdb[7..9]),
        (READ_CAPACITY_10, Some(unit)) => {
            put(&mut out[..4], unit.last_block().min(u32::MAX.into()));
            put(&mut out[4..8], BLOCK);
            return Ok(8);
        }
        (SERVICE_ACTION_IN, Some(unit)) => (service_action(cdb, unit, out)?, &cdb[10..14]),
        _ => return Err(ScsiSense::NotOffered),
    };
    Ok(number(room).min(len as u64))
}

fn list_units(selection: u8, units: usize, out: &mut [u8]) -> Result<usize, ScsiSense> {
    let count = match selection {
        0 | 2 => units,
        // This selection asks only for "well known" logical units, which are not disks.
        1 => 0,
        _ => return Err(ScsiSense::InvalidField),
    };
    put(&mut out[..4], 8 * count as u64);
    (0..count).for_each(|disk| out[9 + 8 * disk] = disk as u8);
    Ok(8 + 8 * count)
}

fn service_action(cdb: &[u8], unit: &LogicalUnit, out: &mut [u8]) -> Result<usize, ScsiSense> {
    // Freed blocks read as zeros. The LBPRZ flag would announce this, but is deliberately not set.
    // With that flag and 4096-byte blocks, QEMU 7.2 fails an assertion on a long read.
    const THIN: u8 = 0x80;
    match cdb[1] & 0x1f {
        READ_CAPACITY_16 => {
            put(&mut out[..8], unit.last_block());
            put(&mut out[8..12], BLOCK);
            out[14] = THIN;
            Ok(32)
        }
        // Windows sends this command to thin disks. The reply "mapped or unknown" is true of every
        // block.
        GET_LBA_STATUS => {
            let (first, _) = address_in(cdb);
            unit.span(first, 1)?;
            put(&mut out[..4], 20);
            put(&mut out[8..16], first);
            put(&mut out[16..20], (unit.blocks - first).min(1 << 31));
            Ok(24)
        }
        _ => Err(ScsiSense::InvalidField),
    }
}

/// Returns the block descriptors in the parameter list of an UNMAP command.
pub(super) fn unmap_entries(list: &[u8]) -> Result<&[[u8; 16]], ScsiSense> {
    let (head, entries) = list.split_at_checked(8).ok_or(ScsiSense::ListLength)?;
    let entries = entries.get(..number(&head[2..4]) as usize).ok_or(ScsiSense::ListLength)?;
    Ok(entries.as_chunks().0)
}

pub(super) fn unmap_span(entry: &[u8; 16], unit: &LogicalUnit) -> Result<Range<u64>, ScsiSense> {
    unit.span(number(&entry[..8]), number(&entry[8..12]))
}
