//! The interface of every decision-making part of Havre: a state machine that takes inputs, emits
//! commands and has one deadline.
//!
//! A machine never reads a clock, a socket or a file. The caller passes in the time as `now` and
//! takes the machine's commands from [`Out`]. It carries them out and feeds the results back as
//! inputs. A machine's behaviour therefore depends only on its configuration, its random seed and
//! its inputs. This makes it possible to simulate a machine, and to replay it from a *journal* of
//! its recorded inputs.

use crate::{status::NodeStatus, time::Instant};

/// A state machine that takes inputs, emits commands, and reports when it next needs a timeout.
pub trait Machine {
    /// The inputs of this machine. They report things that have happened.
    type Input;
    /// The commands that this machine emits.
    type Action;

    /// Handles one input.
    fn handle(&mut self, now: Instant, input: Self::Input, out: &mut Out<Self::Action>);

    /// Handles the expiry of the deadline.
    ///
    /// A call before [`deadline`](Self::deadline) must change nothing.
    fn handle_timeout(&mut self, now: Instant, out: &mut Out<Self::Action>);

    /// Returns the time at which [`handle_timeout`](Self::handle_timeout) must next be called, if
    /// any.
    ///
    /// After `handle_timeout(now)`, the deadline is later than `now`.
    fn deadline(&self) -> Option<Instant>;

    /// Returns the machine's whole state, encoded by [`image`](crate::image). Each segment of the
    /// journal begins with this state. The default implementation returns `None`, which means that
    /// no journal is kept.
    fn image(&self) -> Option<Vec<u8>> {
        None
    }

    /// Returns the node's status, if this machine represents a whole node. This call changes
    /// nothing and is not recorded in the journal. The default implementation returns `None`, and
    /// the caller must then request the status with an input.
    fn observe(&self, _now: Instant) -> Option<NodeStatus> {
        None
    }
}

/// A buffer for the commands that a machine emits, oldest first. The caller drains it and reuses it
/// for the next call.
#[derive(Debug, Clone)]
pub struct Out<A> {
    actions: Vec<A>,
}

impl<A> Default for Out<A> {
    fn default() -> Self {
        Self { actions: Vec::new() }
    }
}

impl<A> Out<A> {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn push(&mut self, action: A) {
        self.actions.push(action);
    }

    /// Removes and returns all commands, oldest first. The buffer keeps its capacity.
    pub fn drain(&mut self) -> std::vec::Drain<'_, A> {
        self.actions.drain(..)
    }

    /// Returns the commands that have been pushed but not yet drained.
    pub fn as_slice(&self) -> &[A] {
        &self.actions
    }

    pub fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }
}

/// Returns the earlier of two optional deadlines.
pub fn earliest(a: Option<Instant>, b: Option<Instant>) -> Option<Instant> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (one, None) | (None, one) => one,
    }
}
