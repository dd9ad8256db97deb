//! The modes of a mirror module on one node, and which may follow which.

use crate::{
    checks::RefusedRepairs,
    event::Actor,
    generation::Generation,
    ids::OpId,
    module::decide::RequestedRole,
    status::{State, WaitReason},
    time::Instant,
};

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum MirrorMode {
    Stopped,
    Resuming {
        generation: Option<Generation>,
        until: Instant,
    },
    Starting,
    Waiting(WaitReason),
    Acquiring {
        from: State,
        generation: Generation,
        by: Actor,
    },
    Promoting {
        /// What its stop scripts are told.
        from: State,
    },
    Primary {
        link: SecondaryProgress,
    },
    Restarting {
        link: SecondaryProgress,
    },
    /// The source of the data without an application, until the peer is in sync and takes over.
    FailingBack {
        link: SecondaryProgress,
    },
    Joining,
    Secondary {
        data: FollowingProgress,
    },
    /// `parting` is set on a former primary until its data path has handed over everything.
    Stopping {
        parting: Option<StoppingSecondary>,
        /// The role that is given up.
        from: State,
    },
    Fencing {
        /// The role that was lost.
        from: State,
    },
}

/// What decides which role a module gets, from its start until it has one.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct RoleSearch {
    pub(super) requested: RequestedRole,
    /// Until then a peer that was not heard yet may only be slow.
    pub(super) discovering_until: Instant,
    /// The primary was lost, and `failover="off"` forbids to take over.
    pub(super) failover_off: bool,
    /// Until then the peer may take the role that this node has handed over.
    pub(super) yield_until: Instant,
    /// Why the last attempt to become primary failed, while attempts go on.
    pub(super) refused: Option<WaitReason>,
    /// The primary was lost while this copy was in sync, and has not been heard since: what kept
    /// this node from taking over then may be repaired later.
    pub(super) heir: bool,
}

/// A secondary and its primary.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Following {
    /// When to connect again.
    pub(super) again_at: Option<Instant>,
    /// How long the primary may take to hand its role over.
    pub(super) swap_until: Option<Instant>,
}

/// How a primary lets its secondary in.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Admission {
    /// Not before this moment.
    pub(super) again_at: Instant,
    pub(super) op: Option<OpId>,
    /// The order to go on without the secondary.
    pub(super) standalone_op: Option<OpId>,
}

/// Kinds of mode, for the table of transitions; the diagram is in `mirror.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum MirrorModeKind {
    Stopped,
    Resuming,
    Starting,
    Waiting,
    Acquiring,
    Promoting,
    Primary,
    Restarting,
    FailingBack,
    Joining,
    Secondary,
    Stopping,
    Fencing,
}

/// Every transition that can happen; any other is a bug of ours.
const TRANSITIONS: &[(MirrorModeKind, &[MirrorModeKind])] = {
    use MirrorModeKind::{
        Acquiring, FailingBack, Fencing, Joining, Primary, Promoting, Restarting, Resuming,
        Secondary, Starting, Stopped, Stopping, Waiting,
    };
    &[
        (Stopped, &[Starting]),
        (Starting, &[Waiting, Stopping]),
        (Waiting, &[Waiting, Acquiring, Joining, Stopping]),
        (Acquiring, &[Waiting, Promoting, Stopping, Secondary]),
        (Promoting, &[Primary, FailingBack, Stopping, Fencing]),
        (Primary, &[Primary, Restarting, FailingBack, Stopping, Fencing]),
        (Restarting, &[Restarting, Primary, FailingBack, Stopping, Fencing]),
        (FailingBack, &[FailingBack, Stopping, Fencing]),
        (Joining, &[Secondary, Stopping]),
        (Secondary, &[Secondary, Joining, Acquiring, Stopping]),
        (Stopping, &[Stopped, Waiting, Starting, Stopping, Fencing]),
        (Fencing, &[Stopping, Stopped, Resuming]),
        (Resuming, &[Resuming, Promoting, Fencing]),
    ]
};

impl MirrorMode {
    /// Whether another mode may follow this one.
    pub(super) fn may_become(&self, to: &Self) -> bool {
        TRANSITIONS.iter().any(|(from, next)| *from == self.kind() && next.contains(&to.kind()))
    }

    /// Whether it is neither stopped nor waiting.
    pub(super) fn runs(&self) -> bool {
        !matches!(self, Self::Stopped | Self::Waiting(_))
    }

