//! The protocol versions, and how two nodes choose the version that they use with each other.
//!
//! A release supports its own protocol version and the previous one, so that nodes can be upgraded
//! one at a time. Each node announces the range that it supports, and the newest common version is
//! used. A node uses its oldest version until the first message from its peer arrives, because the
//! peer may still run the previous release.

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The newest protocol version that this release supports.
pub const VERSION_NEWEST: u8 = 3;
/// The oldest protocol version that this release supports.
pub const VERSION_OLDEST: u8 = 1;

/// The inclusive range of protocol versions that a node supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VersionRange {
    pub oldest: u8,
    pub newest: u8,
}

/// The protocol versions that this release supports.
pub const OURS: VersionRange = VersionRange { oldest: VERSION_OLDEST, newest: VERSION_NEWEST };

/// Two nodes have no protocol version in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Error)]
#[error(
    "no common protocol version: this node speaks {}, the other {}; upgrade the {} node, one \
     release at a time",
    show(.ours), show(.theirs), if .ours.newest < .theirs.oldest { "local" } else { "other" }
)]
pub struct VersionMismatch {
    /// The versions that this node supports.
    pub ours: VersionRange,
    /// The versions that the other node supports.
    pub theirs: VersionRange,
}

fn show(range: &VersionRange) -> String {
    if range.oldest == range.newest {
        range.newest.to_string()
    } else {
        format!("{} to {}", range.oldest, range.newest)
    }
}

/// Returns the newest protocol version that both nodes support.
///
/// # Errors
/// Fails if the nodes have no version in common.
pub fn negotiate(ours: VersionRange, theirs: VersionRange) -> Result<u8, VersionMismatch> {
    let newest = ours.newest.min(theirs.newest);
    if newest >= ours.oldest && newest >= theirs.oldest {
        Ok(newest)
    } else {
        Err(VersionMismatch { ours, theirs })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(oldest: u8, newest: u8) -> VersionRange {
        VersionRange { oldest, newest }
    }

    #[test]
    fn consecutive_releases_use_the_version_of_the_older_release() {
        assert_eq!(negotiate(range(1, 2), range(2, 3)), Ok(2));
        assert_eq!(negotiate(range(2, 3), range(1, 2)), Ok(2));
        assert_eq!(negotiate(range(3, 3), range(3, 3)), Ok(3));
    }

    #[test]
    fn the_error_for_distant_releases_names_the_node_to_upgrade() {
        let old_here = negotiate(range(1, 2), range(3, 4)).expect_err("nothing in common");
        assert!(old_here.to_string().contains("upgrade the local node"), "{old_here}");
        let old_there = negotiate(range(3, 4), range(1, 2)).expect_err("nothing in common");
        assert!(old_there.to_string().contains("upgrade the other node"), "{old_there}");
    }
}
