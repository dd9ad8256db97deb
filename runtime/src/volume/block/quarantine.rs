//! Quarantines (sets aside) the image of a virtual disk, if a resync would otherwise overwrite data
//! that only this image has. The whole image is renamed, because individual blocks are of little
//! use. There is one exception: if a verification has found a difference in a region, that region
//! is saved on its own.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Result, bail};
use havre_core::{
    generation::Generation,
    replication::quarantine::{CopyReplacement, CopySize},
    status::QuarantinedFiles,
};

use super::{BlockSettings, HEADER_BYTES};
use crate::{
    system::store,
    volume::{
        quarantine::{QuarantineConsent, QuarantineDuty, QuarantineQuestion, QuarantineRecords},
        verification::known_results,
    },
};

/// The name of the folder that holds the quarantine folders. It is next to the image.
const DIVERGED: &str = "diverged";

/// Decides which images to quarantine before one resync attempt, and moves them.
pub(super) struct ImageQuarantine {
    records: QuarantineRecords,
    module: String,
    name: String,
    /// Whether this node gives up its own history, after a split brain or a restore.
    is_split: bool,
    /// Whether this is an initial sync, or the primary was forced. It is false if an earlier
    /// attempt has already quarantined the images for that reason.
    is_forced: bool,
    /// Whether a verification has found more differences than it can list. It is false if an
    /// earlier attempt has already quarantined the images for that reason.
    is_damaged: bool,
}

impl ImageQuarantine {
    pub(super) fn new(
        settings: &BlockSettings,
        generation: Generation,
        quarantine_as: Option<Generation>,
    ) -> Self {
        let records = QuarantineRecords::at(&settings.notes);
        let is_resumed = records.duty().ok().flatten().is_some_and(|duty| duty.covers_history);
        Self {
            records,
            module: settings.name.clone(),
            name: quarantine_as.unwrap_or(generation).to_string(),
            is_split: quarantine_as.is_some_and(|it| it != generation || it.is_restore()),
            is_forced: quarantine_as == Some(generation) && !is_resumed,
            is_damaged: known_results(&settings.notes).is_cut_short && !is_resumed,
        }
    }

    /// Returns whether this image must be quarantined before the resync. `has_changes` says whether
    /// the image has changes that the primary never received.
    pub(super) fn is_due(&self, path: &Path, has_changes: bool) -> bool {
        // Each split brain has its own quarantine folder, named after the generation that this node
        // gave up. If the image is already in that folder, an earlier resync attempt has dealt with
        // this split brain.
        self.is_split && !kept_at(path, &self.name).exists()
            || self.is_forced && has_changes
            || self.is_damaged
    }

    /// Moves the images into the quarantine. If that would leave too little space for the primary's
    /// disks, no image is moved, and the error asks the administrator to decide.
    pub(super) fn carry_out(&self, images: &[&PathBuf]) -> Result<()> {
        let consent = self.records.consent();
        if consent.is_none()
            && let Some(question) = images.iter().find_map(|path| question_about(path))
        {
            let text = question.text(&self.module);
            if self.records.open_question().is_none() {
                let question = Some(question);
                self.records.save_duty(&QuarantineDuty { question, ..Default::default() })?;
            }
            bail!(text);
        }
        if consent != Some(QuarantineConsent::Discard) {
            images.iter().try_for_each(|path| self.rename(path))?;
        }
        if self.is_forced || self.is_damaged {
            // Record that the quarantine is done. If the resync is attempted again, the images will
            // partly hold the primary's data, and must not be quarantined again.
            let duty = QuarantineDuty { covers_history: true, ..Default::default() };
            self.records.save_duty(&duty)?;
        } else if self.records.duty().ok().flatten().is_some_and(|duty| duty.question.is_some()) {
            self.records.end_duty()?;
        }
        Ok(self.records.withdraw_consent()?)
    }

