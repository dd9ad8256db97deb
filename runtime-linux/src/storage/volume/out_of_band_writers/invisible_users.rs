//! Runs the [`InvisibleUserWatch`] on a separate thread, because its walks may take long.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    os::unix::ffi::OsStringExt as _,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc::channel},
    time::Duration,
};

use havre_core::replication::record::Location;

use super::{ForeignProcess, ForeignWriterSearch, replicated_names};
use crate::storage::volume::watch::{InvisibleUse, InvisibleUserWatch, is_in_container};

/// The pause before a failed watch starts again.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Returns the files that were last found in use, for each module's list of directories.
///
/// A new watch starts from them, because it needs seconds to find them again. They would then count
/// as written, and end the resync. Each new attempt starts a new watch, so none would last.
fn last_used() -> MutexGuard<'static, BTreeMap<Vec<PathBuf>, BTreeSet<Location>>> {
    static FILES: Mutex<BTreeMap<Vec<PathBuf>, BTreeSet<Location>>> = Mutex::new(BTreeMap::new());
    FILES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ForeignWriterSearch {
    /// Starts the watch if it is needed and possible.
    pub(super) fn watch_invisible_users(&mut self) {
        if !is_in_container() || self.names.is_none() || self.invisible_reports.is_some() {
            return;
        }
        let (places, halt, (sender, reports)) =
            (self.places.clone(), Arc::clone(&self.halt), channel());
        // A send fails only if the detection thread has exited.
        let report = move |found| drop(sender.send(found));
        let watch = move || {
            while !halt.is_halted() {
                if let Err(error) = InvisibleUserWatch::run(&places, &halt, &report) {
                    tracing::warn!(%error, "cannot look for processes outside the container");
                    report(InvisibleUse { is_incomplete: true, ..InvisibleUse::default() });
                    halt.rest(RETRY_PAUSE, None);
                }
            }
        };
        let thread = std::thread::Builder::new().name("havre-invisible".into()).spawn(watch);
        self.invisible.is_incomplete = thread.is_err();
        self.invisible_reports = thread.ok().map(|_| reports);
        self.invisible.files = last_used().get(&self.directories).cloned().unwrap_or_default();
    }

    /// Takes the latest report. Returns whether it names other files than the previous one.
    pub(super) fn update_invisible_users(&mut self) -> bool {
        let latest = self.invisible_reports.as_ref().and_then(|reports| reports.try_iter().last());
        let Some(mut latest) = latest else { return false };
        if !latest.is_settled && !latest.is_incomplete {
            latest.files.extend(self.invisible.files.iter().cloned());
        }
        last_used().insert(self.directories.clone(), latest.files.clone());
        std::mem::replace(&mut self.invisible, latest).files != self.invisible.files
    }

    /// Returns one entry that stands for all processes outside the container.
    pub(super) fn invisible_user(&self) -> Option<ForeignProcess> {
        let file = |at: &Location| (at.root.into(), OsString::from_vec(at.path.clone()).into());
        let files = self.invisible.files.iter().map(file).collect();
        ForeignProcess::invisible(replicated_names(&self.places, files))
    }
}
