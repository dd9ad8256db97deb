//! Keeps the change times that applications were shown beyond the life of a mount.
//!
//! With the write-back cache the kernel stamps a file itself. The file beneath gets a later change
//! time, which no call can set, and backup programs would take it for a change once the kernel has
//! forgotten its own. So a table holds the kernel's time for as long as the file beneath keeps its.
//!
//! The table is a sparse file of slots, chosen by inode number. A slot has two little-endian words
//! of nanoseconds: the change time beneath XOR the inode number, and the kernel's time. It is only
//! a cache and is never synced: a file whose slot is lost or taken shows the time beneath.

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
/// Slots that wait to be written. More are dropped, which happens if the state disk hangs.
const UNWRITTEN_MAX: usize = 1 << 17;
/// A file that is synced all the time costs one write in this period.
const WRITE_PERIOD: Duration = Duration::from_secs(1);

type Slot = [[u8; 8]; 2];

#[derive(Debug)]
struct SharedSlots {
    file: File,
    /// By their offsets.
    unwritten: Mutex<HashMap<u64, Slot>>,
}

/// One mount's use of the table of its module. A thread writes, so that a frozen state disk holds
/// up no application.
#[derive(Debug)]
pub(super) struct ChangeTimeTable {
    root: u8,
    slots: Arc<SharedSlots>,
    wake: SyncSender<()>,
}

impl ChangeTimeTable {
    /// Opens or creates the table, for directory number `root`.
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

    /// Notes that the kernel shows `told` for the inode whose change time is `beneath`.
    pub(super) fn remember(&self, inode: u64, beneath: i64, told: i64) {
        let mut unwritten = self.slots.unwritten();
        if unwritten.is_empty() {
            let _ = self.wake.try_send(());
        }
        if unwritten.len() < UNWRITTEN_MAX {
            unwritten.insert(self.offset(inode), [key(inode, beneath), told.to_le_bytes()]);
        }
    }

    /// What the kernel showed, unless the inode has changed since.
    pub(super) fn recall(&self, inode: u64, beneath: i64) -> Option<i64> {
        let offset = self.offset(inode);
        let unwritten = self.slots.unwritten().get(&offset).copied();
        let [found, told] = unwritten.or_else(|| {
            let mut slot = Slot::default();
            self.slots.file.read_exact_at(slot.as_flattened_mut(), offset).ok().map(|()| slot)
        })?;
        (found == key(inode, beneath)).then_some(i64::from_le_bytes(told))
    }

    /// Neighbouring inodes share a page. The rest of the number and the directory shift the slot by
    /// Fibonacci hashing.
    fn offset(&self, inode: u64) -> u64 {
        let far = (inode >> SLOT_BITS << u8::BITS) | u64::from(self.root);
        let shift = far.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SLOT_BITS);
        inode.wrapping_add(shift) % (1 << SLOT_BITS) * size_of::<Slot>() as u64
    }
}

const fn key(inode: u64, beneath: i64) -> [u8; 8] {
    (beneath.cast_unsigned() ^ inode).to_le_bytes()
}

impl SharedSlots {
    fn unwritten(&self) -> MutexGuard<'_, HashMap<u64, Slot>> {
        self.unwritten.lock().expect("nothing panics with this lock")
    }

    fn write_until_closed(&self, woken: &Receiver<()>) {
        let mut batch = HashMap::new();
        while woken.recv().is_ok() {
            // The end of the mount cuts this wait short.
            let _ = woken.recv_timeout(WRITE_PERIOD);
            std::mem::swap(&mut batch, &mut self.unwritten());
            let write =
                |(offset, slot): (u64, Slot)| self.file.write_all_at(slot.as_flattened(), offset);
            if let Err(error) = batch.drain().try_for_each(write) {
                tracing::debug!(%error, "some change times will move at the next start");
            }
        }
    }
}
