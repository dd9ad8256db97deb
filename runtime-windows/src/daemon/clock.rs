//! The node's clock: the interrupt time. It counts from the boot, is the same in all processes,
//! cannot be set, and goes on while the machine sleeps, so that a node that slept notices how old
//! its news is.

use std::sync::LazyLock;

use havre_core::time::Instant;
use windows_sys::Win32::System::SystemInformation::GetTickCount64;

use crate::win32;

/// Gives the time in units of 100 ns.
type ReadClock = extern "system" fn(&mut u64);

static PRECISE: LazyLock<Option<ReadClock>> = LazyLock::new(|| {
    // SAFETY: this is the function's type.
    unsafe { win32::optional("kernelbase.dll", c"QueryInterruptTimePrecise") }.ok()
});

pub(crate) fn now() -> Instant {
    let Some(read) = *PRECISE else {
        // The same clock in steps of 16 ms.
        // SAFETY: it takes nothing and cannot fail.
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
        crate::testing::until("the clock goes on", || now() - before > Duration::from_millis(200));
        assert!(now() - before < begun.elapsed() * 50, "its unit is right");
    }
}
