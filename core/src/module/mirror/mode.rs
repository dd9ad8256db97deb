//! The modes of a mirror module on one node, and the allowed transitions between them.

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
        /// The role that is passed to the stop scripts if the promotion is abandoned.
        from: State,
        /// Set once the peer has rejoined, or a deferred generation is recorded.
        link: Option<SecondaryProgress>,
    },
    Primary {
        link: SecondaryProgress,
    },
    Restarting {
        link: SecondaryProgress,
    },
    /// The application is stopped, but this node resynchronises the peer so that the peer can take
    /// over.
    FailingBack {
        link: SecondaryProgress,
    },
    Joining,
    Secondary {
        data: FollowingProgress,
    },
    /// The module is stopping. On a former primary, `parting` is set until the data path has sent
    /// all changes to the secondary.
    Stopping {
        parting: Option<StoppingSecondary>,
        /// The role that this node is giving up.
        from: State,
    },
    Fencing {
        /// The role that was lost.
        from: State,
    },
}

/// The facts that help a module to choose its role. They are kept from the start of the module
/// until a role is chosen.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct RoleSearch {
    pub(super) requested: RequestedRole,
    /// The time until which this node waits for the peer's first heartbeat.
    pub(super) discovering_until: Instant,
    /// Whether the primary was lost and `failover="off"` forbids a failover.
    pub(super) failover_off: bool,
    /// The time until which this node waits for the peer to take the role in a switchover.
    pub(super) yield_until: Instant,
    /// The generation of the claim to which this node has lent its role.
    pub(super) lent: Option<Generation>,
    /// The reason why the last attempt to become primary failed. It is kept while the attempts
    /// continue.
    pub(super) refused: Option<WaitReason>,
    /// Whether the primary was lost while this copy was in sync, and has sent no heartbeat since.
    /// If something prevented the failover at that time, this node may still take over later.
    pub(super) lost_primary_in_sync: bool,
    pub(super) address_probes: Option<super::unheard::AddressProbes>,
}

/// A secondary's timers for reconnecting and for a switchover.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Following {
    /// Since when a dependent mirror needs the running application on this node.
    pub(super) needed_since: Option<Instant>,
    /// The time at which to reconnect to the primary.
    pub(super) again_at: Option<Instant>,
    /// The deadline by which the primary must hand over its role in a switchover.
    pub(super) swap_until: Option<Instant>,
    /// Whether `defaultprim` asks for a switchover once this node has been stable.
    pub(super) is_preferred: bool,
    /// Why the replication stream has ended while the end of a resync was being recorded.
    pub(super) stream_end: Option<String>,
    /// The running check whether the virtual IPs could be added now.
    pub(super) address_check: Option<OpId>,
}

/// The state that a primary keeps in order to admit its secondary to replication.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Admission {
    /// The earliest time for the next attempt to admit the secondary.
    pub(super) again_at: Instant,
    /// When the data path has last reported that the secondary has caught up.
    pub(super) caught_up_at: Instant,
    pub(super) op: Option<OpId>,
    /// The pending command that tells the data path to continue without the secondary.
    pub(super) standalone_op: Option<OpId>,
    /// How many restarts have delayed the resync since the secondary last caught up.
    pub(super) delaying_restarts: u8,
}

/// The modes without their data, for the table of transitions. `module/mirror.rs` has a diagram.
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

