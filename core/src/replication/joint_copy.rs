//! Decides when the pre-copies of a move begin and end. Mirrors that depend on each other move in
//! one change, so all their copies must be close to their sources at the same time.
//!
//! The driver works in rounds. It calls [`JointCopy::begin_round`], continues each copy that does
//! not rest, notes the replies, and proposes the move when [`JointCopy::progress`] is `Ready`.
//!
//! Source: docs/adr/0033-pre-copy.md

use std::time::Duration;

use crate::{
    effect::PrecopyProgress,
    mutant::{Mutant, active},
    status::{Phase, State},
    time::Instant,
};

/// A ready copy is continued after this time, well before its source would forget it.
const REST_MAX: Duration = Duration::from_mins(3);
/// A move waits so long for a resync of the present secondary, and then copies beside it.
const REJOINING_MAX: Duration = Duration::from_secs(20);
/// A move waits so long for the end of a switchover or a start.
const SETTLING_MAX: Duration = Duration::from_mins(2);

/// When the pre-copy of one mirror begins. A move without it would give up a secondary that is
/// about to be in sync, and leave the mirror unprotected for a whole initial sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyStart {
    Now,
    Later,
    /// There is no protection to keep, or the members will refuse the move.
    Never,
}

/// The node that a move would take out of a mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeavingPeer {
    Dead,
    /// It has no state while it installs the module.
    Alive(Option<(State, Phase)>),
}

