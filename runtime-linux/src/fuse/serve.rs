//! Handles the FUSE requests that change nothing. They get their reply immediately.

use std::{mem::MaybeUninit, num::NonZeroU16};

use rustix::{
    fs::{OFlags, RawDir, SeekFrom, Statx},
    io::Errno,
};

use super::{
    ServedFiles,
    abi::{
        FOPEN_DIRECT_IO, FOPEN_KEEP_CACHE, FOPEN_PARALLEL_DIRECT_WRITES, IN_HEADER_BYTES, MAJOR,
        MINOR, ReplyEncoder, RequestHeader, RequestReader, init, op,
    },
    attributes::{ENTRY_BYTES, put_absent, put_answer, put_entry, put_statx},
    device,
    tree::REGULAR,
};

/// The largest write request, in bytes. The data is copied four times on its way to the peer, so it
/// should fit in the CPU's L2 cache.
pub(super) const WRITE_BYTES_MAX: u32 = 256 << 10;
/// The maximum number of concurrent background requests: write-back, read-ahead and asynchronous
/// direct I/O.
pub(super) const BACKGROUND_MAX: u16 = 256;
/// `FS_IOC_GETFLAGS`.
const GETFLAGS: u32 = 0x8008_6601;
const DIRENT_BYTES: usize = 24;

impl ServedFiles {
    /// Builds the reply to a request in `self.out`. Returns `None` if no reply is left to send.
    pub(super) fn serve(
        &mut self,
        header: RequestHeader,
        request: &[u8],
    ) -> Option<Result<(), Errno>> {
        self.out.clear();
        let body = request.get(IN_HEADER_BYTES..header.len as usize).unwrap_or_default();
        let mut reader = RequestReader::new(body);
        let reader = &mut reader;
        let node = header.node;
        Some(match header.opcode {
            op::LOOKUP => self.lookup(node, reader),
            op::FORGET => {
                let count = reader.u64().unwrap_or(0);
                self.forget(node, count);
                return None;
            }
            op::BATCH_FORGET => {
                self.forget_batch(reader);
                return None;
            }
            op::INTERRUPT => return None,
            op::GETATTR => self.stat(node).map(|about| {
                put_answer(&mut self.out, &self.tree.as_reported(node, about));
            }),
            op::STATX => self.stat(node).map(|about| {
                put_statx(&mut self.out, &self.tree.as_reported(node, about));
            }),
            op::READLINK => self.read_link(node),
            op::READ => self.read(node, header.unique, reader).transpose()?,
            op::READDIR => self.read_directory(node, reader, false),
            op::READDIRPLUS => self.read_directory(node, reader, true),
            op::STATFS => self.stat_file_system(),
            op::GETXATTR => self.get_xattr(node, reader),
            op::LISTXATTR => self.list_xattr(node, reader),
            op::LSEEK => self.seek(node, header.unique, reader).transpose()?,
            op::IOCTL => self.control(node, reader),
            op::INIT => {
                self.device.refuse_interrupts(header.unique);
                self.init(reader)
            }
            op::DESTROY | op::RELEASE | op::RELEASEDIR => Ok(()),
            // SYNCFS gets here only during shutdown, from the process that writes back the cache.
            // No sync is needed, because the shutdown syncs anyway.
            op::SYNCFS => Ok(()),
            op::OPEN if self.serves_opens => self.open(reader),
            // After one `ENOSYS`, the kernel no longer sends these requests, which saves their
            // round trips.
            op::OPEN | op::OPENDIR | op::FLUSH => Err(Errno::NOSYS),
            // This includes CREATE. The kernel then creates files with MKNOD, which needs no
            // RELEASE.
            _ => Err(Errno::NOSYS),
        })
    }

