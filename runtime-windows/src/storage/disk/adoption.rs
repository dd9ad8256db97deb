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

/// The space that an empty disk needs: for the partition tables, for Windows' reserved partition,
/// and for the log and metadata of NTFS.
const EMPTY_DISK_BYTES: u64 = 128 << 20;
/// The largest default size of a disk. The image, including its header, must fit into one file on
/// an NTFS with the default cluster size.
const USUAL_BYTES_MAX: u64 = DISK_BYTES_MAX - (1 << 30);

pub(crate) struct DiskAdoption<'a> {
    pub(crate) host: Arc<dyn DiskHost>,
    pub(crate) place: &'a DiskPlace,
    /// Prints a line of progress for the user.
    pub(crate) report: &'a dyn Fn(String),
}

impl DiskAdoption<'_> {
    pub(crate) fn run(&self, size: Option<u64>) -> Result<()> {
        let Self { host, place, report } = self;
        let (dir, image, filled) = (place.dir.display(), place.image(), self.file("filled.img"));
        security::act_as_backup_program();
        self.disks().inspect()?;
        let _claim = place.claim()?;
        ensure!(!image.try_exists()?, "{} already exists", image.display());
        match place.inspect(&**host)? {
            content if content != PlaceContent::Files && filled.try_exists()? => {
                report("finishing an adoption that was interrupted".into());
            }
            PlaceContent::Missing => bail!("{dir} is missing: create it, or put the data there"),
            PlaceContent::Junction => bail!(
                "{dir} is a junction without a disk: remove it with rmdir, and put the data in \
                 its place; the directory's earlier contents are in {}",
                place.folder.display()
            ),
            PlaceContent::Empty | PlaceContent::Files => {
                let made = self.make(size, &filled).inspect_err(|_| drop(self.clear()));
                made.with_context(|| format!("{dir} was not changed"))?;
            }
        }
        let finished = place.take(&**host, report).and_then(|()| rename_durably(&filled, &image));
        if finished.is_ok() || matches!(place.inspect(&**host), Ok(PlaceContent::Files)) {
            // Leftover files only waste space, so errors are ignored.
            let _ = self.clear();
        }
        finished.context("nothing is lost; run the command again")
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
        ensure!(
            TreeSurvey::of(dir)? == survey,
            "files changed during the copy: stop the application"
        );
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
    ensure!(
        needed <= drive.free,
        "the copy needs {text}, but the drive has only {free} free: free some space"
    );
    ensure!(needed <= size, "the disk needs at least {text}: give a larger --size");
    Ok(size)
}
