//! Checks that checkers trigger no more repairs than the restart limit (`maxloop`) allows, even
//! across power cuts.

use havre_core::event::{Actor, EventKind, ModuleAction};

use super::Invariant;
use crate::{expect::Property, fact::Fact, net::PerHost, oracle::InvariantContext, time::SimTime};

/// Counts the repairs on each node. An administrator's command resets the count, and so does a
/// retry after `maxloop_retry`.
#[derive(Default)]
pub(super) struct LoopsBounded {
    repairs: PerHost<u32>,
    first: PerHost<SimTime>,
    /// Records for each node whether the repair count was saved or the power was cut first, after
    /// the last repair.
    sequel: PerHost<Option<RepairSequel>>,
    /// For each node, the last time that saving the repair count failed.
    refused: PerHost<Option<SimTime>>,
    /// For each node, set while a `stopstart` has begun but has not started the module again. The
    /// value is the repair count of that `stopstart`.
    unfinished: PerHost<Option<u32>>,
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
            // A command resets the count. So does a failure to save the count, because the node
            // forgets an unsaved count when it restarts.
            Fact::Commanded(host, _) | Fact::ChecksNotRecorded(host) => {
                if let Some(repairs) = self.repairs.get_mut(host.index()) {
                    *repairs = 0;
                    let is_refused = matches!(fact, Fact::ChecksNotRecorded(_));
                    self.refused[host.index()] = is_refused.then_some(cx.now);
                }
                return;
            }
            Fact::ChecksRecorded(host) => {
                self.sequel[host.index()].get_or_insert(RepairSequel::Recorded);
                return;
            }
            Fact::PoweredOff(host, _) => {
                self.sequel[host.index()].get_or_insert(RepairSequel::PowerCut);
                return;
            }
            Fact::Event(host, event) => (host, event),
            _ => return,
        };
        let EventKind::ActionCalled { action, by } = &event.kind else { return };
        let index = host.index();
        let number = match (action, by) {
            (ModuleAction::StopStart, Actor::Detected(cause)) => Some(cause.count),
            _ => None,
        };
        // Do not count a `stopstart` twice. If a disk fails during the stop, the node fences itself
        // and reports the same `stopstart` again.
        if *action != ModuleAction::Wait
            && std::mem::replace(&mut self.unfinished[index], number) == number
            && number.is_some()
        {
            return;
        }
        match by {
            Actor::Retry => self.repairs[index] = 0,
            // A disk failure has the count 0, because the restart limit does not apply to it.
            Actor::Detected(cause) if cause.count > 0 && !matches!(action, ModuleAction::Stop) => {
                // The node may report the count 1 for two repairs in a row. That is correct if a
                // delayed command reset the count between them, so reset `repairs` too. Do not
                // reset it if the power was cut before the count was saved. The second 1 may then
                // mean that the node forgot a repair, which this check must catch.
                let was_reset = self.sequel[index].take() != Some(RepairSequel::PowerCut);
                if self.repairs[index] == 1 && cause.count == 1 && was_reset {
                    self.repairs[index] = 0;
                }
                let watchdog = &cx.setup.restart_limit;
                // The node's clock may run a little faster than true time.
                let window = watchdog.interval - watchdog.interval / 50;
                if self.repairs[index] == 0 || cx.now - self.first[index] >= window {
                    self.repairs[index] = 0;
                    self.first[index] = cx.now;
                }
                // Skip this repair if saving its count has just failed, because the node has no
                // record of the repair either.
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
