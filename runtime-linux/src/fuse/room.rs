//! Makes applications obey disk quotas, and keeps them out of the space that the file system
//! reserves for root. This needs extra work because the daemon writes their data as root.
//!
//! Quotas apply to every thread without `CAP_SYS_RESOURCE`, so the thread that serves a mount drops
//! that capability. The reserved space needs another measure, because root can use it without any
//! capability. When free space is low, each write is made with the user ID of the file's owner.
//!
//! Sources: capabilities(7), credentials(7), `mke2fs -m`; Linux `fs/ext4/balloc.c`
//! (`ext4_has_free_clusters`), `fs/quota/dquot.c` (`ignore_hardlimit`).

use std::{
    os::fd::AsFd,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    process::Uid,
    thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities, set_thread_res_uid},
};

/// If ordinary users have fewer free bytes than this, writes are made as the owner of the file.
const SCARCE_BYTES: u64 = 64 << 20;
/// An older figure of the free space is not trusted, because other programs use the disk too.
const AGE_MAX: Duration = Duration::from_millis(50);

/// Tracks how many bytes may be written before the free space is checked again. Quotas apply to
/// this thread for as long as this value exists.
#[derive(Debug)]
pub(super) struct SpaceWatch {
    unobserved_bytes: u64,
    observed: Instant,
}

impl Drop for SpaceWatch {
    fn drop(&mut self) {
        obey_quotas(false);
    }
}

impl SpaceWatch {
    pub(super) fn new() -> Self {
        obey_quotas(true);
        Self { unobserved_bytes: 0, observed: Instant::now() }
    }

    /// Returns whether the free space for ordinary users is low after `bytes` more are written.
    pub(super) fn is_scarce(&mut self, backing: impl AsFd, bytes: u64) -> bool {
        if let Some(left) = self.unobserved_bytes.checked_sub(bytes)
            && self.observed.elapsed() < AGE_MAX
        {
            self.unobserved_bytes = left;
            return false;
        }
        self.observed = Instant::now();
        let Some(free) = free_bytes(backing) else { return false };
        // Check again after only a quarter of the spare space is used, because other processes
        // write to the same disk.
        self.unobserved_bytes = free.saturating_sub(SCARCE_BYTES) / 4;
        free < SCARCE_BYTES.saturating_add(bytes)
    }

    /// Returns whether no free space is left for ordinary users.
    pub(super) fn is_used_up(&mut self, backing: impl AsFd) -> bool {
        self.is_scarce(&backing, 1) && free_bytes(backing) == Some(0)
    }
}

fn free_bytes(backing: impl AsFd) -> Option<u64> {
    let about = rustix::fs::fstatvfs(backing).ok()?;
    Some(about.f_bavail.saturating_mul(about.f_frsize))
}

/// Calls `act` with the user ID of the file's owner, so that `act` cannot use the space reserved
/// for root.
pub(super) fn as_owner<T>(file: impl AsFd, act: impl FnOnce() -> T) -> Result<T, Errno> {
    let owner = Uid::from_raw(rustix::fs::fstat(file)?.st_uid);
    if owner.is_root() || !rustix::process::geteuid().is_root() {
        return Ok(act());
    }
    // Only this thread changes its user ID. The change clears the thread's effective capabilities,
    // and changing back enables all permitted capabilities. So save the current set, and restore it
    // afterwards.
    let before = capabilities(None)?;
    set_thread_res_uid(None, owner, None)?;
    // Without `CAP_FSETID`, a write would clear the set-id bits here but not on the peer.
    let effective = before.effective & CapabilitySet::FSETID;
    let done = set_capabilities(None, CapabilitySets { effective, ..before }).map(|()| act());
    set_thread_res_uid(None, Uid::ROOT, None).expect("root is still its real user id");
    set_capabilities(None, before).expect("they are still permitted");
    done
}

/// Sets whether users' quotas apply to this thread's writes.
fn obey_quotas(obey: bool) {
    // Errors are harmless. If a thread may not change its capabilities, it has none that affect
    // quotas.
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
    fn free_space_is_not_checked_on_every_write() {
        let dir = tempfile::tempdir().expect("tempdir");
        let backing = File::open(dir.path()).expect("open");
        let free = free_bytes(&backing).expect("statvfs");
        let mut room = SpaceWatch::new();
        assert_eq!(room.is_scarce(&backing, 1), free < SCARCE_BYTES + 1);
        (room.unobserved_bytes, room.observed) = (10, Instant::now() + Duration::from_hours(1));
        assert!(!room.is_scarce(&backing, 7));
        assert_eq!(room.unobserved_bytes, 3);
        room.observed = Instant::now() - AGE_MAX;
        room.is_scarce(&backing, 1);
        assert_ne!(room.unobserved_bytes, 2, "an old figure is renewed");
        assert!(room.is_scarce(&backing, u64::MAX), "more than any disk has");
    }

    #[test]
    fn the_owners_user_id_applies_only_during_the_call() {
        need::root();
        let dir = tempfile::tempdir().expect("tempdir");
        let file = File::create(dir.path().join("f")).expect("create");
        std::os::unix::fs::fchown(&file, Some(1234), None).expect("chown");
        let rights = || {
            let sets = capabilities(None).expect("own capabilities");
            (rustix::process::geteuid().as_raw(), sets.effective == CapabilitySet::FSETID)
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
