//! The node's clock, `CLOCK_BOOTTIME`.
//!
//! This clock keeps counting while the machine is suspended, so a node that resumes knows how stale
//! its information is. In a virtual machine, however, the clock may stop while the host pauses the
//! machine. The node then learns from its peer that time has passed.
//!
//! Source: clock_gettime(2).

use std::{cell::Cell, io, os::fd::OwnedFd};

use havre_core::time::Instant;
use havre_runtime::system::process_status::ProcessStatus;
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

/// Returns the time until the next multiple of `period`. Threads that sleep this long wake
/// together, which costs less CPU time than waking one by one.
pub fn until_next(period: std::time::Duration) -> std::time::Duration {
    let now = now();
    now.next_multiple_of(period).since(now)
}

/// Wakes a task at a given time of this clock. Other timers stop while the machine is suspended.
#[derive(Debug)]
pub struct BootTimer {
    timer: AsyncFd<OwnedFd>,
    /// The time at which the timer will fire, or `None` if it has already fired.
    set: Cell<Option<Instant>>,
}

impl BootTimer {
    /// Creates a timer. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// Fails if the kernel cannot create the timer's descriptor.
    pub fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = awaitable(timerfd_create(TimerfdClockId::Boottime, flags)?)?;
        Ok(Self { timer, set: Cell::new(None) })
    }

    /// Waits until `moment`. Only one task may wait at a time.
    ///
    /// # Errors
    /// Fails if the kernel rejects the time.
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
                // Tokio's readiness was stale, left from an earlier expiry of the timer.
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

/// Returns when process 1 started, in hundredths of a second since the boot.
pub(crate) fn init_start_ticks() -> Option<u64> {
    ProcessStatus::read(1).map(|it| it.start_ticks)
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
    fn the_timer_fires_at_the_most_recently_requested_time() {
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