    /// The role whose stop scripts run when it ends.
    pub(super) fn role(&self) -> State {
        match self {
            Self::Stopped => State::Stop,
            Self::Starting | Self::Waiting(_) | Self::FailingBack { .. } => State::Wait,
            Self::Joining | Self::Secondary { .. } => State::Second,
            Self::Primary { link } | Self::Restarting { link } => link.role(),
            Self::Resuming { .. } => State::Alone,
            Self::Acquiring { from, .. }
            | Self::Promoting { from }
            | Self::Stopping { from, .. }
            | Self::Fencing { from } => *from,
        }
    }

    /// Whether [`Following`] is kept.
    pub(super) fn follows(&self) -> bool {
        matches!(
            self,
            Self::Joining | Self::Secondary { .. } | Self::Acquiring { from: State::Second, .. }
        )
    }

    /// Whether [`Admission`] is kept.
    pub(super) fn admits(&self) -> bool {
        self.source_link().is_some() || matches!(self, Self::Stopping { .. })
    }

    /// How far the secondary is, if this node is a source that lets one in.
    pub(super) fn source_link(&self) -> Option<SecondaryProgress> {
        match self {
            Self::Primary { link } | Self::Restarting { link } | Self::FailingBack { link } => {
                Some(*link)
            }
            _ => None,
        }
    }

    /// Whether it ends by itself, once another mode is possible.
    pub(super) fn evaluates(&self) -> bool {
        matches!(self, Self::Waiting(_) | Self::Resuming { .. })
    }

    /// Repairs that make no sense in this mode. All others wait while something is under way.
    pub(super) fn refused(&self) -> RefusedRepairs {
        match self {
            Self::Primary { link } => {
                RefusedRepairs { restart: false, swap: *link != SecondaryProgress::InSync }
            }
            Self::Secondary { data } => {
                let behind = *data != FollowingProgress::Ready;
                RefusedRepairs { restart: behind, swap: behind }
            }
            Self::FailingBack { .. } => RefusedRepairs { restart: true, swap: true },
            _ => RefusedRepairs::default(),
        }
    }

    pub(super) fn kind(&self) -> MirrorModeKind {
        match self {
            Self::Stopped => MirrorModeKind::Stopped,
            Self::Resuming { .. } => MirrorModeKind::Resuming,
            Self::Starting => MirrorModeKind::Starting,
            Self::Waiting(_) => MirrorModeKind::Waiting,
            Self::Acquiring { .. } => MirrorModeKind::Acquiring,
            Self::Promoting { .. } => MirrorModeKind::Promoting,
            Self::Primary { .. } => MirrorModeKind::Primary,
            Self::Restarting { .. } => MirrorModeKind::Restarting,
            Self::FailingBack { .. } => MirrorModeKind::FailingBack,
            Self::Joining => MirrorModeKind::Joining,
            Self::Secondary { .. } => MirrorModeKind::Secondary,
            Self::Stopping { .. } => MirrorModeKind::Stopping,
            Self::Fencing { .. } => MirrorModeKind::Fencing,
        }
    }
}

/// How far the peer's copy is, as the primary sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum SecondaryProgress {
    /// No secondary is connected.
    Absent,
    /// The secondary is being resynchronised.
    Admitted,
    /// The secondary holds everything and barriers wait for it; that is not yet on record.
    CaughtUp,
    /// It is on record that the secondary holds everything.
    InSync,
    /// The secondary is lost. Barriers wait until a generation without it is on record.
    PeerLost,
}

impl SecondaryProgress {
    /// What a primary is called beside such a secondary.
    pub(super) fn role(self) -> State {
        if self == Self::InSync { State::Prim } else { State::Alone }
    }
}

/// What a primary that is being stopped knows of its secondary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct StoppingSecondary {
    pub(super) link: SecondaryProgress,
    /// When barriers stop waiting for the secondary, which is lost.
    pub(super) ends: Option<Instant>,
}

impl StoppingSecondary {
    /// Whether barriers of the application wait for the secondary.
    pub(super) fn binds(self) -> bool {
        matches!(self.link, SecondaryProgress::CaughtUp | SecondaryProgress::InSync)
    }

    /// The secondary is lost: barriers wait for it until `at` at most.
    pub(super) fn ends_by(&mut self, at: Instant) {
        self.ends = Some(self.ends.map_or(at, |ends| ends.min(at)));
    }
}

/// How far this copy is, as the secondary sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum FollowingProgress {
    /// This copy is being resynchronised.
    Following,
    /// This copy equals the primary's, which is being made durable.
    Adopting,
    /// This copy is in sync, and may take over.
    Ready,
    /// The data path is cut, but nothing is known to have been acknowledged without this copy.
    Detached,
}
