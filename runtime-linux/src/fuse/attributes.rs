//! Encodes file attributes in FUSE replies.

use rustix::fs::Statx;

use super::abi::ReplyEncoder;
use crate::storage::volume::fs::device_number;

/// How long the kernel may cache names and attributes. This is effectively for ever, because only
/// Havre changes them.
const KEEP_SECONDS: u64 = 10 * 365 * 86_400;
/// The set-user-id and set-group-id bits.
const SET_ID_BITS: u16 = 0o6000;
const KIND_MASK: u16 = 0o170_000;
const REGULAR: u16 = 0o100_000;

/// Returns how many seconds the kernel may cache these attributes. The attributes of a set-id file
/// are never cached, because the kernel does not notice when a write clears the set-id bits.
const fn keep_seconds(about: &Statx) -> u64 {
    let is_set_id = about.stx_mode & KIND_MASK == REGULAR && about.stx_mode & SET_ID_BITS != 0;
    if is_set_id { 0 } else { KEEP_SECONDS }
}

fn put_attributes(out: &mut Vec<u8>, about: &Statx) {
    out.put64(about.stx_ino);
    out.put64(about.stx_size);
    out.put64(about.stx_blocks);
    out.put64(about.stx_atime.tv_sec as u64);
    out.put64(about.stx_mtime.tv_sec as u64);
    out.put64(about.stx_ctime.tv_sec as u64);
    out.put32(about.stx_atime.tv_nsec);
    out.put32(about.stx_mtime.tv_nsec);
    out.put32(about.stx_ctime.tv_nsec);
    out.put32(u32::from(about.stx_mode));
    out.put32(about.stx_nlink);
    out.put32(about.stx_uid);
    out.put32(about.stx_gid);
    out.put32(device_number(about.stx_rdev_major, about.stx_rdev_minor));
    out.put32(about.stx_blksize);
    out.put32(0);
}

/// Appends the reply to a lookup.
pub(super) fn put_entry(out: &mut Vec<u8>, node: u64, generation: u32, about: &Statx) {
    out.put64(node);
    out.put64(generation.into());
    out.put64(KEEP_SECONDS);
    out.put64(keep_seconds(about));
    out.put64(0);
    put_attributes(out, about);
}

/// Appends the reply to a lookup that found nothing. The kernel caches this result too.
pub(super) fn put_absent(out: &mut Vec<u8>) {
    let start = out.len();
    out.put64(0);
    out.put64(0);
    out.put64(KEEP_SECONDS);
    out.resize(start + ENTRY_BYTES, 0);
}

/// The number of bytes that [`put_entry`] appends.
pub(super) const ENTRY_BYTES: usize = 128;

/// Appends the reply to GETATTR or SETATTR.
pub(super) fn put_answer(out: &mut Vec<u8>, about: &Statx) {
    out.put64(keep_seconds(about));
    out.put64(0);
    put_attributes(out, about);
}

/// Appends the reply to STATX.
pub(super) fn put_statx(out: &mut Vec<u8>, about: &Statx) {
    out.put64(keep_seconds(about));
    out.resize(out.len() + 24, 0);
    out.put32(about.stx_mask);
    out.put32(about.stx_blksize);
    out.put64(about.stx_attributes.bits());
    out.put32(about.stx_nlink);
    out.put32(about.stx_uid);
    out.put32(about.stx_gid);
    out.put16(about.stx_mode);
    out.put16(0);
    out.put64(about.stx_ino);
    out.put64(about.stx_size);
    out.put64(about.stx_blocks);
    out.put64(about.stx_attributes_mask.bits());
    let times = [
        (about.stx_atime.tv_sec, about.stx_atime.tv_nsec),
        (about.stx_btime.tv_sec, about.stx_btime.tv_nsec),
        (about.stx_ctime.tv_sec, about.stx_ctime.tv_nsec),
        (about.stx_mtime.tv_sec, about.stx_mtime.tv_nsec),
    ];
    for (seconds, nanoseconds) in times {
        out.put64(seconds as u64);
        out.put32(nanoseconds);
        out.put32(0);
    }
    out.put32(about.stx_rdev_major);
    out.put32(about.stx_rdev_minor);
    out.put32(about.stx_dev_major);
    out.put32(about.stx_dev_minor);
    out.resize(out.len() + 14 * 8, 0);
}
