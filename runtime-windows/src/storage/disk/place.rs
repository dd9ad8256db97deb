//! The paths that belong to a replicated directory (DIR), and the folder that Havre keeps next to
//! it.
//!
//! ```text
//! DIR                  junction to DIR.havre\volume\data; dangling except on the primary
//! DIR.havre\disk.img   the image
//! DIR.havre\volume     where NTFS is mounted
//! DIR.havre\before-1   what DIR held before it became a junction
//! ```
//! The application gets a subfolder instead of the volume's root. Windows keeps "System Volume
//! Information" in the root, and Microsoft does not support SQL Server databases there (KB 819546).

use std::{
    fs::{self, File},
    path::{Component, Path, PathBuf, Prefix},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use havre_core::config::module::{ReplicatedKind, RfsConfig};
use havre_runtime::{system::store, volume::block::IMAGE_NAME};

use super::{host::DiskHost, security};

#[derive(Debug, Clone)]
pub(crate) struct DiskPlace {
    pub(crate) dir: PathBuf,
    pub(crate) folder: PathBuf,
    to_check: Vec<PathBuf>,
}

/// What currently exists at the path of the replicated directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PlaceContent {
    Missing,
    Empty,
    Files,
    Junction,
}

impl DiskPlace {
    /// Returns the places of a module's directories, indexed by logical unit number. The result is
    /// empty if the module replicates whole disks.
    pub(super) fn all(rfs: &RfsConfig) -> Vec<Self> {
        let directories = rfs.directories.iter().filter(|_| rfs.disk.kind != ReplicatedKind::Block);
        directories.map(|config| Self::of(&config.dir, &config.to_check)).collect()
    }

    pub(crate) fn of(dir: &Path, to_check: &[PathBuf]) -> Self {
        let dir = resolved(dir).unwrap_or_else(|| dir.components().collect());
        Self { folder: dir.with_added_extension("havre"), dir, to_check: to_check.to_vec() }
    }

    /// Returns a name for an iSCSI target that belongs to no module. The name depends only on the
    /// purpose and the directory. If a command leaves a session behind, the next run of that
    /// command can therefore find the session.
    pub(crate) fn name(&self, purpose: &str) -> String {
        let digest = blake3::hash(self.dir.to_string_lossy().to_lowercase().as_bytes());
        format!("{purpose}-{}", &digest.to_hex()[..16])
    }

    pub(crate) fn image(&self) -> PathBuf {
        self.folder.join(IMAGE_NAME)
    }

    pub(super) fn mount_point(&self) -> PathBuf {
        self.folder.join("volume")
    }

    pub(super) fn data(&self) -> PathBuf {
        self.mount_point().join("data")
    }

    pub(super) fn before(&self, number: u32) -> PathBuf {
        self.folder.join(format!("before-{number}"))
    }

