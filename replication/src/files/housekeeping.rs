//! Opens the *housekeeping folder*, which holds Havre's own files in a replicated directory.
//!
//! While the module is stopped, the directory's owner can rename the folder or put something else
//! in its place, and `chown -R` can give the folder away. The folder is therefore used only through
//! a handle, and only if it is *private*: it belongs to Havre's user, and nobody else may enter it.
//!
//! Source: docs/adr/0028-housekeeping-folder.md

use std::io::{self, ErrorKind};

use havre_core::replication::record::RenameMode;

use super::{exclusions::HOUSEKEEPING, labels::LINE_BYTES};
use crate::{
    frozen::{folder, restore},
    fs::{
        ACCESS_ACL, DEFAULT_ACL, FileHandle, Handle, ITSELF, InodeKind, NewEntry, OpenFor, found,
    },
};

/// The name of the label in the folder.
pub const LABEL: &[u8] = b"label";
/// The name of the file that shows whether the disk works.
pub const PROBE: &[u8] = b"probe";
/// The regular files that Havre keeps in the folder. Its other lasting entries are folders.
const FILES: [&[u8]; 4] = [LABEL, PROBE, restore::UNFINISHED, restore::FINISHED];
const DISPLACED: &str = ".havre.displaced-";
/// The label and the marks of a restore begin with these bytes, which identify a renamed folder.
pub const SIGNATURE: &[u8] = b"havre-";
/// The mode of a folder whose entries are being taken back. Nobody else can use the folder, but it
/// does not count as private, so the work is repeated after a crash.
const RECLAIMING_MODE: u16 = 0o720;

/// Opens the housekeeping folder of `directory`. A folder that is not private counts as not found.
pub fn open(directory: &dyn FileHandle) -> io::Result<Handle> {
    open_private(directory, HOUSEKEEPING)
}

/// Opens the housekeeping folder of `directory`, after recovering or durably creating it.
pub fn ensure(directory: &dyn FileHandle) -> io::Result<Handle> {
    if let Some(folder) = found(open(directory))? {
        return Ok(folder);
    }
    recover(directory)?;
    let folder = ensure_private(directory, HOUSEKEEPING)?;
    directory.sync().map(|()| folder)
}

/// Undoes a rename, a replacement or a change of owner of the housekeeping folder.
pub fn recover(directory: &dyn FileHandle) -> io::Result<()> {
    if found(open(directory))?.is_some_and(|folder| signed_at(&*folder).is_some()) {
        return Ok(());
    }
    if let Some(name) = renamed_folder(directory)? {
        move_back(directory, directory, &name)?;
    }
    match found(directory.open(HOUSEKEEPING, OpenFor::Entries))? {
        Some(folder) if is_private(&*folder)? => Ok(()),
        Some(folder) => reclaim(&*folder),
        None => displace(directory, HOUSEKEEPING),
    }
}

/// Makes the entry `name` of `parent` the housekeeping folder of `directory` again. Call
/// [`recover`] afterwards, because the folder may not be private.
pub fn move_back(
    directory: &dyn FileHandle,
    parent: &dyn FileHandle,
    name: &[u8],
) -> io::Result<()> {
    displace(directory, HOUSEKEEPING)?;
    parent.rename(name, (directory, HOUSEKEEPING), RenameMode::NoReplace)?;
    directory.sync()
}

/// Opens a folder. A folder that is not private counts as not found.
pub fn open_private(parent: &dyn FileHandle, name: &[u8]) -> io::Result<Handle> {
    let folder = parent.open(name, OpenFor::Entries)?;
    if is_private(&*folder)? {
        return Ok(folder);
    }
    let text = format!("another user has replaced the folder {}", name.escape_ascii());
    Err(io::Error::new(ErrorKind::NotFound, text))
}

/// Works like [`open_private`], but creates the folder if it is missing.
pub fn ensure_private(parent: &dyn FileHandle, name: &[u8]) -> io::Result<Handle> {
    match parent.make(name, NewEntry::Directory) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => open_private(parent, name),
    }
}

