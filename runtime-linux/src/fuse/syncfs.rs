//! Turns `sync` and `syncfs` into barriers, so that they return only when all earlier writes are
//! safe.
//!
//! The kernel's SYNCFS request can overtake writes that are still in the page cache. The request is
//! therefore held while another thread makes the kernel write back the cached data. This step is
//! called a collection. After the collection, the request is submitted as a barrier.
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

/// The access time that a collection pretends to set on each file. Before the kernel sends a
/// request to set a time, it writes back the file's cached data. The session refuses the request
/// with [`FLUSHED`], so the file's time stays unchanged. The time is a constant so that a restarted
/// daemon recognises the request too.
const FLUSH_TIME: FileTime = FileTime { seconds: 0x4861, nanoseconds: 0x0076_7265 };
const FLUSHED: Errno = Errno::CANCELED;

/// The `syncfs` requests of one mount that have not yet been submitted as barriers.
#[derive(Debug, Default)]
pub(super) struct PendingSyncs {
    /// Requests that arrived after the current collection began, and must wait for the next one.
    waiting: Vec<RequestHeader>,
    collection: Option<Arc<Collection>>,
}

#[derive(Debug)]
struct Collection {
    requests: Vec<RequestHeader>,
    result: OnceLock<Result<(), Errno>>,
}

impl FuseSession {
    /// Handles a `syncfs` request, or a flush request from a collection. Returns `false` for any
    /// other request.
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

    /// Submits the requests whose collection has finished, and starts the next collection. Returns
    /// the number of requests that were submitted.
    pub(super) fn advance_syncs(&mut self, interceptor: &mut impl Interceptor) -> u32 {
        let mut handled = 0;
        if let Some(ended) = self.syncs.collection.take_if(|it| it.result.get().is_some())
            && ended.result.get() == Some(&Ok(()))
        {
            self.settle_times(interceptor);
            for header in &ended.requests {
                // The body of the request is only padding.
                self.change(
                    *header,
                    bytes::BytesMut::zeroed(header.len as usize).into(),
                    interceptor,
                );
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
            // After a failure, still write back the remaining files.
            files.numbers.iter().map(flush).fold(Ok(()), Result::and)?;
            let _ = self.result.set(Ok(()));
            // Wake the serving thread so that it sees the result. A STATFS request does that
            // reliably, because it is never answered from a cache.
            let _ = rustix::fs::fstatfs(&mount);
            Ok(())
        });
        if let Err(error) = collected
            && self.result.get().is_none()
            && let Some(device) = device.upgrade()
        {
            tracing::warn!(%error, "sync cannot write the cached data of a replicated directory");
            self.fail(&device, error);
            // Wake the serving thread for the requests that have arrived in the meantime.
            let _ = own_process::run(&[], || files.open_mount().map(drop));
        }
    }

    fn fail(&self, device: &FuseDevice, error: Errno) {
        // Never reply with `ENOSYS`, because the kernel would stop sending SYNCFS.
        let error = if error == Errno::NOSYS { Errno::IO } else { error };
        let _ = self.result.set(Err(error));
        for request in &self.requests {
            // This fails if the mount is gone, in which case no reply is needed.
            let _ = device.reply(request.unique, Some(error), &[]);
        }
    }
}

/// Makes the kernel write back its cached data for one file, and waits until it has finished.
///
/// With the write-back cache, this function tries to set [`FLUSH_TIME`]. Opening and closing the
/// file would also work, but each open would trigger a virus scanner and break file leases. Without
/// the write-back cache, the function does open and close the file. In that mode only mapped pages
/// can be dirty, and only a close writes them back.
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
