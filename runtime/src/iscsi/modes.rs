//! The SCSI mode pages of a disk (SPC-4, SBC-3). No page can be changed. If an initiator could
//! switch the write cache off, it would stop sending flushes and Force Unit Access (FUA) writes,
//! which the target needs.

use super::{inquiry::LogicalUnit, pdu::put, scsi::BLOCK, sense::ScsiSense};

const TAKES_FUA: u8 = 0x10;
const WITHOUT_DESCRIPTOR: u8 = 0x08;
const ALL_PAGES: u8 = 0x3f;
const ALL_SUBPAGES: u8 = 0xff;
/// Codes in the command's page control field. They ask for the changeable or the saved settings.
const CHANGEABLE: u8 = 1;
const SAVED: u8 = 3;

/// The code, the length and the first two bytes of each page. The remaining bytes are zero.
const PAGES: [[u8; 4]; 4] = [
    [0x01, 10, 0, 0],       // Error recovery.
    [0x08, 18, 0x04, 0],    // Caching: writes are cached.
    [0x0a, 10, 0x20, 0x10], // Control: each session has its own tasks, run in any order.
    [0x1c, 10, 0x08, 0],    // Informational exceptions: failures are not predicted.
];

/// Writes the reply to MODE SENSE (6) into `out`, which must be zeroed. Returns the length of the
/// reply.
pub(super) fn answer_6(cdb: &[u8], unit: &LogicalUnit, out: &mut [u8]) -> Result<usize, ScsiSense> {
    let described = describe(cdb, unit, &mut out[4..]);
    let len = add_pages(cdb, out, 4 + described)?;
    (out[0], out[2], out[3]) = (len as u8 - 1, TAKES_FUA, described as u8);
    Ok(len)
}

pub(super) fn answer_10(
    cdb: &[u8],
    unit: &LogicalUnit,
    out: &mut [u8],
) -> Result<usize, ScsiSense> {
    let described = describe(cdb, unit, &mut out[8..]);
    let len = add_pages(cdb, out, 8 + described)?;
    (out[1], out[3], out[7]) = (len as u8 - 2, TAKES_FUA, described as u8);
    Ok(len)
}

fn describe(cdb: &[u8], unit: &LogicalUnit, out: &mut [u8]) -> usize {
    if cdb[1] & WITHOUT_DESCRIPTOR != 0 {
        return 0;
    }
    put(&mut out[..4], unit.blocks.min(u32::MAX.into()));
    put(&mut out[5..8], BLOCK);
    8
}

fn add_pages(cdb: &[u8], out: &mut [u8], start: usize) -> Result<usize, ScsiSense> {
    let shown = match cdb[2] >> 6 {
        SAVED => return Err(ScsiSense::NotSaved),
        CHANGEABLE => 2,
        _ => 4,
    };
    let (code, mut end) = (cdb[2] & ALL_PAGES, start);
    for page in PAGES.iter().filter(|page| code == page[0] || code == ALL_PAGES) {
        out[end..end + shown].copy_from_slice(&page[..shown]);
        end += 2 + usize::from(page[1]);
    }
    let exists = end > start && matches!(cdb[3], 0 | ALL_SUBPAGES);
    exists.then_some(end).ok_or(ScsiSense::InvalidField)
}
