//! Collects the facts about each node of a module. If a node has sent its own report, the facts
//! come from that report. Otherwise they come from the node's heartbeats, as received by the other
//! nodes.

use std::{collections::BTreeSet, time::Duration};

use super::{NodeStatement, Protection, Verdict, VerdictCause};
use crate::{
    effect::ScriptName,
    mutant::{self, Mutant},
    rules::RuleAction,
    status::{
        ClientSilence, CommandRefusal, Impediment, MirrorSafeguards, ModuleStatus, PeerStatus,
        Phase, ReasonCode, State, WaitReason,
    },
};

/// The status that one node reports for one module.
#[derive(Debug, Clone, Copy)]
pub(super) struct Report<'a> {
    pub(super) statement: NodeStatement<'a>,
    pub(super) module: &'a ModuleStatus,
}

impl<'a> Report<'a> {
    pub(super) fn of(module: &str, statement: NodeStatement<'a>) -> Option<Self> {
        let module = statement.status.modules.iter().find(|status| status.name == module)?;
        Some(Self { statement, module })
    }

    /// Returns the names of the module's nodes.
    pub(super) fn members(&self) -> BTreeSet<&'a str> {
        match &self.module.farm {
            Some(farm) => farm.members.iter().map(|member| member.name.as_str()).collect(),
            None => {
                let peers = self.module.peers.iter().map(|peer| peer.name.as_str());
                peers.chain([self.node()]).collect()
            }
        }
    }

    /// Returns how long the module had been in its state at the time of the report.
    pub(super) fn steady_for(&self) -> Duration {
        self.statement.at.since(self.module.since)
    }

    fn node(&self) -> &'a str {
        &self.statement.status.name
    }

    fn heard(&self, node: &str) -> Option<&'a PeerStatus> {
        self.module.peers.iter().find(|peer| peer.alive && peer.name == node)
    }

    /// Returns whether the newer report `other` may have made this report obsolete. Suppose that
    /// the peer's report shows a lost heartbeat or a takeover. If this report may date from before
    /// that change, it no longer counts.
    fn is_overtaken_by(&self, other: &Self) -> bool {
        let age = self.statement.age;
        let both_serve = has_application(self.module.state) && has_application(other.module.state);
        self.module.farm.is_none()
            && age > other.statement.age
            && age >= other.steady_for()
            && self.heard(other.node()).is_some()
            && (both_serve || other.heard(self.node()).is_none())
    }
}

pub(super) fn has_application(state: State) -> bool {
    matches!(state, State::Prim | State::Alone | State::Up)
}

/// One node of a module.
#[derive(Debug)]
pub(super) struct Member<'a> {
    pub(super) name: &'a str,
    pub(super) report: Option<Report<'a>>,
    /// The node's state and phase, from its own report or else from its heartbeats.
    pub(super) shown: Option<(State, Phase)>,
    /// Whether the node responds to queries or sends heartbeats.
    alive: bool,
}

impl<'a> Member<'a> {
    /// Collects the facts about each node in `names`. `statements` must be sorted with the newest
    /// first. A node without its own report is then described by the newest report of another node.
    pub(super) fn gather(
        module: &str,
        names: &BTreeSet<&'a str>,
        statements: &[NodeStatement<'a>],
    ) -> Vec<Self> {
        let of_members = statements.iter().filter(|said| names.contains(said.status.name.as_str()));
        let all: Vec<_> = of_members.filter_map(|said| Report::of(module, *said)).collect();
        let is_current =
            |report: &&Report<'a>| !all.iter().any(|other| report.is_overtaken_by(other));
        let reports: Vec<_> = all.iter().filter(is_current).copied().collect();
        let member = |name: &'a str| {
            let report = reports.iter().find(|report| report.node() == name).copied();
            let lacks_module = statements.iter().any(|said| said.status.name == name)
                && !all.iter().any(|report| report.node() == name);
            let heard = reports.iter().find_map(|report| report.heard(name));
            let state_from_heartbeats = heard.and_then(|peer| peer.state).filter(|_| !lacks_module);
            let shown =
                report.map(|own| (own.module.state, own.module.phase)).or(state_from_heartbeats);
            Self { name, report, shown, alive: report.is_some() || lacks_module || heard.is_some() }
        };
        names.iter().copied().map(member).collect()
    }

