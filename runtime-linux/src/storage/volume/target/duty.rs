//! Decides in which replicated directories the next resync must quarantine files. To quarantine a
//! file means to save it instead of overwriting or deleting it. This obligation is called the duty.
//! The duty is made durable before the target changes anything.
//!
//! | reason | directories |
//! |---|---|
//! | the control loop requests it: initial sync, forced primary, split brain | all |
//! | a verification found differences, and files may have been renamed since | all |
//! | a directory is new in the module, or one of its exclusions was removed | that directory |
//! | a directory was unmounted while it was replicated | that directory |
//! | a directory's label shows that it holds a different copy | that directory |
//! | files were edited on a primary after its stop, or on any node after a crash | that directory |

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use havre_core::{
    config::module::ReplicatedConfig,
    generation::Generation,
    replication::{intent::DirtyRegionId, quarantine::CopyReplacement, record::FileTime},
    status::QuarantinedFiles,
};
use havre_replication::files::dirty_set::DirtySet;
use havre_runtime::volume::{
    quarantine::{QuarantineDuty, QuarantineRecords},
    verification::known_results,
};
use serde::{Deserialize, Serialize};

use crate::storage::volume::{
    error::VolumeError,
    label::{CopyLabels, DirectoryFinding},
    offline_changes::{KnownCopyState, machine_start},
    quarantined::{forget_replicated_files, quarantined_folders},
    settings::VolumeSettings,
};

/// The name of the record that lists the scope: the directories and exclusions that applied when
/// this node last replicated.
const SCOPE: &str = "replicated-scope";
/// The name of the record that repeats the write-intent log's shutdown time if a source wrote it.
const SERVED: &str = "served-until";
/// The name of the record with two times: one identifies a crash, and the other follows it.
const CRASHED: &str = "crashed-before";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct DirectoryScope {
    dir: PathBuf,
    excluded_paths: Vec<PathBuf>,
    excluded_names: Vec<String>,
}

impl DirectoryScope {
    fn of(config: &ReplicatedConfig) -> Self {
        Self {
            dir: config.dir.clone(),
            excluded_paths: config.excluded_paths.clone(),
            excluded_names: config.excluded_names.clone(),
        }
    }

    /// Returns `true` if it is certain that the scope `now` replicates no more than this scope did.
    fn covers(&self, now: &Self) -> bool {
        // A pattern that starts with `!` selects names for replication instead of excluding them.
        // Adding another such pattern therefore replicates more.
        let selections = |scope: &Self| -> Vec<String> {
            scope.excluded_names.iter().filter(|name| name.starts_with('!')).cloned().collect()
        };
        let selected = selections(self);
        self.dir == now.dir
            && self.excluded_paths.iter().all(|path| now.excluded_paths.contains(path))
            && self.excluded_names.iter().all(|name| now.excluded_names.contains(name))
            && (selected.is_empty() || selections(now).iter().all(|name| selected.contains(name)))
    }
}

fn scopes(settings: &VolumeSettings) -> Vec<DirectoryScope> {
    settings.rfs.directories.iter().map(DirectoryScope::of).collect()
}

/// Saves the duty for the next resync. Call this before new labels are written, because a foreign
/// copy can be recognised only by its old label.
pub(in crate::storage::volume) fn before_following(
    settings: &VolumeSettings,
    labels: &CopyLabels,
    table: &mut DirtySet,
    generation: Generation,
    quarantine_as: Option<Generation>,
) -> Result<(), VolumeError> {
    let records = QuarantineRecords::at(&settings.state_dir);
    let saved = records.duty();
    let pending = saved.as_ref().ok().and_then(Option::as_ref);
    let name = quarantine_as.unwrap_or(generation).to_string();
    let mut duty = pending.cloned().unwrap_or(QuarantineDuty { name, ..Default::default() });
    let is_at_risk =
        quarantine_as.is_some() || !known_results(&settings.state_dir).differences().is_empty();
    // If the record is damaged, a duty existed but its directories are unknown.
    let applies_to_all = is_at_risk && !duty.covers_history || saved.is_err();
    let (now, mut is_widened) = (scopes(settings), false);
    let before = scope_before(&records, table, &now);
    for scope in &now {
        let finding = labels.inspect(&scope.dir);
        let is_covered = before.iter().any(|old| old.covers(scope));
        if applies_to_all || !is_covered || matches!(finding, DirectoryFinding::Foreign(_)) {
            let is_related = finding == DirectoryFinding::Known;
            let sides = CopyReplacement { is_related, ..Default::default() };
            duty.directories.insert(scope.dir.clone(), sides);
            is_widened = true;
        }
    }
    if is_widened {
        duty.covers_history |= applies_to_all;
        save_widened(settings, duty, pending)
            .map_err(|error| VolumeError::during("the quarantine cannot be prepared", error))?;
    }
    note_scope(settings, &records, table);
    Ok(())
}

