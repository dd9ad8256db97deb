//! Reads the information that a resync compares: attributes, content digests, and the total size of
//! a copy.

use std::{io, sync::LazyLock};

use havre_core::replication::{
    item::{BLOCK_BYTES, Digest, EntryKind, ListedEntry},
    quarantine::CopySize,
    record::Location,
};

use crate::{
    files::{directories::ReplicatedDirectories, geometry::FileGeometry},
    fs::{EntryOf, FileHandle, Handle, ITSELF, InodeKind, InodeStatus, OpenFor, Xattrs, found},
};

/// The digest of a block of zeros, with the block size that servers use.
static ZEROS: LazyLock<Digest> = LazyLock::new(|| digest(&vec![0; BLOCK_BYTES as usize]));
/// The digest of empty input. It is cached because most entries have no extended attributes.
static EMPTY: LazyLock<Digest> = LazyLock::new(|| digest(&[]));

/// Returns the first half of the BLAKE3 hash of `bytes`.
pub(crate) fn digest(bytes: &[u8]) -> Digest {
    *blake3::hash(bytes).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

/// Describes an entry. If the entry is a file of at most `digest_bytes_max` bytes, the description
/// includes a digest of its content.
pub(super) fn entry_at(
    (dir, name): EntryOf<'_>,
    digest_bytes_max: Option<u64>,
) -> io::Result<(ListedEntry, InodeStatus)> {
    let status = dir.status(name)?;
    let kind = match status.kind {
        InodeKind::File => {
            let (size, identity) =
                (status.size, status.is_linked().then_some(status.identity.inode));
            let small = digest_bytes_max.is_some_and(|most| size <= most);
            let digest = small.then(|| small_digest((dir, name), size)).transpose()?;
            EntryKind::File { size, identity, digest }
        }
        InodeKind::Directory => EntryKind::Directory,
        InodeKind::Symlink => EntryKind::Symlink { target: dir.read_link(name)? },
        InodeKind::Fifo => EntryKind::Fifo,
        InodeKind::Socket => EntryKind::Socket,
        InodeKind::CharacterDevice => EntryKind::CharacterDevice(status.device_number),
        InodeKind::BlockDevice => EntryKind::BlockDevice(status.device_number),
    };
    let xattrs = xattrs_digest(&dir.xattrs(name)?);
    Ok((ListedEntry { name: name.to_vec(), kind, attributes: status.attributes, xattrs }, status))
}

/// Returns the digest of a small file's whole content.
pub(super) fn small_digest((dir, name): EntryOf<'_>, size: u64) -> io::Result<Digest> {
    let mut bytes = vec![0; usize::try_from(size).unwrap_or(0)];
    let len = match name {
        ITSELF => dir.read_at(&mut bytes, 0)?,
        name => dir.open(name, OpenFor::Reading)?.read_at(&mut bytes, 0)?,
    };
    Ok(digest(&bytes[..len]))
}

pub(super) fn xattrs_digest(xattrs: &Xattrs) -> Digest {
    if xattrs.is_empty() { *EMPTY } else { digest(&encode_xattrs(xattrs)) }
}

/// Encodes extended attributes. Each attribute consists of the length of its name (u16), the name,
/// the length of its value (u32) and the value.
pub(crate) fn encode_xattrs(xattrs: &Xattrs) -> Vec<u8> {
    let mut all = Vec::new();
    for (name, value) in xattrs {
        all.extend_from_slice(&u16::try_from(name.len()).unwrap_or(0).to_le_bytes());
        all.extend_from_slice(name);
        all.extend_from_slice(&u32::try_from(value.len()).unwrap_or(0).to_le_bytes());
        all.extend_from_slice(value);
    }
    all
}

/// Decodes the output of [`encode_xattrs`]. Returns `None` if the bytes are malformed.
pub(super) fn decode_xattrs(mut bytes: &[u8]) -> Option<Xattrs> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let (len, rest) = bytes.split_first_chunk::<2>()?;
        let (name, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*len)))?;
        let (len, rest) = rest.split_first_chunk::<4>()?;
        let len = usize::try_from(u32::from_le_bytes(*len)).ok()?;
        let (value, rest) = rest.split_at_checked(len)?;
        all.push((name.to_vec(), value.to_vec()));
        bytes = rest;
    }
    Some(all)
}

