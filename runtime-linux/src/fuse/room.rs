//! Room on the disk: makes the reserve that a file system keeps for root, and users' quotas, hold
//! for applications although a process of root writes for them.
//!
//! Quotas bind every thread without `CAP_SYS_RESOURCE`, so the one that serves a mount gives it up.
//! The reserve is open to root whatever its capabilities: when room gets scarce, each write is made
//! with the user id of the file's owner.
//!
//! Sources: capabilities(7), credentials(7), `mke2fs -m`; Linux `fs/ext4/balloc.c`
//! (`ext4_has_free_clusters`), `fs/quota/dquot.c` (`ignore_hardlimit`).

use std::os::fd::AsFd;

use rustix::{
    io::Errno,
    process::Uid,
    thread::{CapabilitySet, capabilities, set_capabilities, set_thread_res_uid},
};

/// Bytes left for ordinary users below which writes are made as the owner of the file.
const SCARCE_BYTES: u64 = 64 << 20;

/// How much may be written before the free space is read again. While such a value exists, quotas
/// bind this thread.
#[derive(Debug)]
pub(super) struct SpaceWatch {
    unobserved_bytes: u64,
}

impl Drop for SpaceWatch {
    fn drop(&mut self) {
        obey_quotas(false);
    }
}

impl SpaceWatch {
    pub(super) fn new() -> Self {
        obey_quotas(true);
        Self { unobserved_bytes: 0 }
    }

    /// Whether little is left for ordinary users when `bytes` more are written.
    pub(super) fn is_scarce(&mut self, beneath: impl AsFd, bytes: u64) -> bool {
        if let Some(left) = self.unobserved_bytes.checked_sub(bytes) {
            self.unobserved_bytes = left;
            return false;
        }
        let Some(free) = free_bytes(beneath) else { return false };
        // Not all of it, because others write to the same disk.
        self.unobserved_bytes = free.saturating_sub(SCARCE_BYTES) / 4;
        free < SCARCE_BYTES.saturating_add(bytes)
    }

    /// Whether nothing is left for ordinary users.
    pub(super) fn is_used_up(&mut self, beneath: impl AsFd) -> bool {
        self.is_scarce(&beneath, 1) && free_bytes(beneath) == Some(0)
    }
}

fn free_bytes(beneath: impl AsFd) -> Option<u64> {
    let about = rustix::fs::fstatvfs(beneath).ok()?;
    Some(about.f_bavail.saturating_mul(about.f_frsize))
}

/// Calls `act` with the user id of this file's owner, who may not use the reserve of root.
pub(super) fn as_owner<T>(file: impl AsFd, act: impl FnOnce() -> T) -> Result<T, Errno> {
    let owner = Uid::from_raw(rustix::fs::fstat(file)?.st_uid);
    if owner.is_root() || !rustix::process::geteuid().is_root() {
        return Ok(act());
    }
    // Only this thread changes its user id. That clears its effective capabilities, and the way
    // back sets all that are permitted.
    let before = capabilities(None)?;
    set_thread_res_uid(None, owner, None)?;
    let done = act();
    set_thread_res_uid(None, Uid::ROOT, None).expect("root is still its real user id");
    set_capabilities(None, before).expect("they are still permitted");
    Ok(done)
}

/// Sets whether users' quotas bind what this thread writes.
fn obey_quotas(obey: bool) {
    // An error does no harm: without the right to change capabilities there are none that matter.
    if let Ok(mut sets) = capabilities(None) {
        let may = sets.permitted.contains(CapabilitySet::SYS_RESOURCE);
        sets.effective.set(CapabilitySet::SYS_RESOURCE, may && !obey);
        let _ = set_capabilities(None, sets);
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use havre_harness::need;

    use super::*;

    #[test]
    fn the_disk_is_looked_at_only_now_and_then() {
        let dir = tempfile::tempdir().expect("tempdir");
        let beneath = File::open(dir.path()).expect("open");
        let free = free_bytes(&beneath).expect("statvfs");
        let mut room = SpaceWatch::new();
        assert_eq!(room.is_scarce(&beneath, 1), free < SCARCE_BYTES + 1);
        room.unobserved_bytes = 10;
        assert!(!room.is_scarce(&beneath, 7));
        assert_eq!(room.unobserved_bytes, 3);
        assert!(room.is_scarce(&beneath, u64::MAX), "more than any disk has");
    }

    #[test]
    fn only_the_call_for_an_owner_has_his_rights() {
        need::root();
        let dir = tempfile::tempdir().expect("tempdir");
        let file = File::create(dir.path().join("f")).expect("create");
        std::os::unix::fs::fchown(&file, Some(1234), None).expect("chown");
        let rights = || {
            let sets = capabilities(None).expect("own capabilities");
            (rustix::process::geteuid().as_raw(), sets.effective.is_empty())
        };
        let resource = || {
            let sets = capabilities(None).expect("own capabilities");
            sets.effective.contains(CapabilitySet::SYS_RESOURCE)
        };
        obey_quotas(true);
        assert!(!resource());
        assert_eq!(as_owner(&file, rights), Ok((1234, true)));
        assert_eq!(rights(), (0, false));
        assert!(!resource(), "quotas still hold");
        obey_quotas(false);
        let permitted = capabilities(None).expect("own capabilities").permitted;
        assert_eq!(resource(), permitted.contains(CapabilitySet::SYS_RESOURCE));
    }
}