fn save_widened(
    settings: &VolumeSettings,
    duty: QuarantineDuty,
    earlier: Option<&QuarantineDuty>,
) -> io::Result<()> {
    let records = QuarantineRecords::at(&settings.state_dir);
    // The administrator may have consented to replacing this copy. Consent to an earlier duty does
    // not cover the wider one, so withdraw it. Without an earlier duty, the consent was given in
    // advance for the initial sync, and stays valid.
    if earlier.is_some() {
        records.withdraw_consent()?;
    }
    forget_replicated_files(&settings.state_dir)?;
    records.save_duty(&QuarantineDuty { is_cleared: false, question: None, ..duty })
}

/// Call this when a source has stored its shutdown time.
pub(in crate::storage::volume) fn after_serving(settings: &VolumeSettings, table: &DirtySet) {
    if let Err(error) = QuarantineRecords::at(&settings.state_dir).write(SERVED, &table.known()) {
        tracing::warn!(%error, "cannot record that offline changes of this copy must be kept");
    }
}

/// Records that a crashed data path writes no more. Call this before its mounts are removed, which
/// have kept other processes from editing the files.
pub(in crate::storage::volume) fn after_crash(settings: &VolumeSettings, known: &KnownCopyState) {
    let records = QuarantineRecords::at(&settings.state_dir);
    if crashed_before(&records, known).is_none()
        && let Some(time) = known.surely_dead_at(
            machine_start().into_iter().chain([KnownCopyState::now()]),
            &settings.detection,
        )
        && let Err(error) = records.write(CRASHED, &[known.until(), time])
    {
        tracing::warn!(%error, "cannot record the time of a crash");
    }
}

fn crashed_before(records: &QuarantineRecords, known: &KnownCopyState) -> Option<FileTime> {
    let [crash, time]: [FileTime; 2] = records.read(CRASHED).ok()??;
    (crash == known.until()).then_some(time)
}

/// Returns the time after which offline edits must be kept, if this node may have been primary. An
/// administrator expects such edits to last, but the other node may have become primary since.
pub(super) fn edits_since(settings: &VolumeSettings, table: &DirtySet) -> Option<FileTime> {
    let known = KnownCopyState::decode(table.known()?)?;
    let records = QuarantineRecords::at(&settings.state_dir);
    let served = records.read::<Vec<u8>>(SERVED);
    let may_have_served = !served.is_ok_and(|it| it.as_deref() != table.known());
    known
        .surely_dead_at(crashed_before(&records, &known), &settings.detection)
        .or(may_have_served.then_some(known.until()))
}

/// Adds the directories with the numbers `roots` to `duty`. Returns `None` if it has them all.
pub(super) fn with_edits(
    settings: &VolumeSettings,
    mut duty: QuarantineDuty,
    roots: &BTreeSet<u8>,
) -> Option<QuarantineDuty> {
    let before = duty.directories.len();
    for root in roots {
        let dir = settings.rfs.directories[usize::from(*root)].dir.clone();
        duty.directories
            .entry(dir)
            .or_insert(CopyReplacement { is_related: true, ..Default::default() });
    }
    let is_wider = duty.directories.len() > before;
    is_wider.then_some(QuarantineDuty { is_cleared: false, question: None, ..duty })
}

/// Returns what this node replicated when it was last a source or target. The list is empty if that
/// is unknown.
fn scope_before(
    records: &QuarantineRecords,
    table: &DirtySet,
    now: &[DirectoryScope],
) -> Vec<DirectoryScope> {
    match records.read::<Vec<DirectoryScope>>(SCOPE) {
        Ok(Some(before)) if before != now => before,
        // Earlier releases do not write this record. The write-intent log shows whether the scope
        // changed, but not how.
        Ok(_) if !table.is_rescoped() => now.to_vec(),
        _ => Vec::new(),
    }
}