    fn open(&mut self, reader: &mut RequestReader<'_>) -> Result<(), Errno> {
        let is_direct = OFlags::from_bits_retain(reader.u32()?).contains(OFlags::DIRECT);
        let direct = if is_direct { FOPEN_DIRECT_IO | FOPEN_PARALLEL_DIRECT_WRITES } else { 0 };
        self.out.put64(0);
        self.out.put32(FOPEN_KEEP_CACHE | direct);
        self.out.put32(0);
        Ok(())
    }

    fn lookup(&mut self, parent: u64, reader: &mut RequestReader<'_>) -> Result<(), Errno> {
        let name = reader.name()?;
        // For open_by_handle_at(2), the kernel looks up `.` to get a node by its number, and `..`
        // to get the node's parent.
        if name == b"." || name == b".." {
            let node = if name == b"." { parent } else { self.tree.parent(parent)? };
            let about = self.tree.stat(node)?;
            if self.tree.as_reported(node, about).stx_nlink == 0 {
                return Err(Errno::STALE);
            }
            self.tree.meet(&about)?;
            self.put_entry(node, about);
            return Ok(());
        }
        if self.tree.is_concealed(parent, name) {
            return Err(Errno::ACCESS);
        }
        match self.tree.stat_child(parent, name) {
            Ok(about) => {
                let node = self.tree.learn(parent, name, &about)?;
                self.put_entry(node, about);
                Ok(())
            }
            Err(Errno::NOENT) => {
                put_absent(&mut self.out);
                Ok(())
            }
            Err(error) => {
                if error == Errno::XDEV && !std::mem::replace(&mut self.foreign_warned, true) {
                    self.warnings.push(format!(
                        "{} is another file system or a btrfs subvolume inside the replicated \
                         directory: applications cannot use it there (EXDEV); move it outside",
                        String::from_utf8_lossy(name)
                    ));
                }
                Err(error)
            }
        }
    }

    /// Appends the reply that makes a node known to the kernel.
    pub(super) fn put_entry(&mut self, node: u64, about: Statx) {
        let about = self.tree.as_reported(node, about);
        put_entry(&mut self.out, node, self.tree.generation(node), &about);
    }

    pub(super) fn forget(&mut self, node: u64, count: u64) {
        if let Err(error) = self.tree.forget(node, count) {
            tracing::error!(node, %error, "the node table's memory cannot be written");
        }
    }

    fn forget_batch(&mut self, reader: &mut RequestReader<'_>) {
        let Ok(count) = reader.u64() else { return };
        for _ in 0..count & u64::from(u32::MAX) {
            let (Ok(node), Ok(times)) = (reader.u64(), reader.u64()) else { return };
            self.forget(node, times);
        }
    }

    fn read_link(&mut self, node: u64) -> Result<(), Errno> {
        let handle = self.tree.handle(node)?;
        let target = rustix::fs::readlinkat(&*handle, "", Vec::new())?;
        self.out.extend_from_slice(target.as_bytes());
        Ok(())
    }

    fn read_directory(
        &mut self,
        node: u64,
        reader: &mut RequestReader<'_>,
        plus: bool,
    ) -> Result<(), Errno> {
        let (_, offset, size) = (reader.u64()?, reader.u64()?, reader.u32()? as usize);
        self.put_directory_entries(node, offset, size, plus)?;
        // On ext4, if a descriptor's first read was at the end of the directory, its next read from
        // the start finds nothing, not even `.`. The read after that works. This happens when the
        // descriptor was opened in the middle of a listing. Source: Linux, `ext4_dx_readdir`.
        if offset == 0 && self.out.is_empty() {
            self.put_directory_entries(node, offset, size, plus)?;
        }
        Ok(())
    }

