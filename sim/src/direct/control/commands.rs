//! Matches the replies of the nodes with the steps that have sent the commands.

use std::collections::BTreeSet;

use havre_core::effect::Answer;

use super::StepHits;
use crate::{
    direct::DirectEngine,
    fact::Fact,
    net::HostId,
    plan::{MembersStep, Selector},
};

#[derive(Debug, Clone, Default)]
pub(super) struct StepCommands {
    /// The host, the run of its daemon and the step of each unanswered command, oldest first.
    pending: Vec<(HostId, u32, usize)>,
    /// The latest step that has asked for a membership change. Only a refusal answers it.
    change: Option<(HostId, usize)>,
    pub(super) effective: BTreeSet<usize>,
}

impl DirectEngine<'_> {
    pub(super) fn send_commands(
        &mut self,
        step: usize,
        who: Selector,
        send: impl Fn(&mut Self, HostId),
    ) -> StepHits {
        for host in self.machines_of(who) {
            if self.daemon_runs(host) {
                self.control.commands.pending.push((host, self.machines[host.index()].run, step));
            }
            send(self, host);
        }
        StepHits::Command(step)
    }

    pub(super) fn request_change(
        &mut self,
        step: usize,
        who: Selector,
        change: MembersStep,
        also_removed: Option<Selector>,
    ) -> StepHits {
        for host in self.machines_of(who) {
            // These steps change a machine even if the cluster refuses to follow.
            let is_fault = matches!(
                change,
                MembersStep::MoveNode(_) | MembersStep::MoveWitness | MembersStep::CopyWitness
            );
            self.control.commands.change = (!is_fault).then_some((host, step));
            let is_first = self.control.commands.effective.insert(step);
            if self.members_step(host, change, also_removed).is_none() && is_first {
                self.control.commands.effective.remove(&step);
            }
        }
        StepHits::Command(step)
    }

    pub(in crate::direct) fn command_answered(&mut self, host: HostId, answer: &Answer) {
        let (commands, run) = (&mut self.control.commands, self.machines[host.index()].run);
        if let Some(at) = commands.pending.iter().position(|it| (it.0, it.1) == (host, run)) {
            let (.., step) = commands.pending.remove(at);
            if !matches!(answer, Answer::Refused(_)) || self.plan.expects_refusal_of(step) {
                commands.effective.insert(step);
            }
        }
        if let Answer::Refused(why) = answer {
            self.control.refused[host.index()] = true;
            self.fact(Fact::Refused(host, why.to_string()));
        }
    }

    pub(in crate::direct) fn note_refused_change(&mut self, host: HostId) {
        self.control.refused[host.index()] = true;
        // After `calm`, the simulated administrator asks for changes too.
        if let Some((_, step)) = self.control.commands.change.take_if(|it| it.0 == host)
            && !self.control.calmed
            && !self.plan.expects_refusal_of(step)
        {
            self.control.commands.effective.remove(&step);
        }
    }
}
