//! Sends this copy's marks at the start of a resync, under every name of their files.

use std::{io, sync::Arc};

use havre_core::replication::{
    intent::MarkId,
    item::MarkedItem,
    stream::{ItemKey, ToSource, in_messages},
};
use havre_replication::files::links::under_other_names;
use havre_runtime::volume::helper::HelperThread;

use super::TargetDataPath;
use crate::waker::Waker;

/// Finding the other names of a file may take a walk through the copy, so a thread does it.
pub(super) struct MarksSearch {
    helper: HelperThread<(u64, io::Result<Vec<MarkedItem>>)>,
    /// The number of the search whose result is wanted.
    wanted: u64,
}

impl MarksSearch {
    pub(super) fn new(waker: &Arc<Waker>) -> Self {
        Self { helper: HelperThread::new("havre-links", Arc::clone(waker)), wanted: 0 }
    }

    pub(super) const fn cancel(&mut self) {
        self.wanted += 1;
    }
}

impl TargetDataPath {
    pub(super) fn send_marks(&mut self) {
        self.marks_search.cancel();
        let items: Vec<MarkedItem> = self.table.items().cloned().collect();
        if items.is_empty() || self.table.is_everything() {
            return self.send_table();
        }
        let (number, places) = (self.marks_search.wanted, self.applier.places().clone());
        self.marks_search.helper.run(move |results| {
            // The loop may have ended.
            let _ = results.send((number, under_other_names(&places, &items)));
        });
    }

    /// Says whether a search has ended.
    pub(super) fn take_searched_marks(&mut self) -> bool {
        let Some((number, found)) = self.marks_search.helper.result() else { return false };
        if number == self.marks_search.wanted {
            let marks = match found {
                Ok(items) => items.into_iter().map(|item| self.table.id(item)).collect(),
                Err(_) => vec![MarkId::EVERYTHING],
            };
            if let Err(error) = self.table.persist(&marks) {
                // The source makes them durable before it changes anything here.
                tracing::warn!(%error, "the write-intent log cannot be written");
            }
            self.send_table();
        }
        true
    }

    fn send_table(&mut self) {
        let marks = self.table.marks();
        let everything = self.table.is_everything();
        let items: Vec<ItemKey> = marks
            .iter()
            .filter_map(|mark| self.table.item(*mark))
            .map(|item| ItemKey(item.encode()))
            .collect();
        for items in in_messages(items) {
            self.peer.send(&ToSource::Marks { items, everything: false, last: false });
        }
        self.peer.send(&ToSource::Marks { items: Vec::new(), everything, last: true });
    }
}
