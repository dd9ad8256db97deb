//! Holds scattered parts of a file's content in memory.

use std::{collections::BTreeMap, ops::Range};

/// Runs of bytes that do not overlap, by their offsets.
#[derive(Debug, Default)]
pub(super) struct Extents {
    runs: BTreeMap<u64, Vec<u8>>,
    bytes: usize,
}

impl Extents {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn first(&self) -> Option<(u64, &[u8])> {
        self.runs.first_key_value().map(|(offset, run)| (*offset, &run[..]))
    }

    /// Returns the offset after the last byte.
    pub(super) fn end(&self) -> u64 {
        self.runs.last_key_value().map_or(0, |(offset, run)| offset + run.len() as u64)
    }

    pub(super) fn insert(&mut self, offset: u64, run: &[u8]) {
        self.remove(offset..offset + run.len() as u64);
        self.add(offset, run);
    }

    pub(super) fn remove(&mut self, range: Range<u64>) {
        for offset in Vec::from_iter(self.within(range.clone()).map(|(offset, _)| offset)) {
            let run = self.runs.remove(&offset).unwrap_or_default();
            let cut = part(&range, offset, run.len());
            self.bytes -= run.len();
            self.add(offset, &run[..cut.start]);
            self.add(offset + cut.end as u64, &run[cut.end..]);
        }
    }

    /// Copies the runs over `content`, which holds the file's bytes from `start` on.
    pub(super) fn overlay(&self, start: u64, content: &mut [u8]) {
        let range = start..start + content.len() as u64;
        for (offset, run) in self.within(range.clone()) {
            let to = part(&(offset..offset + run.len() as u64), start, content.len());
            content[to].copy_from_slice(&run[part(&range, offset, run.len())]);
        }
    }

    /// Returns the bytes within `range`, each run with its offset.
    pub(super) fn parts(&self, range: Range<u64>) -> impl Iterator<Item = (u64, &[u8])> {
        self.within(range.clone()).map(move |(offset, run)| {
            (offset.max(range.start), &run[part(&range, offset, run.len())])
        })
    }

    fn add(&mut self, offset: u64, run: &[u8]) {
        if !run.is_empty() {
            self.bytes += run.len();
            self.runs.insert(offset, run.to_vec());
        }
    }

    fn within(&self, range: Range<u64>) -> impl Iterator<Item = (u64, &[u8])> {
        let before = self.runs.range(..range.end).rev().map(|(offset, run)| (*offset, &run[..]));
        before.take_while(move |(offset, run)| !part(&range, *offset, run.len()).is_empty())
    }
}

/// Returns the indices that `range` covers in a slice of `len` bytes at `offset`.
fn part(range: &Range<u64>, offset: u64, len: usize) -> Range<usize> {
    let index = |at: u64| at.saturating_sub(offset).min(len as u64) as usize;
    index(range.start)..index(range.end)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn they_read_like_a_sparse_file(steps in vec((0..40_usize, 0..20_usize, 0..4_u8), 0..20)) {
            let (mut extents, mut file) = (Extents::default(), [0; 60]);
            for (start, len, byte) in steps {
                let mut read = vec![0; len];
                extents.overlay(start as u64, &mut read);
                prop_assert_eq!(read, &file[start..start + len]);
                file[start..start + len].fill(byte);
                match byte {
                    0 => extents.remove(start as u64..(start + len) as u64),
                    _ => extents.insert(start as u64, &vec![byte; len]),
                }
                prop_assert_eq!(extents.bytes(), file.iter().filter(|it| **it != 0).count());
            }
        }
    }
}