impl CopyStart {
    /// `keeper` is the state of the node that keeps the mirror.
    pub fn of(keeper: (State, Phase), peer: LeavingPeer, waited: Duration) -> Self {
        use LeavingPeer::{Alive, Dead};
        match (keeper, peer) {
            ((State::Prim, _), _) => Self::Now,
            ((State::Stop, _), _) | (_, Dead) => Self::Never,
            ((State::Alone, Phase::Ready), _) if waited >= REJOINING_MAX => Self::Now,
            ((State::Alone, Phase::Ready), _) => Self::Later,
            (_, Alive(Some((State::Prim | State::Alone, Phase::Ready)))) => Self::Never,
            _ if waited < SETTLING_MAX => Self::Later,
            _ => Self::Never,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyReadiness {
    /// The copy has not been ready since it last began.
    NotYet {
        pass: u32,
        bytes: u64,
    },
    /// Further passes run, because another mirror was not ready.
    Refreshing {
        pass: u32,
        bytes: u64,
    },
    SeenAt(Instant),
}

const BEGINNING: CopyReadiness = CopyReadiness::NotYet { pass: 1, bytes: 0 };

/// What the driver does with one mirror's copy in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyTurn {
    /// Ask the source to continue, which may begin another pass.
    Continue,
    /// Only keep the next secondary receiving.
    Rest,
}

/// The pre-copies of all mirrors in one move.
#[derive(Debug, Clone)]
pub struct JointCopy(Vec<CopyReadiness>);

impl JointCopy {
    pub fn new(mirrors: usize) -> Self {
        Self(vec![BEGINNING; mirrors])
    }

    /// Returns each mirror's turn. Once all copies have been ready, a ready one rests, because busy
    /// mirrors might never be ready at once.
    pub fn begin_round(&self, now: Instant) -> Vec<CopyTurn> {
        let may_rest = !self.0.iter().any(|it| matches!(it, CopyReadiness::NotYet { .. }))
            || active(Mutant::PrecopyRestsEarly);
        let turn = |copy: &CopyReadiness| match *copy {
            CopyReadiness::SeenAt(at) if may_rest && now < at + REST_MAX => CopyTurn::Rest,
            _ => CopyTurn::Continue,
        };
        self.0.iter().map(turn).collect()
    }

    /// Notes what the source of the mirror with this index has reported.
    pub fn note(&mut self, now: Instant, mirror: usize, progress: PrecopyProgress) {
        let copy = &mut self.0[mirror];
        *copy = match (progress, *copy) {
            (PrecopyProgress::Ready, _) => CopyReadiness::SeenAt(now),
            (PrecopyProgress::Copying { pass: pass @ 1, bytes }, _)
            | (PrecopyProgress::Copying { pass, bytes }, CopyReadiness::NotYet { .. }) => {
                CopyReadiness::NotYet { pass, bytes }
            }
            (PrecopyProgress::Copying { pass, bytes }, _) => {
                CopyReadiness::Refreshing { pass, bytes }
            }
        };
    }

    /// Notes that a copy has failed, and must begin again.
    pub fn note_failure(&mut self, mirror: usize) {
        self.0[mirror] = BEGINNING;
    }

    /// Returns the progress of the copy that is furthest behind.
    pub fn progress(&self) -> PrecopyProgress {
        let running = self.0.iter().filter_map(|copy| match *copy {
            CopyReadiness::NotYet { pass, bytes } | CopyReadiness::Refreshing { pass, bytes } => {
                Some((pass, bytes))
            }
            CopyReadiness::SeenAt(_) => None,
        });
        let first = running.min_by_key(|(pass, _)| *pass);
        first.map_or(PrecopyProgress::Ready, |(pass, bytes)| PrecopyProgress::Copying {
            pass,
            bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn pass(pass: u32) -> PrecopyProgress {
        PrecopyProgress::Copying { pass, bytes: 7 }
    }

    #[test]
    fn a_move_waits_for_a_mirror_that_is_about_to_be_in_sync_but_not_for_ever() {
        use CopyStart::{Later, Never, Now};
        let alive = |state, phase| LeavingPeer::Alive(Some((state, phase)));
        let [alone, second] = [State::Alone, State::Second].map(|it| (it, Phase::Ready));
        for (keeper, peer, expected) in [
            ((State::Prim, Phase::Ready), alive(State::Second, Phase::Ready), [Now, Now]),
            (alone, alive(State::Second, Phase::Transient), [Later, Now]),
            (alone, LeavingPeer::Alive(None), [Later, Now]),
            (alone, LeavingPeer::Dead, [Never, Never]),
            (second, alive(State::Prim, Phase::Transient), [Later, Never]),
            (second, alive(State::Prim, Phase::Ready), [Never, Never]),
        ] {
            let starts = [Duration::ZERO, SETTLING_MAX].map(|it| CopyStart::of(keeper, peer, it));
            assert_eq!(starts, expected, "{keeper:?} beside {peer:?}");
        }
    }

    #[test]
    fn busy_mirrors_that_are_never_ready_at_once_end_their_copies() {
        let (mut joint, now) = (JointCopy::new(2), Instant::ZERO);
        joint.note(now, 0, PrecopyProgress::Ready);
        joint.note(now, 1, pass(1));
        assert_eq!(
            (joint.begin_round(now), joint.progress()),
            (vec![CopyTurn::Continue; 2], pass(1))
        );
        joint.note(now, 0, pass(4));
        joint.note(now, 1, PrecopyProgress::Ready);
        assert_eq!(joint.begin_round(now), [CopyTurn::Continue, CopyTurn::Rest]);
        assert_eq!(joint.begin_round(now + REST_MAX), [CopyTurn::Continue; 2]);
        joint.note(now, 0, PrecopyProgress::Ready);
        assert_eq!(joint.progress(), PrecopyProgress::Ready);
    }

    #[test]
    fn no_copy_rests_while_another_one_begins_again() {
        let restarts: [fn(&mut JointCopy); 2] =
            [|it| it.note_failure(1), |it| it.note(Instant::ZERO, 1, pass(1))];
        for restart in restarts {
            let mut joint = JointCopy::new(2);
            (0..2).for_each(|mirror| joint.note(Instant::ZERO, mirror, PrecopyProgress::Ready));
            restart(&mut joint);
            assert_eq!(joint.begin_round(Instant::ZERO), [CopyTurn::Continue; 2]);
            assert_ne!(joint.progress(), PrecopyProgress::Ready);
        }
    }
}
