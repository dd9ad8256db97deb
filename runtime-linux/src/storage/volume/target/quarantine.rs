//! Runs a resync that has a quarantine duty. Such a resync must save the target's files instead of
//! overwriting or deleting them.
//!
//! Before the first change, the target compares the sizes of both copies. If the sizes raise a
//! concern, the target pauses the resync and asks the administrator for consent. After the resync,
//! the target reports what was quarantined.
//!
//! ```text
//!   measure own copy -> connect -> request source's size -> send dirty set -> resync -> duty ends
//!                          ^                 | concern                          | disk nearly full
//!                          |--- consent --- paused <----------------------------|
//! ```

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use havre_core::{
    effect::VolumeEvent,
    generation::Generation,
    replication::{
        quarantine::{CopySize, ReplacementConcern},
        stream::{STREAM_PROTOCOL_SIZES, ToSource},
    },
    time::Instant,
};
use havre_replication::files::{
    directories::ReplicatedDirectories,
    quarantine::{FileQuarantine, ReplicatedFiles, RoomShortage, free_bytes},
    resync::ResyncTarget,
};
use havre_runtime::volume::{
    helper::HelperThread,
    quarantine::{QuarantineConsent, QuarantineDuty, QuarantineQuestion, QuarantineRecords},
};

use super::{TargetDataPath, duty};
use crate::{
    process::waker::Waker,
    storage::volume::{
        error::VolumeError,
        quarantined::{
            directory_sizes, forget_replicated_files, quarantined_folders, replicated_files,
        },
        settings::VolumeSettings,
    },
};

/// How often to check for the administrator's consent while the resync is paused.
const CONSENT_PERIOD: Duration = Duration::from_millis(500);

pub(super) struct TargetQuarantine {
    records: QuarantineRecords,
    duty: Option<QuarantineDuty>,
    /// The thread that measures this node's copy. `None` once the measurement has finished.
    measurer: Option<HelperThread<Vec<CopySize>>>,
    own_sizes: Vec<CopySize>,
    /// The stream protocol version that the source has accepted.
    pub(super) protocol: u16,
    awaits_sizes: bool,
    /// Whether there are quarantined files that have not been reported yet. They may come from an
    /// earlier resync attempt.
    pub(super) has_event: bool,
    consent_due: Instant,
    /// Whether the stored consent, if there is one, belongs to an earlier duty or question.
    is_consent_outdated: bool,
    /// Whether the stored list of replicated files may name files that were edited since.
    is_list_outdated: bool,
    /// It names the folder of a duty that arises later.
    generation: Generation,
    waker: Arc<Waker>,
}

fn measure(places: &ReplicatedDirectories, waker: &Arc<Waker>) -> HelperThread<Vec<CopySize>> {
    let (helper, mut places) =
        (HelperThread::new("havre-measure", Arc::clone(waker)), places.clone());
    // The data path's loop may exit before the result is ready.
    helper.run(move |results| drop(results.send(directory_sizes(&mut places))));
    helper
}

impl TargetQuarantine {
    pub(super) fn begin(
        settings: &VolumeSettings,
        places: &ReplicatedDirectories,
        generation: Generation,
        waker: &Arc<Waker>,
    ) -> Result<Self, VolumeError> {
        let records = QuarantineRecords::at(&settings.state_dir);
        let duty = records.duty().map_err(|error| VolumeError::during("quarantine", error))?;
        let measurer =
            duty.as_ref().filter(|duty| !duty.is_cleared).map(|_| measure(places, waker));
        Ok(Self {
            has_event: duty.as_ref().is_some_and(|duty| duty.is_cleared),
            records,
            duty,
            measurer,
            own_sizes: Vec::new(),
            protocol: 0,
            awaits_sizes: false,
            consent_due: Instant::ZERO,
            is_consent_outdated: false,
            is_list_outdated: false,
            generation,
            waker: Arc::clone(waker),
        })
    }

