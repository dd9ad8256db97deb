//! Notices to the kernel: what it is told without having asked.
//!
//! A thread of their own sends them, because the kernel may make the sender wait for a request that
//! has yet to be answered. The thread starts with the first notice and ends with the session.
//!
//! An application may write past the kernel's cache while another one reads through it. The kernel
//! drops what its cache has when such a write begins, but when an asynchronous one (libaio,
//! io_uring) ends, it keeps what was read meanwhile, which are the older bytes. They are dropped
//! here before the writer gets its reply. This happens only if somebody has read the file through
//! the cache lately.
//!
//! Sources: Linux `fs/fuse/file.c` (`fuse_direct_IO`), `fs/fuse/inode.c`
//! (`fuse_reverse_inval_inode`), `mm/filemap.c` (`generic_file_direct_write`).

use std::{
    ops::Range,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, channel},
    },
};

use super::{
    ServedFiles, abi::ReplyEncoder as _, action::FileAction, device::FuseDevice, own_process,
    tree::SharedDescriptor,
};

/// Bytes on the disk below which a file without a name is not worth a notice.
const FREED_BYTES_MIN: u64 = 1 << 20;

/// A node and a range of its bytes.
pub(super) type InodeRange = (u64, Range<u64>);

/// One task for the thread.
#[derive(Debug)]
pub(super) enum Notice {
    /// Drops outdated bytes from the kernel's cache, then answers the write that replaced them.
    AnswerWrite { unique: u64, written: u32, stale: InodeRange },
    /// Drops bytes from the kernel's cache that could not be written: no copy has them.
    Refused { stale: InodeRange },
    /// Another process has changed this node beneath the mount.
    Outdated { node: u64 },
    /// Another process has changed what this name leads to.
    OutdatedName { parent: u64, name: Box<[u8]>, stays: bool },
    /// The file takes more or less space on the disk than the kernel was told.
    Grown { node: u64 },
    /// Frees the space of a file that nobody will use again; the holder may still have it open.
    Free { file: SharedDescriptor },
}

/// Hands notices to the thread, which is started when there is one to send.
#[derive(Debug)]
pub(super) struct NoticeSender {
    device: Arc<FuseDevice>,
    thread: Option<Sender<Notice>>,
}

impl NoticeSender {
    pub(super) fn new(device: &Arc<FuseDevice>) -> Self {
        Self { device: Arc::clone(device), thread: None }
    }

    pub(super) fn send(&mut self, notice: Notice) {
        let thread = self.thread.get_or_insert_with(|| {
            let (sender, notices) = channel();
            let device = Arc::clone(&self.device);
            let name = "havre-notices".to_owned();
            let thread =
                std::thread::Builder::new().name(name).spawn(move || tell(&device, &notices));
            if let Err(error) = thread {
                tracing::error!(%error, "no thread for notices to the kernel");
            }
            sender
        });
        if let Err(error) = thread.send(notice) {
            // Without a thread, an answer is worth more than a cache that is up to date.
            answer(&self.device, &error.0);
            self.thread = None;
        }
    }
}

fn tell(device: &FuseDevice, notices: &Receiver<Notice>) {
    for notice in notices {
        let told = match &notice {
            Notice::AnswerWrite { stale: (node, bytes), .. }
            | Notice::Refused { stale: (node, bytes) } => {
                own_process::run(&device.descriptors(), || {
                    device.expire_content(*node, bytes.start, bytes.end - bytes.start)
                })
            }
            // A length of 0 stands for all bytes.
            Notice::Outdated { node } => {
                own_process::run(&device.descriptors(), || device.expire_content(*node, 0, 0))
            }
            Notice::OutdatedName { parent, name, stays } => {
                own_process::run(&device.descriptors(), || {
                    device.expire_name(*parent, name, *stays)
                })
            }
            Notice::Grown { node } => device.expire_attributes(*node),
            Notice::Free { file } => rustix::fs::ftruncate(&**file, 0),
        };
        // The kernel may have forgotten the node by now.
        if let Err(error) = told {
            tracing::trace!(%error, ?notice, "a notice was not taken");
        }
        answer(device, &notice);
    }
}

fn answer(device: &FuseDevice, notice: &Notice) {
    if let Notice::AnswerWrite { unique, written, .. } = notice {
        let mut body = Vec::with_capacity(8);
        body.put32(*written);
        body.put32(0);
        // Nobody waits any more: the mount is going away.
        let _ = device.reply(*unique, None, &body);
    }
}

impl ServedFiles {
    /// The bytes that the kernel's cache may still have though a write past it has replaced them.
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

    /// Frees the space of a file that has no name and no user, without waiting until the holder has
    /// closed it too.
    pub(super) fn free(&mut self, file: SharedDescriptor) {
        let about = rustix::fs::fstat(&*file);
        let frees = |about: rustix::fs::Stat| {
            let bytes = u64::try_from(about.st_blocks).unwrap_or(0) * 512;
            about.st_nlink == 0 && bytes >= FREED_BYTES_MIN
        };
        if about.is_ok_and(frees) {
            self.notices.send(Notice::Free { file });
        }
    }
}
