//! Allocates the buffers of streams from huge pages.
//!
//! The kernel pins each page of a buffer separately, and a disk gets one segment for each page that
//! is not adjacent to the previous one. A buffer inside a huge page is one segment.
//!
//! Source: Linux, Documentation/admin-guide/mm/transhuge.rst.

use bytes::BytesMut;
use rustix::mm::{Advice, madvise};

const HUGE_PAGE_BYTES: usize = 2 << 20;

/// Returns as many empty buffers with a capacity of `bytes` as fit into one huge page. The page is
/// freed with the last of them. Without huge pages, the buffers are ordinary memory.
pub(crate) fn buffers(bytes: usize) -> impl Iterator<Item = BytesMut> {
    let mut memory = BytesMut::with_capacity(2 * HUGE_PAGE_BYTES);
    let mut page = memory.split_off(memory.as_ptr().addr().wrapping_neg() % HUGE_PAGE_BYTES);
    // SAFETY: the range lies within the capacity of `page`, and this advice changes no content.
    let _ = unsafe { madvise(page.as_mut_ptr().cast(), HUGE_PAGE_BYTES, Advice::LinuxHugepage) };
    (0..HUGE_PAGE_BYTES / bytes).map(move |_| {
        let rest = page.split_off(bytes);
        std::mem::replace(&mut page, rest)
    })
}