/// Returns the digest of each block in region `index` of a file with the given size.
pub(super) fn region_digests(
    file: &dyn FileHandle,
    geometry: FileGeometry,
    index: u32,
    size: u64,
) -> io::Result<Vec<Digest>> {
    let (region, mut digests) = (geometry.region(index, size), Vec::new());
    if region.is_empty() {
        return Ok(digests);
    }
    let mut block = vec![0u8; usize::try_from(geometry.block_bytes).unwrap_or(0)];
    let mut data = file.next_data(region.start)?;
    for offset in region.clone().step_by(block.len()) {
        let wanted = (region.end - offset).min(geometry.block_bytes);
        if data.is_some_and(|at| at < offset) {
            data = file.next_data(offset)?;
        }
        if wanted == BLOCK_BYTES && data.is_none_or(|at| at >= offset + wanted) {
            digests.push(*ZEROS);
            continue;
        }
        let block = &mut block[..usize::try_from(wanted).unwrap_or(0)];
        let len = file.read_at(block, offset)?;
        block[len..].fill(0);
        digests.push(digest(block));
    }
    Ok(digests)
}

/// Returns the total size of all files in a copy. Returns `None` if `go_on` stopped the count by
/// returning `false`.
pub fn copy_size(places: &mut ReplicatedDirectories, go_on: impl Fn() -> bool) -> Option<u64> {
    let tops: Vec<Location> = places.tops().collect();
    let sizes = tops.into_iter().map(|top| tree_size(places, top, &go_on));
    let bytes = sizes.fold(0, |sum: u64, size| sum.saturating_add(size.bytes));
    go_on().then_some(bytes)
}

/// Returns the size of everything below a directory. If `go_on` returns `false`, the count stops
/// and the result is flagged as partial.
pub fn tree_size(
    places: &mut ReplicatedDirectories,
    top: Location,
    go_on: &impl Fn() -> bool,
) -> CopySize {
    let (mut due, mut size) = (vec![top], CopySize::default());
    while let Some(directory) = due.pop() {
        let listed = places.directory(&directory);
        // Read errors are not reported here, because the resync itself reports them.
        let Ok((entries, dir)) = listed.and_then(|dir| Ok((dir.entries()?, dir))) else {
            size.is_partial = true;
            continue;
        };
        for (name, kind) in entries {
            let place = directory.join(&name);
            match kind {
                _ if places.excludes_as(&place, || kind == InodeKind::Directory) => {}
                _ if !go_on() => return CopySize { is_partial: true, ..size },
                InodeKind::Directory => due.push(place),
                InodeKind::File => {
                    size.files += 1;
                    size.bytes =
                        size.bytes.saturating_add(dir.status(&name).map_or(0, |it| it.size));
                }
                _ => size.files += 1,
            }
        }
    }
    size
}

/// Opens a regular file for reading. Returns `None` if there is no regular file at this location.
pub(crate) fn open_file(
    places: &ReplicatedDirectories,
    file: &Location,
) -> io::Result<Option<(Handle, InodeStatus)>> {
    open_file_at((&**places.root(file.root)?, &file.path))
}

/// Works like [`open_file`], for a path relative to an open directory.
pub(super) fn open_file_at((dir, path): EntryOf<'_>) -> io::Result<Option<(Handle, InodeStatus)>> {
    let Some(file) = found(dir.open(path, OpenFor::Reading))? else { return Ok(None) };
    let status = file.status(ITSELF)?;
    Ok((status.kind == InodeKind::File).then_some((file, status)))
}
