//! Preserves the change times (`ctime`) that applications have seen, across remounts.
//!
//! With the write-back cache, the kernel sets a file's change time itself. The backing file gets a
//! later change time, which no system call can correct. Once the kernel has dropped its own value
//! from its cache, backup programs would see the later time and treat the file as modified. A table
//! therefore stores the kernel's time. The stored time stays valid as long as the backing file
//! keeps its change time.
//!
//! The table is a sparse file of slots, indexed by inode number. A slot has two little-endian
//! words. The first is the backing file's change time XOR the inode number. The second is the
//! kernel's time. Both times are in nanoseconds. The table is only a cache and is never synced. If
//! a file's slot is lost or reused, the file shows the backing file's time.

use std::{
    collections::HashMap,
    fs::File,
    io,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    time::Duration,
};

/// The table has 4 Mi slots, which are 64 MiB.
const SLOT_BITS: u32 = 22;
/// The maximum number of slots that wait to be written. If the state disk hangs, this limit is
/// reached and further slots are dropped.
const UNWRITTEN_MAX: usize = 1 << 17;
/// Slots are written at this interval. A file that is synced constantly therefore costs only one
/// write per interval.
const WRITE_PERIOD: Duration = Duration::from_secs(1);

type Slot = [[u8; 8]; 2];

#[derive(Debug)]
struct SharedSlots {
    file: File,
    /// The slots that wait to be written, by file offset.
    unwritten: Mutex<HashMap<u64, Slot>>,
}

/// A handle to the module's table. Each mount has one. A separate thread does the writing, so that
/// a frozen state disk cannot block an application.
#[derive(Debug)]
pub(super) struct ChangeTimeTable {
    root: u8,
    slots: Arc<SharedSlots>,
    wake: SyncSender<()>,
}

impl ChangeTimeTable {
    /// Opens or creates the table, for the replicated directory with index `root`.
    pub(super) fn open(path: &Path, root: u8) -> io::Result<Self> {
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        let slots = Arc::new(SharedSlots { file, unwritten: Mutex::default() });
        let ((wake, woken), shared) = (sync_channel(1), Arc::clone(&slots));
        let thread = std::thread::Builder::new().name("havre-ctimes".into());
        thread.spawn(move || shared.write_until_closed(&woken))?;
        Ok(Self { root, slots, wake })
    }

    /// Records that the kernel shows the change time `shown` for `inode`, whose backing file has
    /// the change time `backing_ctime`.
    pub(super) fn remember(&self, inode: u64, backing_ctime: i64, shown: i64) {
        let mut unwritten = self.slots.unwritten();
        if unwritten.is_empty() {
            let _ = self.wake.try_send(());
        }
        if unwritten.len() < UNWRITTEN_MAX {
            unwritten.insert(self.offset(inode), [key(inode, backing_ctime), shown.to_le_bytes()]);
        }
    }

    /// Returns the change time that the kernel showed, unless the backing file has changed since.
    pub(super) fn recall(&self, inode: u64, backing_ctime: i64) -> Option<i64> {
        let offset = self.offset(inode);
        let unwritten = self.slots.unwritten().get(&offset).copied();
        let [found, shown] = unwritten.or_else(|| {
            let mut slot = Slot::default();
            self.slots.file.read_exact_at(slot.as_flattened_mut(), offset).ok().map(|()| slot)
        })?;
        (found == key(inode, backing_ctime)).then_some(i64::from_le_bytes(shown))
    }

    /// Returns the file offset of an inode's slot. Neighbouring inodes share a page. To make
    /// collisions rare, the position is shifted by a Fibonacci hash. The hash covers the high bits
    /// of the inode number and the index of the replicated directory.
    fn offset(&self, inode: u64) -> u64 {
        let far = (inode >> SLOT_BITS << u8::BITS) | u64::from(self.root);
        let shift = far.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SLOT_BITS);
        inode.wrapping_add(shift) % (1 << SLOT_BITS) * size_of::<Slot>() as u64
    }
}

const fn key(inode: u64, backing_ctime: i64) -> [u8; 8] {
    (backing_ctime.cast_unsigned() ^ inode).to_le_bytes()
}

impl SharedSlots {
    fn unwritten(&self) -> MutexGuard<'_, HashMap<u64, Slot>> {
        self.unwritten.lock().expect("nothing panics with this lock")
    }

    fn write_until_closed(&self, woken: &Receiver<()>) {
        let mut batch = HashMap::new();
        while woken.recv().is_ok() {
            // Closing the mount ends this wait early.
            let _ = woken.recv_timeout(WRITE_PERIOD);
            std::mem::swap(&mut batch, &mut self.unwritten());
            let write =
                |(offset, slot): (u64, Slot)| self.file.write_all_at(slot.as_flattened(), offset);
            if let Err(error) = batch.drain().try_for_each(write) {
                tracing::debug!(
                    %error,
                    "cannot save change times: some will differ after the next start"
                );
            }
        }
    }
}