    /// Adds the directories with offline edits to the duty. This data path obeys that duty even
    /// if saving it fails.
    pub(super) fn keep_edits(
        &mut self,
        settings: &VolumeSettings,
        places: &ReplicatedDirectories,
        roots: &BTreeSet<u8>,
    ) -> io::Result<()> {
        if roots.is_empty() {
            return Ok(());
        }
        let forgotten = forget_replicated_files(&settings.state_dir);
        self.is_list_outdated = forgotten.is_err();
        let name = self.generation.to_string();
        let present = self.duty.clone().unwrap_or(QuarantineDuty { name, ..Default::default() });
        let Some(wider) = duty::with_edits(settings, present, roots) else { return forgotten };
        (self.duty, self.is_consent_outdated) = (Some(wider), true);
        self.measurer.get_or_insert_with(|| measure(places, &self.waker));
        self.save().and(forgotten)
    }

    /// Returns whether the target must wait before it connects to the source.
    pub(super) fn holds(&self) -> bool {
        self.measurer.is_some() || self.question().is_some()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.question().map(|_| self.consent_due)
    }

    fn question(&self) -> Option<&QuarantineQuestion> {
        self.duty.as_ref()?.question.as_ref()
    }

    fn question_text(&self) -> Option<String> {
        self.question().map(|question| question.text(&self.records.module()))
    }

    /// If resync steps must not be applied now, returns the reason.
    pub(super) fn refusal(&self) -> Option<String> {
        let is_early = self.duty.as_ref().is_some_and(|duty| !duty.is_cleared);
        let early = || {
            is_early.then(|| {
                "the primary began the resync before the sizes of the copies were compared"
                    .to_owned()
            })
        };
        self.question_text().or_else(early)
    }

    fn withdraw_outdated_consent(&mut self) -> io::Result<()> {
        if self.is_consent_outdated {
            self.records.withdraw_consent()?;
            self.is_consent_outdated = false;
        }
        Ok(())
    }

    fn consent(&mut self) -> Option<QuarantineConsent> {
        self.withdraw_outdated_consent().ok().and_then(|()| self.records.consent())
    }

    fn save(&mut self) -> io::Result<()> {
        self.withdraw_outdated_consent()?;
        self.duty.as_ref().map_or(Ok(()), |duty| self.records.save_duty(duty))
    }

    /// Applies the administrator's consent, which is valid for one question only.
    fn take_consent(&mut self) {
        let Some((consent, duty)) = self.consent().zip(self.duty.as_mut()) else { return };
        (duty.is_cleared, duty.question) = (true, None);
        if consent == QuarantineConsent::Discard {
            duty.directories.clear();
        }
        let saved = self.save();
        self.is_consent_outdated = true;
        if let Err(error) = saved.and_then(|()| self.withdraw_outdated_consent()) {
            tracing::warn!(%error, "the confirmation of the resync cannot be saved");
        }
    }
}

impl TargetDataPath {
    /// Checks whether the measurement has finished or the administrator has consented. Returns
    /// `true` if either has happened.
    pub(super) fn turn_quarantine(&mut self, now: Instant) -> bool {
        let quarantine = &mut self.quarantine;
        if let Some(sizes) = quarantine.measurer.as_ref().and_then(HelperThread::result) {
            (quarantine.own_sizes, quarantine.measurer) = (sizes, None);
            return true;
        }
        if quarantine.deadline().is_none_or(|due| due > now) {
            return false;
        }
        quarantine.consent_due = now + CONSENT_PERIOD;
        quarantine.take_consent();
        // Report the question again, because the control loop clears a reported problem whenever it
        // sees progress.
        let text = quarantine.question_text();
        self.state.reports.events.extend(text.map(|reason| VolumeEvent::Trouble { reason }));
        quarantine.question().is_none()
    }

    /// Starts a new stream. If there is a quarantine duty, compares the sizes of the copies first.
    /// The copy is safe during the comparison, because the source changes nothing here until it has
    /// received the target's dirty regions.
    pub(super) fn compare_copies(&mut self) {
        let quarantine = &mut self.quarantine;
        let is_due = quarantine.duty.as_ref().is_some_and(|duty| !duty.is_cleared);
        quarantine.awaits_sizes = is_due;
        let has_files = quarantine.own_sizes.iter().any(|size| !size.is_empty());
        if !is_due {
            self.begin_resync();
        } else if has_files && quarantine.protocol >= STREAM_PROTOCOL_SIZES {
            self.peer.send(&ToSource::SizesWanted);
        } else {
            self.compare_sizes(&[]);
        }
    }

