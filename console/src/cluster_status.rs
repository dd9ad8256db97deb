//! The cluster status: the latest report of every node, the age of each report, and the verdict of
//! each module. (A verdict says whether a module would survive a failure now, and why.)
//!
//! Pages, the API, metrics and alarms all read this one value. [`watcher`] keeps it up to date.

pub(crate) mod groups;
pub(crate) mod sentences;

use std::{sync::Arc, time::Instant};

use havre_core::{
    resource::ResourceState,
    restoration::admission::RestoreState,
    status::ModuleStatus,
    verdict::{Protection, Responsible, Verdict, VerdictAdvice},
};
use havre_runtime::{
    api::{NodeDescription, NodeSnapshot},
    packages::InstalledModule,
};

/// Returns whether a maintenance switch has turned checkers of the module off.
pub(crate) const fn is_unchecked(module: &ModuleStatus) -> bool {
    !(module.checks.switches.errd && module.checks.switches.checker)
}

/// Returns whether a checker was switched off while it was reporting a failure.
pub(crate) fn has_silenced_failure(module: &ModuleStatus) -> bool {
    is_unchecked(module)
        && module.checks.resources.iter().any(|resource| {
            let states = resource.history.iter().rev().map(|it| it.state);
            states.take(2).eq([ResourceState::Init, ResourceState::Down])
        })
}

/// The cluster as this node knows it.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterStatus {
    /// Increases whenever something changes that a page shows. It does not increase when reports
    /// merely grow older or a lease is renewed.
    pub(crate) revision: u64,
    /// In the order of `cluster.xml`.
    pub(crate) nodes: Vec<NodeOverview>,
    /// The modules of all nodes, worst verdict first.
    pub(crate) modules: Vec<ModuleOverview>,
}

#[derive(Debug, Clone)]
pub(crate) struct NodeOverview {
    pub(crate) name: String,
    /// The node's last reply, which is kept even if the node has stopped responding.
    pub(crate) answer: Option<NodeAnswer>,
    /// Why the node is not responding, or `None` if it is responding.
    pub(crate) silence: Option<String>,
    /// Increases when the node reports a change or stops responding.
    pub(crate) edition: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct NodeAnswer {
    pub(crate) snapshot: Arc<NodeSnapshot>,
    pub(crate) about: NodeDescription,
    /// When the node last confirmed the snapshot.
    pub(crate) confirmed: Instant,
    /// The time at which the snapshot was taken, converted to the local wall clock. It is in
    /// milliseconds since 1970.
    pub(crate) taken_ms: u64,
    /// How far the node's wall clock is ahead of the local clock. `None` if the node runs a release
    /// that does not report its clock.
    pub(crate) clock_offset_ms: Option<i64>,
}

#[derive(Debug, Clone)]
pub(crate) struct ModuleOverview {
    pub(crate) name: String,
    /// The names of the module's nodes.
    pub(crate) members: Vec<String>,
    pub(crate) verdict: Verdict,
    /// When the module's protection last changed, in milliseconds since 1970.
    pub(crate) since_ms: u64,
    /// The module's active configuration, if the local node has one.
    pub(crate) installed: Option<Arc<InstalledModule>>,
}

impl ClusterStatus {
    pub(crate) fn node(&self, name: &str) -> Option<&NodeOverview> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// Returns the name of the node with this ID. A removal leaves a gap among the IDs, so the
    /// position in `nodes` says nothing.
    pub(crate) fn name_of(&self, id: havre_core::ids::NodeId) -> Option<&str> {
        let mut statuses =
            self.nodes.iter().filter_map(|it| Some(&it.answer.as_ref()?.snapshot.node));
        statuses.find_map(|status| {
            let mut peers = status.modules.iter().flat_map(|it| &it.peers);
            let peer = peers.find(|it| it.node == id).map(|it| it.name.as_str());
            (status.node == id).then_some(status.name.as_str()).or(peer)
        })
    }

    pub(crate) fn module(&self, name: &str) -> Option<&ModuleOverview> {
        self.modules.iter().find(|module| module.name == name)
    }

    /// Returns the current status of a module on one node. Returns `None` if the node is not
    /// responding or does not have the module.
    pub(crate) fn status(&self, node: &str, module: &str) -> Option<&ModuleStatus> {
        let modules = &self.node(node)?.current()?.snapshot.node.modules;
        modules.iter().find(|status| status.name == module)
    }

    /// Returns whether a node of the module is waiting for an operator to confirm a resync.
    pub(crate) fn is_resync_paused(&self, module: &ModuleOverview) -> bool {
        let mut answers = module.members.iter().filter_map(|node| self.node(node)?.current());
        answers.any(|answer| answer.snapshot.is_resync_paused(&module.name))
    }

    /// Returns the state of the restore that keeps one of the module's nodes from serving.
    pub(crate) fn restore(&self, module: &ModuleOverview) -> Option<RestoreState> {
        let mut answers = module.members.iter().filter_map(|node| self.node(node)?.current());
        answers.find_map(|answer| answer.snapshot.restore(&module.name))
    }

    /// Returns whether no module needs any action, by Havre or by a person. If so, nothing is
    /// expected to change unless an event occurs.
    pub(crate) fn is_calm(&self) -> bool {
        self.modules.iter().all(|module| module.verdict.responsible == Responsible::Nobody)
    }

    /// Returns the worst protection of all modules, or `None` if there is no module.
    pub(crate) fn protection(&self) -> Option<Protection> {
        self.modules.first().map(|module| module.verdict.protection)
    }
}

impl ModuleOverview {
    /// Returns the module's virtual IP addresses. The list is empty if the local node does not have
    /// the module's configuration.
    pub(crate) fn addresses(&self) -> Vec<std::net::IpAddr> {
        let interfaces = self.installed.iter().flat_map(|installed| &installed.config.interfaces);
        interfaces.flat_map(|interface| &interface.addresses).map(|address| address.addr).collect()
    }

    /// Returns the quarantine folders that no operator has acknowledged yet. Each is given as its
    /// node and its number of files.
    pub(crate) fn quarantines(&self) -> impl Iterator<Item = (&str, u64)> {
        self.verdict.advice.iter().filter_map(|advice| match advice {
            VerdictAdvice::QuarantinedFiles { node, files, .. } => Some((node.as_str(), *files)),
            _ => None,
        })
    }

    pub(crate) fn quarantined_files(&self) -> u64 {
        self.quarantines().fold(0, |sum, (_, files)| sum.saturating_add(files))
    }
}

impl NodeOverview {
    /// Returns the node's last reply, or `None` if the node has stopped responding since.
    pub(crate) fn current(&self) -> Option<&NodeAnswer> {
        self.answer.as_ref().filter(|_| self.silence.is_none())
    }
}

impl NodeAnswer {
    /// Converts a past instant from the replying node's clock to the local wall clock. The result
    /// is in milliseconds since 1970.
    pub(crate) fn wall_ms(&self, moment: havre_core::time::Instant) -> u64 {
        let ago = self.snapshot.now.since(moment).as_millis();
        self.taken_ms.saturating_sub(u64::try_from(ago).unwrap_or(u64::MAX))
    }
}
