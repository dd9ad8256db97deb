//! Takes over a FUSE session from a daemon that has died.

use std::{os::fd::OwnedFd, path::Path};

use rustix::io::Errno;

use super::{
    FuseSession, MountOptions, SessionDescriptors,
    abi::{RequestHeader, op},
    arena::InodeTable,
    device::{self, FuseDevice, Received},
    tree::InodeTree,
};

impl FuseSession {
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
        let (arena, nodes, names) = InodeTable::load(parts.table)?;
        let mut tree =
            InodeTree::new(options.root, parts.directory, arena, options.descriptors_max)?;
        tree.restore(nodes, names, orphans)?;
        let mut session =
            Self::assemble(directory, FuseDevice::adopt(parts.device)?, tree, options);
        session.files.warnings.extend(device::lacks_syncfs(directory));
        session.take_interrupts();
        session.files.device.request_resend()?;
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
