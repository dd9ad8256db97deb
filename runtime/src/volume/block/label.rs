//! This node's notes about the labels of its disk images. A *label* identifies one copy of a disk,
//! and a *note* records the label that this node wrote last. Comparing the two reveals an image
//! that was replaced or restored. `havre_core::replication::label` defines the rules.

use std::{
    io,
    path::{Path, PathBuf},
};

use havre_core::replication::label::{CopyIdentity, CopyLabel, FoundLabel, NotedLabel, standing};
use serde::{Deserialize, Serialize};

use super::DiskImage;
use crate::system::store::Store;

const PREFIX: &str = "image-";
/// The name of an empty record that marks this node as a secondary. While the record exists, a
/// dirty region in an image stands for a change on the primary, not on this node.
const FOLLOWER: &str = "marks-of-primary";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ImageUse {
    InUse,
    /// The image was closed cleanly, so it may be moved to another disk.
    AtRest,
    /// The module has run without this image, so the image may be out of date even if the module's
    /// other data is current.
    LeftOut,
}

#[derive(Debug, Serialize, Deserialize)]
struct ImageNote {
    copy: u64,
    edition: u64,
    file: u64,
    state: ImageUse,
    mount: Option<PathBuf>,
}

pub(super) struct ImageNotes(pub(super) Store);

impl ImageNotes {
    pub(super) fn judge(&self, path: &Path, image: Option<&DiskImage>) -> io::Result<CopyIdentity> {
        let note = self.read(&name_of(path))?;
        if let (None, Some(ImageNote { mount: Some(mount), .. })) = (image, &note)
            && mount_point(path).is_some_and(|now| now != *mount && mount.starts_with(now))
        {
            let (place, mount) = (path.display(), mount.display());
            return Err(io::Error::other(format!(
                "{place} was on {mount}: mount that file system"
            )));
        }
        let noted = note.as_ref().map(|&ImageNote { copy, edition, state, .. }| NotedLabel {
            label: CopyLabel { copy, edition },
            at_rest: state == ImageUse::AtRest,
        });
        let id = image.map(DiskImage::identity).transpose()?;
        let in_place = id.zip(note).is_some_and(|(id, note)| id.is_noted_as(note.file));
        Ok(standing(noted, image.map(|image| FoundLabel { label: image.label(), in_place })))
    }

    pub(super) fn has_own_dirty_regions(&self) -> bool {
        !matches!(self.0.read(FOLLOWER), Ok(Some(_)))
    }

    /// Records that the source (the primary) has taken over this node's dirty regions. Any region
    /// that is marked dirty from now on stands for a change on the source, not on this node.
    pub(super) fn dirty_regions_handed_over(&self) {
        if self.has_own_dirty_regions()
            && let Err(error) = self.0.write(FOLLOWER, &[])
        {
            tracing::warn!(%error, "cannot record that this node is a secondary: after a forced \
                start of a primary, these images may be quarantined needlessly");
        }
    }

    /// Records that this node is about to make its own changes to the images.
    pub(super) fn own_dirty_regions_begin(&self) -> io::Result<()> {
        match self.0.read(FOLLOWER) {
            Ok(None) => Ok(()),
            // Remove the record even if it cannot be read now. If it became readable again, it
            // would hide this node's own changes, and a resync could overwrite them without a
            // quarantine.
            _ => self.0.remove(FOLLOWER).map_err(io::Error::other),
        }
    }

    fn read(&self, name: &str) -> io::Result<Option<ImageNote>> {
        let text = self.0.read(name).map_err(io::Error::other)?;
        Ok(text.map(|text| serde_json::from_slice(&text)).transpose()?)
    }

    pub(super) fn was_left_out(&self, path: &Path) -> io::Result<bool> {
        Ok(self.read(&name_of(path))?.is_some_and(|note| note.state == ImageUse::LeftOut))
    }

    /// Marks an image's note as [`ImageUse::LeftOut`] if the image is not in `paths`, because the
    /// module now runs without that image.
    pub(super) fn leave_out_others(&self, paths: &[PathBuf]) -> io::Result<()> {
        for name in self.0.names().map_err(io::Error::other)? {
            if name.starts_with(PREFIX)
                && !paths.iter().any(|path| name_of(path) == name)
                && let Some(note) = self.read(&name)?.filter(|it| it.state != ImageUse::LeftOut)
            {
                let note = serde_json::to_vec(&ImageNote { state: ImageUse::LeftOut, ..note })?;
                self.0.write(&name, &note).map_err(io::Error::other)?;
            }
        }
        Ok(())
    }

    /// Increments the counter in the label (its *edition*), and then updates the note. If the note
    /// cannot be written, only a warning is logged. A full system disk must not prevent a failover.
    pub(super) fn renew(&self, image: &DiskImage, state: ImageUse) -> io::Result<()> {
        let CopyLabel { copy, edition } = image.next_edition()?;
        let note = serde_json::to_vec(&ImageNote {
            copy,
            edition,
            file: image.identity()?.current,
            state,
            mount: mount_point(image.path()),
        })?;
        if let Err(error) = self.0.write(&name_of(image.path()), &note) {
            tracing::warn!(%error, "cannot record the image's label: an image that is restored \
                from a backup may go unnoticed");
        }
        Ok(())
    }
}

#[cfg(unix)]
fn mount_point(path: &Path) -> Option<PathBuf> {
    let device = |at: &Path| at.metadata().ok().map(|it| std::os::unix::fs::MetadataExt::dev(&it));
    let folder = path.parent()?.canonicalize().ok()?;
    folder.ancestors().take_while(|at| device(at) == device(&folder)).last().map(Path::to_owned)
}

/// Returns `None`, because only Unix needs the mount point to distinguish an unmounted disk from a
/// deleted image. On Windows, a missing drive is obvious: the image's folder is missing too.
#[cfg(windows)]
fn mount_point(_: &Path) -> Option<PathBuf> {
    None
}

fn name_of(path: &Path) -> String {
    format!("{PREFIX}{}", &blake3::hash(path.as_os_str().as_encoded_bytes()).to_hex()[..16])
}

/// Explains why an image is not the copy that this node's record describes. Returns `None` if the
/// image matches the record.
pub(super) fn describe_foreign(path: &Path, identity: CopyIdentity) -> Option<String> {
    let what = match identity {
        CopyIdentity::Known | CopyIdentity::Unlabelled => return None,
        CopyIdentity::Other => "is not the image that this node used last",
        CopyIdentity::Older => {
            "is older than the image that this node used last: was it restored from a backup?"
        }
        CopyIdentity::Moved => "was copied while it was in use",
        CopyIdentity::Missing => "is gone",
    };
    Some(format!("{} {what}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dirty_regions_become_this_nodes_own_even_if_the_follower_record_is_unreadable() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let notes = ImageNotes(Store::open(folder.path()).expect("opens"));
        notes.dirty_regions_handed_over();
        let path = folder.path().join(format!("{FOLLOWER}.record"));
        let whole = std::fs::read(&path).expect("it was written");
        std::fs::write(&path, "a bad read").expect("writes");
        notes.own_dirty_regions_begin().expect("the note is removed");
        if path.exists() {
            std::fs::write(&path, whole).expect("writes");
        }
        assert!(notes.has_own_dirty_regions());
    }
}
