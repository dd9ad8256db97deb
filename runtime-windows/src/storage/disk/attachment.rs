//! Attaches the disks of an iSCSI target and mounts their file systems, and reverses these steps.
//!
//! ```text
//! attach:  log in - disk online - mount
//! detach:  flush - unmount - dismount - disk offline - log out
//! ```
//! No state is remembered, because each step asks Windows for the current state. Either sequence
//! can therefore start from any state, including the state that a dead daemon left behind.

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
/// Alignment and the backup partition table leave at most this much space after a partition. If
/// there is more space, the disk has grown.
const SLACK_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DismountKind {
    Orderly,
    /// The target no longer responds, so the data in Windows' cache is discarded.
    Forced,
}

/// The disks of one iSCSI target.
pub(crate) struct DiskAttachment {
    pub(super) host: Arc<dyn DiskHost>,
    /// The location of each disk, indexed by logical unit number.
    pub(super) places: Vec<DiskPlace>,
    /// Setting this flag aborts an attempt to attach the disks.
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

    /// Checks for anything that would keep this node from attaching the disks. Changes nothing.
    pub(crate) fn inspect(&self) -> Result<()> {
        self.places.iter().try_for_each(|place| place.inspect(&*self.host).map(drop))?;
        self.host.is_logged_in(&self.target).map(drop)
    }

    /// Attaches and mounts disks that already hold data, and returns them.
    pub(crate) fn attach(&self) -> Result<Vec<SessionDisk>> {
        let (_lock, mut disks) = (self.turn(), Vec::new());
        self.log_in()?;
        for (place, lun) in self.places.iter().zip(0..) {
            let named = || format!("the disk of {}", place.dir.display());
            let disk = self.online(lun).with_context(named)?;
            self.mount(&disk, place).with_context(named)?;
            disks.push(disk);
            let data = place.data();
            self.retry_unless_fenced(|| Ok(fs::metadata(&data)?)).with_context(|| {
                format!(
                    "{} cannot be read; see the entries from the source Ntfs in the event log",
                    data.display()
                )
            })?;
            place.check(&data)?;
        }
        Ok(disks)
    }

    /// Attaches, formats and mounts blank disks.
    pub(super) fn attach_new(&self) -> Result<()> {
        self.log_in()?;
        for (place, lun) in self.places.iter().zip(0..) {
            let disk = self.online(lun)?;
            self.host.format(&disk, &serial_of(&self.target, lun)).context("cannot format")?;
            self.mount(&disk, place)?;
        }
        Ok(())
    }

    /// Extends the file systems into the space that `havre volume grow` has added.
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

    /// Detaches the disks. Every step is performed, even if an earlier step fails. Returns an error
    /// if the iSCSI session still exists afterwards, or if an orderly dismount may have lost cached
    /// data.
    pub(crate) fn detach(&self, kind: DismountKind) -> Result<()> {
        let _lock = self.turn();
        let flushed = if kind == DismountKind::Orderly { self.flush() } else { Ok(()) };
        self.places
            .iter()
            .for_each(|place| ignore_failure(self.host.unmount(&place.mount_point())));
        if self.retry(|| self.host.is_logged_in(&self.target))? {
            self.retry(|| self.log_out()).context(
                "Windows does not release the disks; stop the programs that use them, or restart \
                 the machine",
            )?;
        }
        flushed.context("data in Windows' cache may not have reached the disk")
    }

    fn flush(&self) -> Result<()> {
        // Flush every disk, even if the flush of an earlier disk fails.
        let flushed =
            Vec::from_iter(self.places.iter().map(|it| self.host.flush(&it.mount_point())));
        flushed.into_iter().collect()
    }

    fn log_out(&self) -> Result<()> {
        for disk in self.host.disks(&self.target).unwrap_or_default() {
            if let Ok(Some(partition)) = self.host.partition(&disk) {
                ignore_failure(self.host.dismount(&partition));
            }
            ignore_failure(self.host.set_offline(&disk));
        }
        self.host.log_out(&self.target)
    }

    fn access(&self) -> Result<DiskAccess> {
        DiskAccess::read(&self.notes)?.context("the disks are not served")
    }

    fn log_in(&self) -> Result<()> {
        let access = self.access()?;
        let logged_in =
            self.retry_unless_fenced(|| match self.host.is_logged_in(&self.target)? {
                true => Ok(()),
                false => self.host.log_in(&access),
            });
        logged_in.with_context(|| format!("Windows' initiator cannot log in at {}", access.portal))
    }

    fn online(&self, lun: u8) -> Result<SessionDisk> {
        self.retry_unless_fenced(|| {
            let disk = self.host.disks(&self.target)?.into_iter().find(|disk| disk.lun == lun);
            let disk =
                disk.context("the disk does not appear in Windows; see iScsiPrt in the event log")?;
            self.host.set_online(&disk).context("it cannot be set online").map(|()| disk)
        })
    }

    fn partition(&self, disk: &SessionDisk) -> Result<DiskPartition> {
        self.host.partition(disk)?.context("it has no partition; was it made by `volume adopt`?")
    }

    fn mount(&self, disk: &SessionDisk, place: &DiskPlace) -> Result<()> {
        let at = place.mount_point();
        self.retry_unless_fenced(|| {
            let mounted = self.host.mount(&self.partition(disk)?, &at);
            mounted.with_context(|| format!("it cannot be mounted at {}", at.display()))
        })
    }

    pub(super) fn may_serve(&self) -> Result<()> {
        ensure!(
            !self.fenced.load(Ordering::SeqCst),
            "this node is no longer permitted to run the application"
        );
        Ok(())
    }

    /// Like [`retry`](Self::retry), but gives up as soon as the node is fenced.
    fn retry_unless_fenced<T>(&self, step: impl Fn() -> Result<T>) -> Result<T> {
        self.retry(|| match self.may_serve() {
            Ok(()) => step().map(Ok),
            Err(fenced) => Ok(Err(fenced)),
        })?
    }

    /// Repeats a step until it succeeds or the grace period is over. Devices take time to appear
    /// and disappear, and refuse all requests in the meantime.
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

    /// Takes a lock that allows only one attach or detach at a time. The watchdog may still be
    /// detaching when the next daemon wants to attach.
    ///
    /// Returns `None` if the lock file cannot be created or locked. The caller then continues
    /// without the lock, because a full system disk must not block either process.
    fn turn(&self) -> Option<File> {
        store::open_private(&self.notes.join("attach.lock")).ok().filter(|it| it.lock().is_ok())
    }
}

/// Logs the failure of a step of detaching, and otherwise ignores it. The iSCSI logout that follows
/// removes the disks anyway.
fn ignore_failure(result: Result<()>) {
    if let Err(error) = result {
        tracing::debug!(error = format!("{error:#}"), "a step before the logout failed");
    }
}
