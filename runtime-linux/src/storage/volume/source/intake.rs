//! Collects the application's requests from the mounts, and notes which files the application has
//! closed.

use std::collections::VecDeque;

use havre_core::{effect::VolumeEvent, replication::record::FileId};
use havre_replication::{driver::SourceDriver as _, files::bindings::global};

use super::SourceDataPath;
use crate::fuse::{Interceptor, Operation, ServedFiles, TurnOutcome};

/// The events that a mount delivers in one iteration of the data path's loop.
#[derive(Default)]
pub(super) struct Intake {
    root: u8,
    events: VecDeque<IntakeEvent>,
}

#[expect(clippy::large_enum_variant, reason = "boxing would allocate for each request")]
enum IntakeEvent {
    Operation(u8, Operation),
    Closed(FileId),
}

impl Interceptor for Intake {
    fn submit(&mut self, _files: &mut ServedFiles, operation: Operation) {
        self.events.push_back(IntakeEvent::Operation(self.root, operation));
    }

    fn closed(&mut self, id: FileId) {
        self.events.push_back(IntakeEvent::Closed(global(self.root, id)));
    }
}

impl SourceDataPath {
    pub(super) fn take_requests(&mut self) -> bool {
        let (mut active, is_slow) = (false, self.state.machine.waits_for_slow_link());
        for index in 0..self.sessions.len() {
            self.sessions[index].files().take_backlog(is_slow);
            self.intake.root = u8::try_from(index).unwrap_or(u8::MAX);
            let turn = self.sessions[index].turn(&mut self.intake);
            if let TurnOutcome::Handled(requests) = turn {
                active = true;
                self.note_served(requests);
            }
            self.take_intake();
            if turn == TurnOutcome::Ended && !self.gone.contains(&index) {
                self.mount_ended(index);
                active = true;
            }
            for text in self.sessions[index].files().take_warnings() {
                let text = format!("{}: {text}", self.directories[index].display());
                self.state.reports.events.push(VolumeEvent::Warning(text));
            }
        }
        active
    }

    /// Applies the modification times that the FUSE sessions have deferred, and lets the target
    /// close the files that are no longer used.
    pub(super) fn settle_times(&mut self) {
        for index in 0..self.sessions.len() {
            self.intake.root = u8::try_from(index).unwrap_or(u8::MAX);
            self.sessions[index].settle(&mut self.intake);
        }
        self.take_intake();
        while let Some(closed) = self.files.take_closed(&self.state.machine) {
            self.input(closed);
        }
    }

    fn take_intake(&mut self) {
        while let Some(taken) = self.intake.events.pop_front() {
            match taken {
                IntakeEvent::Operation(root, operation) => self.submit(root, operation),
                IntakeEvent::Closed(id) => {
                    self.flushing.closed(id);
                    self.files.closed(id);
                }
            }
        }
    }
}
