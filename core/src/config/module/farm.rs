//! Parses `<farm>`, which sets the networks and timeouts of the heartbeats between a farm's nodes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    config::{
        cluster::{ClusterConfig, Lan, LinkTiming},
        error::DiagnosticReport,
        module::{GroupConfig, InterfaceConfig, balance},
        read::ElementReader,
        suggest,
        time::DurationText,
    },
    ids::NodeId,
};

/// A timeout shorter than this causes a warning, because a busy machine may send nothing for almost
/// this long.
const TIMEOUT_MIN: Duration = Duration::from_millis(30);

/// The `<farm>` element, together with the load-balancing settings from `<vip>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FarmConfig {
    /// The interval between membership packets. The default is 100 ms.
    pub pulse: Duration,
    /// If this many packets from the leader are missed, a new leader is elected. The default is 20.
    pub mlost_count: u32,
    /// If this many packets from a follower are missed, the follower counts as lost. The default is
    /// 10.
    pub slost_count: u32,
    /// The farm's networks, named as in the `<lan>` elements of `cluster.xml`. There is at least
    /// one.
    pub lans: Vec<String>,
    /// `<vip scriptcontrol>`: whether scripts decide when the node accepts traffic. The default is
    /// off.
    pub script_control: bool,
    /// The groups in `<loadbalancing_list>`. The list is empty if and only if the farm has no
    /// virtual IP address.
    pub groups: Vec<GroupConfig>,
}

impl FarmConfig {
    /// Returns how long a follower may send no packet before it counts as lost.
    pub fn follower_timeout(&self) -> Duration {
        self.pulse * self.slost_count
    }

    /// Returns how long the leader may send no packet before it counts as lost.
    pub fn leader_timeout(&self) -> Duration {
        self.pulse * self.mlost_count
    }

    /// Returns the farm's networks with their timing. The timeout is the follower timeout.
    pub fn networks(&self) -> impl Iterator<Item = (&str, LinkTiming)> {
        let timing = LinkTiming { pulse: self.pulse, timeout: self.follower_timeout() };
        self.lans.iter().map(move |lan| (lan.as_str(), timing))
    }
}

pub(super) fn build(
    service: ElementReader<'_>,
    interfaces: &[InterfaceConfig],
    cluster: &ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> Option<(FarmConfig, Vec<NodeId>)> {
    let Some(view) = service.child("farm") else {
        let message = "<service mode=\"farm\"> contains no <farm>";
        let lan = cluster.lans.first().map_or("default", |lan| lan.name.as_str());
        if report.is_intact() {
            report.error(service.at(), message, format!("add <farm><lan name=\"{lan}\"/></farm>"));
        }
        return None;
    };
    let mut config = FarmConfig {
        pulse: view.time_or_default("pulse"),
        mlost_count: view.count_or_default("mlost_count"),
        slost_count: view.count_or_default("slost_count"),
        lans: Vec::new(),
        script_control: service.child("vip").is_some_and(|vip| vip.is_on("scriptcontrol")),
        groups: Vec::new(),
    };
    check_timing(view, &config, report);
    let mut members = Vec::new();
    for view in view.children("lan") {
        let Some(lan) = lan(view, &config, cluster, report) else { continue };
        for node in &lan.nodes {
            if !members.contains(&node.node) {
                members.push(node.node);
            }
        }
        config.lans.push(lan.name.clone());
    }
    members.sort_unstable();
    config.groups = balance::build(service, interfaces, cluster, &members, report);
    Some((config, members))
}

fn check_timing(view: ElementReader<'_>, config: &FarmConfig, report: &mut DiagnosticReport<'_>) {
    let timeout = config.follower_timeout();
    if timeout < TIMEOUT_MIN {
        let message = format!(
            "a node counts as lost after only {} without packets (slost_count x pulse), but a \
             busy machine can be delayed for longer",
            DurationText(timeout)
        );
        let remedy = format!("make slost_count x pulse at least {}", DurationText(TIMEOUT_MIN));
        report.warning(view.at_attribute("slost_count"), message, remedy);
    }
    if config.mlost_count < config.slost_count {
        let message = "mlost_count is less than slost_count: if the leader's packets are delayed, \
            a new leader is elected before the old leader counts as lost";
        report.warning(view.at_attribute("mlost_count"), message, "raise mlost_count");
    }
}

/// Returns the cluster network to which a `<lan>` element refers.
fn lan<'c>(
    view: ElementReader<'_>,
    farm: &FarmConfig,
    cluster: &'c ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> Option<&'c Lan> {
    let name = view.word("name")?;
    let at = view.at_attribute("name");
    let Some(lan) = cluster.lans.iter().find(|lan| lan.name == name) else {
        let known = cluster.lans.iter().map(|lan| lan.name.as_str());
        let message = format!("cluster.xml has no network {name}");
        report.error(at, message, suggest::remedy(name, known));
        return None;
    };
    if farm.lans.iter().any(|earlier| earlier == name) {
        let message = format!("network {name} occurs twice in <farm>");
        report.error(at, message, "keep one <lan> per network");
        return None;
    }
    Some(lan)
}
