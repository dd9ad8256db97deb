//! Writes large, aligned data to backing files with `O_DIRECT` through `io_uring`, straight from
//! the buffers in which the data arrived. This saves a copy in the page cache on each node.
//!
//! Direct and cached access stay coherent through two rules:
//!
//! - Before a direct write, the kernel writes back the cached pages of its range. Afterwards it
//!   drops them, so every later read sees the new data.
//! - The kernel cannot drop a page that became dirty in between, and a large folio may reach beyond
//!   the range. Nothing is therefore written through the cache while a direct write to the same
//!   file is pending. [`DirectWriter::admit`] waits for that.
//!
//! A write that continues a pending write waits for it. All writes that gather meanwhile go to the
//! disk as one request, so a slow disk gets large requests.
//!
//! Sources: open(2), statx(2); Linux `mm/filemap.c` (`kiocb_invalidate_post_direct_write`);
//! docs/adr/0026-direct-writes.md.

use std::{
    collections::VecDeque,
    fs::{File, TryLockError},
    io,
    ops::Range,
    os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd},
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use havre_replication::fs::{ITSELF, UNCACHED_ALIGNMENT};
use havre_runtime::volume::stream::DIRECT_BYTES_MIN;
use io_uring::{IoUring, opcode, types};
use rustix::{
    fs::{AtFlags, Mode, OFlags, Statx, StatxFlags},
    io::Errno,
};

use super::{error::VolumeError, fs::magic_path};

/// The maximum number of pending writes. With FUSE's largest requests, they hold 8 MiB.
const PENDING_MAX: usize = 32;
/// The largest request to the disk.
const REQUEST_BYTES_MAX: u64 = 4 << 20;
/// After a direct write has failed, all writes use the page cache for this long.
const PAUSE: Duration = Duration::from_mins(10);
/// How long a new data path waits for the writes of the previous one, which are at most 8 MiB.
const LOCK_LIMIT: Duration = Duration::from_secs(5);

/// A write that owns its data.
///
/// # Safety
/// `bytes` must return the same memory for as long as the value exists, even if the value is moved,
/// because the kernel reads that memory in the background.
pub(super) unsafe trait OwnedWrite {
    fn bytes(&self) -> &[u8];
}

/// How a direct write ended. Unless it is `Written`, the caller must repeat the write through the
/// page cache, which also produces the error for the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DirectOutcome {
    Written,
    /// The file system has refused the write, and has changed nothing.
    Refused,
    /// Any part of the data may have been written.
    Failed,
}

/// The permission to queue one write, from [`DirectWriter::admit`].
#[derive(Debug)]
pub(super) struct DirectAdmission {
    inode: InodeKey,
    range: Range<u64>,
    file: Arc<OwnedFd>,
}

/// The device and the inode number of a file.
type InodeKey = (u32, u32, u64);

/// One request to the disk, which consists of adjacent writes to one file.
struct DiskRequest<W> {
    place: DirectAdmission,
    writes: Vec<W>,
    /// The token and the vectors that the kernel has, once the request is submitted.
    submitted: Option<(u64, Vec<libc::iovec>)>,
}

/// The pending direct writes of one data path.
pub(super) struct DirectWriter<W: OwnedWrite> {
    /// `None` if `io_uring` is unavailable. All writes then use the page cache.
    ring: Option<(IoUring, File)>,
    requests: VecDeque<DiskRequest<W>>,
    finished: VecDeque<(W, DirectOutcome)>,
    last_token: u64,
    paused_until: Option<Instant>,
}

impl<W: OwnedWrite> DirectWriter<W> {
    /// Waits until the direct writes of this module's previous data path have ended.
    ///
    /// The writes of a killed daemon outlive it, and could overwrite newer data. The ring therefore
    /// holds a lock on `state_dir`, which the kernel releases after the ring's last write.
    pub(super) fn new(state_dir: &Path) -> Result<Self, VolumeError> {
        let (lock, begun) = (File::open(state_dir), Instant::now());
        let lock = loop {
            match lock.as_ref().map(File::try_lock) {
                Ok(Err(TryLockError::WouldBlock)) if begun.elapsed() > LOCK_LIMIT => {
                    return Err(VolumeError::EarlierWrites);
                }
                Ok(Err(TryLockError::WouldBlock)) => std::thread::sleep(Duration::from_millis(2)),
                Ok(Err(TryLockError::Error(error))) => break Err(error),
                Ok(Ok(())) | Err(_) => break lock,
            }
        };
        let open = || -> io::Result<_> {
            let lock = lock?;
            let ring = IoUring::new(PENDING_MAX as u32).and_then(|ring| {
                ring.submitter().register_files(&[lock.as_raw_fd()]).map(|()| ring)
            });
            // A script that is being forked may share the descriptor, so unlock explicitly.
            Ok((ring.inspect_err(|_| drop(lock.unlock()))?, lock))
        };
        let ring = open().inspect_err(|error| tracing::debug!(%error, "no direct writes")).ok();
        let (requests, finished) = Default::default();
        Ok(Self { ring, requests, finished, last_token: 0, paused_until: None })
    }

