//! Operations under way, by number. A sorted queue is enough: numbers are given out in ascending
//! order, few operations are under way at a time, and they end in almost the order in which they
//! began.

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
    /// Adds an item, whose number must be the highest so far.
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

    /// The numbers of everything, in ascending order.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.items.iter().map(|(number, _)| *number)
    }

    /// Everything, in the order in which it began.
    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.items.iter().map(|(_, item)| item)
    }

    /// Takes everything out, in the order in which it began.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = (u64, T)> + use<T> {
        std::mem::take(&mut self.items).into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_removed_is_gone_and_the_rest_keeps_its_order() {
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
