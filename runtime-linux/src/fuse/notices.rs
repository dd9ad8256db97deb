//! Sends FUSE notifications, which invalidate the kernel's caches.
//!
//! A separate thread sends them, because the kernel may block the sender until a pending request
//! has received its reply. The thread starts with the first notification and exits with the
//! session.
//!
//! For example, notifications keep the page cache coherent when one application writes with direct
//! I/O while another reads through the cache. The kernel drops the cached pages when a direct write
//! begins. During an asynchronous write (libaio, io_uring), a reader may load the old data into the
//! cache again, and the kernel keeps these stale pages. If the file was recently read through the
//! cache, a notification therefore drops the written range before the writer gets its reply.
//!
//! Sources: Linux `fs/fuse/file.c` (`fuse_direct_IO`), `fs/fuse/inode.c`
//! (`fuse_reverse_inval_inode`), `mm/filemap.c` (`generic_file_direct_write`).

use std::{
    collections::HashSet,
    ops::Range,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, channel},
    },
    time::Duration,
};

use rustix::io::Errno;

use super::{
    ServedFiles,
    abi::ReplyEncoder as _,
    action::FileAction,
    device::{CacheExpiry, FuseDevice},
    holes::HoleSearch,
    mount_calls::MountCall,
    own_process::MountCaller,
    tree::SharedDescriptor,
};

/// An unused, unlinked file of at least this many bytes is truncated, to free its space before the
/// descriptor store closes the file.
const FREED_BYTES_MIN: u64 = 1 << 20;
/// The process that sends the notifications ends if none comes for this long.
const IDLE_LIMIT: Duration = Duration::from_secs(2);

/// A node and a range of its bytes.
pub(super) type InodeRange = (u64, Range<u64>);

/// One task for the thread.
#[derive(Debug)]
pub(super) enum Notice {
    /// Drops stale bytes from the page cache, then replies to the write that replaced them.
    AnswerWrite { unique: u64, written: u32, stale: InodeRange },
    /// Drops the bytes that a failed call may have changed, then replies with its error.
    AnswerFailure { unique: u64, error: Errno, stale: InodeRange },
    /// Drops a hole from the page cache, then replies with the result of the search.
    AnswerSeek { unique: u64, search: HoleSearch },
    /// A write of these bytes has failed, so neither server has them. Drops them from the page
    /// cache.
    Refused { stale: InodeRange },
    /// Another process has changed this node in the backing directory.
    Outdated { node: u64 },
    /// Another process has changed what this name leads to.
    OutdatedName { parent: u64, name: Box<[u8]>, stays: bool },
    /// The file's allocated size differs from what the kernel has cached.
    Grown { node: u64 },
    /// Frees the space of a file that is no longer used. The descriptor store may still have it
    /// open.
    Free { file: SharedDescriptor },
}

/// Passes notices to the thread, and starts the thread when the first notice is sent.
#[derive(Debug)]
pub(super) struct NoticeSender {
    device: Arc<FuseDevice>,
    thread: Option<Sender<Notice>>,
    /// Names have their own thread. Their notices wait for a directory's lock, and its holder may
    /// be waiting for a writer whose reply is a later notice.
    names_thread: Option<Sender<Notice>>,
}

impl NoticeSender {
    pub(super) fn new(device: &Arc<FuseDevice>) -> Self {
        Self { device: Arc::clone(device), thread: None, names_thread: None }
    }

    pub(super) fn send(&mut self, notice: Notice) {
        let slot = match notice {
            Notice::OutdatedName { .. } => &mut self.names_thread,
            _ => &mut self.thread,
        };
        let thread = slot.get_or_insert_with(|| {
            let (sender, notices) = channel();
            let device = Arc::clone(&self.device);
            let name = "havre-notices".to_owned();
            let thread = std::thread::Builder::new()
                .name(name)
                .spawn(move || send_notices(&device, &notices));
            if let Err(error) = thread {
                tracing::error!(%error, "cannot start the thread for FUSE notifications");
            }
            sender
        });
        if let Err(error) = thread.send(notice) {
            // Without the thread, reply anyway. A stale cache is better than a blocked writer.
            answer(&self.device, &error.0);
            *slot = None;
        }
    }
}

