//! Takes a session over from a daemon that died.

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
    /// Takes over the session over `directory`, whose process died, and has its unanswered requests
    /// sent again.
    ///
    /// `orphans` are the descriptors that a [`DescriptorKeeper`](super::DescriptorKeeper) was told
    /// to keep.
    ///
    /// # Errors
    /// If the table cannot be read or the mount is gone.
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

    /// Reads the INTERRUPT requests that wait. Kernels from 6.9 on that lack the repairs of 2026
    /// crash if they resend an interrupted request before its INTERRUPT was read. An ordinary
    /// request that is read here comes again with the others; a FORGET does not, so it is kept.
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
