//! The node's clock: `CLOCK_BOOTTIME`, which goes on while the machine is suspended, so that a node
//! that slept notices how old its news is. The clock of a virtual machine may stand still while the
//! host pauses it: such a node learns from its peer that time has passed.
//!
//! Source: clock_gettime(2).

use std::{cell::Cell, io, os::fd::OwnedFd};

use havre_core::time::Instant;
use rustix::{
    io::Errno,
    time::{
        ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec,
        clock_gettime, timerfd_create, timerfd_settime,
    },
};
use tokio::io::unix::AsyncFd;

use crate::process::waker::awaitable;

pub fn now() -> Instant {
    let time = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(time.tv_sec).expect("the time since boot is not negative");
    let nanos = u64::try_from(time.tv_nsec).expect("nanoseconds are below 1e9");
    Instant::from_nanos(seconds * 1_000_000_000 + nanos)
}

/// Wakes a task at a moment of this clock. Other timers stand still while the machine sleeps.
#[derive(Debug)]
pub struct BootTimer {
    timer: AsyncFd<OwnedFd>,
    /// The moment that the kernel was told last; `None` if it has passed.
    set: Cell<Option<Instant>>,
}

impl BootTimer {
    /// Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// The kernel refuses a descriptor.
    pub fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = awaitable(timerfd_create(TimerfdClockId::Boottime, flags)?)?;
        Ok(Self { timer, set: Cell::new(None) })
    }

    /// Returns at `moment`. Only one task at a time may wait.
    ///
    /// # Errors
    /// The kernel refuses the moment.
    pub async fn at(&self, moment: Instant) -> io::Result<()> {
        if self.set.get() != Some(moment) {
            // All zeros would disarm the timer.
            let nanos = moment.as_nanos().max(1);
            let value = Timespec {
                tv_sec: i64::try_from(nanos / 1_000_000_000).unwrap_or(i64::MAX),
                tv_nsec: (nanos % 1_000_000_000).cast_signed(),
            };
            let never = Timespec { tv_sec: 0, tv_nsec: 0 };
            let once = Itimerspec { it_interval: never, it_value: value };
            timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &once)?;
            self.set.set(Some(moment));
        }
        loop {
            let mut ready = self.timer.readable().await?;
            let rung = rustix::io::read(&self.timer, &mut [0; 8]);
            ready.clear_ready();
            match rung {
                // Tokio still remembered that the timer had rung for an earlier moment.
                Err(Errno::AGAIN) => {}
                Err(error) => return Err(error.into()),
                Ok(_) => {
                    self.set.set(None);
                    return Ok(());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_clock_advances_by_what_was_slept() {
        let before = now();
        std::thread::sleep(Duration::from_millis(5));
        let elapsed = now() - before;
        assert!(elapsed >= Duration::from_millis(5), "only {elapsed:?} passed");
        assert!(elapsed < Duration::from_secs(5), "{elapsed:?} passed");
    }

    #[test]
    fn an_alarm_rings_for_the_moment_that_was_asked_for_last() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let alarm = BootTimer::new().expect("a timer");
            let soon = now() + Duration::from_millis(300);
            let early = tokio::time::timeout(Duration::ZERO, alarm.at(soon)).await;
            early.expect_err("the moment has not come");
            std::thread::sleep(Duration::from_millis(310));
            let later = now() + Duration::from_millis(20);
            alarm.at(later).await.expect("it rings");
            assert!(now() >= later, "it does not ring for the first moment");
            alarm.at(Instant::ZERO).await.expect("what has passed rings at once");
        });
    }
}
