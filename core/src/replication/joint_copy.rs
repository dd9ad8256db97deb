//! Decides when the pre-copies of a move end. Mirrors that depend on each other move in one change,
//! so all their copies must be close to their sources at the same time.
//!
//! The driver works in rounds. It calls [`JointCopy::begin_round`], continues each copy that does
//! not rest, notes the replies, and proposes the move when [`JointCopy::progress`] is `Ready`.
//!
//! Source: docs/adr/0033-pre-copy.md

use std::time::Duration;

use crate::{
    effect::PrecopyProgress,
    mutant::{Mutant, active},
    time::Instant,
};

/// A ready copy is continued after this time, well before its source would forget it.
const REST_MAX: Duration = Duration::from_mins(3);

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
