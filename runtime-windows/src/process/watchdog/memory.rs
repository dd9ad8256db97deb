//! The shared memory through which the daemon passes deadlines to the watchdog. Unlike a write to a
//! file, a write to this memory waits neither for a disk nor for room in the cache. Source: Win32
//! documentation, "Creating Named Shared Memory".
//!
//! The daemon may be killed or suspended in the middle of a write, and the watchdog must then still
//! find a deadline. The memory therefore has two slots. The daemon fills the slot that is not in
//! use, and then changes one word to switch to that slot.

use std::{
    io,
    os::windows::io::{AsRawHandle, OwnedHandle},
    path::{Path, PathBuf},
    ptr::NonNull,
    sync::atomic::{AtomicU8, AtomicUsize, Ordering::SeqCst},
};

use havre_runtime::{
    network::cluster::random,
    system::watchdog::{DEADLINES_BYTES_MAX, DeadlineStore},
};
use windows_sys::Win32::{
    Foundation::INVALID_HANDLE_VALUE,
    System::Memory::{
        CreateFileMappingW, FILE_MAP_WRITE, MEMORY_MAPPED_VIEW_ADDRESS, MapViewOfFile,
        OpenFileMappingW, PAGE_READWRITE, UnmapViewOfFile,
    },
};

use crate::win32::{owned, rights::SecurityDescriptor, wide};

#[repr(C)]
struct DeadlineSlots {
    /// Twice the length of the content, plus the number of the slot that holds the content.
    current: AtomicUsize,
    slots: [[AtomicU8; DEADLINES_BYTES_MAX]; 2],
}

#[derive(Debug)]
pub(crate) struct SharedDeadlines {
    view: NonNull<DeadlineSlots>,
    /// The name is valid only while a handle is open.
    _section: OwnedHandle,
}

// SAFETY: any thread may use and unmap a view, and this view holds only atomic values.
unsafe impl Send for SharedDeadlines {}

impl SharedDeadlines {
    /// Creates empty memory that only SYSTEM and administrators can open. Also returns its name.
    pub(crate) fn create() -> io::Result<(Self, PathBuf)> {
        let number = u128::from_be_bytes(random().map_err(io::Error::other)?);
        let name = PathBuf::from(format!(r"Local\havre-deadlines-{number:032x}"));
        let (rights, size) = (SecurityDescriptor::private()?, size_of::<DeadlineSlots>() as u32);
        let (paging_file, text) = (INVALID_HANDLE_VALUE, wide(&name));
        let attributes = rights.attributes();
        // SAFETY: the name and the security descriptor outlive the call, and the handle is new.
        let section = unsafe {
            owned(CreateFileMappingW(
                paging_file,
                &attributes,
                PAGE_READWRITE,
                0,
                size,
                text.as_ptr(),
            ))
        }?;
        Ok((Self::map(section)?, name))
    }

    pub(crate) fn open(name: &Path) -> io::Result<Self> {
        let name = wide(name);
        // SAFETY: the name is zero-terminated, and the handle is new.
        Self::map(unsafe { owned(OpenFileMappingW(FILE_MAP_WRITE, 0, name.as_ptr())) }?)
    }

    fn map(section: OwnedHandle) -> io::Result<Self> {
        let size = size_of::<DeadlineSlots>();
        // SAFETY: the handle is open. The call fails if the section is smaller than `size`.
        let view = unsafe { MapViewOfFile(section.as_raw_handle(), FILE_MAP_WRITE, 0, 0, size) };
        let view = NonNull::new(view.Value.cast()).ok_or_else(io::Error::last_os_error)?;
        Ok(Self { view, _section: section })
    }

    fn shared(&self) -> &DeadlineSlots {
        // SAFETY: the view is aligned and stays mapped, and every bit pattern is valid in it.
        unsafe { self.view.as_ref() }
    }

    /// Fills the slot that is not in use. Returns the word that switches to that slot.
    fn fill(&self, bytes: &[u8]) -> io::Result<usize> {
        let free = (self.shared().current.load(SeqCst) + 1) % 2;
        let slot = self.shared().slots[free].get(..bytes.len());
        let slot = slot.ok_or_else(|| io::Error::other("too many modules are running"))?;
        slot.iter().zip(bytes).for_each(|(place, byte)| place.store(*byte, SeqCst));
        Ok(2 * bytes.len() + free)
    }
}

impl DeadlineStore for SharedDeadlines {
    fn store(&self, bytes: &[u8]) -> io::Result<()> {
        self.fill(bytes).map(|next| self.shared().current.store(next, SeqCst))
    }

    /// If two writes overtake this read, the copy is torn. Its checksum then makes the watchdog
    /// read again.
    fn load(&self, bytes: &mut [u8]) -> io::Result<usize> {
        let current = self.shared().current.load(SeqCst);
        let content = self.shared().slots[current % 2].iter().take(current / 2);
        let length = content.len().min(bytes.len());
        bytes.iter_mut().zip(content).for_each(|(byte, place)| *byte = place.load(SeqCst));
        Ok(length)
    }
}

impl Drop for SharedDeadlines {
    fn drop(&mut self) {
        // SAFETY: the view is mapped, and nothing borrows it any more.
        unsafe { UnmapViewOfFile(MEMORY_MAPPED_VIEW_ADDRESS { Value: self.view.as_ptr().cast() }) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_watchdog_finds_the_last_whole_write_of_a_daemon_that_died_while_writing()
    -> io::Result<()> {
        let (daemon, name) = SharedDeadlines::create()?;
        let watchdog = SharedDeadlines::open(&name)?;
        let found = || {
            let mut bytes = vec![0; DEADLINES_BYTES_MAX];
            watchdog.load(&mut bytes).map(|length| bytes[..length].to_vec())
        };
        assert_eq!(found()?, b"");
        for content in [&b"the first"[..], &[7; DEADLINES_BYTES_MAX], b"last"] {
            daemon.store(content)?;
            assert_eq!(found()?, content);
        }
        daemon.store(&[0; DEADLINES_BYTES_MAX + 1]).expect_err("it does not fit");
        daemon.fill(b"unfinished")?;
        drop(daemon);
        assert_eq!(found()?, b"last");
        Ok(())
    }
}
