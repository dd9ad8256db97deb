//! Turns `sync` and `syncfs` into barriers, so that they return only when all earlier writes are
//! safe.
//!
//! The kernel's SYNCFS request can overtake writes that are still in the page cache. The request is
//! therefore held while another thread makes the kernel write back the cached data. This step is
//! called a collection. After the collection, the request is submitted as a barrier.
//!
//! Sources: Linux `fs/fuse/inode.c` (`fuse_sync_fs`), `fs/fuse/dir.c` (`fuse_do_setattr`),
//! `fs/fs-writeback.c` (`sync_inodes_sb`); docs/adr/0021-fuseblk.md.

use std::sync::{Arc, OnceLock, Weak};

use rustix::io::Errno;

use super::{
    FuseSession, Interceptor,
    abi::{IN_HEADER_BYTES, RequestHeader, RequestReader, op},
    device::FuseDevice,
    kept_back::KnownFiles,
    mount_calls::{FLUSH_TIME, FLUSHED, MountCall},
    own_process::MountCaller,
    prepare,
};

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
            self.files.tree.end_flush();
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
        let own = Arc::clone(&collection);
        let thread = std::thread::Builder::new().name("havre-syncfs".to_owned());
        match thread.spawn(move || own.run(files, &device)) {
            Ok(_) => self.syncs.collection = Some(collection),
            Err(_) => collection.fail(&self.files.device, Errno::AGAIN),
        }
    }
}

impl Collection {
    fn run(
        &self,
        KnownFiles { directory, files, caches_writes }: KnownFiles,
        device: &Weak<FuseDevice>,
    ) {
        let (mut caller, open) = (MountCaller::start(None), MountCall::OpenMount(directory));
        let flush = if caches_writes { MountCall::Flush } else { MountCall::Reopen };
        let written =
            caller.call(&open).and_then(|_| caller.call(&MountCall::SelectWritten(files)));
        // Wake the serving thread afterwards, so that it sees the result and any further requests.
        match written.and_then(|written| caller.call(&flush(written))) {
            Ok(_) => {
                let _ = self.result.set(Ok(()));
                let _ = caller.call(&MountCall::Wake);
            }
            Err(error) => {
                tracing::warn!(%error, "sync cannot write back a replicated directory");
                device.upgrade().inspect(|device| self.fail(device, error));
                let _ = MountCaller::start(None).call(&open);
            }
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

fn asks_for_flush(request: &[u8]) -> bool {
    let mut reader = RequestReader::new(request.get(IN_HEADER_BYTES..).unwrap_or_default());
    prepare::read_attributes(&mut reader)
        .is_ok_and(|change| change.accessed == Some(FLUSH_TIME) && change.modified.is_none())
}
