//! A model of Windows' iSCSI initiator, disk driver and NTFS for one disk. It covers only the
//! behaviour that the attach and detach sequences rely on.
//!
//! The model logs in to the real target. A file system is modelled as a folder, which mounting
//! moves into place. The file system's number and size are stored in the disk's first block. A
//! junction is modelled as a file that contains a path.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Condvar, Mutex, MutexGuard},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use havre_runtime::{
    iscsi::{IscsiInitiator, serial_of},
    volume::block::{BLOCK_BYTES, DiskAccess},
};

use crate::storage::disk::host::{DiskHost, DiskPartition, SessionDisk};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ModelFault {
    Once,
    Lasting,
    /// The caller dies immediately and cleans nothing up.
    Death,
}

#[derive(Default)]
pub(super) struct ModelState {
    pub(super) calls: Vec<&'static str>,
    /// The index of the call that fails, and how it fails.
    pub(super) fault: Option<(usize, ModelFault)>,
    /// If set, the call with this name blocks.
    pub(super) held: Option<&'static str>,
    pub(super) is_impatient: bool,
    /// This many further queries for disks will find no disk.
    pub(super) late: u32,
    pub(super) session: Option<DiskAccess>,
    pub(super) is_dirty: bool,
    pub(super) skips_flushes: bool,
    /// The number and the end offset of the file system, while the disk is online. Both are zero on
    /// a blank disk.
    table: Option<[u64; 2]>,
    is_in_use: bool,
    mounted: Option<String>,
    formats: u64,
}

impl ModelState {
    /// Connects to the target. Like Windows, the model reconnects with the secret from the login.
    fn connection(&self) -> Result<IscsiInitiator> {
        Ok(IscsiInitiator::connect(self.session.as_ref().context("no session")?, 0)?)
    }

    fn write_table(&mut self, number: u64, serial: &str) -> Result<()> {
        assert_eq!(serial, serial_of(&self.session.as_ref().context("no session")?.target, 0));
        let mut disk = self.connection()?;
        let mut block = self.table.insert([number, disk.size()]).map(u64::to_le_bytes).concat();
        block.resize(BLOCK_BYTES, 0);
        Ok(disk.write_through(0, &block)?)
    }

    fn is_broken(&self) -> bool {
        matches!(self.fault, Some((at, ModelFault::Lasting)) if self.calls.len() > at)
    }
}

pub(super) struct ModelHost {
    root: PathBuf,
    state: Mutex<ModelState>,
    released: Condvar,
}

impl ModelHost {
    pub(super) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), state: Mutex::default(), released: Condvar::new() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ModelState> {
        self.state.lock().expect("no rule was broken")
    }

    /// Sets the next fault and resets the list of calls. Returns the calls that were made until
    /// now.
    pub(super) fn plan(&self, fault: Option<(usize, ModelFault)>) -> Vec<&'static str> {
        let mut state = self.state();
        state.fault = fault;
        std::mem::take(&mut state.calls)
    }

    pub(super) fn release(&self) {
        self.state().held = None;
        self.released.notify_all();
    }

    /// Returns the data folder of the disk that was formatted last. The path is valid only while
    /// that disk is not mounted.
    pub(super) fn newest_data(&self) -> PathBuf {
        self.root.join(self.state().formats.to_string()).join("data")
    }

    fn call(&self, name: &'static str) -> Result<MutexGuard<'_, ModelState>> {
        let mut state = self.state();
        let fault = state.fault.filter(|(at, _)| *at == state.calls.len());
        state.calls.push(name);
        if let Some((_, ModelFault::Death)) = fault {
            drop(state);
            std::panic::resume_unwind(Box::new(ModelFault::Death));
        }
        ensure!(fault.is_none() && !state.is_broken(), "planted fault in {name}");
        Ok(self.released.wait_while(state, |it| it.held == Some(name)).expect("no rule was broken"))
    }
}

impl DiskHost for ModelHost {
    fn watch_period(&self) -> Duration {
        Duration::from_millis(200)
    }

    fn grace_period(&self) -> Duration {
        let state = self.state();
        Duration::from_secs(if state.is_impatient || state.is_broken() { 0 } else { 120 })
    }

