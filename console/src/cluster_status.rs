//! The picture: what every node says, how old that is, and the verdict of each module. Pages,
//! interface, metrics and alarms all read this one value; [`watcher`] keeps it current.

pub(crate) mod sentences;

use std::{sync::Arc, time::Instant};

use havre_core::{
    status::ModuleStatus,
    verdict::{Protection, Responsible, Verdict, VerdictAdvice},
};
use havre_runtime::{
    api::{NodeDescription, NodeSnapshot},
    packages::InstalledModule,
};

/// The cluster as this node knows it.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterStatus {
    /// Grows when something changes that a page shows; not with ages and renewed leases.
    pub(crate) revision: u64,
    /// In the order of `cluster.xml`.
    pub(crate) nodes: Vec<NodeOverview>,
    /// The modules of all nodes, worst verdict first.
    pub(crate) modules: Vec<ModuleOverview>,
}

#[derive(Debug, Clone)]
pub(crate) struct NodeOverview {
    pub(crate) name: String,
    /// What it said last, even if it has been silent since.
    pub(crate) answer: Option<NodeAnswer>,
    /// Why it does not answer now; `None`: it does.
    pub(crate) silence: Option<String>,
    /// Grows when it says something new, or falls silent.
    pub(crate) edition: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct NodeAnswer {
    pub(crate) snapshot: Arc<NodeSnapshot>,
    pub(crate) about: NodeDescription,
    /// When the node last confirmed the snapshot.
    pub(crate) confirmed: Instant,
    /// The snapshot's `now` on this node's wall clock, in milliseconds since 1970.
    pub(crate) taken_ms: u64,
    /// How far its wall clock is ahead of this node's; `None`: its release does not tell.
    pub(crate) clock_offset_ms: Option<i64>,
}

#[derive(Debug, Clone)]
pub(crate) struct ModuleOverview {
    pub(crate) name: String,
    /// Names of its nodes.
    pub(crate) members: Vec<String>,
    pub(crate) verdict: Verdict,
    /// Since when it has this protection, in milliseconds since 1970.
    pub(crate) since_ms: u64,
    /// Its active configuration, if this node has one.
    pub(crate) installed: Option<Arc<InstalledModule>>,
}

impl ClusterStatus {
    pub(crate) fn node(&self, name: &str) -> Option<&NodeOverview> {
        self.nodes.iter().find(|node| node.name == name)
    }

    pub(crate) fn module(&self, name: &str) -> Option<&ModuleOverview> {
        self.modules.iter().find(|module| module.name == name)
    }

    /// What a node says of a module now; `None` if it is silent.
    pub(crate) fn status(&self, node: &str, module: &str) -> Option<&ModuleStatus> {
        let modules = &self.node(node)?.current()?.snapshot.node.modules;
        modules.iter().find(|status| status.name == module)
    }

    /// Whether a node of the module waits for the confirmation of a resync.
    pub(crate) fn is_resync_paused(&self, module: &ModuleOverview) -> bool {
        let mut answers = module.members.iter().filter_map(|node| self.node(node)?.current());
        answers.any(|answer| answer.snapshot.is_resync_paused(&module.name))
    }

    /// Whether all is as configured, so that nothing is expected to change without an event.
    pub(crate) fn is_calm(&self) -> bool {
        self.modules.iter().all(|module| module.verdict.responsible == Responsible::Nobody)
    }

    /// The worst of all modules; `None` if there is none.
    pub(crate) fn protection(&self) -> Option<Protection> {
        self.modules.first().map(|module| module.verdict.protection)
    }
}

impl ModuleOverview {
    /// Its virtual IP addresses, if this node has its configuration.
    pub(crate) fn addresses(&self) -> Vec<std::net::IpAddr> {
        let interfaces = self.installed.iter().flat_map(|installed| &installed.config.interfaces);
        interfaces.flat_map(|interface| &interface.addresses).map(|address| address.addr).collect()
    }

    /// The nodes that have unacknowledged quarantined files, once for each folder, with the count.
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
    /// Its answer, unless it has been silent since.
    pub(crate) fn current(&self) -> Option<&NodeAnswer> {
        self.answer.as_ref().filter(|_| self.silence.is_none())
    }
}

impl NodeAnswer {
    /// A past moment of that node on this node's wall clock, in milliseconds since 1970.
    pub(crate) fn wall_ms(&self, moment: havre_core::time::Instant) -> u64 {
        let ago = self.snapshot.now.since(moment).as_millis();
        self.taken_ms.saturating_sub(u64::try_from(ago).unwrap_or(u64::MAX))
    }
}
