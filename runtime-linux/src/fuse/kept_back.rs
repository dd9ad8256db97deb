//! Makes the kernel write back its cached data before a mount is removed. A separate process, the
//! collector, does this work.
//!
//! `syncfs` on the mount starts write-back, but it waits for completion only on Linux 6.16 to 6.18.
//! Older kernels treat a page as written once they have copied it to a temporary buffer. Newer
//! kernels do not wait for FUSE write-back at all. In contrast, `close` waits for write-back on
//! every kernel, no matter which process wrote to the file. The collector therefore opens and
//! closes every file that the kernel knows. It opens the files by node number (FUSE inode number).
//! A file with no cached data takes only microseconds.
//!
//! An application that keeps writing must get an error, because its data would no longer be stored.
//! If the kernel has no cached attributes for a file, it requests them before a write. The
//! collector therefore invalidates the attributes of each file, and the session refuses all further
//! requests for attributes. That refusal makes the write fail.
//!
//! Sources: Linux `fs/fuse/file.c` (`fuse_flush`, `fuse_cache_write_iter`), `fs/fuse/inode.c`
//! (`fuse_fh_to_dentry`), `fs/fs-writeback.c` (`sync_inodes_sb`); docs/internals/kernels.md.

use std::{
    ffi::CString,
    os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd},
    sync::{
        Arc, Weak,
        atomic::{AtomicU32, Ordering},
        mpsc::sync_channel,
    },
    time::Duration,
};

use rustix::{
    fs::{Mode, OFlags, SeekFrom},
    io::Errno,
};

use super::{
    FuseSession, ServedFiles,
    abi::{IN_HEADER_BYTES, RequestHeader, RequestReader, fattr, op},
    device::FuseDevice,
    own_process,
    tree::REGULAR,
};

/// The number of files that the collector has open at a time.
const BATCH_FILES: usize = 128;
/// The maximum number of passes over all files. The limit is needed because a process that uses
/// direct I/O may never stop writing.
const PASSES_MAX: u32 = 8;
/// The pause between two passes. It gives a newly accepted write time to finish.
const PAUSE: Duration = Duration::from_millis(2);

/// The state that the serving thread and the collector process share.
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
    directory: CString,
    /// The node number and generation of each file.
    pub(super) numbers: Vec<(u64, u32)>,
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

    pub(super) fn known_files(&self) -> KnownFiles {
        let tree = &self.files.tree;
        let regular = |(number, _): &(u64, u32)| tree.kind(*number) == Ok(REGULAR);
        let directory = self.directory.as_os_str().as_encoded_bytes();
        KnownFiles {
            directory: CString::new(directory).unwrap_or_default(),
            numbers: tree.known().filter(regular).collect(),
        }
    }
}

impl CacheCollector {
    /// Writes back all cached data, and returns when every write has received its reply.
    ///
    /// # Errors
    /// Fails if some data could not be written, or if the mount is gone.
    pub fn collect(&self) -> Result<(), Errno> {
        // The collector process must not hold `/dev/fuse`, because the connection would then
        // outlive a killed daemon. This thread therefore invalidates attributes on the collector's
        // behalf.
        let (ask, asked) = sync_channel::<&[(u64, u32)]>(1);
        let (answer, answers) = sync_channel(1);
        std::thread::scope(|threads| {
            let collector = std::thread::Builder::new().spawn_scoped(threads, move || {
                own_process::run(&[], || {
                    self.collect_all(|files| {
                        ask.send(files).ok().and_then(|()| answers.recv().ok()).ok_or(Errno::IO)?
                    })
                })
            });
            for files in asked {
                let _ = answer.send(self.expire_attributes(files));
            }
            collector.map_err(|_| Errno::AGAIN)?.join().unwrap_or(Err(Errno::IO))
        })
    }

