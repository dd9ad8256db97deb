//! Applies new settings to a running module, or explains why they cannot be applied now.

use super::{MirrorOrFarm, Module};
use crate::{
    effect::Effect,
    machine::Out,
    module::{LocalNode, NumberedModule},
    status::{Phase, State},
    time::Instant,
};

impl Module {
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
        let links = setup.config.link_labels();
        self.watch.configure(now, setup, &links, &mut self.kind, out);
    }
}
