//! Makes the kernel write back its cached data before a mount is removed. A separate process, the
//! collector, does this work.
//!
//! `syncfs` on the mount starts write-back, but it waits for completion only on Linux 6.16 to 6.18.
//! Older kernels treat a page as written once they have copied it to a temporary buffer. Newer
//! kernels do not wait for FUSE write-back at all. In contrast, `close` waits for write-back on
//! every kernel, no matter which process wrote to the file. The collector therefore opens and
//! closes every file that may have been written.
//!
//! An application that keeps writing must get an error, because its data would no longer be stored.
//! That needs care on a mount with the write-back cache. If the kernel has no cached attributes for
//! a file, it requests them before a write. The collector therefore invalidates the attributes of
//! each file, and the session refuses all further requests for attributes, which fails the write.
//!
//! Sources: Linux `fs/fuse/file.c` (`fuse_flush`, `fuse_cache_write_iter`), `fs/fuse/inode.c`
//! (`fuse_fh_to_dentry`), `fs/fs-writeback.c` (`sync_inodes_sb`); docs/internals/kernels.md.

use std::{
    ffi::CString,
    sync::{
        Arc, Weak,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use rustix::io::Errno;

use super::{
    FuseSession, ServedFiles,
    abi::{IN_HEADER_BYTES, RequestHeader, RequestReader, fattr, op},
    device::FuseDevice,
    mount_calls::{CachedFile, MountCall},
    own_process::MountCaller,
};

/// The number of files that the collector has open at a time.
const BATCH_FILES: usize = 128;
/// The maximum number of passes over all files. The limit is needed because a process that uses
/// direct I/O may never stop writing.
const PASSES_MAX: u32 = 8;
/// The pause between two passes. It gives a newly accepted write time to finish.
const PAUSE: Duration = Duration::from_millis(2);

/// The state that the serving thread and the collecting thread share.
#[derive(Debug, Default)]
pub(super) struct CollectionProgress {
    /// The collector's PID as it appears in requests, or 0 before the collector has started.
    collector: AtomicU32,
    /// The number of write requests since the shutdown began.
    writes: AtomicU32,
}

/// The regular files that the kernel knows in a mount. The kernel may have cached data for them.
#[derive(Debug)]
pub(super) struct KnownFiles {
    pub(super) directory: CString,
    pub(super) files: Vec<CachedFile>,
    pub(super) caches_writes: bool,
}

/// Makes the kernel write back its cached data for the files of one mount.
#[derive(Debug)]
pub struct CacheCollector {
    /// A weak reference, because the connection must close when its session ends, even if the
    /// collector is blocked on the connection.
    device: Weak<FuseDevice>,
    files: KnownFiles,
    ending: Arc<CollectionProgress>,
}

impl FuseSession {
    /// Begins the shutdown of a session. From now on, applications may no longer write. Keep
    /// serving requests while [`CacheCollector::collect`] runs on another thread.
    pub fn end_writing(&mut self) -> CacheCollector {
        let ending = Arc::<CollectionProgress>::default();
        self.files.ending = Some(Arc::clone(&ending));
        let device = Arc::downgrade(&self.files.device);
        CacheCollector { device, files: self.known_files(), ending }
    }

    pub(super) fn known_files(&mut self) -> KnownFiles {
        let directory = self.directory.as_os_str().as_encoded_bytes();
        KnownFiles {
            directory: CString::new(directory).unwrap_or_default(),
            files: self.files.tree.begin_flush(),
            caches_writes: self.files.options.caches_writes(),
        }
    }
}

impl CacheCollector {
    /// Writes back all cached data, and returns when every write has received its reply.
    ///
    /// # Errors
    /// Fails if some data could not be written, or if the mount is gone.
    pub fn collect(&self) -> Result<(), Errno> {
        let mut caller = MountCaller::start(None);
        self.ending.collector.store(caller.pid(), Ordering::Release);
        caller.call(&MountCall::OpenMount(self.files.directory.clone()))?;
        if !self.files.caches_writes {
            let written = caller.call(&MountCall::ReopenUnleased(self.files.files.clone()));
            return caller.call(&MountCall::Sync).and(written).map(drop);
        }
        // Stop writes to the files that seem clean before checking them. After a failure, still
        // write back the remaining files.
        let all = &self.files.files;
        let mut failed = self.expire_attributes(all.iter().filter(|file| file.clean_at.is_some()));
        // A write that has just been accepted needs a moment to change its file's time.
        std::thread::sleep(PAUSE);
        let written = caller.call(&MountCall::SelectWritten(all.clone()))?;
        for _ in 0..PASSES_MAX {
            let before = self.ending.writes.load(Ordering::Acquire);
            for batch in written.chunks(BATCH_FILES) {
                failed = failed.and(caller.call(&MountCall::OpenFiles(batch.to_vec())).map(drop));
                // Opening may have refreshed the attributes, so invalidate them afterwards.
                failed = failed.and(self.expire_attributes(batch.iter()));
                caller.call(&MountCall::CloseFiles)?;
            }
            if self.ending.writes.load(Ordering::Acquire) == before {
                break;
            }
            std::thread::sleep(PAUSE);
        }
        caller.call(&MountCall::Sync).and(failed)
    }

    fn expire_attributes<'a>(
        &self,
        files: impl Iterator<Item = &'a CachedFile>,
    ) -> Result<(), Errno> {
        let device = self.device.upgrade().ok_or(Errno::NODEV)?;
        let expire = |file: &CachedFile| match device.expire_attributes(file.number) {
            // The kernel has forgotten the file.
            Err(Errno::NOENT) => Ok(()),
            other => other,
        };
        files.map(expire).fold(Ok(()), Result::and)
    }
}

impl ServedFiles {
    /// Returns whether a request must fail. During the shutdown, a request fails if it could let
    /// the kernel accept more writes.
    pub(super) fn is_too_late(&self, header: &RequestHeader, request: &[u8]) -> bool {
        const TIMES: u32 = fattr::MTIME | fattr::CTIME | fattr::FH | fattr::LOCKOWNER;
        let Some(ending) = &self.ending else { return false };
        match header.opcode {
            op::FORGET | op::BATCH_FORGET | op::INTERRUPT | op::DESTROY => false,
            op::FLUSH | op::RELEASE | op::RELEASEDIR | op::STATFS => false,
            op::READ | op::FSYNC => false,
            op::WRITE => {
                ending.writes.fetch_add(1, Ordering::Release);
                false
            }
            // Allow a request that only reports the times of a written file.
            op::SETATTR => {
                let mut reader =
                    RequestReader::new(request.get(IN_HEADER_BYTES..).unwrap_or_default());
                reader.u32().is_ok_and(|fields| fields & !TIMES != 0)
            }
            _ => header.pid != ending.collector.load(Ordering::Acquire),
        }
    }
}