    fn rename(&self, path: &Path) -> io::Result<()> {
        let mut kept = kept_at(path, &self.name);
        for version in 1_u32.. {
            if !kept.try_exists()? {
                break;
            }
            kept = kept_at(path, &format!("{}.{version}", self.name));
        }
        let folder = kept.parent().ok_or(io::ErrorKind::InvalidInput)?;
        store::create_private_dir(folder)?;
        fs::rename(path, &kept)?;
        folder.ancestors().take(3).try_for_each(store::sync_dir)
    }
}

/// If the image was quarantined and the resync has not replaced it yet, returns a message that says
/// so.
pub fn explain_absence(image: &Path) -> Option<String> {
    let folder = image.with_file_name(DIVERGED);
    let is_absent = !fs::metadata(image).is_ok_and(|it| it.len() > HEADER_BYTES);
    (is_absent && folder.read_dir().is_ok_and(|mut entries| entries.next().is_some())).then(|| {
        format!(
            "there is no disk in {}, because a resync has moved it into {} and has not replaced \
             it yet: start the other node, or stop the module and move the image back",
            image.display(),
            folder.display()
        )
    })
}

/// Removes the record of an ongoing quarantine. Call this when the resync is complete, or when this
/// node's images become the reference copy.
pub(super) fn end_duty(notes: &Path) {
    if let Err(error) = QuarantineRecords::at(notes).end_duty() {
        tracing::warn!(%error, "the record of a finished quarantine cannot be removed");
    }
}

/// Saves one region as the file `IMAGE.OFFSET` before a resync overwrites it. If that file already
/// exists in the quarantine folder, it is not replaced.
pub(super) fn save_region(image: &Path, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
    let kept = kept_at(image, name).with_added_extension(offset.to_string());
    let folder = kept.parent().ok_or(io::ErrorKind::InvalidInput)?;
    store::create_private_dir(folder)?;
    if !kept.try_exists()? {
        store::write_private(&kept, bytes)?;
    }
    folder.ancestors().take(3).try_for_each(store::sync_dir)
}

fn kept_at(image: &Path, name: &str) -> PathBuf {
    image.with_file_name(DIVERGED).join(name).join(image.file_name().unwrap_or_default())
}

/// If quarantining the image would leave too little space, returns the question to ask the
/// administrator. The primary's copy is assumed to need as much space as this image.
fn question_about(image: &Path) -> Option<QuarantineQuestion> {
    let (bytes, free_bytes) = used_and_free(image)?;
    let replaced = CopySize { files: 1, bytes, is_partial: false };
    let sides = CopyReplacement {
        replaced,
        incoming: Some(replaced),
        free_bytes: Some(free_bytes),
        is_related: false,
    };
    Some(QuarantineQuestion {
        place: image.display().to_string(),
        concern: sides.concern()?,
        sides: CopyReplacement { incoming: None, ..sides },
    })
}

#[cfg(unix)]
fn used_and_free(image: &Path) -> Option<(u64, u64)> {
    let blocks = std::os::unix::fs::MetadataExt::blocks(&image.metadata().ok()?);
    let room = rustix::fs::statvfs(image).ok().filter(|room| room.f_blocks > 0)?;
    Some((blocks.saturating_mul(512), room.f_bavail.saturating_mul(room.f_frsize)))
}

/// Returns `None`, because this crate cannot query the free space on Windows.
#[cfg(windows)]
fn used_and_free(_: &Path) -> Option<(u64, u64)> {
    None
}

/// Returns the quarantine folders of the images, except those that an administrator has
/// acknowledged.
pub(super) fn unacknowledged(settings: &BlockSettings) -> Vec<QuarantinedFiles> {
    let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
    let folders = settings.images.iter().flat_map(|path| entries(path.with_file_name(DIVERGED)));
    let mut kept = Vec::from_iter(folders.map(|folder| QuarantinedFiles {
        place: folder.path().display().to_string(),
        entries: entries(folder.path()).count() as u64,
    }));
    kept.sort();
    QuarantineRecords::at(&settings.notes).note_folders(kept)
}