    fn put_directory_entries(
        &mut self,
        node: u64,
        offset: u64,
        size: usize,
        plus: bool,
    ) -> Result<(), Errno> {
        let handle = self.tree.handle(node)?;
        rustix::fs::seek(&*handle, SeekFrom::Start(offset))?;
        // Read roughly as many entries as fit into the reply. Any extra entries would have to be
        // read again later.
        let chunk = if plus { size / 5 } else { size }.clamp(512, 64 << 10);
        let mut memory = vec![MaybeUninit::uninit(); chunk];
        let mut entries = RawDir::new(&*handle, &mut memory);
        while let Some(entry) = entries.next() {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            if self.tree.is_unlisted(node, name) {
                continue;
            }
            let fixed = DIRENT_BYTES + if plus { ENTRY_BYTES } else { 0 };
            let whole = (fixed + name.len()).next_multiple_of(8);
            let start = self.out.len();
            if start + whole > size {
                break;
            }
            if plus {
                self.put_directory_entry(node, name);
            }
            self.out.put64(entry.ino());
            self.out.put64(entry.next_entry_cookie());
            self.out.put32(name.len() as u32);
            self.out.put32(entry.file_type().as_raw_mode() >> 12);
            self.out.extend_from_slice(name);
            self.out.resize(start + whole, 0);
        }
        Ok(())
    }

    /// Appends the lookup part of a READDIRPLUS entry. If this part is all zeros, the kernel does
    /// its own lookup.
    fn put_directory_entry(&mut self, parent: u64, name: &[u8]) {
        let start = self.out.len();
        if name != b"." && name != b".." {
            let learned = self.tree.stat_child(parent, name).and_then(|about| {
                let node = self.tree.learn(parent, name, &about)?;
                Ok((node, about))
            });
            if let Ok((node, about)) = learned {
                self.put_entry(node, about);
            }
        }
        self.out.resize(start + ENTRY_BYTES, 0);
    }

    fn stat_file_system(&mut self) -> Result<(), Errno> {
        let handle = self.tree.handle(super::abi::ROOT)?;
        let about = rustix::fs::fstatvfs(&*handle)?;
        for value in [about.f_blocks, about.f_bfree, about.f_bavail, about.f_files, about.f_ffree] {
            self.out.put64(value);
        }
        self.out.put32(u32::try_from(about.f_bsize).unwrap_or(4096));
        self.out.put32(u32::try_from(about.f_namemax).unwrap_or(255));
        self.out.put32(u32::try_from(about.f_frsize).unwrap_or(4096));
        self.out.resize(self.out.len() + 28, 0);
        Ok(())
    }

    fn get_xattr(&mut self, node: u64, reader: &mut RequestReader<'_>) -> Result<(), Errno> {
        let (size, _) = (reader.u32()? as usize, reader.u32()?);
        let name = reader.name()?;
        // This is a fast path, because the kernel asks for capabilities before the first write to
        // each file.
        if self.tree.lacks_xattr(node, name) {
            return Err(Errno::NODATA);
        }
        let is_open = matches!(self.tree.kind(node)?, REGULAR | super::tree::DIRECTORY);
        let mut value = vec![0; size];
        let len = if is_open {
            let handle = self.tree.handle(node)?;
            if size == 0 {
                rustix::fs::fgetxattr_query(&*handle, name)?
            } else {
                rustix::fs::fgetxattr(&*handle, name, &mut value[..])?
            }
        } else if size == 0 {
            self.on_path(node, |path| rustix::fs::getxattr_query(path, name))?
        } else {
            self.on_path(node, |path| rustix::fs::getxattr(path, name, &mut value[..]))?
        };
        self.put_sized(size, &value, len);
        Ok(())
    }

    fn list_xattr(&mut self, node: u64, reader: &mut RequestReader<'_>) -> Result<(), Errno> {
        let size = reader.u32()? as usize;
        let mut names = vec![0; size];
        let len = if size == 0 {
            self.on_path(node, |path| rustix::fs::listxattr_query(path))?
        } else {
            self.on_path(node, |path| rustix::fs::listxattr(path, &mut names[..]))?
        };
        self.put_sized(size, &names, len);
        Ok(())
    }

