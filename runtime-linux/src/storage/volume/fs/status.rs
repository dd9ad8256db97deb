//! Reads directory entries, their status and their extended attributes. Also converts device
//! numbers and timestamps.

use std::{io, os::fd::BorrowedFd};

use havre_core::replication::{item::ComparedAttributes, record::FileTime};
use havre_replication::fs::{FileIdentity, InodeKind, InodeStatus, Xattrs, found};
use rustix::{
    fs::{AtFlags, Dir, FileType, StatxFlags, StatxTimestamp, Timespec, Timestamps, UTIME_OMIT},
    io::Errno,
};

/// The flags for operating on a directory entry, or on the descriptor itself if the name is empty.
pub(super) const ENTRY: AtFlags = AtFlags::SYMLINK_NOFOLLOW.union(AtFlags::EMPTY_PATH);

pub(super) const fn file_type(kind: InodeKind) -> FileType {
    match kind {
        InodeKind::File => FileType::RegularFile,
        InodeKind::Directory => FileType::Directory,
        InodeKind::Symlink => FileType::Symlink,
        InodeKind::Fifo => FileType::Fifo,
        InodeKind::Socket => FileType::Socket,
        InodeKind::CharacterDevice => FileType::CharacterDevice,
        InodeKind::BlockDevice => FileType::BlockDevice,
    }
}

const fn kind(file_type: FileType) -> Option<InodeKind> {
    Some(match file_type {
        FileType::RegularFile => InodeKind::File,
        FileType::Directory => InodeKind::Directory,
        FileType::Symlink => InodeKind::Symlink,
        FileType::Fifo => InodeKind::Fifo,
        FileType::Socket => InodeKind::Socket,
        FileType::CharacterDevice => InodeKind::CharacterDevice,
        FileType::BlockDevice => InodeKind::BlockDevice,
        FileType::Unknown => return None,
    })
}

pub(super) fn of(dir: BorrowedFd<'_>, name: &[u8]) -> io::Result<InodeStatus> {
    let about = rustix::fs::statx(dir, name, ENTRY, StatxFlags::BASIC_STATS | StatxFlags::BTIME)?;
    let time = |at: StatxTimestamp| FileTime { seconds: at.tv_sec, nanoseconds: at.tv_nsec };
    let has_birth = about.stx_mask & StatxFlags::BTIME.bits() != 0;
    let seconds = about.stx_btime.tv_sec.cast_unsigned();
    let birth_ns = seconds.wrapping_mul(1_000_000_000).wrapping_add(about.stx_btime.tv_nsec.into());
    Ok(InodeStatus {
        kind: kind(FileType::from_raw_mode(about.stx_mode.into())).ok_or(Errno::INVAL)?,
        identity: FileIdentity {
            device: u64::from(about.stx_dev_major) << 32 | u64::from(about.stx_dev_minor),
            inode: about.stx_ino,
            birth_ns: if has_birth { birth_ns } else { 0 },
        },
        links: about.stx_nlink,
        size: about.stx_size,
        allocated: about.stx_blocks.saturating_mul(512),
        device_number: device_number(about.stx_rdev_major, about.stx_rdev_minor),
        attributes: ComparedAttributes {
            mode: about.stx_mode & 0o7777,
            uid: about.stx_uid,
            gid: about.stx_gid,
            modified: time(about.stx_mtime),
        },
        accessed: time(about.stx_atime),
    })
}

pub(super) fn entries(dir: BorrowedFd<'_>) -> io::Result<Vec<(Vec<u8>, InodeKind)>> {
    let mut entries = Vec::new();
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        let kind = match kind(entry.file_type()) {
            _ if name == b"." || name == b".." => None,
            None => found(of(dir, name))?.map(|status| status.kind),
            known => known,
        };
        entries.extend(kind.map(|kind| (name.to_vec(), kind)));
    }
    entries.sort();
    Ok(entries)
}

/// Reads all extended attributes, using the given `listxattr` and `getxattr` calls.
pub(super) fn xattrs(
    list: impl Fn(&mut [u8]) -> Result<usize, Errno>,
    get: impl Fn(&[u8], &mut [u8]) -> Result<usize, Errno>,
) -> io::Result<Xattrs> {
    let mut few = [0u8; 1024];
    let names = match list(&mut few) {
        Ok(0) | Err(Errno::OPNOTSUPP) => return Ok(Vec::new()),
        Ok(len) => few[..len].to_vec(),
        Err(Errno::RANGE) => {
            let mut many = vec![0u8; 64 << 10];
            let len = list(&mut many)?;
            many.truncate(len);
            many
        }
        Err(error) => return Err(error.into()),
    };
    let mut names: Vec<&[u8]> =
        names.split(|byte| *byte == 0).filter(|name| !name.is_empty()).collect();
    names.sort_unstable();
    let mut all = Vec::new();
    let mut value = vec![0u8; 64 << 10];
    for name in names {
        let len = match get(name, &mut value) {
            Ok(len) => len,
            Err(Errno::NODATA | Errno::OPNOTSUPP) => continue,
            Err(error) => return Err(error.into()),
        };
        all.push((name.to_vec(), value[..len].to_vec()));
    }
    Ok(all)
}

/// Decodes a device number from the format of the kernel's `new_encode_dev`
/// (include/linux/kdev_t.h).
pub(crate) fn device(number: u32) -> u64 {
    let major = (number & 0x000f_ff00) >> 8;
    let minor = (number & 0xff) | ((number >> 12) & 0x000f_ff00);
    rustix::fs::makedev(major, minor)
}

/// Encodes a device number as `new_encode_dev` does.
pub(crate) const fn device_number(major: u32, minor: u32) -> u32 {
    minor & 0xff | major << 8 | (minor & !0xff) << 12
}

/// Converts times to the form that `utimensat` takes. `None` leaves that time unchanged.
pub(crate) fn timestamps(accessed: Option<FileTime>, modified: Option<FileTime>) -> Timestamps {
    let one = |time: Option<FileTime>| match time {
        Some(time) => Timespec { tv_sec: time.seconds, tv_nsec: time.nanoseconds.into() },
        None => Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
    };
    Timestamps { last_access: one(accessed), last_modification: one(modified) }
}
