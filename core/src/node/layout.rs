//! Restrains the modules of a node during a membership change, and switches the node to the new
//! layout. [`reconfiguration`](crate::reconfiguration) decides when. A *restraint* says which
//! mirrors must not replicate, and whether mirrors without replication may become primary.

use super::{Node, PeerHeartbeats};
use crate::{
    config::module::ServiceMode,
    effect::{Answer, Effect, LayoutSwitch, NodeRestraint},
    ids::{ModuleId, NodeId},
    machine::Out,
    module::{LocalNode, Module, ModuleSetup, NumberedModule},
    status::RefusalCode,
    time::Instant,
};

fn not_parted() -> Answer {
    Answer::refused(RefusalCode::NotReady, "a mirror is still replicating or changing state")
}

impl Node {
    /// Sets the restraint with which the node boots.
    #[must_use]
    pub fn restrained(self, restraint: NodeRestraint) -> Self {
        Self { restraint, ..self }
    }

    /// Passes the restraint to a module that has just booted.
    pub(super) fn restrain_new(
        &self,
        now: Instant,
        id: ModuleId,
        module: &mut Module,
        out: &mut Out<Effect>,
    ) {
        if self.restraint != NodeRestraint::default() {
            module.restrain(now, &self.restraint, id, out);
        }
    }

    pub(super) fn restrain(
        &mut self,
        now: Instant,
        restraint: NodeRestraint,
        out: &mut Out<Effect>,
    ) -> Answer {
        for (id, module) in &mut self.modules {
            module.restrain(now, &restraint, *id, out);
        }
        self.restraint = restraint;
        let has_parted = |id| self.modules.get(id).is_none_or(Module::has_parted);
        if self.restraint.parted.iter().all(has_parted) { Answer::Accepted } else { not_parted() }
    }

    /// Switches to a new layout. A module that leaves this node, or a farm whose nodes change,
    /// keeps its settings. The caller then removes or reinstalls that module.
    pub(super) fn switch_layout(
        &mut self,
        now: Instant,
        switch: LayoutSwitch,
        out: &mut Out<Effect>,
    ) -> Answer {
        let LayoutSwitch { cluster, mut modules, arrived } = switch;
        let (node, old) = (self.config.node, &self.config.modules);
        let differs = |id: &ModuleId, new: &ModuleSetup| {
            old.get(id).is_some_and(|it| it.signature != new.signature)
        };
        modules.retain(|id, new| match new.config.service.mode {
            _ if !old.contains_key(id) => false,
            ServiceMode::Mirror => differs(id, new) && new.config.members.contains(&node),
            ServiceMode::Farm => !differs(id, new),
            ServiceMode::Light => true,
        });
        let mut parting = modules.keys().filter(|id| self.restraint.parted.contains(id));
        if !parting.all(|id| self.modules.get(id).is_none_or(Module::has_parted)) {
            return not_parted();
        }
        self.peers.retain(|id, _| cluster.arrival_of(*id).is_some());
        for id in cluster.node_ids().filter(|id| *id != node) {
            let new = || PeerHeartbeats::new(self.incarnation, &self.pulses, now);
            self.peers.entry(id).or_insert_with(new);
        }
        for (id, setup) in modules {
            // The previous peer has the module for a moment longer, which is no conflict.
            let earlier =
                self.config.modules.get(&id).into_iter().flat_map(|it| &it.config.members);
            self.reported_duplicates.extend(earlier.map(|peer: &NodeId| (id, *peer)));
            if let Some(module) = self.modules.get_mut(&id) {
                let (numbered, local) =
                    (NumberedModule { id, setup: &setup }, LocalNode { cluster: &cluster, node });
                module.switch_layout(now, numbered, local, &arrived, out);
            }
            self.restraint.parted.remove(&id);
            self.config.modules.insert(id, setup);
        }
        (self.config.cluster, self.twins) = (cluster, Default::default());
        self.adjust_pulses(now);
        self.start_farm_sessions(now);
        Answer::Accepted
    }
}
