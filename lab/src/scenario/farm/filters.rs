//! The packet filters of a farm's nodes, read from their kernels.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use havre_core::members::BucketSet;
use havre_linux::{
    daemon::clock,
    network::{
        interface,
        netlink::{Netlink, NetlinkFamily},
        xdp::{
            bpffs,
            reader::{self, FilterMapReader},
        },
    },
};
use havre_sim::net::HostId;

use super::ScenarioCluster;

/// Most readings of all filters in search of two that agree.
const READS_MAX: u32 = 5;

/// What each node takes, as last seen.
#[derive(Debug)]
pub(super) struct FilterObserver {
    nodes: Vec<ObservedFilter>,
    taken: BTreeMap<HostId, BucketSet>,
}

#[derive(Debug)]
struct ObservedFilter {
    host: HostId,
    /// Kernel's number of the interface with the virtual address.
    interface: u32,
    state_dir: PathBuf,
    attached: Option<(u64, FilterMapReader)>,
}

impl FilterObserver {
    pub(super) fn open(stage: &ScenarioCluster) -> Result<Self> {
        let nodes = stage.nodes().iter().map(|host| ObservedFilter::open(stage, *host));
        Ok(Self { nodes: nodes.collect::<Result<_>>()?, taken: BTreeMap::new() })
    }

    /// The buckets in which a node takes new clients.
    pub(super) fn taken(&self, host: HostId) -> BucketSet {
        self.taken.get(&host).copied().unwrap_or(BucketSet::EMPTY)
    }

    /// Whether a filter is attached on a node.
    pub(super) fn is_attached(&self, host: HostId) -> bool {
        self.nodes.iter().any(|sight| sight.host == host && sight.attached.is_some())
    }

    /// Reads all filters; returns the nodes that take other buckets than before.
    pub(super) fn look(
        &mut self,
        stage: &ScenarioCluster,
        holds: &dyn Fn(HostId) -> bool,
    ) -> Result<Vec<HostId>> {
        let mut seen = self.taken.clone();
        // A bucket that moves from one node to another between two reads would be seen on both:
        // only what two reads of all nodes agree on stood so in one moment.
        for _ in 0..READS_MAX {
            let mut again = BTreeMap::new();
            for sight in &mut self.nodes {
                let own = if holds(sight.host) { sight.read(stage)? } else { BucketSet::EMPTY };
                again.insert(sight.host, own);
            }
            if again == seen {
                break;
            }
            seen = again;
        }
        let changed = |host: &HostId| self.taken(*host) != seen[host];
        let changed: Vec<HostId> = seen.keys().copied().filter(changed).collect();
        self.taken = seen;
        Ok(changed)
    }
}

impl ObservedFilter {
    fn open(stage: &ScenarioCluster, host: HostId) -> Result<Self> {
        let number = stage.node(host);
        let machine = stage.cluster.lab().machine(number);
        let all = machine
            .in_network(|| interface::interfaces(&mut Netlink::open(NetlinkFamily::Route)?))
            .context("the node's interfaces")?;
        let found = all.into_iter().find(|interface| interface.name == "net0");
        let interface = found.context("a node has an interface net0")?.index;
        let state_dir = stage.cluster.state_dir(number);
        Ok(Self { host, interface, state_dir, attached: None })
    }

    fn read(&mut self, stage: &ScenarioCluster) -> Result<BucketSet> {
        let machine = stage.cluster.lab().machine(stage.node(self.host));
        let Some(first) = machine.first_process() else {
            self.attached = None;
            return Ok(BucketSet::EMPTY);
        };
        // The BPF file system with the pinned maps is mounted for the machine's processes only.
        let seen_from = |path: &Path| {
            let path = path.strip_prefix("/").unwrap_or(path);
            PathBuf::from(format!("/proc/{first}/root")).join(path)
        };
        let place = seen_from(&reader::place(&bpffs::place(&self.state_dir), self.interface));
        let Some(attachment) = reader::attachment(&place) else {
            self.attached = None;
            return Ok(BucketSet::EMPTY);
        };
        if self.attached.as_ref().is_none_or(|(known, _)| *known != attachment) {
            // Pins are removed one after the other: a filter without its maps is about to go.
            self.attached = FilterMapReader::open(&place).ok().map(|reader| (attachment, reader));
        }
        let Some((_, reader)) = &mut self.attached else { return Ok(BucketSet::EMPTY) };
        let own: io::Result<BucketSet> = reader.own(clock::now());
        own.with_context(|| format!("the packet filter of {}", self.host))
    }
}
