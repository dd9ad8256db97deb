//! Decides whether a start of the application has lasted.
//!
//! A start script can succeed although the application never appears, or soon dies. The node is
//! then *on probation*, and the module is not protected, until a start there has lasted.

use std::time::Duration;

use super::{Checks, ChecksOutput, checker::Checker};
use crate::{
    machine::{Out, earliest},
    resource::ResourceState,
    rules::RuleAction,
    time::Instant,
    wire::message::ApplicationHealth,
};

/// If the application dies within this time, its start counts as failed.
pub(super) const FIRST_MOMENTS: Duration = Duration::from_secs(2);

/// How long the proof of a start waits for a checker program that has no timeout.
const LAST_LOOK_LIMIT: Duration = Duration::from_secs(20);

/// How long a checker may be unable to probe before that moves an established application.
const UNPROBED_LIMIT: Duration = Duration::from_mins(2);

/// The detector in whose name a drill or an evacuation reports that the application does not last
/// on a node. An earlier release counts the report as one ordinary failure.
pub const DRILL_DETECTOR: &str = "havre-drill";

/// The best that the checkers have seen of the application since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum StartProgress {
    Pending,
    Worked,
    /// The application has worked for as long as a drill demands.
    Proved,
}

impl Checks {
    pub const fn is_on_probation(&self) -> bool {
        self.record.probation.is_some()
    }

    pub fn application_health(&self) -> ApplicationHealth {
        let is_new = self.classes.prim && self.start != StartProgress::Proved;
        match self.is_unprobed() {
            false if !self.is_member_on_probation() => ApplicationHealth::Good,
            false if self.works_since.is_none() => ApplicationHealth::Failing,
            _ if is_new || self.glitch_until.is_none() => ApplicationHealth::Unknown,
            _ => ApplicationHealth::BrieflyUnknown,
        }
    }

    /// Unlike a mirror's node, a farm's member can prove itself without clients.
    const fn is_member_on_probation(&self) -> bool {
        !self.settings.is_mirror && self.is_on_probation()
    }

    const fn runs_application(&self) -> bool {
        self.classes.prim || self.classes.both && !self.settings.is_mirror
    }

    /// Demands that the application works for `span` from now on. The caller saves the record.
    pub(super) fn begin_probation(&mut self, span: Duration) {
        self.record.probation = self.record.probation.max(Some(span));
        (self.works_since, self.has_had_last_look) = (None, false);
    }

    fn probation_ends(&self) -> Option<Instant> {
        let awaits_checker =
            self.is_confirming() || self.application_checkers().any(Checker::is_delayed);
        (!awaits_checker).then_some(self.works_since? + self.record.probation?)
    }

    /// Returns when the checkers look once more, because their last findings may be old by then.
    fn last_look_at(&self) -> Option<Instant> {
        let since = self.works_since.filter(|_| self.classes.prim && !self.has_had_last_look)?;
        Some(since + self.settings.proof_time()?)
    }

    fn is_confirming(&self) -> bool {
        self.checkers.iter().any(Checker::is_confirming)
    }

    fn last_look_ends(&self) -> Option<Instant> {
        let is_endless = |it: &Checker| it.is_confirming() && it.settings().limit.is_none();
        let since = self.works_since.filter(|_| self.checkers.iter().any(is_endless))?;
        Some(since + self.settings.proof_time()? + LAST_LOOK_LIMIT)
    }

    pub(super) fn start_deadline(&self) -> Option<Instant> {
        let last_look = earliest(self.last_look_at(), self.last_look_ends());
        earliest(earliest(self.probation_ends(), self.glitch_until), last_look)
    }

    /// Returns whether the running application has yet to work for as long as a drill demands.
    pub(super) fn is_unproven(&self) -> bool {
        if self.is_member_on_probation() {
            return self.runs_application();
        }
        let is_watched = self.application_checkers().any(|it| it.can_probe() || self.disk_stalls);
        self.classes.prim
            && is_watched
            && !self.is_unprobed()
            && (!self.has_had_last_look || self.is_confirming())
    }

    pub(super) fn proof_time(&self) -> Option<Duration> {
        self.settings.proof_time().filter(|_| !self.is_unwatched())
    }