fn send_notices(device: &FuseDevice, notices: &Receiver<Notice>) {
    while let Ok(first) = notices.recv() {
        let more = std::iter::from_fn(|| notices.recv_timeout(IDLE_LIMIT).ok());
        let batches = std::iter::once(first).chain(more).flat_map(|it| with_waiting(it, notices));
        send_burst(device, batches);
    }
}

/// Merges repetitions, so that a program that retries a write on a full disk builds no backlog.
fn with_waiting(first: Notice, notices: &Receiver<Notice>) -> Vec<Notice> {
    let (all, mut seen) = (std::iter::once(first).chain(notices.try_iter()), HashSet::new());
    all.filter(|it| !matches!(it, Notice::Refused { stale } if !seen.insert(stale.clone())))
        .collect()
}

fn send_burst(device: &FuseDevice, notices: impl Iterator<Item = Notice>) {
    let (mut caller, start) = (None, || MountCaller::start(Some(device)));
    let mut expire = |expiry| {
        let call = MountCall::Expire(expiry);
        match caller.get_or_insert_with(start).call(&call) {
            Err(Errno::PIPE) => caller.insert(start()).call(&call).map(drop),
            result => result.map(drop),
        }
    };
    for notice in notices {
        let result = match &notice {
            Notice::AnswerWrite { stale: (node, bytes), .. }
            | Notice::AnswerFailure { stale: (node, bytes), .. }
            | Notice::Refused { stale: (node, bytes) } => {
                let (offset, len) = (bytes.start, bytes.end - bytes.start);
                expire(CacheExpiry::Content { node: *node, offset, len })
            }
            Notice::AnswerSeek { unique, search } => {
                let found = search.run(|Range { start: offset, end }| {
                    expire(CacheExpiry::Content { node: search.node, offset, len: end - offset })
                });
                answer_seek(device, *unique, found);
                continue;
            }
            &Notice::Outdated { node } => expire(CacheExpiry::Content { node, offset: 0, len: 0 }),
            &Notice::OutdatedName { parent, ref name, stays } => {
                expire(CacheExpiry::Name { parent, name: name.clone(), stays })
            }
            Notice::Grown { node } => device.expire_attributes(*node),
            Notice::Free { file } => rustix::fs::ftruncate(&**file, 0),
        };
        // The kernel may have forgotten the node by now.
        if let Err(error) = result {
            tracing::trace!(%error, ?notice, "the kernel rejected a notification");
        }
        answer(device, &notice);
    }
}

fn answer(device: &FuseDevice, notice: &Notice) {
    if let Notice::AnswerWrite { unique, written, .. } = notice {
        let mut body = Vec::with_capacity(8);
        body.put32(*written);
        body.put32(0);
        // An error means that the request is no longer waiting, because the mount is being removed.
        let _ = device.reply(*unique, None, &body);
    } else if let Notice::AnswerFailure { unique, error, .. } = notice {
        let _ = device.reply(*unique, Some(*error), &[]);
    } else if let Notice::AnswerSeek { unique, search } = notice {
        answer_seek(device, *unique, search.run(|_| Err(Errno::AGAIN)));
    }
}

fn answer_seek(device: &FuseDevice, unique: u64, found: Result<u64, Errno>) {
    let _ = match found {
        Ok(offset) => device.reply(unique, None, &offset.to_ne_bytes()),
        Err(error) => device.reply(unique, Some(error), &[]),
    };
}

impl ServedFiles {
    /// If the page cache may hold stale data after a direct write, returns the written range.
    pub(super) fn stale_content(&self, action: &FileAction, written: u64) -> Option<InodeRange> {
        match action {
            FileAction::Write { node, offset, direct: true, .. }
                if self.tree.may_be_cached(*node) =>
            {
                (written > 0).then_some((*node, *offset..offset + written))
            }
            _ => None,
        }
    }