    /// Starts the resync, or pauses it with a question for the administrator. `incoming` has the
    /// size of each of the source's directories, or is empty if the sizes are unknown.
    pub(super) fn compare_sizes(&mut self, incoming: &[CopySize]) {
        let quarantine = &mut self.quarantine;
        let has_consent = quarantine.consent().is_some();
        let is_awaited = std::mem::take(&mut quarantine.awaits_sizes);
        let Some(duty) = quarantine.duty.as_mut().filter(|_| is_awaited) else { return };
        let directories = self.settings.rfs.directories.iter().zip(&quarantine.own_sizes);
        let mut empty = Vec::new();
        for ((config, own), root) in directories.zip(0..=u8::MAX) {
            let Some(sides) = duty.directories.get_mut(&config.dir) else { continue };
            sides.replaced = *own;
            sides.incoming = incoming.get(usize::from(root)).copied();
            sides.free_bytes = free_bytes(self.files.applier.places(), root);
            empty.extend(own.is_empty().then_some(&config.dir));
            if let (None, Some(concern)) = (&duty.question, sides.concern()) {
                let place = config.dir.display().to_string();
                duty.question = Some(QuarantineQuestion { place, concern, sides: *sides });
            }
        }
        // The administrator may have consented in advance.
        if duty.question.is_none() || has_consent {
            duty.is_cleared = true;
            duty.directories.retain(|dir, _| !empty.contains(&dir));
            quarantine.take_consent();
        }
        if let Err(error) = quarantine.save() {
            // The old record or a new scan still demands the quarantine, so nothing is at risk.
            tracing::warn!(%error, "the state of the quarantine cannot be saved");
        }
        match quarantine.question_text() {
            None => self.begin_resync(),
            Some(reason) => {
                // The source also reports this reason, and closes the connection.
                self.peer.send(&ToSource::Failed { reason: reason.clone() });
                self.state.reports.events.push(VolumeEvent::Trouble { reason });
            }
        }
    }

    fn begin_resync(&mut self) {
        self.quarantine.has_event |= self.files.resync.kept() > 0;
        let aside = self.quarantine.duty.as_ref().and_then(|duty| {
            let all = self.settings.rfs.directories.iter().zip(0..=u8::MAX);
            let due = all.filter(|(config, _)| duty.directories.contains_key(&config.dir));
            let roots = BTreeSet::from_iter(due.map(|(_, root)| root));
            let replicated = || match self.quarantine.is_list_outdated {
                true => ReplicatedFiles::new(&[], None),
                false => replicated_files(&self.settings.state_dir),
            };
            (!roots.is_empty()).then(|| FileQuarantine::new(&duty.name, roots, replicated()))
        });
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        self.files.resync = ResyncTarget::new(aside, now, self.quarantine.protocol)
            .rewriting(!self.settings.trust.holds());
        self.search_dirty_regions();
    }

    /// If a step failed because the quarantine is filling the disk, pauses the resync and returns
    /// the question for the administrator.
    pub(super) fn ask_for_room(&mut self, error: &io::Error) -> Option<String> {
        let RoomShortage { root, free_bytes } = *error.get_ref()?.downcast_ref()?;
        let dir = &self.settings.rfs.directories.get(usize::from(root))?.dir;
        let duty = self.quarantine.duty.as_mut()?;
        let mut sides = *duty.directories.get(dir)?;
        sides.free_bytes = Some(free_bytes);
        let (place, concern) = (dir.display().to_string(), ReplacementConcern::TooLittleRoom);
        duty.question.get_or_insert(QuarantineQuestion { place, concern, sides });
        if let Err(error) = self.quarantine.save() {
            tracing::warn!(%error, "cannot save the pending confirmation of the resync");
        }
        self.quarantine.question_text()
    }

    /// Reports the quarantine folders if they have changed.
    pub(super) fn report_quarantine(&mut self) {
        if std::mem::take(&mut self.quarantine.has_event) || self.files.resync.kept() > 0 {
            let folders = self.quarantine.records.note_folders(quarantined_folders(&self.settings));
            self.state.reports.events.push(VolumeEvent::QuarantinedFiles(folders));
        }
    }

    /// Ends the duty. Call this when the resync is complete and durable.
    pub(super) fn end_quarantine(&mut self) {
        self.report_quarantine();
        if self.quarantine.duty.take().is_some() {
            self.files.resync = ResyncTarget::default();
            duty::end(&self.settings);
        }
    }
}
