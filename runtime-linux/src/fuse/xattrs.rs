//! Executes the requests that set and remove extended attributes.
//!
//! The kernel does not know whether an attribute exists. A resent request that finds its result in
//! place may therefore be one that must fail. The node table records those that will succeed.

use rustix::{fs::XattrFlags, io::Errno};

use super::{
    ServedFiles,
    intercept::Operation,
    perform::{ActionOutcome, accept},
};

impl ServedFiles {
    pub(super) fn set_xattr(
        &mut self,
        operation: &mut Operation,
        node: u64,
        name: &[u8],
        value: &[u8],
        flags: u32,
    ) -> Result<(), Errno> {
        let mut flags = XattrFlags::from_bits_retain(flags);
        if flags.contains(XattrFlags::CREATE)
            && self.is_repeated(operation, node, name, Err(Errno::NODATA))?
        {
            flags.remove(XattrFlags::CREATE);
        }
        let set = self.on_path(node, |path| Ok(rustix::fs::setxattr(path, name, value, flags)))?;
        operation.progress.note(set)?;
        self.tree.xattrs_changed(node);
        Ok(())
    }

    pub(super) fn remove_xattr(
        &mut self,
        operation: &mut Operation,
        node: u64,
        name: &[u8],
    ) -> Result<ActionOutcome, Errno> {
        let is_repeated = self.is_repeated(operation, node, name, Ok(()))?;
        let removed = self.on_path(node, |path| Ok(rustix::fs::removexattr(path, name)))?;
        operation.progress.note(accept(removed, Errno::NODATA, is_repeated))?;
        self.tree.xattrs_changed(node);
        Ok(ActionOutcome::Done)
    }

    /// Returns whether an earlier daemon may have executed this request. Otherwise records the
    /// request, if looking the attribute up gives the result `needed`.
    fn is_repeated(
        &mut self,
        operation: &Operation,
        node: u64,
        name: &[u8],
        needed: Result<(), Errno>,
    ) -> Result<bool, Errno> {
        let Some(unique) = operation.unique else { return Ok(false) };
        if self.tree.exchange_noted(unique).is_some() {
            return Ok(true);
        }
        if self.on_path(node, |path| rustix::fs::getxattr(path, name, &mut [0_u8; 0][..])).map(drop)
            == needed
        {
            self.tree.note_exchange(unique, node)?;
        }
        Ok(false)
    }
}