    /// Frees the space of an unlinked file that is no longer used. Does not wait for the descriptor
    /// store to close the file.
    pub(super) fn free(&mut self, file: SharedDescriptor) {
        let about = rustix::fs::fstat(&*file).ok().filter(|about| about.st_nlink == 0);
        let bytes = about.map_or(0, |about| u64::try_from(about.st_blocks).unwrap_or(0) * 512);
        // On a nearly full disk, the application's next write may need this space.
        if bytes > 0 && self.room.is_scarce(&*file, 1) && rustix::fs::ftruncate(&*file, 0).is_ok() {
            return;
        }
        if bytes >= FREED_BYTES_MIN {
            self.notices.send(Notice::Free { file });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, num::NonZeroU16, os::fd::AsFd as _, path::Path, thread, time::Instant};

    use havre_core::config::module::WriteMode;
    use havre_harness::need;
    use rustix::event::{PollFd, PollFlags};

    use super::*;
    use crate::{
        fuse::{self, FuseSession, MountOptions, PassThrough, abi::ROOT, device::Received},
        storage::volume::testkit::until,
    };

    /// The kernel's shortest timeout, which is also the interval between its checks.
    const TIMEOUT_S: NonZeroU16 = NonZeroU16::new(15).expect("it is not zero");

    /// Mounts a directory, and returns an open file and its node. A request waits to read the file.
    fn with_locked_page(directory: &Path) -> (FuseSession, fs::File, u64) {
        let path = directory.join("file");
        fs::write(&path, "content").expect("write");
        let options = MountOptions::new(0, WriteMode::Back);
        let options = MountOptions { request_timeout_s: Some(TIMEOUT_S), ..options };
        let mut session = FuseSession::mount(directory, options).expect("mount");
        let opening = thread::spawn(move || fs::File::open(path).expect("open"));
        while !opening.is_finished() {
            session.turn(&mut PassThrough);
        }
        let file = opening.join().expect("the file is open");
        // The read-ahead locks a page until its request is answered, which never happens.
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::WillNeed).expect("fadvise");
        let about = session.files.tree.stat_child(ROOT, b"file").expect("stat");
        let node = session.files.tree.number_of(&about);
        (session, file, node)
    }

    #[test]
    fn a_notification_does_not_wait_for_a_request_that_a_dead_daemon_has_read() {
        need::root();
        let directory = tempfile::tempdir().expect("tempdir");
        let (session, _file, node) = with_locked_page(directory.path());
        let (device, mut buffer) = (&session.files.device, vec![0; 2 << 20]);
        until("the request", || matches!(device.receive(&mut buffer), Ok(Received::Request(_))));
        let [connection, _namespace] = device.for_notifications().expect("descriptors");
        drop(session);
        let sent = CacheExpiry::Content { node, offset: 0, len: 0 }.send(connection.as_fd());
        // If the request timeout had ended the wait, the connection would report an error.
        let polled = &mut [PollFd::new(&connection, PollFlags::OUT)];
        rustix::event::poll(polled, None).expect("poll");
        fuse::unmount(directory.path()).expect("unmount");
        assert_eq!((sent, polled[0].revents()), (Ok(()), PollFlags::OUT));
    }

    #[test]
    fn a_notification_that_outlives_its_daemon_does_not_hold_the_mount_for_good() {
        need::root();
        need::that(Path::new("/proc/sys/fs/fuse/max_request_timeout").exists(), "Linux 6.15");
        let directory = tempfile::tempdir().expect("tempdir");
        let (mut session, _file, node) = with_locked_page(directory.path());
        session.files.notices.send(Notice::Outdated { node });
        let device = Arc::downgrade(&session.files.device);
        drop(session);

        let end = Instant::now() + Duration::from_secs(u64::from(TIMEOUT_S.get()) * 4);
        let is_sending = || device.strong_count() > 0;
        thread::sleep(Duration::from_secs(1));
        let was_blocked = is_sending();
        while is_sending() && Instant::now() < end {
            thread::sleep(Duration::from_millis(100));
        }
        let stays_blocked = is_sending();
        fuse::unmount(directory.path()).expect("unmount");
        until("the end of the sender", || !is_sending());
        assert_eq!((was_blocked, stays_blocked), (true, false));
    }
}
