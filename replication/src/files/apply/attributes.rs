//! Applies changes to the mode, owner, times and extended attributes of an entry. Access control
//! lists are stored in extended attributes.

use std::io;

use havre_core::replication::record::ReplicatedChange;

use crate::fs::{ACCESS_ACL, DEFAULT_ACL, EntryOf, ITSELF, set_xattrs};

pub(super) fn set((dir, entry): EntryOf<'_>, change: &ReplicatedChange) -> io::Result<()> {
    match change {
        ReplicatedChange::SetMode { mode, .. } => dir.set_mode(entry, *mode),
        ReplicatedChange::SetOwner { uid, gid, .. } => dir.set_owner(entry, *uid, *gid),
        ReplicatedChange::SetTimes { accessed, modified, .. } => {
            dir.set_times(entry, *accessed, *modified)
        }
        ReplicatedChange::SetXattr { name, value, .. } => dir.set_xattr(entry, name, value),
        ReplicatedChange::RemoveXattr { name, .. } => dir.remove_xattr(entry, name),
        _ => Ok(()),
    }
}

/// Resets a directory's extended attributes to those of a newly created directory, which has only
/// the access control lists that it inherits. The caller sets the mode afterwards.
pub(super) fn renew((parent, name): EntryOf<'_>) -> io::Result<()> {
    let inherited = parent.xattrs(ITSELF)?.into_iter().filter(|(key, _)| key == DEFAULT_ACL);
    let lists =
        |(_, list): (_, Vec<u8>)| [ACCESS_ACL, DEFAULT_ACL].map(|key| (key.to_vec(), list.clone()));
    set_xattrs(parent, name, &inherited.flat_map(lists).collect())
}
