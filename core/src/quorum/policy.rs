//! The policies of the quorum, and the length of a lease.

use std::time::Duration;

use crate::config::module::QuorumPolicy;

/// The quorum policy, without the list of hosts that `ping` uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum PolicyKind {
    /// Only heartbeats decide which node runs.
    None,
    Ping,
    /// A node needs a lease, for which a witness is the third voter.
    Lease,
}

impl From<&QuorumPolicy> for PolicyKind {
    fn from(policy: &QuorumPolicy) -> Self {
        match policy {
            QuorumPolicy::None => Self::None,
            QuorumPolicy::Ping(_) => Self::Ping,
            QuorumPolicy::Lease => Self::Lease,
        }
    }
}

/// The maximum length of a lease. The limit keeps restarts quick even if the heartbeat timeout is
/// long.
pub const LEASE_MAX: Duration = Duration::from_secs(10);
/// The minimum length of a lease.
pub const LEASE_MIN: Duration = Duration::from_millis(60);

/// Returns the length of the lease for a module with this heartbeat timeout. The length is three
/// quarters of the timeout, so that the lease has expired by the time the secondary declares its
/// primary lost.
pub fn lease_length(timeout: Duration) -> Duration {
    (timeout * 3 / 4).clamp(LEASE_MIN, LEASE_MAX)
}
