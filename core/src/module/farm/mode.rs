//! The modes of a farm module on one node, and the allowed transitions between them.

use crate::status::WaitReason;

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum FarmMode {
    Stopped,
    Starting,
    Waiting(WaitReason),
    /// The application is starting. The module is shown as UP Transient.
    Rising,
    Up,
    Restarting,
    Stopping,
}

/// The modes without their data, for the table of transitions. `module/farm.rs` has a diagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FarmModeKind {
    Stopped,
    Starting,
    Waiting,
    Rising,
    Up,
    Restarting,
    Stopping,
}

/// The allowed transitions. Any other transition is a bug in Havre.
const TRANSITIONS: &[(FarmModeKind, &[FarmModeKind])] = {
    use FarmModeKind::{Restarting, Rising, Starting, Stopped, Stopping, Up, Waiting};
    &[
        (Stopped, &[Starting]),
        (Starting, &[Waiting, Stopping]),
        (Waiting, &[Waiting, Rising, Stopping]),
        (Rising, &[Up, Stopping]),
        (Up, &[Restarting, Stopping]),
        (Restarting, &[Up, Stopping]),
        (Stopping, &[Stopped, Waiting, Stopping, Rising]),
    ]
};

impl FarmMode {
    /// Returns whether the transition from this mode to `to` is allowed.
    pub(super) fn may_become(&self, to: &Self) -> bool {
        TRANSITIONS.iter().any(|(from, next)| *from == self.kind() && next.contains(&to.kind()))
    }

    fn kind(&self) -> FarmModeKind {
        match self {
            Self::Stopped => FarmModeKind::Stopped,
            Self::Starting => FarmModeKind::Starting,
            Self::Waiting(_) => FarmModeKind::Waiting,
            Self::Rising => FarmModeKind::Rising,
            Self::Up => FarmModeKind::Up,
            Self::Restarting => FarmModeKind::Restarting,
            Self::Stopping => FarmModeKind::Stopping,
        }
    }
}
