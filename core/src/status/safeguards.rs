//! Whether a mirror survives a failure depends on more than the states of its two nodes. This file
//! defines the additional facts.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// If the peer is not responding, a node asks this third party before it continues alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Arbiter {
    /// There is no arbiter (policy `none`).
    Nobody,
    /// The node pings the configured hosts (policy `ping`).
    PingedHost,
    /// The node asks the witness (policy `lease`).
    Witness,
}

/// Which nodes get no reply from any host on the network of the virtual IP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientSilence {
    /// Another node gets replies, so the clients cannot reach this node.
    ThisNode,
    /// No node is known to get a reply. The network may be down, or merely have no other host.
    AllNodes,
    /// No other node can be compared, and only members reply although the network has a gateway.
    Gateway,
    /// Clients reach this node, but it accepts none of their connections.
    Blocked,
}

impl ClientSilence {
    /// The problem of a node that cannot show yet that a fault of both nodes is over.
    pub const AFTER_SHARED_LOSS: &str = "both nodes' replies were lost, and only the other node \
        has served clients since; this ends by itself when a client answers a ping, or after 10 \
        minutes";

    pub fn problem(self) -> String {
        let text = match self {
            Self::ThisNode => {
                "no host on the network of the virtual IP replies, although another node gets \
                 replies; check the network interface, its switch port and its VLAN"
            }
            Self::AllNodes => {
                "no host on the network of the virtual IP replies; check the switch and its VLAN"
            }
            Self::Blocked => {
                "this node has accepted none of its clients' latest connections, although the \
                 application was listening; check its firewall, its routes and its gateway"
            }
            Self::Gateway => {
                "neither the gateway nor any client replies on the network of the virtual IP; \
                 check the switch and its VLAN"
            }
        };
        text.to_owned()
    }
}

/// One node's settings and detected problems, as far as they affect a failover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MirrorSafeguards {
    pub arbiter: Arbiter,
    /// Whether the cluster has a witness but the module's `quorum` setting does not use it.
    #[serde(default)]
    pub witness_switched_off: bool,
    /// Whether this primary is still waiting for the witness to confirm which nodes are in sync.
    /// Until that confirmation, the witness may refuse a failover.
    pub witness_behind: bool,
    /// Whether this node is primary although the witness's grant of the lease has expired.
    #[serde(default)]
    pub witness_overdue: bool,
    /// Whether files are replicated.
    pub replicated: bool,
    /// Whether this node takes over automatically, according to the configuration and the
    /// maintenance switch.
    pub failover: bool,
    /// Whether the peer takes over automatically, according to its heartbeats. `None` if the peer
    /// is not responding.
    pub peer_failover: Option<bool>,
    /// Whether the peer's heartbeats have stopped but the timeout has not expired yet.
    pub peer_overdue: bool,
    /// If no heartbeat arrives from the peer for this long, the peer counts as lost.
    pub timeout: Duration,
    /// The reason why the last attempt to add the virtual IP address on this node failed.
    pub address_problem: Option<String>,
    /// The modules on this node that the application needs.
    #[serde(default)]
    pub dependencies: Vec<String>,
    /// Says why a witness that responds cannot be used.
    #[serde(default)]
    pub witness_problem: Option<String>,
    /// Says why the module's `confcheck` would refuse this node now. The daemon adds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confcheck_problem: Option<String>,
    /// Whether another host answers for the virtual IP, although the peer is silent.
    #[serde(default)]
    pub address_answers: bool,
    /// Whether this node has accepted `prim`, and has neither completed nor cancelled it.
    #[serde(default)]
    pub is_prim_pending: bool,
    /// Whether a start on this node did not last, and no later one has lasted yet.
    #[serde(default)]
    pub is_on_probation: bool,
    /// Whether this node may have lost received writes that were only in its memory.
    #[serde(default)]
    pub is_not_flushed: bool,
    /// The problem that this node has detected in its disks or in replication, if any.
    #[serde(default)]
    pub impediment: Option<super::Impediment>,
    /// Whether this primary's disk is full, and all writes of the application have been failing.
    #[serde(default)]
    pub writes_fail: bool,
    /// Whether the peer's heartbeats report a full data disk.
    #[serde(default)]
    pub peer_is_full: bool,
    /// Whether the peer's heartbeats keep reporting silence on the network of the virtual IP.
    #[serde(default)]
    pub peer_is_cut_off: bool,
    /// Whether a membership change keeps this node from replicating or from taking over.
    #[serde(default)]
    pub awaits_members: bool,
    /// Whether a membership change has just given the mirror a peer that has not started it yet.
    #[serde(default)]
    pub expects_new_peer: bool,
    /// Whether a membership change that affects this mirror is not complete.
    #[serde(default)]
    pub is_in_change: bool,
    /// Whether the mirror has retired its witness, and so applies a new layout without parting.
    #[serde(skip)]
    pub has_retired_witness: bool,
}

impl MirrorSafeguards {
    /// A peer is shown as overdue only if no heartbeat has arrived for at least this long.
    pub const OVERDUE_MIN: Duration = Duration::from_secs(3);

    /// After an accepted `prim`, returns whether it was cancelled because the peer still serves.
    pub const fn has_given_way(&self) -> bool {
        self.address_answers && !self.is_prim_pending
    }
}
