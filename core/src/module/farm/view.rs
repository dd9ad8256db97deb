//! Reports the state of a farm: the summary for heartbeats, the status for users, and this node's
//! shares of the clients.

use super::{FarmMode, FarmModule};
use crate::{
    filter::FilterTable,
    generation::Lineage,
    members::BUCKETS,
    members::MemberSlot,
    module::script,
    status::{
        CommandStatus, FarmStatus, GroupStatus, MemberStanding, MemberStatus, ModuleStatus,
        PeerStatus,
    },
    wire::message::FarmSummary,
};

impl FarmModule {
    pub fn is_at_rest(&self) -> bool {
        let under_way = self.runner.sequence.is_some() || self.shares.busy();
        self.mode == FarmMode::Stopped
            && !under_way
            && self.runner.record_writer.pending().next().is_none()
    }

    /// Returns the summary of this farm for heartbeats, or `None` while the state of the packet
    /// filter is unknown.
    pub fn summary(&self) -> Option<FarmSummary> {
        let (state, phase) = self.shown();
        self.known.then(|| FarmSummary {
            module: self.settings.module,
            signature: self.settings.signature,
            state,
            phase,
            ready: self.open,
            listening: self.listening.is_some(),
            draining: self.drain != crate::status::DrainState::No,
            hears: self.roster.hears(),
            leader: self.view.leader,
            sharing: self.view.sharing,
            claims: self.shares.claims(),
            held: self.shares.held(),
            clients: self.clients.own,
            health: self.health,
        })
    }

    pub fn is_member(&self, node: crate::ids::NodeId) -> bool {
        self.roster.peers.iter().any(|peer| peer.node == node)
    }

    /// Returns the table of the packet filter, for `havre farm explain`.
    pub fn table(&self) -> Option<&FilterTable> {
        self.shares.table()
    }

    /// Returns how many of a group's 256 buckets this node owns in the current view.
    pub(super) fn share(&self, group: usize) -> u16 {
        let Some(own) = self.settings.own.filter(|_| self.open) else { return 0 };
        let Some((_, plan)) = self.settings.groups.get(group) else { return 0 };
        let share = plan.own(own, self.view.sharing).len();
        u16::try_from(share).unwrap_or(BUCKETS as u16)
    }

    /// Returns whether this node accepts new clients.
    pub(super) fn takes(&self) -> bool {
        if self.settings.filtered() { self.shares.takes() } else { self.open }
    }

    pub fn status(&self) -> ModuleStatus {
        let (state, phase) = self.shown();
        ModuleStatus {
            module: self.settings.module,
            name: self.settings.name.clone(),
            state,
            phase,
            wait: match &self.mode {
                super::FarmMode::Waiting(reason) => Some(reason.clone()),
                _ => None,
            },
            reason: self.runner.reason.clone(),
            reason_code: Some(self.runner.reason.code()),
            since: self.runner.since,
            up_to_date: true,
            lineage: Lineage::blank(),
            address_held: self.runner.address_held,
            application: self.application,
            epoch: None,
            lease_until: None,
            resync: None,
            quarantined_folders: Vec::new(),
            problem: script::problem(self.runner.start_failed).or_else(|| self.clients.problem()),
            peers: self.peers(),
            farm: Some(FarmStatus {
                leader: self.view.leader.and_then(|slot| self.settings.node_at(slot)),
                members: self.members(),
                groups: self.groups(),
                open: self.takes(),
                drain: self.drain,
                connections: self.connections,
            }),
            signature: self.settings.signature,
            // The module's checks fill in `starts` and `checks`.
            starts: 0,
            checks: Default::default(),
            commands: CommandStatus::all(|command| self.refusal(command)),
            client_silence: self.clients.silence(),
            starts_at: None,
            failed_script: self.runner.start_failed.map(str::to_owned),
            safeguards: None,
        }
    }

    fn peers(&self) -> Vec<PeerStatus> {
        let name = |slot: MemberSlot| self.settings.members[usize::from(slot.0)].name.clone();
        let links = &self.settings.links;
        let peer = |peer: &super::roster::FarmPeer| PeerStatus {
            node: peer.node,
            name: name(peer.slot),
            alive: peer.alive(),
            state: peer.summary.as_ref().filter(|_| peer.alive()).map(|b| (b.state, b.phase)),
            generation: None,
            links: links
                .iter()
                .map(|(id, name, _)| (*id, name.clone(), peer.link_up(*id)))
                .collect(),
        };
        self.roster.peers.iter().map(peer).collect()
    }

    fn members(&self) -> Vec<MemberStatus> {
        let members = (0..).map(MemberSlot).zip(&self.settings.members);
        members
            .map(|(slot, member)| MemberStatus {
                node: member.node,
                name: member.name.clone(),
                standing: self.standing(slot),
            })
            .collect()
    }

    fn standing(&self, slot: MemberSlot) -> MemberStanding {
        let (ready, draining) = if Some(slot) == self.settings.own {
            (self.open, self.drain != crate::status::DrainState::No)
        } else {
            let counted = self.roster.counted().find(|(other, _)| *other == slot);
            match counted {
                Some((_, summary)) => (summary.ready, summary.draining),
                None if self.roster.is_alive(slot) => return MemberStanding::OtherConfiguration,
                None => return MemberStanding::Silent,
            }
        };
        match (ready, draining, self.view.sharing.contains(slot)) {
            (false, ..) => MemberStanding::NotReady,
            (true, true, _) => MemberStanding::Draining,
            (true, false, false) => MemberStanding::NotCounted,
            (true, false, true) => MemberStanding::Sharing,
        }
    }

    fn groups(&self) -> Vec<GroupStatus> {
        let group =
            |(index, (name, plan)): (usize, &(String, crate::farm::buckets::BucketPlan))| {
                let owners = plan.owners(self.view.sharing);
                let own = self.share(index);
                let taken = self.shares.table().map_or(0, |table| table.own(index).len());
                let node =
                    |slot: Option<MemberSlot>| slot.and_then(|slot| self.settings.node_at(slot));
                GroupStatus {
                    name: name.clone(),
                    share: own,
                    owners: owners.into_iter().map(node).collect(),
                    withheld: own.saturating_sub(u16::try_from(taken).unwrap_or(u16::MAX)),
                }
            };
        self.settings.groups.iter().enumerate().map(group).collect()
    }
}
