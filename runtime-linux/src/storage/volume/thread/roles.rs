//! Checks the replicated directories, and begins and ends the roles of the data path on them.

use havre_core::{
    config::module::ReplicatedConfig,
    effect::{Outcome, VolumeEvent},
    generation::{Generation, Origin},
    replication::intent::DirtyRegionId,
};
use havre_replication::files::dirty_set::DirtySet;

use super::{DataPathRole, VolumeThread};
use crate::storage::volume::{
    error::VolumeError,
    label::DirectoryFinding,
    mounting,
    offline_changes::KnownCopyState,
    readonly,
    source::SourceDataPath,
    target::{TargetDataPath, duty},
    usable,
};

impl VolumeThread {
    /// Ends the role, after which others may change the directories.
    pub(super) fn leave(&mut self) {
        let served = !matches!(self.roles.role, DataPathRole::Idle);
        let until = served.then(KnownCopyState::now);
        self.become_idle();
        self.labels.end();
        if served {
            self.probed.uncovered();
        }
        if let Some(until) = until
            && let Some(table) = &mut self.table
            // One that is there is older: its search was broken off, and is still needed.
            && table.known().is_none()
            && let known = KnownCopyState::of(&self.settings, until).encode()
            && let Err(error) = table.set_known(Some(known))
        {
            tracing::warn!(%error, "later changes by others will not be noticed");
        }
    }

    /// Ends the role and takes its marks.
    fn become_idle(&mut self) {
        match std::mem::take(&mut self.roles.role) {
            DataPathRole::Idle => {}
            DataPathRole::Source(source) => self.table = Some(source.end(&self.settings)),
            DataPathRole::Target(target) => self.table = Some(target.end()),
        }
    }

    fn take_table(&mut self) -> Result<DirtySet, VolumeError> {
        self.become_idle();
        if let Some(table) = self.table.take() {
            return Ok(table);
        }

        let opened = self.settings.open_dirty_set();
        let mut table = opened.map_err(|error| VolumeError::during("intent log", error))?;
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

    /// `Some`: the directories can be used and hold another copy than the record tells of.
    fn prepare(&mut self) -> Result<Option<String>, VolumeError> {
        usable::check_limits()?;
        for config in &self.settings.rfs.directories {
            if mounting::is_held(&self.settings, &config.dir) {
                continue;
            }
            // Left by a daemon that died without a holder: whoever waits there is told so.
            mounting::close(&self.settings, &config.dir);
            readonly::uncover(&config.dir);
            usable::check(&self.settings, config)?;
        }
        let foreign = self.look()?;
        let table = self.take_table()?;
        self.table = Some(table);
        // A mount that waits to be served again would make this thread wait for itself.
        let held = |dir: &std::path::Path| mounting::is_held(&self.settings, dir);
        let is_held = self.settings.rfs.directories.iter().any(|config| held(&config.dir));
        if !is_held {
            self.probed.uncovered();
        }
        let kept = duty::at_module_start(&self.settings, is_held);
        // Nobody listens only while the daemon ends.
        let _ = self.event.send(VolumeEvent::QuarantinedFiles(kept));
        Ok(foreign)
    }

    /// The directories over which no mount of an earlier daemon lies.
    fn bare(&self) -> Vec<ReplicatedConfig> {
        let held = |config: &&ReplicatedConfig| mounting::is_held(&self.settings, &config.dir);
        self.settings.rfs.directories.iter().filter(|config| !held(config)).cloned().collect()
    }

    /// Which copy lies in the directories; `Some`: not the one that the record tells of.
    fn look(&mut self) -> Result<Option<String>, VolumeError> {
        self.labels.settle();
        let mut foreign = Vec::new();
        for config in self.bare() {
            match self.labels.look(&config.dir) {
                DirectoryFinding::Known | DirectoryFinding::Unlabelled => {}
                DirectoryFinding::Foreign(text) => foreign.push(text),
                DirectoryFinding::Unavailable(text) => return Err(VolumeError::Label(text)),
            }
        }
        Ok((!foreign.is_empty()).then(|| foreign.join("; ")))
    }

    /// Mounts of an earlier daemon, which this one will not serve: kept by a holder, or dead
    /// because the guard has ended them since [`prepare`](Self::prepare) left them alone.
    pub(super) fn end_left_mounts(&self) {
        for config in &self.settings.rfs.directories {
            if mounting::is_ours(&self.settings, &config.dir) {
                mounting::close(&self.settings, &config.dir);
            }
        }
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
        let foreign = match looked.and_then(|()| self.look()) {
            Ok(Some(text)) if generation.origin != Origin::Forced => Err(VolumeError::Label(text)),
            other => other,
        };
        let foreign = match foreign {
            Ok(foreign) => foreign.is_some(),
            Err(error) => return self.set_role(Err((table, error))),
        };
        if let Err(error) = self.know_copy(&mut table, &bare, foreign) {
            return self.set_role(Err((table, error)));
        }
        duty::before_serving(&self.settings, &mut table);
        let made = SourceDataPath::start(&self.settings, table, generation, &self.waker);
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
        let known = looked.and_then(|()| self.look()).and_then(|foreign| {
            let (settings, labels) = (&self.settings, &self.labels);
            duty::before_following(settings, labels, &mut table, generation, quarantine_as)?;
            self.know_copy(&mut table, &directories, foreign.is_some())
        });
        let known = known.and_then(|()| {
            if full { Ok(table.persist(&[DirtyRegionId::EVERYTHING])?) } else { Ok(()) }
        });
        if let Err(error) = known {
            return self.set_role(Err((table, error)));
        }
        let made = TargetDataPath::start(&self.settings, table, generation, &self.waker);
        self.set_role(made.map(|target| DataPathRole::Target(Box::new(target))))
    }

    /// Labels directories before a role begins on them, while nothing is mounted over them. What
    /// this node cannot know of them is compared later.
    fn know_copy(
        &mut self,
        table: &mut DirtySet,
        directories: &[ReplicatedConfig],
        foreign: bool,
    ) -> Result<(), VolumeError> {
        if foreign {
            table.persist(&[DirtyRegionId::EVERYTHING])?;
        } else if table.known().is_none()
            && directories.len() == self.settings.rfs.directories.len()
            && let Some(known) = self.labels.known(&self.settings)
        {
            // Others may have written since.
            table.set_known(Some(known.encode()))?;
        }
        self.labels.begin(directories, foreign);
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
