//! The ways from a served target to mounted file systems, and back.
//!
//! ```text
//! attach:  log in - disk online - mount
//! detach:  flush - unmount - dismount - disk offline - log out
//! ```
//! Nothing is remembered: each step asks Windows how things stand. So either way can begin in any
//! state, also in the one that a dead daemon left.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use havre_runtime::{iscsi::serial_of, system::store, volume::block::DiskAccess};

use super::{
    host::{DiskHost, DiskPartition, SessionDisk},
    place::DiskPlace,
};

const PAUSE: Duration = Duration::from_millis(50);
/// Less than this behind a partition is its alignment and the copy of the partition table.
const SLACK_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DismountKind {
    Orderly,
    /// The target answers no more: what Windows has cached is given up.
    Forced,
}

/// The disks of one target.
pub(crate) struct DiskAttachment {
    pub(super) host: Arc<dyn DiskHost>,
    /// By logical unit number.
    pub(super) places: Vec<DiskPlace>,
    /// Ends an attempt to attach.
    pub(super) fenced: AtomicBool,
    target: String,
    notes: PathBuf,
}

impl DiskAttachment {
    pub(crate) fn new(
        host: Arc<dyn DiskHost>,
        target: String,
        notes: &Path,
        places: Vec<DiskPlace>,
    ) -> Self {
        Self { host, places, fenced: AtomicBool::new(false), target, notes: notes.to_owned() }
    }

    /// Finds what would keep this node from attaching, and changes nothing.
    pub(crate) fn look(&self) -> Result<()> {
        self.places.iter().try_for_each(|place| place.look(&*self.host).map(drop))?;
        self.host.is_logged_in(&self.target).map(drop)
    }

    /// Mounts disks that hold data.
    pub(crate) fn attach(&self) -> Result<()> {
        let _turn = self.turn();
        self.log_in()?;
        for (place, lun) in self.places.iter().zip(0..) {
            let named = || format!("the disk of {}", place.dir.display());
            self.online(lun).and_then(|disk| self.mount(&disk, place)).with_context(named)?;
            let data = place.data();
            self.insist(|| Ok(fs::metadata(&data)?)).with_context(|| {
                format!("{} cannot be read; see what Ntfs says in the event log", data.display())
            })?;
            place.check(&data)?;
        }
        Ok(())
    }

    /// Formats and mounts disks of zeros.
    pub(super) fn attach_new(&self) -> Result<()> {
        self.log_in()?;
        for (place, lun) in self.places.iter().zip(0..) {
            let disk = self.online(lun)?;
            self.host.format(&disk, &serial_of(&self.target, lun)).context("cannot format")?;
            self.mount(&disk, place)?;
        }
        Ok(())
    }

    /// Gives file systems the room that `havre volume grow` has added.
    pub(crate) fn extend(&self) -> Result<()> {
        let sizes = self.access()?.sizes;
        for disk in self.host.disks(&self.target)? {
            let size = sizes.get(usize::from(disk.lun)).copied().unwrap_or(0);
            if self.partition(&disk)?.end + SLACK_BYTES_MAX < size {
                self.host.extend(&disk, &serial_of(&self.target, disk.lun))?;
            }
        }
        Ok(())
    }

    /// Goes through all steps whatever fails. An error: the session stands, or an orderly dismount
    /// may have lost cached data.
    pub(crate) fn detach(&self, kind: DismountKind) -> Result<()> {
        let _turn = self.turn();
        let flushed = if kind == DismountKind::Orderly { self.flush() } else { Ok(()) };
        self.places.iter().for_each(|place| pass(self.host.unmount(&place.mount_point())));
        if self.retry(|| self.host.is_logged_in(&self.target))? {
            self.retry(|| self.log_out()).context(
                "Windows does not let go of the disks; end what uses them, or restart the machine",
            )?;
        }
        flushed.context("what Windows had cached may not have reached the disk")
    }

    fn flush(&self) -> Result<()> {
        // A disk that fails must not cost the others their flush.
        let flushed =
            Vec::from_iter(self.places.iter().map(|it| self.host.flush(&it.mount_point())));
        flushed.into_iter().collect()
    }

    fn log_out(&self) -> Result<()> {
        for disk in self.host.disks(&self.target).unwrap_or_default() {
            if let Ok(Some(partition)) = self.host.partition(&disk) {
                pass(self.host.dismount(&partition));
            }
            pass(self.host.set_offline(&disk));
        }
        self.host.log_out(&self.target)
    }

    fn access(&self) -> Result<DiskAccess> {
        DiskAccess::read(&self.notes)?.context("the disks are not served")
    }

    fn log_in(&self) -> Result<()> {
        let access = self.access()?;
        let logged_in = self.insist(|| match self.host.is_logged_in(&self.target)? {
            true => Ok(()),
            false => self.host.log_in(&access),
        });
        logged_in.with_context(|| format!("Windows' initiator cannot log in at {}", access.portal))
    }

    fn online(&self, lun: u8) -> Result<SessionDisk> {
        self.insist(|| {
            let disk = self.host.disks(&self.target)?.into_iter().find(|disk| disk.lun == lun);
            let disk = disk.context("it does not appear; see iScsiPrt in the event log")?;
            self.host.set_online(&disk).context("it cannot be set online").map(|()| disk)
        })
    }

    fn partition(&self, disk: &SessionDisk) -> Result<DiskPartition> {
        self.host.partition(disk)?.context("it has no partition; was it made by `volume adopt`?")
    }

    fn mount(&self, disk: &SessionDisk, place: &DiskPlace) -> Result<()> {
        let at = place.mount_point();
        self.insist(|| {
            let mounted = self.host.mount(&self.partition(disk)?, &at);
            mounted.with_context(|| format!("it cannot be mounted at {}", at.display()))
        })
    }

    pub(super) fn may_serve(&self) -> Result<()> {
        ensure!(!self.fenced.load(Ordering::SeqCst), "this node has lost the right to serve");
        Ok(())
    }

    /// As [`retry`](Self::retry), until a fence.
    fn insist<T>(&self, step: impl Fn() -> Result<T>) -> Result<T> {
        self.retry(|| match self.may_serve() {
            Ok(()) => step().map(Ok),
            Err(fenced) => Ok(Err(fenced)),
        })?
    }

    /// Devices come and go in their own time, and refuse everything meanwhile.
    fn retry<T>(&self, step: impl Fn() -> Result<T>) -> Result<T> {
        let begun = Instant::now();
        loop {
            let is_last = begun.elapsed() >= self.host.grace_period();
            match step() {
                Err(_) if !is_last => std::thread::sleep(PAUSE),
                result => return result,
            }
        }
    }

    /// The guard may still be detaching when the next daemon wants to attach. A system disk that
    /// has no room for the lock must keep neither from its work.
    fn turn(&self) -> Option<File> {
        store::open_private(&self.notes.join("attach.lock")).ok().filter(|it| it.lock().is_ok())
    }
}

/// For a step that the logout makes up for.
fn pass(result: Result<()>) {
    if let Err(error) = result {
        tracing::debug!(error = format!("{error:#}"), "a step before the logout failed");
    }
}