    /// Returns what exists at the directory's path, and changes nothing. Fails if the path is
    /// unsuitable for mounting a disk.
    pub(super) fn inspect(&self, host: &dyn DiskHost) -> Result<PlaceContent> {
        let dir = self.dir.display();
        let Some(parent) = self.dir.parent().filter(|parent| is_on_a_drive(parent)) else {
            bail!("{dir} is a whole drive or a share: replicate a folder of a local drive");
        };
        ensure!(parent.is_dir(), "{} is missing: attach its drive, or create it", parent.display());
        if let Some(target) = host.link_of(&self.dir) {
            let plain = |path: &Path| path.to_string_lossy().to_lowercase();
            ensure!(
                plain(&target).trim_start_matches(r"\\?\") == plain(&self.data()),
                "{dir} is a link to {}: replicate a plain folder at that location instead, or \
                 remove the link with rmdir",
                target.display()
            );
            return Ok(PlaceContent::Junction);
        }
        if !self.dir.try_exists().with_context(|| dir.to_string())? {
            return Ok(PlaceContent::Missing);
        }
        let mut entries = fs::read_dir(&self.dir).with_context(|| format!("cannot list {dir}"))?;
        Ok(if entries.next().is_some() { PlaceContent::Files } else { PlaceContent::Empty })
    }

    pub(super) fn is_ready(&self, host: &dyn DiskHost) -> bool {
        matches!(self.inspect(host), Ok(PlaceContent::Junction)) && self.image().exists()
    }

    /// Creates Havre's folder and locks it, so that the daemon and `havre volume adopt` cannot use
    /// it at the same time. The lock is released when the returned file is dropped.
    pub(super) fn claim(&self) -> Result<File> {
        let folder = self.folder.display();
        let made =
            crate::win32::rights::protect(&self.folder).and_then(|()| security::seal(&self.folder));
        made.with_context(|| format!("cannot restrict {folder} to administrators"))?;
        let lock = store::open_private(&self.folder.join("lock")).context(folder.to_string())?;
        let busy = "is in use: wait until `havre volume adopt` has finished";
        lock.try_lock().map_err(|_| anyhow!("{folder} {busy}"))?;
        Ok(lock)
    }

    /// Replaces the directory with a junction. If the directory has files, moves them to a folder
    /// `before-N` and reports where they are.
    pub(super) fn take(&self, host: &dyn DiskHost, report: &dyn Fn(String)) -> Result<()> {
        let dir = self.dir.display();
        match self.inspect(host)? {
            PlaceContent::Junction => return Ok(()),
            PlaceContent::Missing => {}
            PlaceContent::Empty => {
                fs::remove_dir(&self.dir).map_err(|error| self.in_use(&error))?
            }
            PlaceContent::Files => report(self.whereabouts(&self.move_aside()?)),
        }
        host.link(&self.dir, &self.data()).with_context(|| format!("cannot make {dir} a junction"))
    }

    /// Renames the directory to a new folder `before-N`, and returns that folder.
    pub(super) fn move_aside(&self) -> Result<PathBuf> {
        let free = (1..u32::MAX).map(|number| self.before(number)).find(|at| !at.exists());
        let aside =
            free.context("no unused folder name is left for the directory's previous contents")?;
        store::rename(&self.dir, &aside).map_err(|error| self.in_use(&error))?;
        Ok(aside)
    }

    /// Tells the user that the directory's files are now in `aside`.
    pub(super) fn whereabouts(&self, aside: &Path) -> String {
        let (dir, aside) = (self.dir.display(), aside.display());
        format!(
            "the previous contents of {dir} are in {aside}: delete that folder when all is well"
        )
    }

    fn in_use(&self, error: &std::io::Error) -> anyhow::Error {
        let dir = self.dir.display();
        anyhow!("{dir} cannot be moved away: {error}; stop the programs that use it")
    }

    /// Checks that all paths from `<tocheck>` exist under `root`.
    pub(super) fn check(&self, root: &Path) -> Result<()> {
        for path in &self.to_check {
            root.join(path).symlink_metadata().map_err(|error| {
                let path = self.dir.join(path);
                anyhow!(
                    "cannot find {}, which <tocheck> requires: {error}; is this the application's \
                     data?",
                    path.display()
                )
            })?;
        }
        Ok(())
    }
}

/// Returns the real path of `dir`. It expands short (8.3) names, and also drive letters that
/// `subst` has created, because other accounts do not see those letters.
fn resolved(dir: &Path) -> Option<PathBuf> {
    let parent = fs::canonicalize(dir.parent()?).ok()?;
    let plain = Path::new(parent.to_str()?.strip_prefix(r"\\?\")?);
    Some(if is_on_a_drive(plain) { plain } else { &parent }.join(dir.file_name()?))
}

fn is_on_a_drive(path: &Path) -> bool {
    let first = path.components().next();
    matches!(first, Some(Component::Prefix(prefix)) if matches!(prefix.kind(), Prefix::Disk(_)))
}
