//! Begins a move as `console/src/members/moving.rs` does. The pre-copy's data path is simulated in
//! `files` and `volume`, so here it takes no time, and only leaves the reserve on the new node.

use havre_core::{
    config::layout::LayoutEdit,
    replication::joint_copy::{CopyStart, LeavingPeer},
};

use super::LayoutInput;
use crate::{
    direct::{DirectEngine, boot::MODULE_NAME},
    net::{HostId, LinkProtocol},
    oracle::ObservedCluster,
    time::SimTime,
};

/// Source: console/src/members/moving.rs
const POLL_US: u64 = 250_000;

/// An administrator's request to place the first module on two nodes.
#[derive(Debug, Clone)]
pub(in crate::direct) struct AskedMove {
    pub(super) nodes: [String; 2],
    pub(super) also_removed: Vec<String>,
    pub(super) at: SimTime,
}

impl DirectEngine<'_> {
    /// Proposes the move, unless its pre-copy must wait. Returns `None` if `host` is down.
    pub(super) fn continue_move(&mut self, host: HostId, asked: AskedMove) -> Option<()> {
        self.machines[host.index()].node()?;
        match self.copy_start(host, &asked) {
            Some((CopyStart::Later, _)) => {
                self.later(host, POLL_US, LayoutInput::Move(asked.into()).into());
                return Some(());
            }
            Some((_, newcomer)) if self.daemon_runs(newcomer) && self.plan.setup.replicated => {
                let (has_module, it) = (self.module(newcomer).is_some(), self.roster.at(newcomer));
                it.reserve = (!has_module).then_some(it.running.history.id);
            }
            _ => {}
        }
        let edit = LayoutEdit::Place { module: MODULE_NAME.into(), nodes: asked.nodes.into() };
        self.propose(host, &edit, &asked.also_removed)
    }

    /// Returns when the pre-copy begins and which node it fills, if the move has one.
    fn copy_start(&self, host: HostId, asked: &AskedMove) -> Option<(CopyStart, HostId)> {
        let cluster = &self.roster.machines[&host].running;
        let find = |name: &String| self.roster.host_in(cluster, cluster.node_named(name)?);
        let [one, other] = [find(&asked.nodes[0])?, find(&asked.nodes[1])?];
        [(one, other), (other, one)].into_iter().find_map(|(keeper, newcomer)| {
            let status = self.module(keeper).filter(|it| it.lineage.current.is_some())?;
            let old = self.roster.peer_of(keeper).filter(|it| *it != newcomer)?;
            let peer = status.peers.first()?;
            let replies = self.daemon_runs(old)
                && (old == host || self.net.connects(LinkProtocol::Tcp, host, old));
            let is_alive = peer.alive || replies;
            let leaver = if is_alive { LeavingPeer::Alive(peer.state) } else { LeavingPeer::Dead };
            let start = CopyStart::of((status.state, status.phase), leaver, self.now - asked.at);
            (start != CopyStart::Never).then_some((start, newcomer))
        })
    }
}
