//! Connects a block volume to its frozen copy, and to the marks that a restore leaves beside its
//! images.

use std::{io, path::Path, sync::Arc};

use havre_core::{effect::VolumeEvent, time::Instant};
use havre_replication::{
    blocks::JobQueue,
    files::{directories::ReplicatedDirectories, exclusions::ExcludedEntries},
    frozen::restore::RestoreMark,
};

use super::{BlockSettings, IMAGE_NAME, waker::LoopWaker};
use crate::volume::frozen::{FrozenKeeper, FrozenSetup, restoring};

/// Returns `None` if the system makes no frozen copies.
pub(super) fn keeper(settings: &BlockSettings, waker: &Arc<LoopWaker>) -> Option<FrozenKeeper> {
    let open = settings.system.open_folder?;
    let directories = Vec::from_iter(folders(settings).map(Path::to_owned));
    let roots = directories.iter().map(|it| Some((open(it).ok()?, ExcludedEntries::default())));
    Some(FrozenKeeper::new(FrozenSetup {
        notes: &settings.notes,
        places: ReplicatedDirectories::new(roots.collect::<Option<Vec<_>>>()?),
        directories,
        top: IMAGE_NAME.as_bytes(),
        waker: Arc::clone(waker).into(),
    }))
}

/// Continues the refresh. Returns whether anything has happened, and a warning for the log.
pub(super) fn turn(
    keeper: &mut Option<FrozenKeeper>,
    jobs: &mut JobQueue,
    now: Instant,
    is_consistent: bool,
) -> (bool, Option<VolumeEvent>) {
    let Some(keeper) = keeper.as_mut().filter(|it| it.has_work(&jobs.refresh, now)) else {
        return (false, None);
    };
    let was_held = jobs.refresh.holds();
    let is_active = keeper.collect(&mut jobs.refresh, now);
    let live = jobs.live_data(is_consistent);
    keeper.turn(&mut jobs.refresh, now, live);
    (is_active || was_held != jobs.refresh.holds(), keeper.event.take())
}

pub(super) fn restore_mark(
    settings: &BlockSettings,
    image: &Path,
) -> io::Result<Option<(RestoreMark, String)>> {
    restoring::check_not_running(&settings.notes)?;
    let place = settings.system.open_folder.zip(image.parent());
    place.map_or(Ok(None), |(open, folder)| restoring::mark_of(open, folder))
}

/// Call this when the images have been relabelled.
pub(super) fn clear_restore_marks(settings: &BlockSettings) -> io::Result<()> {
    let Some(open) = settings.system.open_folder else { return Ok(()) };
    folders(settings).try_for_each(|folder| RestoreMark::clear(&*open(folder)?))?;
    restoring::forget_unfinished(&settings.notes);
    Ok(())
}

fn folders(settings: &BlockSettings) -> impl Iterator<Item = &Path> {
    settings.images.iter().filter_map(|image| image.parent())
}
