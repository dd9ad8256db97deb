//! Builds the cluster status from events, and decides whether the result is a new revision. This
//! file performs no I/O and reads no clock.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use havre_core::{
    status::NodeStatus,
    verdict::{DataChoice, NodeStatement, Verdict, VerdictCause},
};
use havre_runtime::packages::InstalledModule;

use crate::cluster_status::{ClusterStatus, ModuleOverview, NodeAnswer, NodeOverview};

/// The connection counts of a busy farm change constantly, so they cause a new revision at most
/// this often.
const COUNT_PERIOD: Duration = Duration::from_secs(2);

pub(super) enum ClusterStatusEvent {
    /// The report of the named node, or the reason why it is not responding.
    Node(String, Result<NodeAnswer, super::peer::Unanswered>),
    /// The active configurations of this node.
    Installed(Vec<Arc<InstalledModule>>),
}

pub(super) struct ClusterStatusDraft {
    cluster_status: ClusterStatus,
    installed: Vec<Arc<InstalledModule>>,
    /// When the revision last increased, and the connection counts at that time.
    counted: Option<(Instant, Vec<u32>)>,
}

impl ClusterStatusDraft {
    /// Creates the initial status. Its counters (the revision and the editions) start at the
    /// wall-clock time, so that they never repeat numbers from before a daemon restart.
    pub(super) fn new(names: &[String], now_ms: u64) -> Self {
        let silence = Some("the node has not responded yet".to_owned());
        let node = |name: &String| NodeOverview {
            name: name.clone(),
            answer: None,
            silence: silence.clone(),
            edition: now_ms,
        };
        let nodes = names.iter().map(node).collect();
        let cluster_status = ClusterStatus { revision: now_ms, nodes, modules: Vec::new() };
        Self { cluster_status, installed: Vec::new(), counted: None }
    }

    pub(super) fn draw(
        &mut self,
        events: impl Iterator<Item = ClusterStatusEvent>,
        now: Instant,
        now_ms: u64,
    ) -> ClusterStatus {
        let mut changed = false;
        for event in events {
            changed |= self.take(event);
        }
        let modules = self.judge(now, now_ms);
        let before = self.cluster_status.modules.iter().map(|module| &module.verdict);
        changed |= !before.eq(modules.iter().map(|module| &module.verdict));
        self.cluster_status.modules = modules;
        let counts = self.connections();
        let due = |(at, old): &(Instant, Vec<u32>)| *old != counts && now >= *at + COUNT_PERIOD;
        if changed || self.counted.as_ref().is_none_or(due) {
            self.cluster_status.revision += 1;
            self.counted = Some((now, counts));
        }
        self.cluster_status.clone()
    }

    /// Applies an event, and returns whether it changed anything.
    fn take(&mut self, event: ClusterStatusEvent) -> bool {
        match event {
            ClusterStatusEvent::Installed(modules) => {
                let key = |module: &Arc<InstalledModule>| (module.id, module.revision);
                let before = std::mem::replace(&mut self.installed, modules);
                !before.iter().map(key).eq(self.installed.iter().map(key))
            }
            ClusterStatusEvent::Node(name, reply) => {
                let node = self.cluster_status.nodes.iter_mut().find(|node| node.name == name);
                let node = node.expect("only nodes of the cluster are followed");
                let essence = |of: &NodeAnswer| (stable_part(&of.snapshot.node), of.about.clone());
                let changed = node.current().map(essence) != reply.as_ref().ok().map(essence);
                match reply {
                    Ok(answer) => (node.answer, node.silence) = (Some(answer), None),
                    Err(why) => node.silence = Some(why.to_string()),
                }
                node.edition += u64::from(changed);
                changed
            }
        }
    }

    fn judge(&self, now: Instant, now_ms: u64) -> Vec<ModuleOverview> {
        let nodes = &self.cluster_status.nodes;
        let statements =
            nodes.iter().filter_map(NodeOverview::current).map(|answer| NodeStatement {
                status: &answer.snapshot.node,
                at: answer.snapshot.now,
                age: now.saturating_duration_since(answer.confirmed),
            });
        let statements: Vec<_> = statements.collect();
        // Include the last reports of unresponsive nodes, so that a module does not vanish when its
        // nodes are down.
        let mut members: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for node in nodes {
            for module in node.answer.iter().flat_map(|answer| &answer.snapshot.node.modules) {
                let peers = module.peers.iter().map(|peer| peer.name.as_str());
                members.entry(&module.name).or_default().extend(peers.chain([node.name.as_str()]));
            }
        }
        let module = |(name, members): (&str, BTreeSet<&str>)| {
            let mut verdict = Verdict::of(name, &statements);
            let restores = |it: &NodeAnswer| it.snapshot.restore(name).is_some();
            // The restore ends a split brain, and a choice of data would defeat it.
            if let Some(node) = nodes.iter().find(|node| node.current().is_some_and(restores))
                && verdict.serving.is_empty()
                && verdict.choice.take() == Some(DataChoice::Diverged)
            {
                verdict.cause = VerdictCause::Changing { node: node.name.clone() };
            }
            for node in nodes.iter().filter(|node| node.current().is_none()) {
                let last = node.answer.as_ref().map(|it| &it.snapshot.node);
                verdict.note_silent(name, &statements, (&node.name, last));
            }
            let before = self.cluster_status.module(name);
            let same = before.filter(|before| before.verdict.protection == verdict.protection);
            let members = nodes.iter().filter(|node| members.contains(node.name.as_str()));
            ModuleOverview {
                name: name.to_owned(),
                members: members.map(|node| node.name.clone()).collect(),
                since_ms: same.map_or(now_ms, |same| same.since_ms),
                installed: self.installed.iter().find(|module| module.name == name).cloned(),
                verdict,
            }
        };
        let mut modules: Vec<_> = members.into_iter().map(module).collect();
        modules.sort_by_key(|module| {
            Reverse((module.verdict.protection, module.quarantined_files() > 0))
        });
        modules
    }

    fn connections(&self) -> Vec<u32> {
        let answers = self.cluster_status.nodes.iter().filter_map(NodeOverview::current);
        let modules = answers.flat_map(|answer| &answer.snapshot.node.modules);
        modules.filter_map(|module| Some(module.farm.as_ref()?.connections)).collect()
    }
}

/// Returns the status without its volatile fields. These fields change even while nothing happens.
fn stable_part(status: &NodeStatus) -> NodeStatus {
    let mut status = status.clone();
    for module in &mut status.modules {
        module.lease_until = None;
        if let Some(farm) = &mut module.farm {
            farm.connections = 0;
        }
    }
    status
}
