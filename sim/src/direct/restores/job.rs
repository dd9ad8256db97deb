//! Carries out the actions of a restore on simulated machines.
//!
//! The restore point is an empty disk. Erasing the data erases the copy's label too, so the node
//! treats them as foreign, as it does with a restore's mark. A mixture has a block that no client
//! wrote.

use havre_core::{
    effect::ModuleCommand,
    restoration::{PairView, RestoreAction, RestoreSequence, RestoreSide, RestoreStart},
    status::State,
};

use super::RestoreRun;
use crate::{conditions::ScenarioMachines, net::HostId, oracle::ObservedCluster as _};

pub(super) struct SimulatedJob {
    sequence: RestoreSequence,
    start: RestoreStart,
    /// The daemon process that the job belongs to.
    run: u32,
    /// The long action that is running, and its remaining turns.
    busy: Option<(RestoreAction, u64)>,
    pub(super) is_locked: bool,
}

impl RestoreRun<'_> {
    pub(super) fn begin_job(&mut self, start: RestoreStart) {
        let (sequence, run) =
            (RestoreSequence::new(self.now(), start), self.direct.machines[self.host.index()].run);
        self.job = Some(SimulatedJob { sequence, start, run, busy: None, is_locked: false });
    }

    pub(super) fn end_job(&mut self) {
        let was_running = self.job.take().is_some();
        self.tally.mixtures += u64::from(was_running && self.mark == Some(RestoreStart::AtMixture));
    }

    pub(super) fn continue_job(&mut self) {
        let (host, now) = (self.host, self.now());
        let (own, peer) = (self.status(host, host), self.status(host, host.other()));
        let run = self.direct.machines[host.index()].run;
        let Some((job, own)) = self.job.as_mut().filter(|job| job.run == run).zip(own) else {
            return self.end_job();
        };
        match &mut job.busy {
            Some((_, turns @ 1..)) => return *turns -= 1,
            Some((RestoreAction::Replace, _)) => {
                self.direct.machines[host.index()].disk.put_back(false);
                (self.mark, job.is_locked) = (Some(RestoreStart::AtRestoredData), false);
            }
            _ => {}
        }
        let action = job.sequence.next(now, PairView { own: &own, peer: peer.as_ref() });
        let is_long = matches!(action, RestoreAction::Prepare { .. } | RestoreAction::Replace);
        job.is_locked |= is_long;
        // Some steps take long enough for a failover of the peer.
        let turns = if self.rng.below(4) == 0 { 200 } else { 15 };
        job.busy = is_long.then(|| (action, self.rng.below(turns)));
        if !matches!(action, RestoreAction::Wait | RestoreAction::Resynchronise) {
            self.log(format!("restore on {host}: {action:?}"));
        }
        if self.carry_out(action).is_none() {
            self.end_job();
        } else if matches!(action, RestoreAction::Give(_, ModuleCommand::Stop))
            && self.rng.below(4) > 0
        {
            // Usually both nodes get the command at almost the same time.
            self.continue_job();
        }
    }

    /// Returns the node on this side if the restoring node can reach it.
    fn reach(&self, side: RestoreSide) -> Option<HostId> {
        let host = if side == RestoreSide::Own { self.host } else { self.host.other() };
        self.status(self.host, host).map(|_| host)
    }

    /// Two such copies differ at most in writes that were never acknowledged.
    fn has_every_write(&self, host: HostId) -> bool {
        let ledger = self.direct.oracle().ledger();
        (0..ledger.block_count())
            .all(|it| ledger.judge(it, &self.direct.content(host, it)).is_none())
    }

    /// Returns `None` if the job ends.
    fn carry_out(&mut self, action: RestoreAction) -> Option<()> {
        let (own, now) = (self.host.index(), self.now());
        match action {
            RestoreAction::NoteRestart(side) => {
                let console = &mut self.consoles[self.reach(side)?.index()];
                (console.restart_note, console.is_removal_on_its_way) = (Some(self.turns), false);
            }
            RestoreAction::ForgetRestart(RestoreSide::Own) => {
                self.consoles[own].restart_note = None
            }
            RestoreAction::ForgetRestart(RestoreSide::Peer) => {
                self.consoles[1 - own].is_removal_on_its_way = true;
            }
            RestoreAction::Give(side, command) => {
                if self.reach(side).is_some_and(|host| self.give(host, command)) {
                    self.job.as_mut()?.sequence.accepted(now);
                }
            }
            RestoreAction::Prepare { is_peer_equal }
                if self.job.as_ref()?.start == RestoreStart::Requested =>
            {
                // A node cannot know what a peer has done that it has never stopped.
                let is_latest = self.reach(RestoreSide::Peer).is_some()
                    && self.status(self.host, self.host)?.up_to_date;
                self.saved_at = is_latest.then_some(self.direct.now);
                if is_peer_equal && !HostId::DATA.into_iter().all(|host| self.has_every_write(host))
                {
                    self.fail("the peer may discard data that were not saved");
                }
            }
            RestoreAction::Prepare { .. } => {
                (self.mark == Some(RestoreStart::AtMixture)).then_some(())?
            }
            RestoreAction::Replace => {
                assert!(self.direct.shows(self.host, State::Stop, None), "the module is stopped");
                self.consoles[own].may_resume = true;
                self.mark = Some(RestoreStart::AtMixture);
                let disk = &mut self.direct.machines[own].disk;
                disk.put_back(false);
                disk.rot(0, 0);
            }
            RestoreAction::Serves if !self.serves() => {
                self.fail("the restore reports success, but its data are not served");
            }
            RestoreAction::Serves => self.consoles[own].may_resume = false,
            RestoreAction::Wait | RestoreAction::Resynchronise => {}
            RestoreAction::End(_) => return None,
        }
        Some(())
    }
}