/// The allowed transitions. Any other transition is a bug in Havre.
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
    /// Returns whether the transition from this mode to `to` is allowed.
    pub(super) fn may_become(&self, to: &Self) -> bool {
        TRANSITIONS.iter().any(|(from, next)| *from == self.kind() && next.contains(&to.kind()))
    }

    /// Returns whether the module is neither stopped nor waiting.
    pub(super) fn runs(&self) -> bool {
        !matches!(self, Self::Stopped | Self::Waiting(_))
    }

    /// Returns the role whose stop scripts must run if the module stops in this mode.
    pub(super) fn role(&self) -> State {
        match self {
            Self::Stopped => State::Stop,
            Self::Starting | Self::Waiting(_) | Self::FailingBack { .. } => State::Wait,
            Self::Joining | Self::Secondary { .. } => State::Second,
            Self::Primary { link } | Self::Restarting { link } => link.role(),
            Self::Resuming { .. } => State::Alone,
            Self::Acquiring { from, .. }
            | Self::Promoting { from, .. }
            | Self::Stopping { from, .. }
            | Self::Fencing { from } => *from,
        }
    }

    /// Returns whether this node acts as a secondary, so that its [`Following`] state is kept.
    pub(super) fn follows(&self) -> bool {
        matches!(
            self,
            Self::Joining | Self::Secondary { .. } | Self::Acquiring { from: State::Second, .. }
        )
    }

    /// Returns whether this node may have a secondary, so that its [`Admission`] state is kept.
    pub(super) fn admits(&self) -> bool {
        self.source_link().is_some() || matches!(self, Self::Stopping { .. })
    }

    /// Returns the state of the secondary, or `None` if this node does not admit a secondary in
    /// this mode.
    pub(super) fn source_link(&self) -> Option<SecondaryProgress> {
        match self {
            Self::Primary { link } | Self::Restarting { link } | Self::FailingBack { link } => {
                Some(*link)
            }
            Self::Promoting { link, .. } => *link,
            _ => None,
        }
    }

    /// Returns whether a timer periodically checks if the module can leave this mode.
    pub(super) fn evaluates(&self) -> bool {
        matches!(self, Self::Waiting(_) | Self::Resuming { .. })
    }

    /// Returns which repairs (restart or switchover) the checks may not request in this mode. A
    /// repair that is allowed may still have to wait for the running procedure.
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

/// The state of the secondary's copy, from the point of view of the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum SecondaryProgress {
    /// No secondary is connected.
    Absent,
    /// The secondary is being resynchronised.
    Admitted,
    /// The secondary has all data, and the application's barriers (such as `fsync`) wait for it.
    /// The module's record does not show that yet.
    CaughtUp,
    /// The record shows that the secondary has all data.
    InSync,
    /// The secondary is lost. Barriers are blocked until a generation without the secondary has
    /// been recorded.
    PeerLost,
}

impl SecondaryProgress {
    /// Returns the state that the primary shows: PRIM if the secondary is in sync, and ALONE
    /// otherwise.
    pub(super) fn role(self) -> State {
        if self == Self::InSync { State::Prim } else { State::Alone }
    }
}

/// The state of the secondary while the primary is stopping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct StoppingSecondary {
    pub(super) link: SecondaryProgress,
    /// If the secondary is lost, the time at which barriers stop waiting for it.
    pub(super) ends: Option<Instant>,
}

impl StoppingSecondary {
    /// Returns whether the application's barriers wait for the secondary.
    pub(super) fn binds(self) -> bool {
        matches!(self.link, SecondaryProgress::CaughtUp | SecondaryProgress::InSync)
    }

    /// Makes barriers stop waiting for the lost secondary no later than `at`.
    pub(super) fn ends_by(&mut self, at: Instant) {
        self.ends = Some(self.ends.map_or(at, |ends| ends.min(at)));
    }
}

/// The state of the local copy, from the point of view of the secondary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum FollowingProgress {
    /// This copy is being resynchronised.
    Following,
    /// This node has handed its role over, and is connecting to the new primary. As far as this
    /// node knows, this copy holds every acknowledged write.
    Rejoining,
    /// This copy equals the primary's copy, and that fact is being written to the record.
    Adopting,
    /// This copy is in sync, so this node may take over.
    Ready,
    /// The replication stream is disconnected. As far as this node knows, this copy still holds
    /// every acknowledged write.
    Detached,
}

impl FollowingProgress {
    /// Returns whether the copy is complete, and is not being resynchronised.
    pub(super) const fn is_current(self) -> bool {
        matches!(self, Self::Rejoining | Self::Ready | Self::Detached)
    }
}
