//! The event queue of the direct engine. Events happen in time order, and simultaneous events
//! happen in the order in which they were scheduled.
//!
//! The heap contains only small keys. The events stay in fixed slots, because they are large and
//! slow to move.

use std::{cmp::Reverse, collections::BinaryHeap};

use crate::{direct::event::SimulatedEvent, time::SimTime};

/// An event's time, sequence number and slot, packed into one integer so that the heap can compare
/// keys quickly.
type EventKey = Reverse<u128>;

/// The widths of the slot index and of the sequence number in a key.
const SLOT_BITS: u32 = 20;
const NUMBER_BITS: u32 = 44;

fn key(at: SimTime, number: u64, slot: u32) -> EventKey {
    assert!(slot < 1 << SLOT_BITS, "too many events are queued");
    let low = u128::from(number) << SLOT_BITS | u128::from(slot);
    Reverse(u128::from(at.as_micros()) << (SLOT_BITS + NUMBER_BITS) | low)
}

const fn slot_of(key: u128) -> u32 {
    key as u32 & ((1 << SLOT_BITS) - 1)
}

const fn at_of(key: u128) -> SimTime {
    SimTime::from_micros((key >> (SLOT_BITS + NUMBER_BITS)) as u64)
}

#[derive(Clone)]
pub(super) struct EventQueue {
    keys: BinaryHeap<EventKey>,
    slots: Vec<Option<SimulatedEvent>>,
    free: Vec<u32>,
    scheduled: u64,
}

impl EventQueue {
    pub(super) fn new() -> Self {
        Self {
            keys: BinaryHeap::with_capacity(256),
            slots: Vec::with_capacity(256),
            free: Vec::with_capacity(256),
            scheduled: 0,
        }
    }

    pub(super) fn push(&mut self, at: SimTime, event: SimulatedEvent) {
        self.scheduled += 1;
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).expect("too many events are queued")
        });
        self.slots[slot as usize] = Some(event);
        self.keys.push(key(at, self.scheduled, slot));
    }

    /// Removes the next event, and returns its time, its sequence number and the event.
    pub(super) fn pop(&mut self) -> Option<(SimTime, u64, SimulatedEvent)> {
        let Reverse(key) = self.keys.pop()?;
        let slot = slot_of(key);
        let number = (key >> SLOT_BITS) as u64 & ((1 << NUMBER_BITS) - 1);
        self.free.push(slot);
        let event = self.slots[slot as usize].take().expect("a key's slot is full");
        Some((at_of(key), number, event))
    }

    /// Removes the events for which `keep` returns `false`.
    pub(super) fn retain(&mut self, keep: impl Fn(&SimulatedEvent) -> bool) {
        self.keys.retain(|Reverse(key)| {
            self.slots[slot_of(*key) as usize].take_if(|event| !keep(event)).is_none()
        });
    }

    /// Returns the next event and its time, without removing the event.
    pub(super) fn peek(&self) -> Option<(SimTime, &SimulatedEvent)> {
        let Reverse(key) = self.keys.peek()?;
        Some((at_of(*key), self.slots[slot_of(*key) as usize].as_ref()?))
    }

    /// Returns the time of the next event.
    pub(super) fn next_at(&self) -> Option<SimTime> {
        self.keys.peek().map(|Reverse(key)| at_of(*key))
    }
}
