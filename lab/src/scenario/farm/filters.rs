//! Reads the packet filters of a farm's nodes without asking their daemons.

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
        filter::user::PublishedShare,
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

/// The filters are read repeatedly until two successive readings agree, but at most this many
/// times.
const READS_MAX: u32 = 5;

/// The buckets that each node accepted at the latest poll. The clients are divided into 256
/// buckets.
#[derive(Debug)]
pub(super) struct FilterObserver {
    nodes: Vec<ObservedFilter>,
    taken: BTreeMap<HostId, BucketSet>,
}

#[derive(Debug)]
struct ObservedFilter {
    host: HostId,
    /// The index of the interface that has the virtual IP address.
    interface: u32,
    state_dir: PathBuf,
    attached: Option<(u64, FilterMapReader)>,
    /// The filter in user mode, which exists only if none is attached in the kernel.
    published: Option<PublishedShare>,
}

impl FilterObserver {
    pub(super) fn open(stage: &ScenarioCluster) -> Result<Self> {
        let nodes = stage.nodes().iter().map(|host| ObservedFilter::open(stage, *host));
        Ok(Self { nodes: nodes.collect::<Result<_>>()?, taken: BTreeMap::new() })
    }

    /// Returns the buckets for which a node accepts new clients.
    pub(super) fn taken(&self, host: HostId) -> BucketSet {
        self.taken.get(&host).copied().unwrap_or(BucketSet::EMPTY)
    }

    /// Returns whether a filter is attached on a node.
    pub(super) fn is_attached(&self, host: HostId) -> bool {
        self.nodes.iter().any(|filter| {
            filter.host == host && (filter.attached.is_some() || filter.published.is_some())
        })
    }

    /// Reads all filters. Returns the nodes whose buckets have changed.
    pub(super) fn look(
        &mut self,
        stage: &ScenarioCluster,
        holds: &dyn Fn(HostId) -> bool,
    ) -> Result<Vec<HostId>> {
        let mut seen = self.taken.clone();
        // Repeat until two readings of all nodes agree. In a single reading, a bucket that is
        // moving could appear on two nodes.
        for _ in 0..READS_MAX {
            let mut again = BTreeMap::new();
            for filter in &mut self.nodes {
                let own = if holds(filter.host) { filter.read(stage)? } else { BucketSet::EMPTY };
                again.insert(filter.host, own);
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
            .context("cannot list the node's interfaces")?;
        let found = all.into_iter().find(|interface| interface.name == "net0");
        let interface = found.context("the node has no interface net0")?.index;
        let state_dir = stage.cluster.state_dir(number);
        Ok(Self { host, interface, state_dir, attached: None, published: None })
    }

    fn read_published(&mut self, stage: &ScenarioCluster) -> BucketSet {
        let daemon = stage.cluster.daemon_pid(stage.node(self.host));
        let found = self.published.take().or_else(|| PublishedShare::find(daemon?, self.interface));
        let own = found.as_ref().and_then(|published| published.own(clock::now()));
        self.published = own.and(found);
        own.unwrap_or(BucketSet::EMPTY)
    }

    fn read(&mut self, stage: &ScenarioCluster) -> Result<BucketSet> {
        let machine = stage.cluster.lab().machine(stage.node(self.host));
        let Some(first) = machine.first_process() else {
            (self.attached, self.published) = (None, None);
            return Ok(BucketSet::EMPTY);
        };
        // The BPF file system with the pinned maps is mounted only in the machine's mount
        // namespace.
        let seen_from = |path: &Path| {
            let path = path.strip_prefix("/").unwrap_or(path);
            PathBuf::from(format!("/proc/{first}/root")).join(path)
        };
        let place = seen_from(&reader::place(&bpffs::place(&self.state_dir), self.interface));
        let Some(attachment) = reader::attachment(&place) else {
            self.attached = None;
            return Ok(self.read_published(stage));
        };
        if self.attached.as_ref().is_none_or(|(known, _)| *known != attachment) {
            // The filter's pinned objects are removed one at a time. If the maps are already gone,
            // the filter is about to be detached, so treat it as accepting no buckets.
            self.attached = FilterMapReader::open(&place).ok().map(|reader| (attachment, reader));
        }
        let Some((_, reader)) = &mut self.attached else { return Ok(BucketSet::EMPTY) };
        let own: io::Result<BucketSet> = reader.own(clock::now());
        own.with_context(|| format!("cannot read the packet filter of {}", self.host))
    }
}
