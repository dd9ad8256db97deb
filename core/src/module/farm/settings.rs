//! The settings that a farm module needs, and the code that extracts them from the configuration.

use std::time::Duration;

use super::FarmModule;
use crate::{
    config::{
        cluster::{ClusterConfig, LinkTiming},
        module::{GroupConfig, InterfaceKind, RuleConfig, ServiceMode},
    },
    farm::buckets::BucketPlan,
    filter::{FilterInterface, FilterMember, FilterRule},
    ids::{LinkId, ModuleId, NodeId},
    members::{MEMBERS_MAX, MemberSlot},
    module::{LocalNode, ModuleSetup, NumberedModule, script::ScriptSettings},
    status::VirtualIp,
};

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct FarmSettings {
    pub module: ModuleId,
    pub name: String,
    /// This node's position among the members, or `None` if it is on none of the farm's networks.
    pub own: Option<MemberSlot>,
    /// The members. A [`MemberSlot`] is an index into this list.
    pub members: Vec<FilterMember>,
    /// The digest of the configuration.
    pub signature: u64,
    pub scripts: ScriptSettings,
    /// The networks over which the members exchange heartbeats.
    pub links: Vec<(LinkId, String, LinkTiming)>,
    /// The interval between heartbeats.
    pub pulse: Duration,
    /// If no heartbeat arrives from a follower for this long, the follower counts as lost.
    pub follower_timeout: Duration,
    /// If no heartbeat arrives from the leader for this long, the leader counts as lost.
    pub leader_timeout: Duration,
    /// Whether traffic is also accepted while the start and stop scripts run (`scriptcontrol`).
    pub script_control: bool,
    /// Whether `maxloop_retry` is set.
    pub retries: bool,
    /// The network interfaces that have virtual IP addresses.
    pub interfaces: Vec<FilterInterface>,
    /// The rules of all load-balancing groups. The first matching rule applies.
    pub rules: Vec<FilterRule>,
    /// The name of each load-balancing group, with the plan that assigns its buckets to members.
    pub groups: Vec<(String, BucketPlan)>,
}

impl FarmSettings {
    pub fn new(
        module: ModuleId,
        setup: &ModuleSetup,
        cluster: &ClusterConfig,
        node: NodeId,
    ) -> Self {
        let config = &setup.config;
        let farm = config.farm.as_ref();
        let nodes = match config.service.mode {
            ServiceMode::Light => vec![node],
            _ => config.members.iter().copied().take(MEMBERS_MAX).collect(),
        };
        let networks = config.networks();
        let links: Vec<_> = networks
            .iter()
            .filter_map(|(name, timing)| {
                Some((cluster.lan_named(name)?, (*name).to_owned(), *timing))
            })
            .collect();
        let member = |node: &NodeId| FilterMember {
            node: *node,
            name: cluster.name_of(*node).to_owned(),
            addrs: addresses_of(cluster, &links, *node),
            live: false,
        };
        let groups = farm.map_or(&[][..], |farm| &farm.groups);
        let own = nodes.iter().position(|member| *member == node);
        let pulse = farm.map_or(Duration::from_secs(1), |farm| farm.pulse);
        Self {
            module,
            name: setup.name.clone(),
            own: own.and_then(|own| u8::try_from(own).ok()).map(MemberSlot),
            members: nodes.iter().map(member).collect(),
            signature: setup.signature,
            scripts: ScriptSettings::new(module, config),
            pulse,
            follower_timeout: farm.map_or(pulse, |farm| farm.follower_timeout()),
            leader_timeout: farm.map_or(pulse, |farm| farm.leader_timeout()),
            script_control: farm.is_some_and(|farm| farm.script_control),
            retries: config.service.maxloop_retry.is_some(),
            interfaces: interfaces(setup),
            rules: rules(groups),
            groups: groups.iter().map(|group| (group.name.clone(), plan(group, &nodes))).collect(),
            links,
        }
    }

    /// Returns whether client traffic passes through a packet filter on this node.
    pub fn filtered(&self) -> bool {
        !self.groups.is_empty()
    }

    /// Returns all virtual IP addresses.
    pub fn addresses(&self) -> Vec<VirtualIp> {
        self.interfaces.iter().flat_map(|interface| interface.addresses.clone()).collect()
    }

    /// Returns whether a single node receives the traffic for the virtual IPs and forwards it to
    /// the other members.
    pub fn directed(&self) -> bool {
        self.interfaces.iter().any(|interface| interface.kind == InterfaceKind::VmacDirected)
    }

    pub fn slot_of(&self, node: NodeId) -> Option<MemberSlot> {
        let index = self.members.iter().position(|member| member.node == node)?;
        u8::try_from(index).ok().map(MemberSlot)
    }

    pub fn node_at(&self, slot: MemberSlot) -> Option<NodeId> {
        self.members.get(usize::from(slot.0)).map(|member| member.node)
    }
}

impl FarmModule {
    /// Applies new settings. They may differ from the old settings only in values that can change
    /// while the module runs.
    pub fn configure(
        &mut self,
        NumberedModule { id, setup }: NumberedModule<'_>,
        LocalNode { cluster, node }: LocalNode<'_>,
    ) {
        self.settings = FarmSettings::new(id, setup, cluster, node);
    }
}

fn addresses_of(
    cluster: &ClusterConfig,
    links: &[(LinkId, String, LinkTiming)],
    node: NodeId,
) -> Vec<String> {
    let lans = links.iter().filter_map(|(link, _, _)| cluster.lans.get(usize::from(link.0)));
    let here = lans.flat_map(|lan| &lan.nodes).filter(|member| member.node == node);
    here.map(|member| member.addr.clone()).collect()
}

fn interfaces(setup: &ModuleSetup) -> Vec<FilterInterface> {
    let interface = |config: &crate::config::module::InterfaceConfig| FilterInterface {
        name: config.name.clone(),
        kind: config.kind,
        addresses: config
            .addresses
            .iter()
            .map(|address| VirtualIp {
                addr: address.addr,
                prefix: address.prefix,
                interface: config.name.clone(),
                shared: true,
            })
            .collect(),
    };
    setup.config.interfaces.iter().map(interface).collect()
}

/// Returns the rules of all groups, with the most specific rules first. Rules that name an address
/// come first, followed by rules that name a port.
fn rules(groups: &[GroupConfig]) -> Vec<FilterRule> {
    let rank = |rule: &RuleConfig| (rule.addr.is_none(), rule.port.is_none());
    let lines = (0..).zip(groups).flat_map(|(group, config)| {
        config.rules.iter().map(move |rule| FilterRule { rule: *rule, group })
    });
    let mut rules: Vec<_> = lines.collect();
    rules.sort_by_key(|line| rank(&line.rule));
    rules
}

fn plan(group: &GroupConfig, nodes: &[NodeId]) -> BucketPlan {
    let power = |node: &NodeId| {
        let host = group.hosts.iter().find(|host| host.node == *node);
        host.map_or(0, |host| host.power)
    };
    BucketPlan::new(&nodes.iter().map(power).collect::<Vec<_>>())
}
