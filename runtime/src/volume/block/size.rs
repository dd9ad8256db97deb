//! The sizes of virtual disks: how users write them, and how much room files need.

use anyhow::{Context as _, Result};

use super::DISK_BYTES_MAX;

/// The space that an empty disk needs: for the partition tables, for Windows' reserved partition,
/// and for the log and metadata of NTFS.
const EMPTY_DISK_BYTES: u64 = 128 << 20;
/// The overhead of one entry: a record in the master file table, and the unused end of a cluster.
const ENTRY_BYTES: u64 = 8 << 10;
/// The largest default size of a disk. The image, including its header, must fit into one file on
/// an NTFS with the default cluster size.
pub const USUAL_BYTES_MAX: u64 = DISK_BYTES_MAX - (1 << 30);

/// Returns the size that a disk with NTFS needs for `entries` files and folders of `bytes` in all.
pub const fn needed_for(bytes: u64, entries: u64) -> u64 {
    bytes.saturating_add(entries.saturating_mul(ENTRY_BYTES)).saturating_add(EMPTY_DISK_BYTES)
}

/// Writes a size for [`parse`], rounded up to whole MiB.
pub fn text(bytes: u64) -> String {
    let mib = bytes.div_ceil(1 << 20);
    if mib.is_multiple_of(1024) { format!("{}G", mib >> 10) } else { format!("{mib}M") }
}

/// Reads a size such as `512M`, `200G` or `2T`.
///
/// # Errors
/// The text is no such size, or no disk can have that size.
pub fn parse(text: &str) -> Result<u64> {
    let text = text.trim().to_ascii_uppercase();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(0));
    let unit: Option<u64> = match unit.trim() {
        "M" | "MB" | "MIB" => Some(1 << 20),
        "G" | "GB" | "GIB" => Some(1 << 30),
        "T" | "TB" | "TIB" => Some(1 << 40),
        _ => None,
    };
    let size = unit.and_then(|unit| unit.checked_mul(number.parse().ok()?));
    let wrong =
        || format!("write a whole number with its unit, from 1M to {}T", DISK_BYTES_MAX >> 40);
    size.filter(|size| (1..=DISK_BYTES_MAX).contains(size)).with_context(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_a_unit_and_limits() {
        for (text, bytes) in [("1M", 1 << 20), ("40 gb", 40 << 30), ("16TiB", DISK_BYTES_MAX)] {
            assert_eq!(parse(text).ok(), Some(bytes));
            assert_eq!(parse(&super::text(bytes - 1)).ok(), Some(bytes));
        }
        for text in ["", "40", "0G", "1.5G", "-1G", "17T", "G", "99999999999999999T", "4é"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
