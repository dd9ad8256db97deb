//! Checks what each node tells the administrator during a membership change.

use std::time::Duration;

use havre_core::{
    effect::ModuleCommand,
    status::{CommandRefusal, ModuleStatus},
    time::Instant,
    verdict::{NodeStatement, Protection, Verdict, VerdictCause},
};

use super::{
    LayoutWorld,
    host::{LayoutHost, MODULE_NAME},
};

/// A node needs a few steps to find out which mirrors a change affects.
const DELAY_MAX: Duration = Duration::from_secs(1);

impl LayoutWorld {
    pub(super) fn check_verdicts(&mut self) {
        if !self.now.since(Instant::ZERO).as_millis().is_multiple_of(200) {
            return;
        }
        for host in 0..self.hosts.len() {
            let Some(what) = self.misleading(host) else {
                self.misled_since.remove(&host);
                continue;
            };
            if self.now.since(*self.misled_since.entry(host).or_insert(self.now)) > DELAY_MAX {
                self.fail(format!("host {host} {what}"));
            }
        }
    }

    /// Returns what is wrong with the verdict of a host that cannot query the other hosts.
    fn misleading(&self, host: usize) -> Option<&'static str> {
        let (it, daemon) = (&self.hosts[host], self.hosts[host].daemon.as_ref()?);
        if it.record.is_settled && it.record.next.is_none() {
            return None;
        }
        let status = daemon.node.status(self.now);
        let module = status.modules.first()?;
        let statement = NodeStatement { status: &status, at: self.now, age: Duration::ZERO };
        let verdict = Verdict::of(MODULE_NAME, &[statement]);
        let awaits_members = module.safeguards.as_ref()?.awaits_members;
        let signature = self.setup_under(&it.record.newest().0)?.signature;
        let is_unaffected = it.record.is_settled && daemon.setup.as_ref()?.signature == signature;
        let expects_resync = verdict.serving.contains(&status.name)
            && matches!(
                verdict.cause,
                VerdictCause::Resynchronising { .. } | VerdictCause::Stopped { .. }
            );
        let is_down = verdict.protection == Protection::NotRunning
            && !it.holds_address()
            && module.peers.iter().all(|peer| !peer.alive);
        if verdict.choice.is_some() && refuses_prim(module) {
            Some("offers to choose a copy, but refuses `prim`")
        } else if awaits_members && is_down && self.hosts.iter().any(LayoutHost::holds_address) {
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

fn refuses_prim(module: &ModuleStatus) -> bool {
    module.commands.iter().any(|it| {
        matches!(it.command, ModuleCommand::Prim { .. })
            && matches!(it.refusal, Some(CommandRefusal::WitnessChanging(_)))
    })
}
