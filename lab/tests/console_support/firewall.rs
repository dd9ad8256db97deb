//! Closes and opens ports of a laboratory node with nftables.

use std::process::Command;

use super::ConsoleSite;

use crate::need;

impl ConsoleSite {
    /// Drops the packets that arrive at a node's port. `port` is an nftables match such as `tcp
    /// dport 9453`.
    pub(crate) fn close_port(&self, node: usize, port: &str) {
        let chain = format!("chain arriving {{ type filter hook input priority 0; {port} drop; }}");
        self.nft(node, &format!("table inet closed {{ {chain}; }}"));
    }

    pub(crate) fn open_ports(&self, node: usize) {
        self.nft(node, "add table inet closed; delete table inet closed");
    }

    fn nft(&self, node: usize, rules: &str) {
        need::programs(&["nft"]);
        let child = self.pair.cluster.spawn(node, Command::new("nft").arg(rules));
        assert!(child.and_then(|mut child| child.wait()).expect("nft runs").success(), "{rules}");
    }
}
