//! Checks the replicated directories, and starts and stops the data path's roles (source or
//! target).

use std::path::Path;

use havre_core::{
    config::module::ReplicatedConfig,
    effect::{Outcome, VolumeEvent},
    generation::Generation,
    replication::{intent::DirtyRegionId, record::FileTime},
};
use havre_replication::{
    files::{dirty_set::DirtySet, housekeeping},
    frozen::restore::RestoreMark,
};
use havre_runtime::volume::frozen::restoring;

use super::{DataPathRole, VolumeThread};
use crate::storage::volume::{
    error::VolumeError,
    fs::{handle, root_handle},
    label::{self, DirectoryFinding},
    mounting,
    offline_changes::KnownCopyState,
    readonly,
    source::SourceDataPath,
    system_mounts::HiddenMount,
    target::{TargetDataPath, duty},
    usable,
};

impl VolumeThread {
    /// Stops the current role. Other processes may change the directories afterwards.
    pub(super) fn leave(&mut self) {
        let served = !matches!(self.roles.role, DataPathRole::Idle);
        let was_source = matches!(self.roles.role, DataPathRole::Source(_));
        let until = self.become_idle();
        self.labels.end();
        if let Some(until) = until {
            self.labels.outline(until);
        }
        if served {
            self.probed.uncovered();
        }
        if let Some(until) = until
            && let Some(table) = &mut self.table
            // If the log still has an earlier shutdown time, keep that time. The scan for offline
            // changes since then was interrupted and must be repeated.
            && table.known().is_none()
        {
            match table.set_known(Some(KnownCopyState::of(&self.settings, until).encode())) {
                Ok(()) if was_source => duty::after_serving(&self.settings, table),
                Ok(()) => {}
                Err(error) => tracing::warn!(
                    %error,
                    "cannot save the shutdown time: offline changes will not be detected"
                ),
            }
        }
    }

    /// Stops the current role and takes back its dirty set. Returns when the role has ended.
    fn become_idle(&mut self) -> Option<FileTime> {
        let may_be_written = match &self.roles.role {
            DataPathRole::Idle => return None,
            DataPathRole::Source(it) => it.out_of_band_writers.busy(),
            DataPathRole::Target(it) => it.out_of_band_writers.busy(),
        };
        let until = Some(KnownCopyState::now());
        self.watched_until = until.filter(|_| !may_be_written);
        let (last_writes, table) = match std::mem::take(&mut self.roles.role) {
            DataPathRole::Idle => return None,
            DataPathRole::Source(it) => (it.last_writes.clone(), it.end(&self.settings)),
            DataPathRole::Target(it) => (it.last_writes.clone(), it.end()),
        };
        self.labels.note_writes(&self.settings.rfs.directories, &last_writes);
        self.table = Some(table);
        until
    }

    fn take_table(&mut self) -> Result<DirtySet, VolumeError> {
        self.become_idle();
        if let Some(table) = self.table.take() {
            return Ok(table);
        }

        let opened = self.settings.open_dirty_set();
        let mut table = opened.map_err(|error| VolumeError::during("write-intent log", error))?;
        table.set_scope(self.settings.scope())?;
        if !self.settings.trust.holds() {
            table.rewrite()?;
        }
        Ok(table)
    }

    pub(super) fn prepared(&mut self) -> Outcome {
        match self.prepare() {
            Ok(None) => Outcome::Done,
            Ok(Some(foreign)) => Outcome::Foreign(foreign),
            Err(error) => Outcome::Failed(error.to_string()),
        }
    }

    /// Checks that the directories are usable. Returns a message if they do not hold the copy that
    /// this node has on record.
    fn prepare(&mut self) -> Result<Option<String>, VolumeError> {
        usable::check_limits()?;
        for config in &self.settings.rfs.directories {
            if mounting::is_held(&self.settings, &config.dir) {
                continue;
            }
            self.note_crash();
            // Remove any mount that a dead daemon left behind, so that requests waiting on it fail.
            mounting::close(&self.settings, &config.dir);
            readonly::uncover(&config.dir);
            usable::check(&self.settings, config)?;
        }
        let foreign = self.inspect_directories()?;
        let table = self.take_table()?;
        self.table = Some(table);
        // Do not read through a mount that is waiting to be resumed, because this thread would
        // deadlock.
        let held = |dir: &Path| mounting::is_held(&self.settings, dir);
        let is_held = self.settings.rfs.directories.iter().any(|config| held(&config.dir));
        if !is_held {
            self.probed.uncovered();
        }
        let kept = duty::at_module_start(&self.settings, is_held);
        // Sending fails only while the daemon is exiting.
        let _ = self.events.send(VolumeEvent::QuarantinedFiles(kept));
        Ok(foreign)
    }

