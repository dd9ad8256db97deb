//! Queues for effects (the actions that the state machine requests). Some effects must run one
//! after the other, such as the requests to one data path. Each such sequence is called a *lane*.

use std::collections::{BTreeMap, VecDeque};

use havre_core::{
    effect::{AddressRequest, Effect},
    filter::FilterRequest,
    ids::ModuleId,
};

use super::overtakes;

/// A lane: a sequence of effects of which only one runs at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CommandSequence {
    /// The writes of durable records.
    Disk,
    /// The data path of a module.
    Volume(ModuleId),
    /// The virtual IP addresses of a module.
    Address(ModuleId),
    /// The packet filter of a module.
    Filter(ModuleId),
}

impl CommandSequence {
    /// Returns the lane of an effect, or `None` if the effect starts immediately.
    pub(super) fn of(effect: &Effect) -> Option<Self> {
        match effect {
            Effect::Persist { .. } => Some(Self::Disk),
            Effect::Volume { module, request, .. } if !overtakes(request) => {
                Some(Self::Volume(*module))
            }
            // Removing an address or a filter is the first step of fencing, so it must not wait for
            // earlier effects.
            Effect::Address { request: AddressRequest::Remove(_), .. }
            | Effect::Filter { request: FilterRequest::Clear, .. } => None,
            Effect::Filter { module, .. } => Some(Self::Filter(*module)),
            Effect::Address { module, .. } => Some(Self::Address(*module)),
            _ => None,
        }
    }
}

/// The lanes that have a running effect, each with its queue of waiting effects.
#[derive(Debug, Default)]
pub(super) struct CommandQueues {
    busy: BTreeMap<CommandSequence, VecDeque<Effect>>,
}

impl CommandQueues {
    /// Returns the effect if it can start now. Otherwise queues the effect and returns `None`.
    pub(super) fn admit(&mut self, effect: Effect) -> Option<Effect> {
        let Some(lane) = CommandSequence::of(&effect) else { return Some(effect) };
        match self.busy.get_mut(&lane) {
            Some(queue) => {
                // Every heartbeat extends the filter's table, and nothing awaits the result. If
                // the extensions piled up, each would have expired before it was applied.
                let extends = |effect: &Effect| {
                    matches!(effect, Effect::Filter { request: FilterRequest::Extend { .. }, .. })
                };
                queue.pop_back_if(|last| extends(last) && extends(&effect));
                queue.push_back(effect);
                None
            }
            None => {
                self.busy.insert(lane, VecDeque::new());
                Some(effect)
            }
        }
    }

    /// Removes and returns the queued effects that `effect` makes obsolete. Removing addresses
    /// cancels the queued effects that would set or announce them. Clearing a filter cancels the
    /// queued effects that would set it. An effect that is already running is stopped by the
    /// removal itself.
    pub(super) fn withdrawn_by(&mut self, effect: &Effect) -> Vec<Effect> {
        let lane = match effect {
            Effect::Address { module, request: AddressRequest::Remove(_), .. } => {
                CommandSequence::Address(*module)
            }
            Effect::Filter { module, request: FilterRequest::Clear, .. } => {
                CommandSequence::Filter(*module)
            }
            _ => return Vec::new(),
        };
        let waiting = self.busy.get_mut(&lane);
        waiting.map(|queue| queue.drain(..).collect()).unwrap_or_default()
    }

    /// Records that the lane's running effect has finished. Returns the next effect to start, if
    /// any.
    pub(super) fn ended(&mut self, lane: CommandSequence) -> Option<Effect> {
        let next = self.busy.get_mut(&lane)?.pop_front();
        if next.is_none() {
            self.busy.remove(&lane);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use havre_core::{
        effect::VolumeRequest,
        ids::{NodeId, OpId},
        time::Instant,
    };

    use super::*;

    fn volume(op: u64, request: VolumeRequest) -> Effect {
        Effect::Volume { op: OpId(op), module: ModuleId(1), request }
    }

    #[test]
    fn requests_to_a_data_path_start_one_after_the_other() {
        let mut lanes = CommandQueues::default();
        let first = volume(1, VolumeRequest::Prepare);
        let second = volume(2, VolumeRequest::Admit { peer: NodeId(1), full: false });
        assert_eq!(lanes.admit(first.clone()), Some(first));
        assert_eq!(lanes.admit(second.clone()), None);
        assert_eq!(lanes.ended(CommandSequence::Volume(ModuleId(1))), Some(second));
        assert_eq!(lanes.ended(CommandSequence::Volume(ModuleId(1))), None);
        let third = volume(3, VolumeRequest::Close { clean: true });
        assert_eq!(lanes.admit(third.clone()), Some(third));
    }

    fn address(op: u64, request: AddressRequest) -> Effect {
        Effect::Address { op: OpId(op), module: ModuleId(1), request }
    }

    #[test]
    fn removing_addresses_bypasses_the_queue_and_cancels_waiting_requests() {
        let mut lanes = CommandQueues::default();
        let remove = || AddressRequest::Remove(Vec::new());
        let adding = address(1, AddressRequest::Add(Vec::new()));
        let waiting = address(2, AddressRequest::Announce(Vec::new()));
        let later = address(3, AddressRequest::Add(Vec::new()));
        assert_eq!(lanes.withdrawn_by(&adding), []);
        assert_eq!(lanes.admit(adding.clone()), Some(adding));
        assert_eq!(lanes.admit(waiting.clone()), None);
        let fence = address(4, remove());
        assert_eq!(lanes.withdrawn_by(&fence), [waiting]);
        assert_eq!(lanes.admit(fence.clone()), Some(fence));
        assert_eq!(lanes.admit(later.clone()), None, "the first addition has not ended");
        assert_eq!(lanes.ended(CommandSequence::Address(ModuleId(1))), Some(later));
    }

    #[test]
    fn only_the_latest_extension_of_a_filter_waits() {
        let (mut lanes, module) = (CommandQueues::default(), ModuleId(1));
        let extend = |op| {
            let request = FilterRequest::Extend { until: Instant::from_millis(op) };
            Effect::Filter { op: OpId(op), module, request }
        };
        (1..=9).for_each(|op| drop(lanes.admit(extend(op))));
        assert_eq!(lanes.ended(CommandSequence::Filter(module)), Some(extend(9)));
        assert_eq!(lanes.ended(CommandSequence::Filter(module)), None);
    }

    #[test]
    fn clearing_the_filter_bypasses_the_queue_and_cancels_waiting_requests() {
        let mut lanes = CommandQueues::default();
        let filter = |op, request| Effect::Filter { op: OpId(op), module: ModuleId(1), request };
        let extend = |op| filter(op, FilterRequest::Extend { until: Instant::ZERO });
        assert_eq!(lanes.admit(extend(1)), Some(extend(1)));
        assert_eq!(lanes.admit(extend(2)), None);
        let clear = filter(3, FilterRequest::Clear);
        assert_eq!(lanes.withdrawn_by(&clear), [extend(2)]);
        assert_eq!(lanes.admit(clear.clone()), Some(clear));
        assert_eq!(lanes.ended(CommandSequence::Filter(ModuleId(1))), None);
    }

    #[test]
    fn fencing_does_not_wait_for_a_running_request() {
        let mut lanes = CommandQueues::default();
        assert!(lanes.admit(volume(1, VolumeRequest::Close { clean: true })).is_some());
        let fence = volume(2, VolumeRequest::Fence);
        assert_eq!(lanes.admit(fence.clone()), Some(fence));
    }
}
