//! The node's monotonic clock, which is Windows' *interrupt time*.
//!
//! The interrupt time counts from the boot, is the same in all processes and cannot be set. It
//! keeps running while the machine sleeps, so a node that has slept notices that its information is
//! stale.

use std::sync::LazyLock;

use havre_core::time::Instant;
use windows_sys::Win32::System::SystemInformation::GetTickCount64;

use crate::win32;

/// A function that stores the time, in units of 100 ns.
type ReadClock = extern "system" fn(&mut u64);

static PRECISE: LazyLock<Option<ReadClock>> = LazyLock::new(|| {
    // SAFETY: `ReadClock` is the signature of this function.
    unsafe { win32::optional("kernelbase.dll", c"QueryInterruptTimePrecise") }.ok()
});

pub(crate) fn now() -> Instant {
    let Some(read) = *PRECISE else {
        // Fall back to the same clock with a resolution of 16 ms.
        // SAFETY: the function takes no arguments and cannot fail.
        return Instant::from_millis(unsafe { GetTickCount64() });
    };
    let mut units = 0;
    read(&mut units);
    Instant::from_nanos(units * 100)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_clock_counts_real_time() {
        let (before, begun) = (now(), std::time::Instant::now());
        crate::testing::until("the clock advances", || now() - before > Duration::from_millis(200));
        assert!(now() - before < begun.elapsed() * 50, "the clock's unit is correct");
    }
}
