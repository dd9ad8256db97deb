//! The rings and buffers that an `AF_XDP` socket shares with the driver.
//!
//! Each socket has one ring in each direction. A receiving socket gives empty buffers and gets
//! frames. A sending socket gives frames and gets empty buffers back. A ring has as many entries as
//! the socket has buffers, so it is never full.
//!
//! Sources: `afxdp.h` and `afxdp_helper.h` of XDP for Windows 1.3.

use std::{
    io,
    ptr::null_mut,
    sync::atomic::{AtomicU32, Ordering},
};

/// `XSK_RING_FLAG_ERROR`.
const FAILED: u32 = 1;
/// The size of `XSK_BUFFER_DESCRIPTOR`. The entries for empty buffers have only its first field.
const DESCRIPTOR_BYTES: u32 = 16;

/// `XSK_RING_INFO`: where the parts of a ring are.
#[derive(Debug, Clone, Copy)]
#[repr(C)]
pub(super) struct RingLayout {
    base: *mut u8,
    entries: u32,
    producer: u32,
    consumer: u32,
    flags: u32,
    size: u32,
    stride: u32,
    _reserved: u32,
}
const _: () = assert!(size_of::<RingLayout>() == 40);

impl RingLayout {
    pub(super) const NONE: Self = Self {
        base: null_mut(),
        entries: 0,
        producer: 0,
        consumer: 0,
        flags: 0,
        size: 0,
        stride: 0,
        _reserved: 0,
    };
}

/// The position of a frame in a socket's buffers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct BufferEntry {
    /// Havre asks for no headroom, so the offset in the upper 16 bits is zero.
    address: u64,
    length: u32,
}

#[derive(Debug)]
struct SharedRing(RingLayout);

impl SharedRing {
    fn word(&self, offset: u32) -> &AtomicU32 {
        // SAFETY: the offset comes from the layout, which is valid (see `SocketBuffers::new`).
        unsafe { AtomicU32::from_ptr(self.0.base.add(offset as usize).cast()) }
    }

    fn entry(&self, index: u32) -> *mut u8 {
        let at = self.0.entries + (index & (self.0.size - 1)) * self.0.stride;
        self.0.base.wrapping_add(at as usize)
    }

    fn push(&mut self, BufferEntry { address, length }: BufferEntry) {
        let index = self.word(self.0.producer).load(Ordering::Relaxed);
        // SAFETY: the entry lies in the ring, and the reader ignores it until the index is stored.
        unsafe {
            self.entry(index).cast::<u64>().write(address);
            if self.0.stride >= DESCRIPTOR_BYTES {
                self.entry(index).add(8).cast::<[u32; 2]>().write([length, 0]);
            }
        }
        self.word(self.0.producer).store(index.wrapping_add(1), Ordering::Release);
    }

    fn pop(&mut self) -> Option<BufferEntry> {
        let index = self.word(self.0.consumer).load(Ordering::Relaxed);
        if index == self.word(self.0.producer).load(Ordering::Acquire) {
            return None;
        }
        let (entry, has_length) = (self.entry(index), self.0.stride >= DESCRIPTOR_BYTES);
        // SAFETY: the entry lies in the ring, and the writer leaves it alone until the index is
        // stored.
        let (address, length) = unsafe {
            (
                entry.cast::<u64>().read(),
                if has_length { entry.add(8).cast::<u32>().read() } else { 0 },
            )
        };
        self.word(self.0.consumer).store(index.wrapping_add(1), Ordering::Release);
        Some(BufferEntry { address, length })
    }
}

/// The buffers and both rings of one socket.
#[derive(Debug)]
pub(super) struct SocketBuffers {
    memory: *mut u8,
    chunk: u32,
    to_driver: SharedRing,
    from_driver: SharedRing,
    /// The buffers that this process has.
    free: Vec<u64>,
}

// SAFETY: the memory belongs to no thread, and only this value accesses it in this process.
unsafe impl Send for SocketBuffers {}