/// Records that a replicated directory was unmounted, which means that writes there may go
/// undetected. The next resync compares everything. It also quarantines files in that directory, as
/// if the directory were new in the module.
pub(in crate::storage::volume) fn record_unmount(
    settings: &VolumeSettings,
    bare: &Path,
    table: &mut DirtySet,
) {
    if let Err(error) = table.persist(&[DirtyRegionId::EVERYTHING]) {
        tracing::error!(%error, "cannot record that the copies may differ");
    }
    record_unreplicated(settings, bare, table);
}

/// Records that a directory holds changes that exist only on this node. If the node becomes
/// secondary next, its resync quarantines the files that it replaces there.
pub(in crate::storage::volume) fn record_unreplicated(
    settings: &VolumeSettings,
    dir: &Path,
    table: &DirtySet,
) {
    let records = QuarantineRecords::at(&settings.state_dir);
    let mut replicated = scope_before(&records, table, &scopes(settings));
    replicated.retain(|scope| scope.dir != dir);
    if let Err(error) = records.write(SCOPE, &replicated) {
        tracing::error!(%error, "cannot record that the next resync must quarantine files");
    }
}

/// Ends any duty, because this node's copy is the authoritative one from now on.
pub(in crate::storage::volume) fn before_serving(settings: &VolumeSettings, table: &mut DirtySet) {
    end(settings);
    note_scope(settings, &QuarantineRecords::at(&settings.state_dir), table);
}

/// Ends the duty. If that fails, the next resync quarantines needlessly, which does no harm.
pub(super) fn end(settings: &VolumeSettings) {
    let ended = QuarantineRecords::at(&settings.state_dir).end_duty();
    if let Err(error) = ended.and(forget_replicated_files(&settings.state_dir)) {
        tracing::warn!(%error, "the records of a finished quarantine cannot be removed");
    }
}

/// Saves what this node replicates now. A failure is only logged, because it must not prevent a
/// takeover. After a failure, the next resync quarantines needlessly.
fn note_scope(settings: &VolumeSettings, records: &QuarantineRecords, table: &mut DirtySet) {
    let now = scopes(settings);
    let is_noted = records.read::<Vec<DirectoryScope>>(SCOPE).ok().flatten().as_ref() == Some(&now);
    let noted = if is_noted { Ok(()) } else { records.write(SCOPE, &now) };
    if let Err(error) = noted.and_then(|()| table.forget_rescoping().map_err(io::Error::other)) {
        tracing::warn!(%error, "the list of replicated directories cannot be saved");
    }
}

/// Returns the quarantine folders that the administrator has not acknowledged yet. Call this when
/// the module starts. If `is_held` is set, an earlier daemon's mount is waiting to be resumed, so
/// the directories cannot be read now.
pub(in crate::storage::volume) fn at_module_start(
    settings: &VolumeSettings,
    is_held: bool,
) -> Vec<QuarantinedFiles> {
    let records = QuarantineRecords::at(&settings.state_dir);
    // Drop any unanswered question to the administrator, because either copy may have changed while
    // the module was stopped. The next resync compares the sizes of the copies again.
    if let Ok(Some(duty)) = records.duty()
        && !duty.is_cleared
        && duty.question.is_some()
        && let Err(error) = records.save_duty(&QuarantineDuty { question: None, ..duty })
    {
        tracing::warn!(%error, "cannot reset the pending confirmation of the resync");
    }
    if is_held {
        records.unacknowledged()
    } else {
        records.note_folders(quarantined_folders(settings))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(paths: &[&str], names: &[&str]) -> DirectoryScope {
        DirectoryScope {
            dir: "/data".into(),
            excluded_paths: paths.iter().map(PathBuf::from).collect(),
            excluded_names: names.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    #[test]
    fn only_a_change_that_replicates_more_needs_a_quarantine() {
        let before = scope(&["cache"], &["tmp$"]);
        assert!(before.covers(&before));
        assert!(before.covers(&scope(&["log", "cache"], &["tmp$", "!db$"])));
        assert!(!before.covers(&scope(&[], &["tmp$"])));
        assert!(!before.covers(&scope(&["cache"], &[])));
        assert!(!before.covers(&DirectoryScope { dir: "/other".into(), ..before.clone() }));
        assert!(!scope(&[], &["!db$"]).covers(&scope(&[], &["!db$", "!log$"])));
        assert!(!scope(&[], &["!db$"]).covers(&scope(&[], &[])));
    }
}
