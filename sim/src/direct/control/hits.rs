//! Counts the *hits* of a step: the messages, inputs, disk operations or scripts that the step
//! really affected. A fault without hits has tested nothing.

use crate::{direct::DirectEngine, net::HostId};

/// How the hits of a step are counted. A variant that reads a counter also stores the
/// counter's value from the moment when the step fired.
#[derive(Debug, Clone)]
pub(super) enum StepHits {
    /// A fixed number of hits, counted when the step fired.
    Fixed(u64),
    /// An `expect` or `hold` step that has no result yet.
    Open,
    /// The step with this index has a hit if a node accepts its command.
    Command(usize),
    /// The hits are the messages dropped on these links.
    Cut(Vec<DirectedLink>, u64),
    /// The hits are the messages sent over these links.
    Sent(Vec<DirectedLink>, u64),
    /// The hits are the inputs delayed on slowed machines.
    Slowed(u64),
    /// The hits are the disk operations that a fault affected on these hosts.
    Disks(Vec<HostId>, u64),
    /// The hits are the scripts that a fault affected on these hosts.
    Scripts(Vec<HostId>, u64),
    /// The hits are the times that these hosts have read their configuration.
    Configurations(Vec<HostId>, u64),
}

/// One direction of a link: the network, the sender and the receiver.
pub(super) type DirectedLink = (u8, HostId, HostId);

fn dropped(direct: &DirectEngine<'_>, links: &[DirectedLink]) -> u64 {
    links.iter().map(|(net, from, to)| direct.net.hits(*net, *from, *to).cut).sum()
}

fn sent(direct: &DirectEngine<'_>, links: &[DirectedLink]) -> u64 {
    links.iter().map(|(net, from, to)| direct.net.hits(*net, *from, *to).sent).sum()
}

fn disk_hits(direct: &DirectEngine<'_>, hosts: &[HostId]) -> u64 {
    hosts.iter().map(|host| direct.machines[host.index()].disk.hits.total()).sum()
}

fn scripts(direct: &DirectEngine<'_>, hosts: &[HostId]) -> u64 {
    hosts.iter().map(|host| direct.machines[host.index()].os.faults_hit).sum()
}

fn configurations(direct: &DirectEngine<'_>, hosts: &[HostId]) -> u64 {
    hosts.iter().map(|host| direct.machines[host.index()].configurations_read).sum()
}

impl StepHits {
    pub(super) fn configurations(direct: &DirectEngine<'_>, hosts: Vec<HostId>) -> Self {
        let before = configurations(direct, &hosts);
        Self::Configurations(hosts, before)
    }

    pub(super) fn cut(direct: &DirectEngine<'_>, links: Vec<DirectedLink>) -> Self {
        let before = dropped(direct, &links);
        Self::Cut(links, before)
    }

    pub(super) fn sent(direct: &DirectEngine<'_>, links: Vec<DirectedLink>) -> Self {
        let before = sent(direct, &links);
        Self::Sent(links, before)
    }

    /// Starts counting the disk hits on `hosts`. Set `done` if the step has already had its effect,
    /// for example by corrupting a block. Earlier hits then count too.
    pub(super) fn disks(direct: &DirectEngine<'_>, hosts: Vec<HostId>, done: bool) -> Self {
        let before = if done { 0 } else { disk_hits(direct, &hosts) };
        Self::Disks(hosts, before)
    }

    pub(super) fn scripts(direct: &DirectEngine<'_>, hosts: Vec<HostId>) -> Self {
        let before = scripts(direct, &hosts);
        Self::Scripts(hosts, before)
    }

    /// Returns the number of hits so far.
    pub(super) fn hits(&self, direct: &DirectEngine<'_>) -> u64 {
        match self {
            Self::Fixed(hits) => *hits,
            Self::Open => 0,
            Self::Command(step) => direct.control.commands.effective.contains(step).into(),
            Self::Cut(links, before) => dropped(direct, links) - before,
            Self::Sent(links, before) => sent(direct, links) - before,
            Self::Configurations(hosts, before) => configurations(direct, hosts) - before,
            Self::Slowed(before) => direct.control.slowed - before,
            Self::Disks(hosts, before) => disk_hits(direct, hosts).saturating_sub(*before),
            Self::Scripts(hosts, before) => scripts(direct, hosts).saturating_sub(*before),
        }
    }
}