impl SocketBuffers {
    /// # Safety
    /// `memory` must have one buffer of `chunk` bytes for each entry of a ring. It and the rings
    /// must stay valid for as long as the result is used.
    pub(super) unsafe fn new(
        memory: *mut u8,
        chunk: u32,
        to: RingLayout,
        from: RingLayout,
    ) -> Self {
        let free = (0..u64::from(to.size)).map(|number| number * u64::from(chunk)).collect();
        Self { memory, chunk, to_driver: SharedRing(to), from_driver: SharedRing(from), free }
    }

    fn bytes(&mut self, entry: BufferEntry) -> &mut [u8] {
        let total = u64::from(self.to_driver.0.size) * u64::from(self.chunk);
        let inside = entry.length <= self.chunk && entry.address <= total - u64::from(self.chunk);
        assert!(inside, "the driver returns only the buffers that it was given");
        let start = self.memory.wrapping_add(entry.address as usize);
        // SAFETY: the range lies in one buffer, which the driver does not have at present.
        unsafe { std::slice::from_raw_parts_mut(start, entry.length as usize) }
    }

    /// Fails if the driver has given the socket up, for example because the interface was reset.
    pub(super) fn check(&self) -> io::Result<()> {
        let failed =
            |ring: &SharedRing| ring.word(ring.0.flags).load(Ordering::Acquire) & FAILED != 0;
        if failed(&self.to_driver) || failed(&self.from_driver) {
            return Err(io::Error::other("the interface was reset or removed"));
        }
        Ok(())
    }

    /// Gives all free buffers of a receiving socket to the driver.
    pub(super) fn refill(&mut self) {
        for address in self.free.drain(..) {
            self.to_driver.push(BufferEntry { address, length: 0 });
        }
    }

    /// Returns the next frame of a receiving socket. Its buffer is reused after the next `refill`.
    pub(super) fn receive(&mut self) -> Option<&mut [u8]> {
        let entry = self.from_driver.pop()?;
        self.free.push(entry.address);
        Some(self.bytes(entry))
    }

    /// Queues a frame on a sending socket. Returns false if no buffer is free. A frame that is
    /// longer than a buffer is dropped.
    pub(super) fn send(&mut self, frame: &[u8]) -> bool {
        let length = u32::try_from(frame.len()).ok().filter(|length| *length <= self.chunk);
        let Some(length) = length else { return true };
        let returned = || Some(self.from_driver.pop()?.address);
        let Some(address) = self.free.pop().or_else(returned) else { return false };
        let entry = BufferEntry { address, length };
        self.bytes(entry).copy_from_slice(frame);
        self.to_driver.push(entry);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a ring of four entries whose indices are about to wrap around.
    fn ring(stride: u32) -> RingLayout {
        let words = Box::leak(Box::new([0u64; 16]));
        words[0] = u64::from(u32::MAX - 5) * 0x1_0000_0001;
        let base = words.as_mut_ptr().cast();
        RingLayout { base, entries: 16, consumer: 4, flags: 8, size: 4, stride, ..RingLayout::NONE }
    }

    /// The two sockets share their buffers and swap their rings, so each plays the other's driver.
    #[test]
    fn buffers_circulate_and_a_full_socket_takes_no_frame() {
        let memory = Box::leak(Box::new([0u8; 4 * 8])).as_mut_ptr();
        let (frames, empty) = (ring(DESCRIPTOR_BYTES), ring(8));
        // SAFETY: the memory and the rings are never freed.
        let (mut sender, mut receiver) = unsafe {
            (
                SocketBuffers::new(memory, 8, frames, empty),
                SocketBuffers::new(memory, 8, empty, frames),
            )
        };
        receiver.free.clear();
        for round in 0..5u8 {
            assert!(sender.send(&[0; 9]), "too long, and therefore dropped");
            let sent: Vec<Vec<u8>> = (5..9).map(|length| vec![round; length]).collect();
            assert!(sent.iter().all(|frame| sender.send(frame)));
            assert!(!sender.send(b"full"));
            let received = std::iter::from_fn(|| receiver.receive().map(|frame| frame.to_vec()));
            assert_eq!(received.collect::<Vec<_>>(), sent);
            receiver.refill();
        }
        sender.check().expect("no error flag");
        SharedRing(frames).word(8).store(FAILED, Ordering::Release);
        sender.check().expect_err("the error flag");
    }
}
