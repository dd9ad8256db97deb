//! The core's representation of time: nanoseconds since this node booted, including time spent
//! suspended.

use std::{
    fmt,
    ops::{Add, AddAssign, Sub},
    time::Duration,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A point in time on one node's clock, in nanoseconds since that node booted, including time spent
/// suspended.
///
/// Instants from different nodes must never be compared, because the clocks start at different
/// times and run at different rates.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
pub struct Instant(u64);

impl Instant {
    /// The instant at which the node booted.
    pub const ZERO: Self = Self(0);
    /// An instant that is never reached.
    pub const FAR_FUTURE: Self = Self(u64::MAX);

    /// Creates an instant from nanoseconds since boot.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Creates an instant from milliseconds since boot.
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis * 1_000_000)
    }

    /// Returns the nanoseconds since boot.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later than this instant.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// Returns the next later instant that is a multiple of `period`. Timers that use such instants
    /// expire together, so they wake the node only once.
    pub fn next_multiple_of(self, period: Duration) -> Self {
        let period = nanos(period).max(1);
        Self((self.0 - self.0 % period).saturating_add(period))
    }

    /// Returns the instant `span` before this one, saturating at boot time.
    pub fn before(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(span)))
    }
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

impl Add<Duration> for Instant {
    type Output = Self;
    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(nanos(span)))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, span: Duration) {
        *self = *self + span;
    }
}

impl Sub for Instant {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        self.since(earlier)
    }
}

impl fmt::Display for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}s", self.0 / 1_000_000_000, self.0 / 1_000 % 1_000_000)
    }
}

/// Shortens `span`, a period that another node has granted, to allow for clock drift. The result
/// expires no later than that node intended, even if the local clock runs slower by up to
/// [`DRIFT_PER_MILLE_MAX`].
pub fn shortened_by_drift(span: Duration) -> Duration {
    span - span / 1_000 * DRIFT_PER_MILLE_MAX
}

/// Lengthens `span` to allow for clock drift. The result expires no earlier than intended, even if
/// the local clock is up to [`DRIFT_PER_MILLE_MAX`] faster than the other node's clock.
pub fn lengthened_by_drift(span: Duration) -> Duration {
    span + span / 1_000 * DRIFT_PER_MILLE_MAX
}

/// Leases remain safe if the speeds of two nodes' clocks differ by at most this much. The value of
/// 2 % allows each clock to deviate by up to 1 % from true time.
pub const DRIFT_PER_MILLE_MAX: u32 = 20;
