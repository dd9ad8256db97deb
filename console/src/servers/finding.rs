//! Detects connection problems between the servers. It does not say how they affect an application,
//! because the application's verdict reports that.

use std::collections::BTreeSet;

use havre_runtime::api::remote::ADMIN_PORT_DEFAULT;

use super::{hearing::heard_by, words};
use crate::{
    cluster_status::{ClusterStatus, sentences::keep_one_witness},
    context::Console,
    page::parts::Tone,
    words::Language,
};

/// A finding about the servers. The variants are ordered from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServerFinding<'a> {
    /// The node neither replies to requests nor sends heartbeats.
    Silent(&'a str),
    /// Both nodes are running, but heartbeats do not get through on this network.
    NotHeard {
        network: &'a str,
    },
    WitnessCloned,
    WitnessSilent,
    /// The node's heartbeats arrive, but it does not reply to requests.
    PortClosed(&'a str),
    SingleServer,
    AllAnswer,
}

/// Returns all findings. The result is never empty.
pub(super) fn all(cluster_status: &ClusterStatus) -> BTreeSet<ServerFinding<'_>> {
    let heard: Vec<_> = cluster_status.nodes.iter().map(heard_by).collect();
    let mut found = BTreeSet::new();
    for node in &cluster_status.nodes {
        let links = heard.iter().filter_map(|heard| heard.get(&*node.name)).flatten();
        match node.current() {
            Some(answer) if answer.snapshot.node.has_cloned_witness() => {
                found.insert(ServerFinding::WitnessCloned);
            }
            Some(answer) if answer.snapshot.node.witness == Some(false) => {
                found.insert(ServerFinding::WitnessSilent);
            }
            Some(_) => {}
            None if links.clone().any(|(_, arrives)| *arrives) => {
                found.insert(ServerFinding::PortClosed(&node.name));
            }
            None => {
                found.insert(ServerFinding::Silent(&node.name));
                continue;
            }
        }
        let lost = links.filter(|(_, arrives)| !**arrives);
        found.extend(lost.map(|(network, _)| ServerFinding::NotHeard { network }));
    }
    if cluster_status.nodes.len() < 2 {
        found.insert(ServerFinding::SingleServer);
    } else if found.is_empty() {
        found.insert(ServerFinding::AllAnswer);
    }
    found
}

impl ServerFinding<'_> {
    /// Returns the tone, the headline and the remedy.
    pub(super) fn describe(self, l: Language, console: &Console) -> (Tone, String, String) {
        match self {
            Self::Silent(node) => (Tone::Bad, words::is_silent(l, node), words::silent_remedy(l)),
            Self::NotHeard { network } => {
                let remedy = words::network_remedy(l, console.membership.config().port);
                (Tone::Warn, words::network_lost(l, network), remedy)
            }
            Self::WitnessCloned => (Tone::Warn, words::witness_cloned(l), keep_one_witness(l)),
            Self::WitnessSilent => (Tone::Warn, words::witness_silent(l), words::witness_remedy(l)),
            Self::PortClosed(node) => {
                let port = console.ports.admin.unwrap_or(ADMIN_PORT_DEFAULT);
                (Tone::Warn, words::port_closed(l, node, port), words::port_remedy(l, port))
            }
            Self::SingleServer => (Tone::Warn, words::single(l), words::single_remedy(l)),
            Self::AllAnswer => (Tone::Ok, words::all_answer(l), words::nothing_lost(l)),
        }
    }
}
