//! Frees the space that files hold on to after a resync has changed them in place.
//!
//! A copy-on-write file system may keep the old data of such a file, so the same content needs up
//! to twice the space that it has on the primary. If the secondary runs out of space, it therefore
//! gives these files up. The next attempt copies them whole.

use std::{collections::BTreeMap, io};

use havre_core::replication::{item::DirtyItem, record::Location};

use super::{ResyncTarget, SecondaryCopy};
use crate::fs::{FileHandle, FileIdentity, ITSELF, OpenFor};

/// At most this many files are remembered. Those with the fewest replaced bytes are forgotten.
const FILES_MAX: usize = 4096;
/// A file is given up only if one in this many of its bytes was replaced, which bounds the bytes
/// that are copied again.
const SHARE_DIVISOR: u64 = 8;

#[derive(Debug, Clone, Copy)]
struct ReplacedData {
    identity: FileIdentity,
    bytes: u64,
}

/// The files whose old data this resync has overwritten or cut off.
#[derive(Debug, Default)]
pub(super) struct PatchedFiles(BTreeMap<Location, ReplacedData>);

impl PatchedFiles {
    /// Call this before `bytes` of the file's data are replaced.
    pub(super) fn note(
        &mut self,
        place: &Location,
        file: &dyn FileHandle,
        bytes: u64,
    ) -> io::Result<()> {
        if bytes == 0 || !file.keeps_replaced_data() {
            return Ok(());
        }
        if self.0.len() >= FILES_MAX {
            let mut sizes = Vec::from_iter(self.0.values().map(|it| it.bytes));
            let median = *sizes.select_nth_unstable(FILES_MAX / 2).1;
            self.0.retain(|_, it| it.bytes > median);
        }
        let identity = file.status(ITSELF)?.identity;
        let known = self.0.entry(place.clone()).or_insert(ReplacedData { identity, bytes: 0 });
        *known = ReplacedData { identity, bytes: known.bytes.saturating_add(bytes) };
        Ok(())
    }
}

impl ResyncTarget {
    /// Gives up the heavily patched files, and the file `failed` if it was being patched.
    pub(super) fn give_up_patched(
        &mut self,
        SecondaryCopy { places, dirty }: SecondaryCopy<'_>,
        failed: Option<&Location>,
    ) -> io::Result<()> {
        self.open = None;
        for (file, replaced) in std::mem::take(&mut self.patched.0) {
            let Some(own) = self.prunable(places, &file)? else { continue };
            let pays = replaced.bytes >= own.allocated / SHARE_DIVISOR || failed == Some(&file);
            if own.identity != replaced.identity || !pays {
                continue;
            }
            if own.is_linked() {
                // The file's other names are unknown, and they lose their content too.
                let directory = Location::new(file.root, *b"");
                self.mark_dirty(dirty, [DirtyItem::Tree { directory }])?;
                places.open(&file, OpenFor::Writing)?.set_len(0)?;
            } else {
                self.mark_dirty(dirty, [DirtyItem::File { file: file.clone() }])?;
                self.discard(places, dirty, &file)?;
            }
        }
        Ok(())
    }
}
