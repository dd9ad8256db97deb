//! A map of pending operations, keyed by their sequence numbers.
//!
//! The map is simply a sorted queue. That is fast enough, because numbers are assigned in ascending
//! order and few operations are pending at a time. Operations also finish in almost the order in
//! which they began.

use std::collections::VecDeque;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NumberedOperations<T> {
    items: VecDeque<(u64, T)>,
}

impl<T> Default for NumberedOperations<T> {
    fn default() -> Self {
        Self { items: VecDeque::new() }
    }
}

impl<T> NumberedOperations<T> {
    /// Adds an item. Its number must be higher than all numbers in the map.
    pub(crate) fn insert(&mut self, number: u64, item: T) {
        let last = self.items.back().map(|(last, _)| *last);
        assert!(last.is_none_or(|last| last < number), "numbers are given out in order");
        self.items.push_back((number, item));
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<T> {
        let index = self.items.binary_search_by_key(&number, |(number, _)| *number).ok()?;
        self.items.remove(index).map(|(_, item)| item)
    }

    pub(crate) fn get(&self, number: u64) -> Option<&T> {
        let index = self.items.binary_search_by_key(&number, |(number, _)| *number).ok()?;
        self.items.get(index).map(|(_, item)| item)
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        let index = self.items.binary_search_by_key(&number, |(number, _)| *number).ok()?;
        self.items.get_mut(index).map(|(_, item)| item)
    }

    /// Returns all numbers in ascending order.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.items.iter().map(|(number, _)| *number)
    }

    /// Returns all items, oldest first.
    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.items.iter().map(|(_, item)| item)
    }

    /// Removes and returns all items, oldest first.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = (u64, T)> + use<T> {
        std::mem::take(&mut self.items).into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_an_item_keeps_the_other_items_in_order() {
        let mut pending = NumberedOperations::default();
        for number in [2, 5, 9] {
            pending.insert(number, number * 10);
        }
        assert_eq!(pending.remove(5), Some(50));
        assert_eq!(pending.remove(5), None);
        assert_eq!(pending.drain().collect::<Vec<_>>(), [(2, 20), (9, 90)]);
        assert_eq!(pending.values().count(), 0);
    }
}