    /// Returns whether no write is pending, and every outcome has been taken.
    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty() && self.finished.is_empty()
    }

    /// Returns a descriptor that becomes readable when a write has ended.
    pub(super) fn fd(&self) -> Option<BorrowedFd<'_>> {
        let (ring, _) = self.ring.as_ref().filter(|_| !self.requests.is_empty())?;
        // SAFETY: the descriptor stays open as long as the ring exists, and the result borrows the
        // ring.
        Some(unsafe { BorrowedFd::borrow_raw(ring.as_raw_fd()) })
    }

    /// Decides whether a write is direct, and waits for the pending writes that it must not
    /// overtake. `None` means that the write must use the page cache. In both cases, the caller
    /// must first handle everything that [`finished`](Self::finished) returns.
    pub(super) fn admit(
        &mut self,
        file: BorrowedFd<'_>,
        offset: u64,
        bytes: &[u8],
    ) -> Option<DirectAdmission> {
        let is_aligned = [offset as usize, bytes.len(), bytes.as_ptr().addr()]
            .iter()
            .all(|number| number.is_multiple_of(UNCACHED_ALIGNMENT));
        let is_wanted = is_aligned
            && bytes.len() >= DIRECT_BYTES_MIN
            && self.ring.is_some()
            && self.paused_until.is_none_or(|until| Instant::now() >= until);
        let Some(admission) = is_wanted.then(|| self.place(file, offset, bytes.len())).flatten()
        else {
            self.wait_for_file(file);
            return None;
        };
        let (inode, range) = (admission.inode, &admission.range);
        self.wait_while(|requests| {
            let mut places = requests.iter().map(|request| &request.place);
            requests.iter().map(|request| request.writes.len()).sum::<usize>() >= PENDING_MAX
                || places.any(|other| {
                    other.inode == inode
                        && other.range.start < range.end
                        && range.start < other.range.end
                })
        });
        Some(admission)
    }

    /// Returns `None` unless the file system says that it supports direct writes of whole pages.
    fn place(&self, file: BorrowedFd<'_>, offset: u64, len: usize) -> Option<DirectAdmission> {
        let about = status(file)?;
        let fits = |alignment: u32| UNCACHED_ALIGNMENT.is_multiple_of(alignment as usize);
        if !fits(about.stx_dio_mem_align) || !fits(about.stx_dio_offset_align) {
            return None;
        }
        let (inode, range) = (key(&about), offset..offset.checked_add(len as u64)?);
        let file = match self.requests.iter().find(|request| request.place.inode == inode) {
            Some(request) => Arc::clone(&request.place.file),
            None => Arc::new(open_direct(file).ok()?),
        };
        Some(DirectAdmission { inode, range, file })
    }

    /// Queues an admitted write. The next [`submit`](Self::submit) may start it.
    pub(super) fn queue(&mut self, place: DirectAdmission, write: W) {
        let is_continued = |request: &&mut DiskRequest<W>| {
            request.submitted.is_none()
                && request.place.precedes(&place)
                && place.range.end - request.place.range.start <= REQUEST_BYTES_MAX
        };
        match self.requests.iter_mut().find(is_continued) {
            Some(request) => {
                request.place.range.end = place.range.end;
                request.writes.push(write);
            }
            None => {
                self.requests.push_back(DiskRequest { place, writes: vec![write], submitted: None })
            }
        }
    }

    /// Waits for the pending writes to one file, so that the file can be written through the cache.
    pub(super) fn wait_for_file(&mut self, file: BorrowedFd<'_>) {
        if self.requests.is_empty() {
            return;
        }
        let inode = status(file).as_ref().map(key);
        self.wait_while(|requests| {
            requests.iter().any(|request| inode.is_none_or(|inode| request.place.inode == inode))
        });
    }

    pub(super) fn wait_for_all(&mut self) {
        self.wait_while(|requests| !requests.is_empty());
    }

    /// Returns a write that has ended. If it was not written, no write is pending any more, so the
    /// caller can repeat it through the cache.
    pub(super) fn finished(&mut self) -> Option<(W, DirectOutcome)> {
        self.reap();
        let (write, outcome) = self.finished.pop_front()?;
        if outcome != DirectOutcome::Written {
            self.wait_for_all();
        }
        Some((write, outcome))
    }

    /// Starts the queued requests that continue no pending request.
    pub(super) fn submit(&mut self) {
        self.enter(0);
    }

    fn wait_while(&mut self, must_wait: impl Fn(&VecDeque<DiskRequest<W>>) -> bool) {
        while must_wait(&self.requests) {
            self.enter(1);
            self.reap();
        }
    }

    /// Submits what may start, and waits until `wanted` requests have ended or a signal arrives.
    fn enter(&mut self, wanted: usize) {
        let Some((ring, _)) = &mut self.ring else { return };
        for index in 0..self.requests.len() {
            let request = &self.requests[index];
            let mut earlier = self.requests.iter().take(index);
            if request.submitted.is_some() || earlier.any(|it| it.place.precedes(&request.place)) {
                continue;
            }
            let vectors = Vec::from_iter(request.writes.iter().map(W::bytes).map(|bytes| {
                libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() }
            }));
            self.last_token += 1;
            let file = types::Fd(request.place.file.as_raw_fd());
            let entry = opcode::Writev::new(file, vectors.as_ptr(), vectors.len() as u32)
                .offset(request.place.range.start)
                .build()
                .user_data(self.last_token);
            // SAFETY: the descriptor, the vectors and the data stay in `requests` until the
            // completion has been taken, and `drop` waits for that.
            unsafe { ring.submission().push(&entry) }.expect("the ring holds PENDING_MAX entries");
            self.requests[index].submitted = Some((self.last_token, vectors));
        }
        while wanted > 0 || !ring.submission().is_empty() {
            match ring.submit_and_wait(wanted) {
                Ok(_) if ring.submission().is_empty() => return,
                Ok(_) => {}
                // The kernel is short of memory, or a signal has arrived.
                Err(_) => std::thread::sleep(Duration::from_millis(1)),
            }
        }
    }

    fn reap(&mut self) {
        let Some((ring, _)) = &mut self.ring else { return };
        for entry in ring.completion() {
            let is_it = |request: &DiskRequest<W>| {
                request.submitted.as_ref().is_some_and(|(token, _)| *token == entry.user_data())
            };
            let index = self.requests.iter().position(is_it);
            let request = index.and_then(|index| self.requests.remove(index));
            let DiskRequest { place, writes, .. } = request.expect("only these were submitted");
            let outcome = match entry.result() {
                count if u64::try_from(count) == Ok(place.range.end - place.range.start) => {
                    DirectOutcome::Written
                }
                code if code == -Errno::INVAL.raw_os_error() => DirectOutcome::Refused,
                _ => DirectOutcome::Failed,
            };
            if outcome != DirectOutcome::Written {
                tracing::debug!(result = entry.result(), "a direct write has failed");
                self.paused_until = Some(Instant::now() + PAUSE);
            }
            self.finished.extend(writes.into_iter().map(|write| (write, outcome)));
        }
    }
}

impl<W: OwnedWrite> Drop for DirectWriter<W> {
    fn drop(&mut self) {
        self.wait_for_all();
        if let Some((_, lock)) = &self.ring {
            // The kernel frees a ring in the background, and a failover must not wait for that.
            let _ = lock.unlock();
        }
    }
}

impl DirectAdmission {
    fn precedes(&self, next: &Self) -> bool {
        self.inode == next.inode && self.range.end == next.range.start
    }
}

fn open_direct(file: BorrowedFd<'_>) -> Result<OwnedFd, Errno> {
    // With `NONBLOCK`, a lease on the file makes the call fail instead of wait. The flag is then
    // removed, because `io_uring` would otherwise refuse every write that has to wait.
    let flags = OFlags::WRONLY | OFlags::DIRECT | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = rustix::fs::open(magic_path(file, ITSELF), flags, Mode::empty())?;
    rustix::fs::fcntl_setfl(file.as_fd(), OFlags::DIRECT).map(|()| file)
}

fn status(file: BorrowedFd<'_>) -> Option<Statx> {
    rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::INO | StatxFlags::DIOALIGN).ok()
}

const fn key(about: &Statx) -> InodeKey {
    (about.stx_dev_major, about.stx_dev_minor, about.stx_ino)
}
