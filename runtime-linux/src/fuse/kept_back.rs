//! Collects, before a mount ends, the bytes that applications have written and that the kernel
//! still keeps in its cache.
//!
//! Calling `syncfs` on the mount starts the writing but waits for it only on Linux 6.16 to 6.18:
//! older kernels copy the bytes and count the copy as written, newer ones leave FUSE out. Closing a
//! file waits on every kernel, whoever wrote to the file. So each file that the kernel knows is
//! opened by its number and closed, which costs microseconds if nothing of it is cached.
//!
//! A process that goes on writing must not be told that its bytes were written when nobody will
//! take them. The kernel asks for a file's attributes before a write if it has none. So the
//! attributes are made to expire file by file, and from then on a request for them is answered with
//! an error.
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

/// Files that are open at once.
const BATCH_FILES: usize = 128;
/// Passes over all files at most: a process that writes past the kernel's cache may never stop.
const PASSES_MAX: u32 = 8;
/// Between two passes: a write may have been let in just before, and not be done.
const PAUSE: Duration = Duration::from_millis(2);

/// What the serving thread and the collecting process tell each other.
#[derive(Debug, Default)]
pub(super) struct CollectionProgress {
    /// Id of the collecting process, as requests name it; 0 before it has begun.
    collector: AtomicU32,
    /// Writes that came after writing had ended.
    writes: AtomicU32,
}

/// The regular files of a mount that the kernel knows, and so may have cached.
#[derive(Debug)]
pub(super) struct KnownFiles {
    directory: CString,
    /// Number and generation of each file.
    pub(super) numbers: Vec<(u64, u32)>,
}

/// Makes the kernel hand over what it has cached of the files of one mount.
#[derive(Debug)]
pub struct CacheCollector {
    /// Weak: the connection must end with its session, even if the collector waits for it.
    device: Weak<FuseDevice>,
    files: KnownFiles,
    ending: Arc<CollectionProgress>,
}

impl FuseSession {
    /// Begins the end of a session: no application may write any more. Go on serving while
    /// [`CacheCollector::collect`] runs in another thread.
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
    /// Returns when everything was handed over and answered.
    ///
    /// # Errors
    /// If some of it could not be written, or the mount is gone.
    pub fn collect(&self) -> Result<(), Errno> {
        // The collecting process must not have the device, or the connection would outlive a killed
        // daemon. So this thread makes the attributes expire for it.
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
        // After a failure the other files are still handed over.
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
                // Opening may have refreshed the attributes, so they expire afterwards.
                failed = failed.and(expire(batch));
                for file in open.into_iter().flatten() {
                    // Seeking to the end waits for a write that is under way.
                    let _ = rustix::fs::seek(&file, SeekFrom::End(0));
                }
            }
            if self.ending.writes.load(Ordering::Acquire) == before {
                break;
            }
            std::thread::sleep(PAUSE);
        }
        // Reports each write that failed since the directory was opened.
        rustix::fs::syncfs(&mount).and(failed)
    }
}

impl ServedFiles {
    /// Whether a request comes after writing has ended, and would let the kernel take more.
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
            // The kernel reports the times of what was written.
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
    /// Opens the top of the mount; `ENODEV` if somebody has unmounted it.
    pub(super) fn open_mount(&self) -> Result<OwnedFd, Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mount = rustix::fs::open(&*self.directory, flags, Mode::empty())?;
        let is_mounted = rustix::fs::fstatfs(&mount)?.f_type == libc::FUSE_SUPER_MAGIC;
        is_mounted.then_some(mount).ok_or(Errno::NODEV)
    }

    /// Opens a file by its number and generation; `None` if it no longer exists.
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
        // SAFETY: the handle has the layout that the kernel reads, with as many bytes as it says,
        // and outlives the call.
        let file = unsafe { libc::open_by_handle_at(mount, (&raw mut handle).cast(), flags) };
        if file >= 0 {
            // SAFETY: the kernel has just made the descriptor, and nobody else has it.
            return Ok(Some(unsafe { OwnedFd::from_raw_fd(file) }));
        }
        match Errno::from_io_error(&std::io::Error::last_os_error()) {
            Some(Errno::STALE) => Ok(None),
            other => Err(other.unwrap_or(Errno::IO)),
        }
    }
}
