//! Sample states of nodes and modules, for tests.

use havre_core::{
    checks_record::ChecksStatus,
    generation::Lineage,
    ids::{LinkId, ModuleId, NodeId},
    status::{ModuleStatus, NodeStatus, PeerStatus, Phase, State, StateReason},
    time::Instant,
};

/// Returns the status of a node that is primary for each of the named modules.
pub fn node_status(modules: &[&str]) -> NodeStatus {
    NodeStatus {
        node: NodeId(0),
        name: "node1".to_owned(),
        modules: modules.iter().map(|name| module_status(name)).collect(),
        witness: Some(true),
        protocol: 1,
        problems: Vec::new(),
    }
}

/// Returns the status of a primary whose secondary is in sync.
pub fn module_status(name: &str) -> ModuleStatus {
    ModuleStatus {
        module: ModuleId(1),
        name: name.to_owned(),
        state: State::Prim,
        phase: Phase::Ready,
        wait: None,
        reason: StateReason::SecondarySynchronised,
        reason_code: None,
        since: Instant::from_millis(10_000),
        up_to_date: true,
        lineage: Lineage::blank(),
        address_held: true,
        application: true,
        epoch: None,
        lease_until: None,
        resync: None,
        quarantined_folders: Vec::new(),
        problem: None,
        peers: vec![PeerStatus {
            node: NodeId(1),
            name: "node2".to_owned(),
            alive: true,
            state: Some((State::Second, Phase::Ready)),
            generation: None,
            links: vec![(LinkId(0), "default".to_owned(), true)],
        }],
        farm: None,
        signature: 0xfeed,
        starts: 1,
        checks: ChecksStatus::default(),
        commands: Vec::new(),
        failed_script: None,
        client_silence: None,
        starts_at: None,
        safeguards: None,
    }
}
