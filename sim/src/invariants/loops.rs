//! Detections repair no more often than the loop guard allows, whatever happens to the power.

use havre_core::event::{Actor, EventKind, ModuleAction};

use super::Invariant;
use crate::{expect::Property, fact::Fact, oracle::InvariantContext, time::SimTime};

/// Counts the repairs of each node since an order or a retry began the count anew.
#[derive(Default)]
pub(super) struct LoopsBounded {
    repairs: [u32; 2],
    first: [SimTime; 2],
    /// What followed the last repair first: a write of the count, or a power cut.
    sequel: [Option<RepairSequel>; 2],
    /// When the disk last refused the count.
    refused: [Option<SimTime>; 2],
    /// The number of the `stopstart` whose start is still to come.
    unfinished: [Option<u32>; 2],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RepairSequel {
    Recorded,
    PowerCut,
}

impl Invariant for LoopsBounded {
    fn property(&self) -> Property {
        Property::LoopsBounded
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        let (host, event) = match fact {
            // A repair goes on if the disk refuses the count, which a restart then loses.
            Fact::Commanded(host, _) | Fact::ChecksNotRecorded(host) => {
                if let Some(repairs) = self.repairs.get_mut(host.index()) {
                    *repairs = 0;
                    let is_refused = matches!(fact, Fact::ChecksNotRecorded(_));
                    self.refused[host.index()] = is_refused.then_some(cx.now);
                }
                return;
            }
            Fact::ChecksRecorded(host) if host.index() < 2 => {
                self.sequel[host.index()].get_or_insert(RepairSequel::Recorded);
                return;
            }
            Fact::PoweredOff(host, _) if host.index() < 2 => {
                self.sequel[host.index()].get_or_insert(RepairSequel::PowerCut);
                return;
            }
            Fact::Event(host, event) if host.index() < 2 => (host, event),
            _ => return,
        };
        let EventKind::ActionCalled { action, by } = &event.kind else { return };
        let index = host.index();
        let number = match (action, by) {
            (ModuleAction::StopStart, Actor::Detected(cause)) => Some(cause.count),
            _ => None,
        };
        // A `stopstart` is announced again if a failed disk has turned its stop into a fence.
        if *action != ModuleAction::Wait
            && std::mem::replace(&mut self.unfinished[index], number) == number
            && number.is_some()
        {
            return;
        }
        match by {
            Actor::Retry => self.repairs[index] = 0,
            // The loop guard does not count a failed disk.
            Actor::Detected(cause) if cause.count > 0 && !matches!(action, ModuleAction::Stop) => {
                // The first repair after an order may have been counted before that order,
                // whose reset of the count is then written after the repair.
                let was_reset = self.sequel[index].take() != Some(RepairSequel::PowerCut);
                if self.repairs[index] == 1 && cause.count == 1 && was_reset {
                    self.repairs[index] = 0;
                }
                let watchdog = &cx.setup.watchdog;
                // The node's clock may run a little faster than true time.
                let window = watchdog.interval - watchdog.interval / 50;
                if self.repairs[index] == 0 || cx.now - self.first[index] >= window {
                    self.repairs[index] = 0;
                    self.first[index] = cx.now;
                }
                // A repair that has waited for the refused write is not in the count.
                self.repairs[index] += u32::from(self.refused[index] != Some(cx.now));
                let (repairs, max) = (self.repairs[index], watchdog.maxloop);
                if repairs > max && !watchdog.interval.is_zero() {
                    let text = format!("{host} repaired {repairs} times, maxloop is {max}");
                    cx.violated(Property::LoopsBounded, text);
                }
            }
            _ => {}
        }
    }
}
