//! What strangers write past a source.

use havre_core::replication::source::SourceInput;
use havre_replication::driver::SourceDriver as _;

use super::SourceDataPath;
use crate::storage::volume::out_of_band_writers::{self, ForeignWriterReport};

/// The secondary shows why it is refused, so the reason must name the node.
fn on_the_primary(reason: &str) -> String {
    format!("on the primary, {reason}")
}

impl SourceDataPath {
    /// Lets no target in before it is known who writes past the mounts.
    pub(super) fn look_for_out_of_band_writers(mut self) -> Self {
        let reason = "the primary looks who else writes to its copy".to_owned();
        let reason = self.out_of_band_writers.busy().then_some(reason);
        self.tell(SourceInput::Barred { reason });
        self
    }

    /// Marks what was written past the mounts, and lets no target in while that goes on.
    pub(super) fn take_out_of_band_writers(&mut self) -> bool {
        let mut active = false;
        while let Some(report) = self.out_of_band_writers.report() {
            active = true;
            match report {
                ForeignWriterReport::Written { items, places, reason } => {
                    for (session, root) in self.sessions.iter_mut().zip(0..=u8::MAX) {
                        let here = places.iter().filter(|place| place.root == root);
                        session.outdate(&here.map(|place| &place.path[..]).collect::<Vec<_>>());
                    }
                    self.files.changed_by_others();
                    let dirty_regions =
                        items.into_iter().map(|item| self.files.dirty.id(item)).collect();
                    self.tell(SourceInput::Barred { reason: Some(on_the_primary(&reason)) });
                    self.marked(dirty_regions, reason);
                }
                ForeignWriterReport::Present { text, busy } => {
                    let reason = text.as_deref().filter(|_| busy).map(on_the_primary);
                    self.tell(SourceInput::Barred { reason });
                    self.state.reports.events.extend(out_of_band_writers::event(text, busy));
                }
            }
            self.run();
        }
        active
    }
}
