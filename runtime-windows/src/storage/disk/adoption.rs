//! `havre volume adopt`: moves the files of a directory (DIR) onto a new virtual disk. The command
//! can be interrupted at any point:
//!
//! | interrupted | the data is in | the next attempt |
//! |---|---|---|
//! | while `adopting\draft.img` is being filled | DIR | starts again |
//! | after the image was renamed to `filled.img` | DIR | starts again, as DIR may have changed |
//! | after DIR was moved to `before-N` | `filled.img`, `before-N` | finishes the adoption |
//! | after the image was renamed to `disk.img` | `disk.img`, `before-N` | is not needed |

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Result, bail, ensure};
use havre_core::effect::VolumeRequest;
use havre_runtime::{
    system::store,
    terminal::bytes,
    volume::block::{BlockSettings, BlockVolume, DiskAccess, DiskImage, size::USUAL_BYTES_MAX},
};

use super::{
    attachment::{DiskAttachment, DismountKind},
    copy::{self, TreeSurvey},
    host::DiskHost,
    native::DriveRoom,
    place::{DiskPlace, PlaceContent},
    security,
};
use crate::storage::image::{self, resident::ResidentMemory};

/// The folder of the working files.
const WORK: &str = "adopting";

pub(crate) struct DiskAdoption<'a> {
    pub(crate) host: Arc<dyn DiskHost>,
    pub(crate) place: &'a DiskPlace,
    /// Prints a line of progress for the user.
    pub(crate) report: &'a dyn Fn(String),
}

