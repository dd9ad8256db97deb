//! Applies new settings to a running module, or explains why they cannot be applied now.

use super::{MirrorOrFarm, Module};
use std::collections::BTreeSet;

use crate::{
    effect::{Effect, NodeRestraint},
    ids::{ModuleId, NodeId},
    machine::Out,
    module::{LocalNode, NumberedModule, mirror::MirrorRestraint},
    status::{Phase, State},
    time::Instant,
};

impl Module {
    pub fn restrain(
        &mut self,
        now: Instant,
        restraint: &NodeRestraint,
        id: ModuleId,
        out: &mut Out<Effect>,
    ) {
        if let MirrorOrFarm::Mirror(pair) = &mut self.kind {
            let NodeRestraint { may_witness_differ, witness_change, .. } = *restraint;
            let is_held = restraint.is_held && !restraint.unaffected.contains(&id);
            let is_parted = restraint.parted.contains(&id);
            let own = MirrorRestraint { is_parted, is_held, may_witness_differ, witness_change };
            pair.restrain(now, own, out);
            self.watch.settle(now, &mut self.kind, out);
        }
    }

    /// Returns whether the module may switch to a new layout.
    pub fn has_parted(&self) -> bool {
        match &self.kind {
            MirrorOrFarm::Mirror(pair) => pair.has_parted(),
            MirrorOrFarm::Farm(_) => true,
        }
    }

    /// Applies the settings of a new layout, in which the members in `arrived` are new machines.
    pub fn switch_layout(
        &mut self,
        now: Instant,
        module: NumberedModule<'_>,
        local: LocalNode<'_>,
        arrived: &BTreeSet<NodeId>,
        out: &mut Out<Effect>,
    ) {
        if let MirrorOrFarm::Mirror(pair) = &mut self.kind {
            pair.switch_layout(now, module.setup, local, arrived, out);
        }
        self.clients.configure(module, local.cluster);
        if self.busy().is_none() {
            self.configure(now, module, local, out);
        }
    }

    /// Returns the reason why the module cannot accept new settings now, or `None` if it can.
    pub fn busy(&self) -> Option<&'static str> {
        match self.shown() {
            (State::Stop, _) => None,
            (_, Phase::Transient) => Some("it is changing state"),
            (State::Wait, _) => Some("it is in the WAIT state"),
            _ => None,
        }
    }

    /// Applies the settings that may change while the module runs. The caller must have checked
    /// that all other settings are unchanged.
    pub fn configure(
        &mut self,
        now: Instant,
        NumberedModule { id, setup }: NumberedModule<'_>,
        LocalNode { cluster, node }: LocalNode<'_>,
        out: &mut Out<Effect>,
    ) {
        match &mut self.kind {
            MirrorOrFarm::Mirror(pair) => pair.configure(now, setup, LocalNode { cluster, node }),
            MirrorOrFarm::Farm(farm) => {
                farm.configure(NumberedModule { id, setup }, LocalNode { cluster, node })
            }
        }
        self.clients.configure(NumberedModule { id, setup }, cluster);
        let links = setup.config.link_labels();
        self.watch.configure(now, setup, &links, &mut self.kind, out);
    }
}