    fn note_crash(&self) {
        if let (DataPathRole::Idle, Some(known)) =
            (&self.roles.role, self.labels.known(&self.settings.detection))
        {
            duty::after_crash(&self.settings, &known);
        }
    }

    /// Returns the configured directories, except those where the descriptor store still keeps an
    /// earlier daemon's mount.
    fn bare(&self) -> Vec<ReplicatedConfig> {
        let held = |config: &&ReplicatedConfig| mounting::is_held(&self.settings, &config.dir);
        self.settings.rfs.directories.iter().filter(|config| !held(config)).cloned().collect()
    }

    /// Returns the marks that a restore has left in the directories.
    fn restore_marks(&self) -> Result<Vec<(RestoreMark, String)>, VolumeError> {
        let mut marks = Vec::new();
        for ReplicatedConfig { dir, .. } in self.bare() {
            let mark = restoring::check_not_running(&self.settings.state_dir)
                .and_then(|()| restoring::mark_of(root_handle, &dir));
            marks.extend(mark.map_err(|error| VolumeError::at(&dir, error))?);
        }
        Ok(marks)
    }

    /// Checks the labels of the directories. Returns a message if the directories do not hold the
    /// copy that this node has on record.
    fn inspect_directories(&mut self) -> Result<Option<String>, VolumeError> {
        self.labels.settle();
        let mut foreign = Vec::from_iter(self.restore_marks()?.into_iter().map(|(_, text)| text));
        for ReplicatedConfig { dir, .. } in &self.settings.rfs.directories {
            // The backing directory can be restored even while an earlier daemon's mount covers it.
            let finding = match mounting::is_held(&self.settings, dir) {
                true => self.inspect_held(dir)?,
                false => self.labels.inspect(dir),
            };
            match finding {
                DirectoryFinding::Known | DirectoryFinding::Unlabelled => {}
                DirectoryFinding::Foreign(text) => foreign.push(text),
                DirectoryFinding::Unavailable(text) => return Err(VolumeError::Label(text)),
            }
        }
        Ok((!foreign.is_empty()).then(|| foreign.join("; ")))
    }

    fn inspect_held(&self, dir: &Path) -> Result<DirectoryFinding, VolumeError> {
        let root = mounting::beneath_held(&self.settings, dir).map(handle);
        // Release 0.3.0 let the application remove the label through the mount. If nothing has
        // changed since that daemon served the mount, the copy is still the same.
        if let Some(root) = root.as_deref().filter(|root| label::is_missing(*root))
            && mounting::is_untouched(&self.settings, dir)
        {
            housekeeping::recover(root).map_err(|error| VolumeError::at(dir, error))?;
            return Ok(DirectoryFinding::Known);
        }
        Ok(self.labels.inspect_beneath(dir, root))
    }

    /// Aborts the mounts that an earlier daemon left. They stay in place, so that an application
    /// that is not dead yet cannot reach the backing directories.
    pub(super) fn end_left_mounts_in_place(&self) {
        let Some(store) = &self.settings.descriptor_store else { return };
        for config in &self.settings.rfs.directories {
            if mounting::end_mount(store, &config.dir) {
                mounting::let_go(store, &config.dir);
            }
        }
    }

    /// Closes the mounts that an earlier daemon left. Call this if they will not be resumed. The
    /// descriptor store may still hold them, or the watchdog may have aborted them since
    /// [`prepare`](Self::prepare).
    pub(super) fn end_left_mounts(&self) {
        for config in &self.settings.rfs.directories {
            if mounting::is_ours(&self.settings, &config.dir) {
                self.note_crash();
                mounting::close(&self.settings, &config.dir);
            }
        }
    }

    /// Makes the directories writable again, if an earlier daemon died as secondary.
    pub(super) fn remove_left_covers(&self) {
        self.settings.rfs.directories.iter().for_each(|config| readonly::uncover(&config.dir));
    }