/// Adopts directories, each with the wanted size of its disk. No directory changes before all of
/// them are copied, so that the application can run again after a failed copy.
pub(crate) fn run_all(all: &[(DiskAdoption<'_>, Option<u64>)]) -> Result<()> {
    security::act_as_backup_program();
    let _claims: Vec<_> = all.iter().map(|(one, _)| one.claim()).collect::<Result<_>>()?;
    if all.len() > 1 {
        check_all(all).context("no directory was changed")?;
    }
    let mut copied = Vec::new();
    let filled = all.iter().try_for_each(|(one, size)| {
        copied.extend(one.fill(*size)?.map(|survey| (&one.place.dir, survey)));
        Ok(())
    });
    let filled = filled.and_then(|()| {
        copied.iter().try_for_each(|(dir, survey)| {
            let changed = "files changed during the copy: stop the application";
            ensure!(TreeSurvey::of(dir)? == *survey, "{}: {changed}", dir.display());
            Ok(())
        })
    });
    let done = filled.context("no directory was changed").and_then(|()| {
        let finished = move_all_aside(all);
        let finished = finished.and_then(|()| all.iter().try_for_each(|(one, _)| one.finish()));
        finished.context("nothing is lost; run the command again")
    });
    for (one, _) in all {
        one.tidy(copied.iter().any(|(dir, _)| **dir == one.place.dir));
    }
    done
}

/// Refuses at once what would otherwise be refused after the earlier directories have been copied.
fn check_all(all: &[(DiskAdoption<'_>, Option<u64>)]) -> Result<()> {
    let mut needed_on = BTreeMap::new();
    for (DiskAdoption { host, place, report }, size) in all {
        // Working files show an interrupted attempt, whose space is about to be reused.
        if place.inspect(&**host)? != PlaceContent::Files || place.folder.join(WORK).exists() {
            continue;
        }
        report(format!("checking {}", place.dir.display()));
        place.check(&place.dir)?;
        let (needed, mut drive) =
            (TreeSurvey::of(&place.dir)?.room(), DriveRoom::at(&place.folder)?);
        let earlier: &mut u64 = needed_on.entry(place.dir.components().next()).or_default();
        drive.free = drive.free.saturating_sub(*earlier);
        *earlier += needed;
        size_for(needed, drive, *size).with_context(|| place.dir.display().to_string())?;
    }
    Ok(())
}

/// Moves all directories away, or none. A program that only reads a directory is noticed no
/// earlier than here, and the application must then be able to run again.
fn move_all_aside(all: &[(DiskAdoption<'_>, Option<u64>)]) -> Result<()> {
    let mut moved = Vec::new();
    for (one, _) in all {
        let aside = one.place.inspect(&*one.host).and_then(|content| match content {
            PlaceContent::Empty | PlaceContent::Files => one.place.move_aside().map(Some),
            PlaceContent::Missing | PlaceContent::Junction => Ok(None),
        });
        match aside {
            Ok(aside) => moved.extend(aside.map(|aside| (one, aside))),
            Err(error) => {
                moved.iter().try_for_each(|(one, aside)| rename_durably(aside, &one.place.dir))?;
                return Err(error);
            }
        }
    }
    // The removal succeeds only for a directory that was empty.
    for (one, aside) in moved.iter().filter(|(_, aside)| fs::remove_dir(aside).is_err()) {
        (one.report)(one.place.whereabouts(aside));
    }
    Ok(())
}

impl DiskAdoption<'_> {
    pub(crate) fn run(self, size: Option<u64>) -> Result<()> {
        run_all(&[(self, size)])
    }

    fn claim(&self) -> Result<fs::File> {
        self.disks().inspect()?;
        let (claim, image) = (self.place.claim()?, self.place.image());
        ensure!(!image.try_exists()?, "{} already exists", image.display());
        Ok(claim)
    }

    /// Makes `filled.img`. Returns the survey of the files that were copied, or `None` if an
    /// earlier attempt has already moved them away.
    fn fill(&self, size: Option<u64>) -> Result<Option<TreeSurvey>> {
        let Self { host, place, report } = self;
        let (dir, filled) = (place.dir.display(), self.file("filled.img"));
        match place.inspect(&**host)? {
            content if content != PlaceContent::Files && filled.try_exists()? => {
                report("finishing an adoption that was interrupted".into());
                Ok(None)
            }
            PlaceContent::Missing => bail!("{dir} is missing: create it, or put the data there"),
            PlaceContent::Junction => bail!(
                "{dir} is a junction without a disk: remove it with rmdir, and put the data in \
                 its place; the directory's earlier contents are in {}",
                place.folder.display()
            ),
            PlaceContent::Empty | PlaceContent::Files => {
                let made = self.make(size, &filled).inspect_err(|_| drop(self.clear()));
                made.map(Some).with_context(|| format!("cannot copy {dir}"))
            }
        }
    }

    fn finish(&self) -> Result<()> {
        self.place.take(&*self.host, self.report)?;
        rename_durably(&self.file("filled.img"), &self.place.image())
    }

    /// Removes the working files, unless the next attempt needs them to finish. An empty directory
    /// that this attempt has not copied may stand in for files that were moved away.
    fn tidy(&self, was_copied: bool) {
        let is_in_place = match self.place.inspect(&*self.host) {
            Ok(PlaceContent::Empty) => was_copied,
            content => matches!(content, Ok(PlaceContent::Files)),
        };
        if self.place.image().exists() || is_in_place {
            // Leftover files only waste space, so errors are ignored.
            let _ = self.clear();
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.place.folder.join(WORK).join(name)
    }

    fn clear(&self) -> io::Result<()> {
        match fs::remove_dir_all(self.file("")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn settings(&self) -> BlockSettings {
        let name = self.place.name("adopt");
        BlockSettings::lone(&name, &self.file("draft.img"), &self.file("notes"), image::SYSTEM)
    }

    fn disks(&self) -> DiskAttachment {
        let (settings, places) = (self.settings(), vec![self.place.clone()]);
        let target = DiskAccess::target_of(&settings);
        DiskAttachment::new(Arc::clone(&self.host), target, &settings.notes, places)
    }

    fn make(&self, size: Option<u64>, filled: &Path) -> Result<TreeSurvey> {
        let (disks, draft, dir) = (self.disks(), self.file("draft.img"), &self.place.dir);
        disks.detach(DismountKind::Forced)?;
        self.clear()?;
        self.place.check(dir)?;
        (self.report)(format!("scanning {}", dir.display()));
        let survey = TreeSurvey::of(dir)?;
        let size = size_for(survey.room(), DriveRoom::at(&self.place.folder)?, size)?;
        (self.report)(format!("creating and formatting a disk of {}", bytes(size)));
        DiskImage::create(image::SYSTEM.open, &draft, size).context(draft.display().to_string())?;
        let _resident = ResidentMemory::reserve().context("not enough memory")?;
        let (volume, _) = BlockVolume::serve_alone(self.settings())?;
        let copied = disks.attach_new().and_then(|()| {
            security::seal(&self.place.mount_point())?;
            copy::tree(dir, &self.place.data(), &survey, self.report)
        });
        copied.and(disks.detach(DismountKind::Orderly))?;
        // Windows can lose cached writes without reporting an error, so verify what has reached the
        // disk.
        (self.report)("mounting the disk again, and comparing".into());
        let compared = disks.attach();
        let compared =
            compared.and_then(|_| copy::compare(dir, &self.place.data(), &survey, self.report));
        compared.and(disks.detach(DismountKind::Orderly))?;
        volume.send_command_and_wait(VolumeRequest::Close { clean: true })?;
        drop(volume);
        rename_durably(&draft, filled).map(|()| survey)
    }
}

fn rename_durably(from: &Path, to: &Path) -> Result<()> {
    let renamed =
        store::rename(from, to).and_then(|()| to.parent().map_or(Ok(()), store::sync_dir));
    renamed.with_context(|| to.display().to_string())
}

pub(super) fn size_for(needed: u64, drive: DriveRoom, wanted: Option<u64>) -> Result<u64> {
    let size = wanted.unwrap_or(drive.total.min(USUAL_BYTES_MAX) >> 20 << 20);
    let (text, free) = (bytes(needed), bytes(drive.free));
    ensure!(
        needed <= drive.free,
        "the copy needs {text}, but the drive has only {free} free: free some space"
    );
    ensure!(needed <= size, "the disk needs at least {text}: give a larger --size");
    Ok(size)
}
