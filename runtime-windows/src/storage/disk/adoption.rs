//! `havre volume adopt`: moves the files of a directory onto a new virtual disk.
//!
//! | after an interruption | the data are in | the next attempt |
//! |---|---|---|
//! | while `adopting\draft.img` is filled | DIR | begins anew |
//! | it is complete and renamed `filled.img` | DIR | begins anew: DIR may have changed |
//! | DIR is set aside | `filled.img`, `before-N` | finishes |
//! | it is renamed `disk.img` | `disk.img`, `before-N` | is not needed |

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Result, bail, ensure};
use havre_core::effect::VolumeRequest;
use havre_runtime::{
    system::store,
    terminal::bytes,
    volume::block::{BlockSettings, BlockVolume, DISK_BYTES_MAX, DiskAccess, DiskImage},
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

/// Partition tables, Windows' reserved partition, and the log and tables of an empty NTFS.
const EMPTY_DISK_BYTES: u64 = 128 << 20;
/// With its header, the image must be a file that NTFS with usual clusters can hold.
const USUAL_BYTES_MAX: u64 = DISK_BYTES_MAX - (1 << 30);

pub(crate) struct DiskAdoption<'a> {
    pub(crate) host: Arc<dyn DiskHost>,
    pub(crate) place: &'a DiskPlace,
    /// Takes a line for the user.
    pub(crate) tell: &'a dyn Fn(String),
}

impl DiskAdoption<'_> {
    pub(crate) fn run(&self, size: Option<u64>) -> Result<()> {
        let Self { host, place, tell } = self;
        let (dir, image, filled) = (place.dir.display(), place.image(), self.file("filled.img"));
        security::act_as_backup_program();
        self.disks().look()?;
        let _claim = place.claim()?;
        ensure!(!image.try_exists()?, "{} is there already", image.display());
        match place.look(&**host)? {
            content if content != PlaceContent::Files && filled.try_exists()? => {
                tell("finishing an adoption that was interrupted".into());
            }
            PlaceContent::Missing => bail!("{dir} is missing: make it, or put the data there"),
            PlaceContent::Junction => bail!(
                "{dir} is a junction without a disk: remove it with rmdir, and put the data in its \
                 place; what it held earlier is in {}",
                place.folder.display()
            ),
            PlaceContent::Empty | PlaceContent::Files => {
                let made = self.make(size, &filled).inspect_err(|_| drop(self.clear()));
                made.with_context(|| format!("{dir} stays as it is"))?;
            }
        }
        let finished = place.take(&**host, tell).and_then(|()| rename_durably(&filled, &image));
        if finished.is_ok() || matches!(place.look(&**host), Ok(PlaceContent::Files)) {
            // What stays only takes room.
            let _ = self.clear();
        }
        finished.context("nothing is lost, give the command again")
    }

    fn file(&self, name: &str) -> PathBuf {
        self.place.folder.join("adopting").join(name)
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

    fn make(&self, size: Option<u64>, filled: &Path) -> Result<()> {
        let (disks, draft, dir) = (self.disks(), self.file("draft.img"), &self.place.dir);
        disks.detach(DismountKind::Forced)?;
        self.clear()?;
        self.place.check(dir)?;
        (self.tell)(format!("looking at {}", dir.display()));
        let survey = TreeSurvey::of(dir)?;
        let size = size_for(survey.room(), DriveRoom::at(&self.place.folder)?, size)?;
        (self.tell)(format!("making and formatting a disk of {}", bytes(size)));
        DiskImage::create(image::SYSTEM.open, &draft, size).context(draft.display().to_string())?;
        let _resident = ResidentMemory::reserve().context("memory is short")?;
        let (volume, _) = BlockVolume::serve_alone(self.settings())?;
        let copied = disks.attach_new().and_then(|()| {
            security::seal(&self.place.mount_point())?;
            copy::tree(dir, &self.place.data(), &survey, self.tell)
        });
        copied.and(disks.detach(DismountKind::Orderly))?;
        // Windows loses cached writes without telling their writer, so look at what has arrived.
        (self.tell)("mounting the disk again, and comparing".into());
        let compared = disks.attach();
        let compared =
            compared.and_then(|()| copy::compare(dir, &self.place.data(), &survey, self.tell));
        compared.and(disks.detach(DismountKind::Orderly))?;
        volume.send_command_and_wait(VolumeRequest::Close { clean: true })?;
        drop(volume);
        ensure!(TreeSurvey::of(dir)? == survey, "files changed meanwhile: stop the application");
        rename_durably(&draft, filled)
    }
}

fn rename_durably(from: &Path, to: &Path) -> Result<()> {
    let renamed =
        store::rename(from, to).and_then(|()| to.parent().map_or(Ok(()), store::sync_dir));
    renamed.with_context(|| to.display().to_string())
}

pub(super) fn size_for(files: u64, drive: DriveRoom, wanted: Option<u64>) -> Result<u64> {
    let needed = files + EMPTY_DISK_BYTES;
    let size = wanted.unwrap_or(drive.total.min(USUAL_BYTES_MAX) >> 20 << 20);
    let (text, free) = (bytes(needed), bytes(drive.free));
    ensure!(needed <= drive.free, "the copy needs {text}, and the drive has {free}: make room");
    ensure!(needed <= size, "the disk needs {text} at least: give a larger --size");
    Ok(size)
}
