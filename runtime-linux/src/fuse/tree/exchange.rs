//! Records the `RENAME_EXCHANGE` requests that are in progress, so that a resent request does not
//! exchange the names back. Requests that create or remove an extended attribute use these records
//! too.

use rustix::io::Errno;

use super::InodeTree;
use crate::fuse::abi::UNIQUE_RESEND;

/// If a row of the node table has this value in its parent field, the row records an exchange.
pub(super) const MARK: u64 = u64::MAX;

impl InodeTree {
    /// Records which node (FUSE inode) is at the first of the two names. Call this before executing
    /// the exchange.
    pub(in crate::fuse) fn note_exchange(&mut self, unique: u64, source: u64) -> Result<(), Errno> {
        let unique = unique & !UNIQUE_RESEND;
        let slot = self.arena.add_name(MARK, source, &unique.to_ne_bytes())?;
        self.exchanges.push((unique, source, slot));
        Ok(())
    }

    /// Returns the node that was at the first name when the exchange with this request ID began.
    pub(in crate::fuse) fn exchange_noted(&self, unique: u64) -> Option<u64> {
        let unique = unique & !UNIQUE_RESEND;
        self.exchanges.iter().find(|note| note.0 == unique).map(|note| note.1)
    }

    /// Removes the record of an exchange. Call this after replying to the request.
    pub(in crate::fuse) fn end_exchange(&mut self, unique: u64) -> Result<(), Errno> {
        let unique = unique & !UNIQUE_RESEND;
        if let Some(at) = self.exchanges.iter().position(|note| note.0 == unique) {
            let (_, _, slot) = self.exchanges.swap_remove(at);
            self.arena.remove(slot, &unique.to_ne_bytes())?;
        }
        Ok(())
    }
}