    pub(super) fn name(&self) -> String {
        self.name.to_owned()
    }

    pub(super) const fn is_alive(&self) -> bool {
        self.alive
    }

    pub(super) fn status(&self) -> Option<&'a ModuleStatus> {
        self.report.map(|report| report.module)
    }

    pub(super) fn safeguards(&self) -> Option<&'a MirrorSafeguards> {
        self.status()?.safeguards.as_ref()
    }

    pub(super) fn wait(&self) -> Option<&'a WaitReason> {
        self.status()?.wait.as_ref()
    }

    pub(super) fn awaits_members(&self) -> bool {
        self.safeguards().is_some_and(|own| own.awaits_members)
    }

    /// Returns whether this node's peer may hold the lease of a witness that is being replaced.
    pub(super) fn distrusts_witness(&self) -> bool {
        let mut commands = self.status().into_iter().flat_map(|status| &status.commands);
        commands.any(|it| matches!(it.refusal, Some(CommandRefusal::WitnessChanging(_))))
    }

    pub(super) fn hears(&self, other: &Self) -> bool {
        self.report.is_some_and(|report| report.heard(other.name).is_some())
    }

    /// Returns whether this node reports that it receives no heartbeats from `other`.
    pub(super) fn misses(&self, other: &Self) -> bool {
        self.report.is_some_and(|report| report.heard(other.name).is_none())
    }

    /// Returns whether the application has started successfully on this node.
    pub(super) fn serves(&self) -> bool {
        matches!(self.shown, Some((state, Phase::Ready)) if has_application(state))
            && self.status().is_none_or(|status| status.failed_script.is_none())
    }

    /// Returns the problem that this node has detected in its disks or in replication, if any.
    pub(super) fn impeded(&self) -> Option<VerdictCause> {
        let impediment = self.safeguards()?.impediment.clone()?;
        let is_catching_up = self.shown == Some((State::Second, Phase::Transient));
        let problem = self.status().filter(|_| is_catching_up).and_then(|it| it.problem.clone());
        let cause = match (impediment, problem) {
            // The error of a resync names the file, and has a remedy that suits a read-only copy.
            (Impediment::DiskFull { .. }, Some(problem)) => {
                VerdictCause::Trouble { node: self.name(), problem }
            }
            (impediment, _) => VerdictCause::Impeded { node: self.name(), impediment },
        };
        (!mutant::active(Mutant::VerdictIgnoresStorage)).then_some(cause)
    }

    pub(super) fn broken_disk(&self) -> Option<VerdictCause> {
        match self.safeguards()?.impediment.as_ref()? {
            Impediment::DiskFailed { .. } | Impediment::DiskStalled { .. } => self.impeded(),
            _ => None,
        }
    }

    /// Returns a problem that the node's state does not show, such as a failed start script.
    pub(super) fn defect(&self) -> Option<VerdictCause> {
        let (status, node) = (self.status()?, self.name());
        if let Some(script) = status.failed_script.clone() {
            return Some(VerdictCause::StartFailed { node, script, did_not_last: false });
        }
        // Older releases report a failed script only in `problem`. They can be recognised by their
        // empty list of commands.
        if let Some(problem) = status.problem.clone().filter(|_| status.commands.is_empty()) {
            return Some(VerdictCause::Trouble { node, problem });
        }
        if !status.checks.late.is_empty() {
            let late = status.checks.late.iter().map(|it| format!("{it} has not appeared yet"));
            return Some(VerdictCause::CheckFails { node, resources: late.collect() });
        }
        if let Some(rule) = &status.checks.rule
            && rule.at.is_some()
            && rule.action != RuleAction::Wakeup.word()
        {
            return Some(VerdictCause::CheckFails { node, resources: rule.resources.clone() });
        }
        if let Some(resource) = status.checks.unprobed.first() {
            let switches = &status.checks.switches;
            let is_on =
                if resource.starts_with("proc.") { switches.errd } else { switches.checker };
            let state = if is_on { "cannot run its probe" } else { "is off" };
            let problem = format!("the checker {resource} {state}, so the application may be down");
            return Some(VerdictCause::Trouble { node, problem });
        }
        let script = ScriptName::StartPrim.file_name().to_owned();
        (status.is_on_probation() && status.phase == Phase::Ready)
            .then_some(VerdictCause::StartFailed { node, script, did_not_last: true })
    }

    /// Returns the reason why this node is not doing its job.
    pub(super) fn obstacle(&self) -> VerdictCause {
        let node = self.name();
        if let Some(cause) = self.impeded() {
            return cause;
        }
        match (self.shown, self.wait()) {
            (None, _) if self.alive => VerdictCause::NotConfigured { node },
            (None, _) => VerdictCause::Silent { node },
            (Some((State::Stop, _)), _) => match self.status().and_then(involuntary_stop) {
                Some(reason) => {
                    let retries = self.status().is_some_and(awaits_retry);
                    VerdictCause::GaveUp { node, reason, retries }
                }
                None => VerdictCause::Stopped { node },
            },
            _ if self.status().and_then(ModuleStatus::wakes_at).is_some() => {
                self.defect().unwrap_or(VerdictCause::Changing { node })
            }
            (_, Some(reason)) if *reason != WaitReason::Transition => {
                VerdictCause::Waits { node, reason: reason.clone() }
            }
            (Some((State::Wait, Phase::NotReady)), None) => VerdictCause::WaitsUnasked { node },
            _ => self.defect().unwrap_or(VerdictCause::Changing { node }),
        }
    }
}

