//! Takes over a FUSE session from a daemon that has died.

use std::{
    collections::{HashMap, HashSet},
    ffi::OsStr,
    os::{fd::OwnedFd, unix::ffi::OsStrExt as _},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use rustix::{fs::AtFlags, io::Errno};

use super::{
    FuseSession, MountOptions, SessionDescriptors,
    abi::{ROOT, RequestHeader, op},
    arena::{InodeTable, TableRows},
    device::{self, FuseDevice, Received},
    notices::Notice,
    tree::InodeTree,
};

impl FuseSession {
    /// Returns the path of an entry that the kernel may have cached, and that has changed in the
    /// backing directory after `since_ns`. A session with such an entry must not be resumed. The
    /// kernel would write its stale content back, even into a new file with the same inode number.
    ///
    /// # Errors
    /// Fails if the node table cannot be read.
    pub fn stale_entry(
        parts: SessionDescriptors<OwnedFd>,
        since_ns: u64,
    ) -> Result<Option<PathBuf>, Errno> {
        let mut children: HashMap<u64, Vec<_>> = HashMap::new();
        let (_, TableRows { nodes, names, .. }) = InodeTable::load(parts.table)?;
        // The table also keeps nodes that the kernel has forgotten, or has never been told of.
        let cached = nodes.iter().filter(|row| row.lookups > 0).map(|row| row.number);
        let cached: HashSet<u64> = cached.chain([ROOT]).collect();
        for row in names {
            children.entry(row.parent).or_default().push((row.child, row.name));
        }
        // A time in the future shows only that the clock was set back.
        let (since, now) = (Duration::from_nanos(since_ns), || UNIX_EPOCH.elapsed().ok());
        let mut due = vec![(ROOT, PathBuf::from("."))];
        while let Some((node, path)) = due.pop() {
            // The change time of its directory reveals an entry that is gone.
            let about = rustix::fs::statat(&parts.directory, &path, AtFlags::SYMLINK_NOFOLLOW);
            let Ok(about) = about else { continue };
            let changed = Duration::new(about.st_ctime.max(0) as u64, about.st_ctime_nsec as u32);
            if cached.contains(&node) && changed > since && Some(changed) <= now() {
                return Ok(Some(path));
            }
            let entries = children.remove(&node).into_iter().flatten();
            due.extend(entries.map(|(child, name)| (child, path.join(OsStr::from_bytes(&name)))));
        }
        Ok(None)
    }

    /// Takes over the session of the mount over `directory`, after the daemon that served it has
    /// died. Asks the kernel to resend all pending requests.
    ///
    /// `orphans` are the descriptors of unlinked files, as kept by a
    /// [`DescriptorKeeper`](super::DescriptorKeeper).
    ///
    /// # Errors
    /// Fails if the node table cannot be read or the mount is gone.
    pub fn resume(
        directory: &Path,
        parts: SessionDescriptors<OwnedFd>,
        orphans: Vec<(u64, OwnedFd)>,
        options: MountOptions,
    ) -> Result<Self, Errno> {
        let (arena, rows) = InodeTable::load(parts.table)?;
        let options = MountOptions { cache: arena.cache, ..options };
        let mut tree =
            InodeTree::new(options.root, parts.directory, arena, options.descriptors_max)?;
        tree.restore(rows, orphans)?;
        let mut session =
            Self::assemble(directory, FuseDevice::adopt(parts.device)?, tree, options);
        session.files.warnings.extend(device::lacks_syncfs(directory));
        if options.caches_writes() {
            let text = "this mount is from an earlier release, and reports a full disk too late \
                        for some programs; the next switchover replaces it";
            session.files.warnings.push(text.to_owned());
        }
        session.take_interrupts();
        session.files.device.request_resend()?;
        // The kernel may have cached a listing of release 0.3.0, which shows the housekeeping
        // folder.
        session.files.notices.send(Notice::Outdated { node: ROOT });
        Ok(session)
    }

    /// Reads the pending INTERRUPT requests. Some kernels crash if they resend a request while an
    /// INTERRUPT for that request is still unread. This affects Linux 6.9 and newer, unless the
    /// kernel has the fixes of 2026.
    ///
    /// If an ordinary request is read here, it is dropped, because the kernel will resend it. A
    /// FORGET is kept, because the kernel does not resend it.
    fn take_interrupts(&mut self) {
        loop {
            let mut buffer = self.files.take_buffer();
            let read = self.files.device.receive(&mut buffer);
            let header = RequestHeader::parse(&buffer);
            let (Ok(Received::Request(_)), Ok(header)) = (read, header) else {
                return self.files.recycle(buffer);
            };
            match header.opcode {
                op::FORGET | op::BATCH_FORGET => return self.deferred.push_back(buffer),
                op::INTERRUPT => self.files.device.refuse_interrupts(header.unique),
                _ => return self.files.recycle(buffer),
            }
            self.files.recycle(buffer);
        }
    }
}