    /// Appends `value`, or only its length if the request asked for the length.
    fn put_sized(&mut self, asked: usize, value: &[u8], len: usize) {
        if asked == 0 {
            self.out.put32(len as u32);
            self.out.put32(0);
        } else {
            self.out.extend_from_slice(&value[..len]);
        }
    }

    fn control(&mut self, node: u64, reader: &mut RequestReader<'_>) -> Result<(), Errno> {
        let (_, _, command) = (reader.u64()?, reader.u32()?, reader.u32()?);
        let (_, _, out_size) = (reader.u64()?, reader.u32()?, reader.u32()?);
        if command != GETFLAGS || out_size < 4 {
            return Err(Errno::NOTTY);
        }
        let handle = self.tree.handle(node)?;
        let flags = rustix::fs::ioctl_getflags(&*handle)?.bits();
        self.out.resize(16, 0);
        self.out.put32(flags);
        self.out.resize(16 + out_size as usize, 0);
        Ok(())
    }

    fn init(&mut self, reader: &mut RequestReader<'_>) -> Result<(), Errno> {
        let (major, minor, read_ahead) = (reader.u32()?, reader.u32()?, reader.u32()?);
        let offered = u64::from(reader.u32()?) | u64::from(reader.u32().unwrap_or(0)) << 32;
        if major != MAJOR {
            return Err(Errno::PROTO);
        }
        let mut wanted = init::ASYNC_READ
            | init::EXPORT_SUPPORT
            | init::BIG_WRITES
            | init::DONT_MASK
            | init::DO_READDIRPLUS
            | init::READDIRPLUS_AUTO
            | init::ASYNC_DIO
            | init::NO_OPEN_SUPPORT
            | init::PARALLEL_DIROPS
            | init::POSIX_ACL
            | init::ABORT_ERROR
            | init::MAX_PAGES
            | init::CACHE_SYMLINKS
            | init::NO_OPENDIR_SUPPORT
            | init::EXPLICIT_INVAL_DATA
            | init::HANDLE_KILLPRIV_V2
            | init::SETXATTR_EXT
            | init::INIT_EXT
            | init::DIRECT_IO_ALLOW_MMAP
            | init::HAS_RESEND;
        if self.options.caches_writes() {
            wanted |= init::WRITEBACK_CACHE;
        }
        if self.options.request_timeout_s.is_some() {
            wanted |= init::REQUEST_TIMEOUT;
        }
        if offered & init::HAS_RESEND == 0 {
            self.warnings.push(
                "this kernel cannot hand a mount over to a new daemon (Linux 6.9 and newer can): \
                 a restart of the daemon stops the application here, so run `havre swap` first"
                    .to_owned(),
            );
        }
        // Kernels before Linux 6.9 cannot safely map a file that is open for parallel direct
        // writes. They are recognised by the missing flag `HAS_RESEND`.
        if offered & init::HAS_RESEND == 0 && std::mem::take(&mut self.serves_opens) {
            let text = "direct writes stay serial, because parallel ones need Linux 6.9 or newer";
            self.warnings.push(text.to_owned());
        }
        self.warnings.extend(device::request_timeouts());
        let flags = wanted & offered;
        self.out.put32(MAJOR);
        self.out.put32(MINOR.min(minor));
        self.out.put32(read_ahead.max(device::READ_AHEAD_BYTES));
        self.out.put32(flags as u32);
        self.out.put16(BACKGROUND_MAX);
        self.out.put16(BACKGROUND_MAX / 4 * 3);
        self.out.put32(WRITE_BYTES_MAX);
        self.out.put32(1);
        self.out.put16((WRITE_BYTES_MAX / 4096) as u16);
        self.out.put16(0);
        self.out.put32((flags >> 32) as u32);
        // `max_stack_depth`.
        self.out.put32(0);
        self.out.put16(self.options.request_timeout_s.map_or(0, NonZeroU16::get));
        self.out.resize(64, 0);
        Ok(())
    }
}
