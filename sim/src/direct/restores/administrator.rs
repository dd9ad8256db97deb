//! Plays an administrator who interferes with a restore. The commands pass through
//! [`havre_core::restoration::admission`], as they do in the API.

use havre_core::{
    effect::ModuleCommand,
    restoration::{
        RestoreStart,
        admission::{LocalRestore, restoring_node},
    },
    status::{Phase, State},
};

use super::{HEALING_TURNS, PRIM, RestoreRun};
use crate::{
    conditions::ScenarioMachines,
    disk::{DiskArea, DiskFaults},
    expect::Condition,
    net::HostId,
    plan::{DiskStep, PlanAction, Selector},
};

impl RestoreRun<'_> {
    pub(super) fn local_restore(&self, host: HostId) -> LocalRestore {
        let restore = LocalRestore {
            has_job: self.job.is_some(),
            is_locked: self.is_lock_left || self.job.as_ref().is_some_and(|job| job.is_locked),
            is_unfinished: self.mark.is_some(),
        };
        if host == self.host { restore } else { LocalRestore::default() }
    }

    /// Gives a command through a node's API. Returns whether the node has accepted it.
    pub(super) fn give(&mut self, host: HostId, command: ModuleCommand) -> bool {
        let other = host.other();
        let peer = self.status(host, other).and_then(|_| self.local_restore(other).state());
        if let Some(objection) = self.local_restore(host).objection(peer, command) {
            self.log(format!("{host} refuses {command:?}: {objection:?}"));
            return false;
        }
        self.direct.command(host, command);
        !self.direct.control.refused[host.index()]
    }

    fn pass_while(&mut self, holds: impl Fn(&Self) -> bool) {
        let limit = self.turns + HEALING_TURNS;
        while holds(self) && self.turns < limit {
            self.turn();
        }
    }

    fn pass_until_locked(&mut self) {
        self.pass_while(|run| run.job.as_ref().is_some_and(|job| !job.is_locked));
    }

    /// The administrator tries to start the application on either node while it is being restored.
    pub(super) fn start_impatiently(&mut self) {
        self.begin_job(RestoreStart::Requested);
        self.pass_until_locked();
        // The job ends early if the peer takes over before it gets its own `stop`.
        let has_stopped_both = self.job.is_some();
        while self.local_restore(self.host).is_locked {
            let host = HostId::DATA[self.rng.below(2) as usize];
            let command = [ModuleCommand::Start, PRIM][self.rng.below(2) as usize];
            self.give(host, command);
            self.pass(5);
        }
        self.pass_while(|run| run.job.is_some());
        if has_stopped_both && !self.has_taken_effect {
            self.fail("a command without --force defeats the restore");
        }
    }

    /// The restore of a stopped module is cancelled because its disk hangs. No note starts the
    /// module again, so the administrator starts it on the peer.
    pub(super) fn cancel_on_hung_disk(&mut self) {
        let (host, peer) = (self.host, self.host.other());
        self.restore_stopped_module();
        self.pass_until_locked();
        self.is_lock_left = self.job.is_some();
        self.set_disk(host, true);
        self.end_job();
        self.give(peer, ModuleCommand::Start);
        self.pass(300);
        if self.is_lock_left && !self.direct.holds(Condition::PrimaryServes) {
            self.fail("a cancelled restore keeps the application down");
        }
        self.set_disk(host, false);
        self.is_lock_left = false;
        HostId::DATA.into_iter().for_each(|it| _ = self.give(it, ModuleCommand::Start));
    }

    /// The peer's disk hangs during the restore, and the administrator waits for the job's end.
    pub(super) fn wait_for_hung_peer(&mut self) {
        self.begin_job(RestoreStart::Requested);
        self.pass_until_locked();
        let turns = self.rng.below(40);
        self.pass(turns);
        self.set_disk(self.host.other(), true);
        // Each call passes at most five minutes.
        (0..2).for_each(|_| self.pass_while(|run| run.job.is_some()));
        if self.job.is_some() {
            self.fail("the job does not end while the peer's disk hangs");
        }
    }

    fn set_disk(&mut self, host: HostId, hangs: bool) {
        let faults = DiskFaults { area: DiskArea::Data, hangs, ..DiskFaults::default() };
        let (who, fault) = (Selector::Host(host), DiskStep::Faults(faults));
        self.act(PlanAction::Disk { who, fault, span: None });
    }

    /// The restore of a stopped module is cancelled after it has changed some files, or all.
    pub(super) fn cancel_after_replacing(&mut self) {
        self.restore_stopped_module();
        let mark =
            [RestoreStart::AtMixture, RestoreStart::AtRestoredData][self.rng.below(2) as usize];
        self.pass_while(|run| run.job.is_some() && run.mark != Some(mark));
        self.end_job();
        let peer = self.host.other();
        let has_former_data = self.status(peer, peer).is_some_and(|it| it.up_to_date);
        if self.mark.is_some() && has_former_data && self.next_restoring_node() == self.host {
            self.fail("the next restore takes restored files for the present data");
        }
        HostId::DATA.into_iter().for_each(|it| _ = self.give(it, ModuleCommand::Start));
    }

    fn restore_stopped_module(&mut self) {
        let is_stopped = |run: &Self, it| run.direct.shows(it, State::Stop, Some(Phase::NotReady));
        for host in [self.host, self.host.other()] {
            self.direct.command(host, ModuleCommand::Stop);
        }
        self.pass_while(|run| !HostId::DATA.into_iter().all(|it| is_stopped(run, it)));
        self.begin_job(RestoreStart::Requested);
    }

    fn next_restoring_node(&self) -> HostId {
        let members = HostId::DATA.map(|it| Some((it, self.status(self.host, it)?)));
        let members = Vec::from_iter(members.iter().flatten().map(|(node, it)| (*node, it)));
        restoring_node(self.host, &members)
    }

    /// Without a witness, the restore on a forced primary leaves a mixture. The peer returns with
    /// the data that the administrator has rejected, and the administrator repeats the restore.
    pub(super) fn repeat_after_rejection(&mut self) {
        let (host, peer) = (self.host.other(), self.host);
        self.force_outdated(host);
        // The forced primary lacks acknowledged writes.
        self.has_split = true;
        self.begin_job(RestoreStart::Requested);
        self.pass_while(|run| run.job.is_some() && run.mark.is_none());
        self.end_job();
        self.pass(30);
        self.direct.power_returns(peer);
        self.pass(30);
        if std::mem::take(&mut self.is_peer_stopped) {
            self.give(peer, ModuleCommand::Start);
        }
        self.pass(400);
        self.pass_while(|run| run.job.is_some());
        if self.direct.primary() == Some(peer) {
            self.fail("the peer serves the data that an administrator has rejected");
        }
        if self.next_restoring_node() == peer {
            self.fail("the restore overwrites the only copy of the peer's diverged data");
        }
        self.begin_job(RestoreStart::Requested);
    }
}
