//! Makes `sync` and `syncfs` barriers.
//!
//! The kernel's request can overtake writes that it still has in its cache. So the request waits
//! until another thread has collected those, and only then becomes a barrier.
//!
//! Sources: Linux `fs/fuse/inode.c` (`fuse_sync_fs`), `fs/fuse/dir.c` (`fuse_do_setattr`),
//! `fs/fs-writeback.c` (`sync_inodes_sb`); docs/adr/0021-fuseblk.md.

use std::{
    os::fd::{AsFd as _, BorrowedFd},
    sync::{Arc, OnceLock, Weak},
};

use havre_core::replication::record::FileTime;
use rustix::{
    fs::{AtFlags, OFlags, Timespec, Timestamps, UTIME_OMIT},
    io::Errno,
};

use super::{
    FuseSession, Interceptor,
    abi::{IN_HEADER_BYTES, RequestHeader, RequestReader, op},
    device::FuseDevice,
    kept_back::KnownFiles,
    own_process, prepare,
};

/// An attempt to set this access time makes the kernel write a file's cached data, and is then
/// refused with [`FLUSHED`]. A time identifies the request also for the next daemon.
const FLUSH_TIME: FileTime = FileTime { seconds: 0x4861, nanoseconds: 0x0076_7265 };
const FLUSHED: Errno = Errno::CANCELED;

/// The `syncfs` requests of one mount that are no barriers yet.
#[derive(Debug, Default)]
pub(super) struct PendingSyncs {
    /// They came after the running collection had begun, so they need the next one.
    waiting: Vec<RequestHeader>,
    collection: Option<Arc<Collection>>,
}

#[derive(Debug)]
struct Collection {
    requests: Vec<RequestHeader>,
    result: OnceLock<Result<(), Errno>>,
}

impl FuseSession {
    /// Takes a `syncfs` request, or a request of the collection for one. Returns false for others.
    pub(super) fn take_sync(&mut self, header: &RequestHeader, request: &[u8]) -> bool {
        match header.opcode {
            op::SYNCFS if self.files.ending.is_none() => self.syncs.waiting.push(*header),
            op::SETATTR if asks_for_flush(request) => {
                self.files.answer(header.unique, Err(FLUSHED));
            }
            _ => return false,
        }
        true
    }

    /// Submits the requests whose collection has ended, and begins the next collection. Returns how
    /// many requests it has handled.
    pub(super) fn go_on_syncing(&mut self, interceptor: &mut impl Interceptor) -> u32 {
        let mut handled = 0;
        if let Some(ended) = self.syncs.collection.take_if(|it| it.result.get().is_some())
            && ended.result.get() == Some(&Ok(()))
        {
            self.settle_times(interceptor);
            for header in &ended.requests {
                // The body of the request is only padding.
                self.change(*header, vec![0; header.len as usize], interceptor);
                handled += 1;
            }
        }
        if self.syncs.collection.is_none() && !self.syncs.waiting.is_empty() {
            self.begin_collection();
        }
        handled
    }

    fn begin_collection(&mut self) {
        let requests = std::mem::take(&mut self.syncs.waiting);
        let collection = Arc::new(Collection { requests, result: OnceLock::new() });
        let (files, device) = (self.known_files(), Arc::downgrade(&self.files.device));
        let (own, caches_writes) = (Arc::clone(&collection), self.files.options.caches_writes());
        let thread = std::thread::Builder::new().name("havre-syncfs".to_owned());
        match thread.spawn(move || own.run(&files, caches_writes, &device)) {
            Ok(_) => self.syncs.collection = Some(collection),
            Err(_) => collection.fail(&self.files.device, Errno::AGAIN),
        }
    }
}

impl Collection {
    fn run(&self, files: &KnownFiles, caches_writes: bool, device: &Weak<FuseDevice>) {
        let collected = own_process::run(&[], || {
            let mount = files.open_mount()?;
            let flush = |file: &(u64, u32)| flush(mount.as_fd(), *file, caches_writes);
            // After a failure the other files are still written.
            files.numbers.iter().map(flush).fold(Ok(()), Result::and)?;
            let _ = self.result.set(Ok(()));
            // This request always reaches the serving thread, which then finds the result.
            let _ = rustix::fs::fstatfs(&mount);
            Ok(())
        });
        if let Err(error) = collected
            && self.result.get().is_none()
            && let Some(device) = device.upgrade()
        {
            tracing::warn!(%error, "sync cannot write the cached data of a replicated directory");
            self.fail(&device, error);
            // Wakes the serving thread for the requests that have come since.
            let _ = own_process::run(&[], || files.open_mount().map(drop));
        }
    }

    fn fail(&self, device: &FuseDevice, error: Errno) {
        // After `ENOSYS` the kernel would never ask again.
        let error = if error == Errno::NOSYS { Errno::IO } else { error };
        let _ = self.result.set(Err(error));
        for request in &self.requests {
            // Nobody waits any more if the mount has ended.
            let _ = device.reply(request.unique, Some(error), &[]);
        }
    }
}

/// Returns when the kernel has handed over what it has cached of one file.
///
/// Closing the file does that too, but each open would start a virus scanner and break leases.
/// Without the write-back cache only mapped pages are held back, and only closing writes these.
fn flush(mount: BorrowedFd<'_>, file: (u64, u32), caches_writes: bool) -> Result<(), Errno> {
    let flags = if caches_writes { OFlags::PATH } else { OFlags::RDONLY };
    let Some(file) = KnownFiles::open(mount, file, flags)? else { return Ok(()) };
    if !caches_writes {
        return Ok(());
    }
    let times = Timestamps {
        last_access: Timespec {
            tv_sec: FLUSH_TIME.seconds,
            tv_nsec: FLUSH_TIME.nanoseconds.into(),
        },
        last_modification: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
    };
    match rustix::fs::utimensat(&file, "", &times, AtFlags::EMPTY_PATH) {
        Err(FLUSHED) => Ok(()),
        other => other,
    }
}

fn asks_for_flush(request: &[u8]) -> bool {
    let mut reader = RequestReader::new(request.get(IN_HEADER_BYTES..).unwrap_or_default());
    prepare::read_attributes(&mut reader)
        .is_ok_and(|change| change.accessed == Some(FLUSH_TIME) && change.modified.is_none())
}