    fn application_checkers(&self) -> impl Iterator<Item = &Checker> {
        self.checkers.iter().filter(|it| it.settings().watches_application())
    }

    /// Returns whether the application has checkers, but none of them can probe it.
    fn is_unwatched(&self) -> bool {
        self.application_checkers().map(Checker::can_probe).max() == Some(false)
    }

    pub(super) fn unprobed(&self) -> impl Iterator<Item = &Checker> {
        // Switching the checkers off must not hide why a member gets no clients.
        let is_stuck = self.is_member_on_probation() && self.is_unwatched();
        let unable =
            self.application_checkers().filter(|it| self.runs_application() && !it.can_probe());
        unable.filter(move |it| it.runs() || is_stuck)
    }

    fn is_unprobed(&self) -> bool {
        self.unprobed().next().is_some()
    }

    /// Returns the checkers whose first probe is still running.
    fn undecided(&self) -> impl Iterator<Item = &Checker> {
        let all = self.checkers.iter().zip(&self.places);
        let unset = all.filter(|(_, place)| self.resources.state(**place) == ResourceState::Init);
        unset.map(|(checker, _)| checker).filter(|it| it.awaits_finding())
    }

    pub(super) fn awaits_first_finding(&self) -> bool {
        self.runs_application()
            && self.start == StartProgress::Pending
            && self.undecided().any(|it| it.settings().watches_application())
    }

    fn application_works(&self) -> bool {
        self.runs_application()
            && !(self.disk_stalls || self.is_calling())
            && self.failover.pending_action().is_none()
            && self.handlers.is_empty()
            && !self.is_unwatched()
            && !self.is_unprobed()
            && !self.checkers.iter().any(Checker::is_late)
            && self.undecided().next().is_none()
    }

    /// Returns whether a rule is about to repair an application whose start was never proved.
    fn has_died_early(&self) -> bool {
        let is_down = |(checker, place): (&Checker, &usize)| {
            checker.settings().watches_application()
                && self.resources.state(*place) == ResourceState::Down
        };
        self.start != StartProgress::Proved
            && self.failover.pending_action().is_some_and(|it| it != RuleAction::Wait)
            && self.checkers.iter().zip(&self.places).any(is_down)
    }

    /// This function is called after every input and every timeout.
    pub(super) fn watch_start(&mut self, now: Instant, out: &mut Out<ChecksOutput>) {
        self.glitch_until.take_if(|until| now >= *until);
        if self.is_unprobed() && self.record.probation < Some(FIRST_MOMENTS) {
            self.glitch_until = (!self.is_on_probation()).then(|| now + UNPROBED_LIMIT);
            self.begin_probation(FIRST_MOMENTS);
            self.persist(now, None, out);
        }
        // A power cut may come before the repair. A slow start or a glitch clears itself at once.
        let is_missing = self.application_checkers().any(|it| it.is_long_late(now));
        let has_died = self.has_died_early();
        // One good probe must not bring the clients back to a farm's member that keeps crashing.
        let span = self.settings.proof_time().filter(|_| has_died && !self.settings.is_mirror);
        let span = span.unwrap_or_default();
        if self.runs_application() && (is_missing || has_died) && self.record.probation < Some(span)
        {
            self.glitch_until = None;
            self.begin_probation(span);
            self.persist(now, None, out);
        }
        self.works_since = self.application_works().then(|| self.works_since.unwrap_or(now));
        self.has_had_last_look &= self.works_since.is_some();
        if self.last_look_at().is_some_and(|at| now >= at) {
            self.has_had_last_look = true;
            self.checkers.iter_mut().for_each(|it| it.confirm(now));
            self.send_due_probes(now, out);
        }
        if self.last_look_ends().is_some_and(|at| now >= at) {
            let endless = self.checkers.iter_mut().filter(|it| it.settings().limit.is_none());
            endless.for_each(Checker::stop_confirming);
        }
        self.start = match self.start {
            _ if !self.classes.prim => StartProgress::Pending,
            _ if self.has_had_last_look && !self.is_confirming() => StartProgress::Proved,
            StartProgress::Pending if self.works_since.is_some() => StartProgress::Worked,
            unchanged => unchanged,
        };
        if self.probation_ends().is_some_and(|at| now >= at) {
            self.record.probation = None;
            self.persist(now, None, out);
        }
    }
}