    pub(super) fn become_source(
        &mut self,
        generation: Generation,
        held: bool,
    ) -> Result<(), VolumeError> {
        self.probed.changing();
        let mut table = self.take_table()?;
        let bare = self.bare();
        let looked = bare.iter().try_for_each(|config| {
            readonly::uncover(&config.dir);
            usable::check(&self.settings, config)
        });
        let mut held_mounts = self.settings.rfs.directories.iter().filter(|it| !bare.contains(it));
        let looked = looked.and_then(|()| {
            held_mounts.try_for_each(|it| mounting::check_resumable(&self.settings, &it.dir))?;
            let mut marks = self.restore_marks()?.into_iter();
            let mixture = marks.find(|(mark, _)| *mark == RestoreMark::Unfinished);
            mixture.map_or(Ok(()), |(_, text)| Err(VolumeError::Label(text)))
        });
        let foreign = match looked.and_then(|()| self.inspect_directories()) {
            Ok(Some(text)) if !generation.is_forced() => Err(VolumeError::Label(text)),
            other => other,
        };
        let foreign = match foreign {
            Ok(foreign) => foreign.is_some(),
            Err(error) => return self.set_role(Err((table, error))),
        };
        let noted = self.note_orderly_end(&mut table);
        if let Err(error) = noted.and_then(|()| self.label_directories(&mut table, &bare, foreign))
        {
            return self.set_role(Err((table, error)));
        }
        duty::before_serving(&self.settings, &mut table);
        self.hidden = bare.iter().flat_map(|it| HiddenMount::all_inside(&it.dir)).collect();
        let made = SourceDataPath::start(
            &self.settings,
            table,
            generation,
            self.watched_until,
            &self.waker,
        );
        if let Ok(source) = &made {
            let all = self.settings.rfs.directories.iter().zip(0..=u8::MAX);
            for (config, root) in all.filter(|(config, _)| !bare.contains(config)) {
                let root = source.files.places.root(root).expect("each directory is mounted");
                self.labels.resume(&config.dir, root);
            }
        }
        self.set_role(made.map(|mut source| {
            source.state.machine.hold_barriers(held);
            DataPathRole::Source(Box::new(source))
        }))
    }

    pub(super) fn become_target(
        &mut self,
        generation: Generation,
        quarantine_as: Option<Generation>,
        full: bool,
    ) -> Result<(), VolumeError> {
        self.probed.changing();
        let mut table = self.take_table()?;
        self.end_left_mounts();
        let directories = self.settings.rfs.directories.clone();
        let looked = directories.iter().try_for_each(|config| {
            readonly::uncover(&config.dir);
            usable::check(&self.settings, config)
        });
        let known = looked.and_then(|()| self.inspect_directories()).and_then(|foreign| {
            let (settings, labels) = (&self.settings, &self.labels);
            duty::before_following(settings, labels, &mut table, generation, quarantine_as)?;
            self.label_directories(&mut table, &directories, foreign.is_some())
        });
        let known = known.and_then(|()| {
            if full { Ok(table.persist(&[DirtyRegionId::EVERYTHING])?) } else { Ok(()) }
        });
        if let Err(error) = known {
            return self.set_role(Err((table, error)));
        }
        let made = TargetDataPath::start(
            &self.settings,
            table,
            generation,
            self.watched_until,
            &self.waker,
        );
        self.set_role(made.map(|target| DataPathRole::Target(Box::new(target))))
    }

    /// Limits the search for offline changes to the time since the last role. It would otherwise
    /// find that role's own last writes, and the former primary could not rejoin.
    fn note_orderly_end(&self, table: &mut DirtySet) -> Result<(), VolumeError> {
        if let Some(until) = self.watched_until.filter(|_| table.known().is_none()) {
            table.set_known(Some(KnownCopyState::of(&self.settings, until).encode()))?;
        }
        Ok(())
    }

    /// Labels the directories before a role starts, while nothing is mounted over them. If some
    /// content may have changed without this node's knowledge, also ensures that it is compared
    /// later.
    fn label_directories(
        &mut self,
        table: &mut DirtySet,
        directories: &[ReplicatedConfig],
        foreign: bool,
    ) -> Result<(), VolumeError> {
        if foreign {
            table.persist(&[DirtyRegionId::EVERYTHING])?;
        } else if table.known().is_none()
            && let Some(known) = self.labels.known(&self.settings.detection)
        {
            // The last data path was killed, and other processes may have written since.
            table.set_known(Some(known.encode()))?;
        }
        self.labels.begin(directories, foreign);
        if foreign {
            // If a crash leaves only a part of the new labels, the marks let a restore resume.
            self.labels.settle();
        }
        for ReplicatedConfig { dir, .. } in directories.iter().filter(|_| foreign) {
            let cleared = root_handle(dir).and_then(|root| RestoreMark::clear(&*root));
            cleared.map_err(|error| VolumeError::at(dir, error))?;
        }
        restoring::forget_unfinished(&self.settings.state_dir);
        Ok(())
    }

    fn set_role(
        &mut self,
        made: Result<DataPathRole<SourceDataPath, TargetDataPath>, (DirtySet, VolumeError)>,
    ) -> Result<(), VolumeError> {
        match made {
            Ok(mut role) => {
                match &mut role {
                    DataPathRole::Source(source) => {
                        self.probed.beneath(source.files.places.roots())
                    }
                    DataPathRole::Target(target) => self.probed.beneath(target.places().roots()),
                    DataPathRole::Idle => {}
                }
                self.roles.role = role;
                Ok(())
            }
            Err((table, error)) => {
                self.table = Some(table);
                Err(error)
            }
        }
    }
}