    fn is_logged_in(&self, target: &str) -> Result<bool> {
        Ok(self.call("is_logged_in")?.session.as_ref().is_some_and(|it| it.target == target))
    }

    fn log_in(&self, access: &DiskAccess) -> Result<()> {
        let mut state = self.call("log_in")?;
        assert!(state.session.is_none(), "two sessions show one disk twice");
        IscsiInitiator::connect(access, 0)?;
        state.session = Some(access.clone());
        Ok(())
    }

    fn log_out(&self, _: &str) -> Result<()> {
        let mut state = self.call("log_out")?;
        ensure!(!state.is_in_use, "a disk is in use");
        (state.session, state.table) = (None, None);
        Ok(())
    }

    fn disks(&self, _: &str) -> Result<Vec<SessionDisk>> {
        let mut state = self.call("disks")?;
        let is_there = state.session.is_some() && state.late == 0;
        state.late = state.late.saturating_sub(1);
        Ok(Vec::from_iter(is_there.then(|| SessionDisk { lun: 0, device: PathBuf::new() })))
    }

    fn set_online(&self, _: &SessionDisk) -> Result<()> {
        let (mut state, mut block) = (self.call("set_online")?, [0; BLOCK_BYTES]);
        state.connection()?.read(0, &mut block)?;
        state.table = Some([0, 1].map(|index| u64::from_le_bytes(block.as_chunks().0[index])));
        Ok(())
    }

    fn set_offline(&self, _: &SessionDisk) -> Result<()> {
        let mut state = self.call("set_offline")?;
        (state.table, state.is_in_use) = (None, false);
        Ok(())
    }

    // This is not recorded as a call, because the worker makes it at any time.
    fn restore_flushes(&self, _: &SessionDisk) -> Result<bool> {
        Ok(std::mem::take(&mut self.state().skips_flushes))
    }

    fn partition(&self, _: &SessionDisk) -> Result<Option<DiskPartition>> {
        let table = self.call("partition")?.table.filter(|[number, _]| *number > 0);
        Ok(table.map(|[number, end]| DiskPartition { volume: number.to_string(), end }))
    }

    fn format(&self, _: &SessionDisk, serial: &str) -> Result<()> {
        let mut state = self.call("format")?;
        assert_eq!(state.table, Some([0, 0]), "only an empty disk is formatted");
        state.formats += 1;
        let number = state.formats;
        fs::create_dir_all(self.root.join(format!(r"{number}\System Volume Information")))?;
        state.write_table(number, serial)
    }

    fn extend(&self, _: &SessionDisk, serial: &str) -> Result<()> {
        let mut state = self.call("extend")?;
        let [number, _] = state.table.context("the disk is offline")?;
        state.write_table(number, serial)
    }

    fn flush(&self, at: &Path) -> Result<()> {
        let mut state = self.call("flush")?;
        if at.exists() {
            state.connection()?.flush()?;
            state.is_dirty = false;
        }
        Ok(())
    }

    fn dismount(&self, _: &DiskPartition) -> Result<()> {
        self.call("dismount").map(|mut state| state.is_in_use = false)
    }

    fn mount(&self, partition: &DiskPartition, at: &Path) -> Result<()> {
        let mut state = self.call("mount")?;
        match state.mounted.replace(partition.volume.clone()) {
            Some(other) if other != partition.volume => bail!("another volume is there"),
            Some(_) => {}
            None => fs::rename(self.root.join(&partition.volume), at)?,
        }
        (state.is_in_use, state.is_dirty) = (true, true);
        Ok(())
    }

    fn unmount(&self, at: &Path) -> Result<()> {
        let mounted = self.call("unmount")?.mounted.take();
        Ok(mounted.map_or(Ok(()), |volume| fs::rename(at, self.root.join(volume)))?)
    }

    fn link(&self, dir: &Path, to: &Path) -> Result<()> {
        drop(self.call("link")?);
        Ok(fs::write(dir, to.as_os_str().as_encoded_bytes())?)
    }

    fn link_of(&self, dir: &Path) -> Option<PathBuf> {
        fs::read_to_string(dir).ok().map(PathBuf::from)
    }
}
