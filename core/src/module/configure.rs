//! Gives a running module new settings, or says why it cannot take them now.

use super::{MirrorOrFarm, Module};
use crate::{
    effect::Effect,
    machine::Out,
    module::{LocalNode, NumberedModule},
    status::{Phase, State},
    time::Instant,
};

impl Module {
    /// Why the module cannot take new settings at this moment.
    pub fn busy(&self) -> Option<&'static str> {
        match self.shown() {
            (State::Stop, _) => None,
            (_, Phase::Transient) => Some("it is on the way from one state to another"),
            (State::Wait, _) => Some("it waits"),
            _ => None,
        }
    }

    /// Takes the part of a configuration that may change while the module runs; the caller has
    /// compared the rest.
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
