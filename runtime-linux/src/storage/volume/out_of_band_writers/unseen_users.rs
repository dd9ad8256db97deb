//! Runs the [`UnseenUserWatch`] on a separate thread, because its walks may take long.

use std::{
    ffi::OsString,
    os::unix::ffi::OsStringExt as _,
    sync::{Arc, mpsc::channel},
    time::Duration,
};

use havre_core::replication::record::Location;

use super::{ForeignProcess, ForeignWriterSearch, replicated_names};
use crate::storage::volume::watch::{UnseenUse, UnseenUserWatch, is_in_container};

/// The pause before a failed watch starts again.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

impl ForeignWriterSearch {
    /// Starts the watch if it is needed and possible.
    pub(super) fn watch_unseen_users(&mut self) {
        if !is_in_container() || self.names.is_none() || self.unseen_reports.is_some() {
            return;
        }
        let (places, halt, (sender, reports)) =
            (self.places.clone(), Arc::clone(&self.halt), channel());
        // A send fails only if the detection thread has exited.
        let report = move |found| drop(sender.send(found));
        let watch = move || {
            while !halt.is_halted() {
                if let Err(error) = UnseenUserWatch::run(&places, &halt, &report) {
                    tracing::warn!(%error, "cannot look for processes outside the container");
                    report(UnseenUse { is_incomplete: true, ..UnseenUse::default() });
                    halt.rest(RETRY_PAUSE, None);
                }
            }
        };
        let thread = std::thread::Builder::new().name("havre-unseen".into()).spawn(watch);
        self.unseen.is_incomplete = thread.is_err();
        self.unseen_reports = thread.ok().map(|_| reports);
    }

    /// Takes the latest report. Returns whether it names other files than the previous one.
    pub(super) fn update_unseen_users(&mut self) -> bool {
        let latest = self.unseen_reports.as_ref().and_then(|reports| reports.try_iter().last());
        latest.is_some_and(|it| std::mem::replace(&mut self.unseen, it).files != self.unseen.files)
    }

    /// Returns one entry that stands for all processes outside the container.
    pub(super) fn unseen_user(&self) -> Option<ForeignProcess> {
        let file = |at: &Location| (at.root.into(), OsString::from_vec(at.path.clone()).into());
        let files = self.unseen.files.iter().map(file).collect();
        ForeignProcess::unseen(replicated_names(&self.places, files))
    }
}
