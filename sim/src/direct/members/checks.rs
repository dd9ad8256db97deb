//! Checks that committed membership changes are kept and completed, and what each node tells the
//! administrator meanwhile.

use std::time::Duration;

use havre_core::{
    config::layout::ClusterLayout,
    ids::NodeId,
    status::CommandRefusal,
    verdict::{Protection, VerdictCause},
};

use super::{JoinedMachine, MachineRoster, members_of};
use crate::{
    conditions::ScenarioMachines,
    direct::{DirectEngine, MODULE, boot::MODULE_NAME},
    expect::Property,
    net::HostId,
    oracle::ObservedCluster,
};

/// A node needs a few steps to find out which mirrors a change affects.
const DELAY_MAX: Duration = Duration::from_secs(1);

impl MachineRoster {
    /// Returns whether every member has joined and has completed the newest change.
    pub(in crate::direct) fn agrees(&self) -> bool {
        self.is_fixed()
            || members_of(self.newest()).all(|member| {
                self.living(member).map(|host| &self.machines[&host]).is_some_and(|it| {
                    it.running.history.id == self.newest().history.id
                        && (it.record.is_settled || member == NodeId::WITNESS)
                })
            })
    }

    /// Returns whether a node is in the middle of a change.
    pub(in crate::direct) fn is_changing(&self) -> bool {
        let mut nodes = self.machines.values().filter(|it| it.id != NodeId::WITNESS && !it.is_dead);
        nodes.any(|it| it.record.next.is_some() || !it.record.is_settled)
    }

    pub(in crate::direct) fn lacks_newest(&self, host: HostId) -> bool {
        self.machines
            .get(&host)
            .is_some_and(|it| it.record.newest().id() < self.newest().history.id)
    }

    /// Returns what a membership change is waiting for on a node.
    pub(in crate::direct) fn waiting_for(&self, host: HostId) -> Option<&str> {
        self.machines.get(&host)?.driver.changes.as_ref()?.waiting_for()
    }
}

impl DirectEngine<'_> {
    /// Checks that the layout on a host's disk does not overwrite another committed change. That
    /// may happen only to a change whose proposer the other change removes.
    pub(super) fn check_commit(&mut self, host: HostId) {
        let MachineRoster { machines, committed, .. } = &mut self.roster;
        let layout = machines[&host].record.newest().clone();
        if committed.iter().any(|(known, _)| known.id() == layout.id()) {
            return;
        }
        let has_rival = committed.iter().any(|(known, proposer): &(ClusterLayout, HostId)| {
            known.id().revision == layout.id().revision
                && machines[&host].is_in(&known.0)
                && machines[proposer].is_in(&layout.0)
        });
        committed.push((layout.clone(), host));
        if has_rival && self.plan.expect.judged().contains(&Property::ChangesKept) {
            let text = format!("two changes are committed as revision {}", layout.id().revision);
            self.violated(Property::ChangesKept, text);
        }
        self.switch_off_rivals(&layout.0);
    }

    /// Checks that a host which has just recorded a new peer for its replicated mirror has not
    /// overtaken the old one. After a `prim`, that node and the witness would be a second majority.
    pub(super) fn check_majorities(&mut self, host: HostId) {
        let it = &self.roster.machines[&host];
        let has_mirror = |machine: &JoinedMachine| {
            machine.record.applied.0.seen_by(Some(MODULE_NAME)).arrival_of(machine.id).is_some()
        };
        let next = &it.record.applied.0;
        let is_left_behind = |old: &JoinedMachine| {
            old.is_in(next)
                && has_mirror(old)
                && old.record.applied.id() < next.history.id
                && next.seen_by(Some(MODULE_NAME)).arrival_of(old.id).is_none()
        };
        if let Some(old) = self.roster.peer_of(host)
            && has_mirror(it)
            && is_left_behind(&self.roster.machines[&old])
            && self.plan.setup.replicated
            && self.plan.expect.judged().contains(&Property::OnePrimary)
        {
            let text = format!("{host} gets a new peer, while {old} could still become primary");
            self.violated(Property::OnePrimary, text);
        }
    }

    /// Checks that a host which has just installed the mirror has no earlier pair as its rival.
    pub(super) fn check_arrival(&mut self, host: HostId) {
        let cluster = &self.roster.machines[&host].running;
        let is_of_old_pair = |it: &&JoinedMachine| {
            it.is_in(cluster)
                && it.modules.contains_key(&MODULE)
                && it.record.applied.id() < cluster.history.id
                && it.record.applied.0.seen_by(Some(MODULE_NAME)).arrival_of(it.id).is_some()
        };
        if self.roster.machines.values().filter(is_of_old_pair).count() > 1
            && self.plan.expect.judged().contains(&Property::OnePrimary)
        {
            let text = format!("{host} installs the mirror, while the old pair could still run it");
            self.violated(Property::OnePrimary, text);
        }
    }

    pub(super) fn check_verdict_in_change(&mut self, host: HostId) {
        let what = self.misleading(host);
        let Some(it) = self.roster.machines.get_mut(&host) else { return };
        it.misled_since = what.and(it.misled_since.or(Some(self.now)));
        if let Some(what) = what
            && it.misled_since.take_if(|at| self.now.since(*at) > DELAY_MAX).is_some()
            && self.plan.expect.judged().contains(&Property::StatusTruthful)
        {
            self.violated(Property::StatusTruthful, format!("{host} {what}"));
        }
    }

    /// Returns what is wrong with the verdict of a host that cannot query the other hosts.
    fn misleading(&self, host: HostId) -> Option<&'static str> {
        let it = self.roster.machines.get(&host).filter(|_| self.is_prompt(host))?;
        if it.record.is_settled && it.record.next.is_none() {
            return None;
        }
        let (module, verdict) = (self.module(host)?, self.verdict_of(&[host]));
        let awaits_members = module.safeguards.as_ref()?.awaits_members;
        let signature = self.setups_under(host, &it.record.newest().0).get(&MODULE)?.signature;
        let may_part = self.plan.setup.replicated && self.now < self.roster.parts_early_until;
        let is_unaffected =
            !may_part && it.record.is_settled && it.modules[&MODULE].signature == signature;
        let expects_resync = verdict.serving.iter().any(|name| name == it.running.name_of(it.id))
            && matches!(
                verdict.cause,
                VerdictCause::Resynchronising { .. } | VerdictCause::Stopped { .. }
            );
        let is_down = verdict.protection == Protection::NotRunning
            && module.peers.iter().all(|peer| !peer.alive);
        let refuses_prim = module.commands.iter().any(|it| {
            it.command.is_prim() && matches!(it.refusal, Some(CommandRefusal::WitnessChanging(_)))
        });
        if verdict.choice.is_some() && refuses_prim {
            Some("offers to choose a copy, but refuses `prim`")
        } else if awaits_members && is_down && self.primary().is_some_and(|it| it != host) {
            Some("says that the application is down, while it runs on the unreachable peer")
        } else if awaits_members && is_unaffected {
            Some("holds back a mirror that the change does not affect")
        } else if awaits_members && expects_resync {
            Some("blames the secondary, although the change keeps it from replicating")
        } else {
            None
        }
    }
}