    fn expire_attributes(&self, files: &[(u64, u32)]) -> Result<(), Errno> {
        let device = self.device.upgrade().ok_or(Errno::NODEV)?;
        let expire = |(number, _): &(u64, u32)| match device.expire_attributes(*number) {
            // The kernel has forgotten the file.
            Err(Errno::NOENT) => Ok(()),
            other => other,
        };
        files.iter().map(expire).fold(Ok(()), Result::and)
    }

    fn collect_all<'a>(
        &'a self,
        expire: impl Fn(&'a [(u64, u32)]) -> Result<(), Errno>,
    ) -> Result<(), Errno> {
        let own = rustix::thread::gettid().as_raw_nonzero().get();
        self.ending.collector.store(own.unsigned_abs(), Ordering::Release);
        let mount = self.files.open_mount()?;
        // After a failure, still write back the remaining files.
        let mut failed = Ok(());
        for _ in 0..PASSES_MAX {
            let before = self.ending.writes.load(Ordering::Acquire);
            for batch in self.files.numbers.chunks(BATCH_FILES) {
                let mut open = [const { None }; BATCH_FILES];
                let flags = OFlags::RDONLY | OFlags::NONBLOCK;
                for (place, file) in open.iter_mut().zip(batch) {
                    let opened = KnownFiles::open(mount.as_fd(), *file, flags);
                    failed = failed.and(opened.map(|file| *place = file));
                }
                // Opening may have refreshed the attributes, so invalidate them afterwards.
                failed = failed.and(expire(batch));
                for file in open.into_iter().flatten() {
                    // Seeking to the end waits for any write that is in progress.
                    let _ = rustix::fs::seek(&file, SeekFrom::End(0));
                }
            }
            if self.ending.writes.load(Ordering::Acquire) == before {
                break;
            }
            std::thread::sleep(PAUSE);
        }
        // `syncfs` reports any write that has failed since the directory was opened.
        rustix::fs::syncfs(&mount).and(failed)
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
            op::RELEASE | op::RELEASEDIR | op::STATFS => false,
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

impl KnownFiles {
    /// Opens the root of the mount. Returns `ENODEV` if it has been unmounted.
    pub(super) fn open_mount(&self) -> Result<OwnedFd, Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mount = rustix::fs::open(&*self.directory, flags, Mode::empty())?;
        let is_mounted = rustix::fs::fstatfs(&mount)?.f_type == libc::FUSE_SUPER_MAGIC;
        is_mounted.then_some(mount).ok_or(Errno::NODEV)
    }

    /// Opens a file by its node number and generation. Returns `None` if the file no longer exists.
    pub(super) fn open(
        mount: BorrowedFd<'_>,
        (number, generation): (u64, u32),
        flags: OFlags,
    ) -> Result<Option<OwnedFd>, Errno> {
        /// `struct file_handle` of a FUSE inode.
        #[repr(C)]
        struct Handle {
            bytes: u32,
            kind: i32,
            number_high: u32,
            number_low: u32,
            generation: u32,
        }
        /// `FILEID_INO64_GEN`.
        const KIND: i32 = 0x81;
        let mut handle = Handle {
            bytes: 12,
            kind: KIND,
            number_high: (number >> 32) as u32,
            number_low: number as u32,
            generation,
        };
        let (mount, flags) = (mount.as_raw_fd(), (flags | OFlags::CLOEXEC).bits().cast_signed());
        // SAFETY: the handle has the layout that the kernel reads, is as long as its `bytes` field
        // says, and outlives the call.
        let file = unsafe { libc::open_by_handle_at(mount, (&raw mut handle).cast(), flags) };
        if file >= 0 {
            // SAFETY: the kernel has just created the descriptor, so nothing else owns it.
            return Ok(Some(unsafe { OwnedFd::from_raw_fd(file) }));
        }
        match Errno::from_io_error(&std::io::Error::last_os_error()) {
            Some(Errno::STALE) => Ok(None),
            other => Err(other.unwrap_or(Errno::IO)),
        }
    }
}
