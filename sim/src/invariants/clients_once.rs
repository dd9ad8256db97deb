//! Checks that two connected nodes of a farm never both accept the same new client.
//!
//! The check compares the nodes' packet filters bucket by bucket (a bucket is a group of clients).
//! It runs whenever a filter changes and whenever a client is accepted twice.
//!
//! An isolated node must serve every client. Two nodes that were disconnected until recently may
//! therefore both serve all buckets. A node that was merely paused gets no such exemption.

use std::time::Duration;

use crate::{expect::Property, fact::Fact, net::HostId, oracle::InvariantContext};

use super::Invariant;

pub(super) struct ClientsOnce;

/// Returns how long nodes may take to agree on their shares after they have reconnected.
pub(super) fn agreed_after(cx: &InvariantContext<'_>) -> Duration {
    cx.setup.leader_timeout() * 2 + Duration::from_secs(1)
}

fn judge(host: HostId, cx: &mut InvariantContext<'_>) {
    let own = cx.world.taken(host);
    if own.is_empty() {
        return;
    }
    for other in cx.setup.nodes().into_iter().filter(|other| *other != host) {
        if cx.world.joined_for(host, other) < agreed_after(cx) {
            continue;
        }
        let theirs = cx.world.taken(other);
        let shared = own.iter().filter(|bucket| theirs.contains(*bucket)).count();
        if shared > 0 {
            let text =
                format!("{host} and {other} both accept clients of the same {shared} buckets");
            return cx.violated(Property::ClientsOnce, text);
        }
    }
}

impl Invariant for ClientsOnce {
    fn property(&self) -> Property {
        Property::ClientsOnce
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        match fact {
            Fact::Filtered(host) | Fact::Resumed(host) => judge(*host, cx),
            Fact::Taken(_, hosts) if hosts.len() > 1 => judge(hosts[0], cx),
            _ => {}
        }
    }
}
