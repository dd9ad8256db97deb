//! Handles out-of-band writers on a source: processes that write to a backing directory and so
//! bypass replication.

use havre_core::replication::source::SourceInput;
use havre_replication::{driver::SourceDriver as _, files::dirty_set::DirtySet};

use super::SourceDataPath;
use crate::storage::volume::{
    mounting,
    offline_changes::KnownCopyState,
    out_of_band_writers::{self, ForeignWriterReport, WatchedRole},
    settings::VolumeSettings,
    system_mounts,
};

/// Adds to `reason` that it concerns the primary, because a refused secondary displays this text
/// too.
fn on_the_primary(reason: &str) -> String {
    format!("on the primary, {reason}")
}

/// Call this before the mounts are resumed, and before the scan for offline changes.
pub(super) fn watched_role(settings: &VolumeSettings, table: &DirtySet) -> WatchedRole {
    if !settings.rfs.directories.iter().any(|it| mounting::is_held(settings, &it.dir)) {
        return WatchedRole::Source;
    }
    let recent = KnownCopyState::of_killed(KnownCopyState::present(), &settings.detection).until();
    let known = table.known().and_then(KnownCopyState::decode);
    WatchedRole::ResumedSource {
        undetected_since: known.map_or(recent, |it| it.until().min(recent)),
    }
}

impl SourceDataPath {
    /// Refuses any target until the first scan for out-of-band writers has finished.
    pub(super) fn look_for_out_of_band_writers(mut self) -> Self {
        let reason = "the primary is checking whether other processes write to its copy".to_owned();
        let reason = self.out_of_band_writers.busy().then_some(reason);
        self.feed(SourceInput::Barred { reason });
        self
    }

    /// Marks out-of-band writes as dirty, and refuses any target for as long as such writes
    /// continue.
    pub(super) fn take_out_of_band_writers(&mut self) -> bool {
        let mut active = false;
        for report in self.out_of_band_writers.take_reports() {
            active = true;
            match report {
                ForeignWriterReport::Outdated { places } => {
                    for (session, root) in self.sessions.iter_mut().zip(0..=u8::MAX) {
                        let here = places.iter().filter(|place| place.root == root);
                        let paths = Vec::from_iter(here.map(|place| &place.path[..]));
                        if !paths.is_empty() {
                            let directory = &self.directories[usize::from(root)];
                            // The search reads every namespace, and the root alone needs none.
                            let points = paths.iter().any(|path| !path.is_empty());
                            let points = points.then(|| system_mounts::points_on(directory));
                            session.outdate(&paths, &points.unwrap_or_default());
                        }
                    }
                }
                ForeignWriterReport::Written { items, reason } => {
                    self.files.changed_by_others();
                    let dirty_regions =
                        items.into_iter().map(|item| self.files.dirty.id(item)).collect();
                    self.feed(SourceInput::Barred { reason: Some(on_the_primary(&reason)) });
                    self.marked(dirty_regions, reason);
                }
                ForeignWriterReport::CaughtUp => {}
                ForeignWriterReport::Displaced { number } => self.directory_lost(number),
                ForeignWriterReport::Present { text, busy } => {
                    let reason = text.as_deref().filter(|_| busy).map(on_the_primary);
                    self.feed(SourceInput::Barred { reason });
                    self.state.reports.events.extend(out_of_band_writers::event(text, busy));
                }
            }
            self.run();
        }
        active
    }
}