fn is_private(folder: &dyn FileHandle) -> io::Result<bool> {
    let attributes = folder.status(ITSELF)?.attributes;
    Ok(attributes.uid == folder.own_user() && attributes.mode & 0o077 == 0)
}

fn is_signed(folder: &dyn FileHandle, name: &[u8]) -> bool {
    let mut head = [0; SIGNATURE.len()];
    folder.status(name).is_ok_and(|it| it.kind == InodeKind::File)
        && folder.open(name, OpenFor::Reading).and_then(|it| it.read_at(&mut head, 0)).is_ok()
        && head == SIGNATURE
}

/// Returns the second in which Havre last wrote a label or a mark into `folder`, if it ever has.
fn signed_at(folder: &dyn FileHandle) -> Option<i64> {
    let names = [LABEL, restore::UNFINISHED, restore::FINISHED].into_iter();
    let signed = names.filter(|name| is_signed(folder, name));
    signed.filter_map(|name| Some(folder.status(name).ok()?.attributes.modified.seconds)).max()
}

/// Returns the present name of a housekeeping folder that was renamed. Only the top level is
/// searched, because moving a folder to another parent needs write access to the folder itself.
fn renamed_folder(directory: &dyn FileHandle) -> io::Result<Option<Vec<u8>>> {
    let is_in_place = found(open(directory))?.is_some();
    let rank = |name: &[u8]| {
        let folder = directory.open(name, OpenFor::Entries).ok()?;
        let is_private = is_private(&*folder).ok()?;
        // A folder that was also given away is the last resort, and needs a whole label.
        let has_label = || folder.status(LABEL).is_ok_and(|it| it.size == LINE_BYTES as u64);
        let is_candidate = is_private || !is_in_place && has_label();
        Some((is_private, name == HOUSEKEEPING, signed_at(&*folder).filter(|_| is_candidate)?))
    };
    let folders = directory.entries()?.into_iter().filter(|it| it.1 == InodeKind::Directory);
    let ranked = folders.filter_map(|(name, _)| Some((rank(&name)?, name)));
    Ok(ranked.max().map(|(_, name)| name).filter(|name| name != HOUSEKEEPING))
}

/// Renames whatever has a name that Havre needs. It is kept, because it may hold the application's
/// data.
fn displace(directory: &dyn FileHandle, name: &[u8]) -> io::Result<()> {
    let Some(status) = found(directory.status(name))? else { return Ok(()) };
    let aside = format!("{DISPLACED}{}", status.identity.inode);
    directory.rename(name, (directory, aside.as_bytes()), RenameMode::NoReplace)
}

/// Makes a folder private again, and removes the entries that could lead to other files.
fn reclaim(own: &dyn FileHandle) -> io::Result<()> {
    let take = |name: &[u8], mode| {
        own.set_mode(name, mode)?;
        own.set_owner(name, Some(own.own_user()), None)?;
        own.remove_xattr(name, ACCESS_ACL)?;
        // The former owner may have changed the mode in between.
        own.set_mode(name, mode)
    };
    take(ITSELF, RECLAIMING_MODE)?;
    own.remove_xattr(ITSELF, DEFAULT_ACL)?;
    for (name, _) in own.entries()? {
        let status = own.status(&name)?;
        match status.kind {
            InodeKind::Directory => take(&name, 0o700)?,
            InodeKind::File if !status.is_linked() || is_signed(own, &name) => take(&name, 0o600)?,
            _ => own.unlink(&name)?,
        }
        let has_wrong_kind = (status.kind == InodeKind::File) != FILES.contains(&&name[..]);
        if has_wrong_kind && !name.starts_with(DISPLACED.as_bytes()) {
            displace(own, &name)?;
        }
    }
    // Whatever has changed the folder has probably changed the frozen copy too.
    if let Some(frozen) = found(own.open(folder::FROZEN, OpenFor::Entries))? {
        folder::unseal(&*frozen)?;
    }
    own.set_mode(ITSELF, 0o700)?;
    own.sync()
}
