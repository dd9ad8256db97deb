//! A [`KernelServices`] for tests, in which plain collections stand in for the kernel's maps and
//! sockets.

use core::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    layout::{Flow, FragmentFate, FragmentKey},
    verdict::KernelServices,
};

#[derive(Debug, Default)]
pub struct MemoryKernel {
    /// The connections that have a socket.
    pub sockets: BTreeSet<Flow>,
    /// The connections whose first packet was recorded.
    pub begun: RefCell<BTreeSet<Flow>>,
    /// The verdicts on first fragments.
    pub fates: RefCell<BTreeMap<FragmentKey, FragmentFate>>,
    /// Modules whose deadline for new connections has passed.
    pub expired: BTreeSet<u8>,
}

impl KernelServices for MemoryKernel {
    fn has_socket(&self, flow: &Flow) -> bool {
        self.sockets.contains(flow)
    }

    fn has_begun(&self, flow: &Flow) -> bool {
        self.begun.borrow().contains(flow)
    }

    fn began(&self, flow: &Flow) {
        self.begun.borrow_mut().insert(*flow);
    }

    fn is_expired(&self, module: u8) -> bool {
        self.expired.contains(&module)
    }

    fn fate(&self, key: &FragmentKey) -> Option<FragmentFate> {
        self.fates.borrow().get(key).copied()
    }

    fn set_fate(&self, key: &FragmentKey, fate: FragmentFate) {
        self.fates.borrow_mut().insert(*key, fate);
    }
}