fn awaits_retry(status: &ModuleStatus) -> bool {
    status.checks.restart_limit.retry_at.is_some()
}

/// Returns the reason why the module stopped, or `None` if an administrator stopped it.
fn involuntary_stop(status: &ModuleStatus) -> Option<String> {
    use ReasonCode::{CouldNotStart, Other, StoppedAutomatically, Waits};
    let failed =
        matches!(status.reason_code(), CouldNotStart | Other | StoppedAutomatically | Waits);
    (failed || status.checks.restart_limit.reached || awaits_retry(status))
        .then(|| status.reason.to_string())
}

/// Returns a verdict if none of the `serving` nodes gets a reply on the network of the virtual IP.
pub(super) fn without_clients(serving: &[&Member<'_>], all: &[&Member<'_>]) -> Option<Verdict> {
    let silence = |member: &&Member<'_>| member.status()?.client_silence;
    let silences: Vec<_> = serving.iter().map(silence).collect::<Option<_>>()?;
    let cause = VerdictCause::Trouble {
        node: serving.first()?.name(),
        problem: silences.first()?.problem(),
    };
    if silences.iter().any(|it| matches!(it, ClientSilence::ThisNode | ClientSilence::Blocked)) {
        return Some(Verdict::new(Protection::NotRunning, cause, serving));
    }
    // A single node may have lost nothing but its peer.
    (silences.contains(&ClientSilence::Gateway) || all.iter().filter(|it| it.alive).count() > 1)
        .then(|| Verdict::new(Protection::Unknown, cause, serving))
}

/// Returns the reason why none of these nodes is serving.
pub(super) fn standstill(members: &[&Member<'_>]) -> VerdictCause {
    let obstacles: Vec<_> = members.iter().map(|member| member.obstacle()).collect();
    if obstacles.iter().all(|cause| matches!(cause, VerdictCause::Stopped { .. })) {
        return VerdictCause::AllStopped;
    }
    // A secondary is in sync, or waits for its resync, while the primary starts the application.
    let is_starting = members.iter().any(|it| it.shown == Some((State::Alone, Phase::Transient)));
    let is_busy = members.iter().map(|it| match it.shown {
        Some((State::Second, Phase::Ready)) => false,
        Some((State::Second | State::Wait, _)) => !is_starting,
        _ => true,
    });
    // An earlier failed start on such a secondary keeps nothing from running.
    let matters = |it: &VerdictCause, busy| busy || !matches!(it, VerdictCause::StartFailed { .. });
    let worst = (obstacles.into_iter().zip(is_busy).rev())
        .max_by_key(|(it, busy)| (matters(it, *busy), it.rank(), *busy));
    worst.map_or(VerdictCause::AllStopped, |(cause, _)| cause)
}
