//! Sets up verification for replicated directories. A verification compares the two nodes' copies.

use std::{path::PathBuf, sync::Arc};

use havre_core::effect::VolumeEvent;
use havre_replication::{
    files::{directories::ReplicatedDirectories, dirty_set::DirtySet},
    verify::{reader::DirectoryReader, repair},
};
use havre_runtime::volume::verification::{RequestedRepair, VerificationSetup};

use super::settings::VolumeSettings;
use crate::process::waker::Waker;

fn roots(settings: &VolumeSettings) -> Vec<PathBuf> {
    settings.rfs.directories.iter().map(|config| config.dir.clone()).collect()
}

pub(super) fn setup(
    settings: &VolumeSettings,
    places: &ReplicatedDirectories,
    waker: &Arc<Waker>,
) -> VerificationSetup {
    VerificationSetup {
        folder: settings.state_dir.clone(),
        roots: roots(settings),
        period: settings.rfs.verify_period,
        reader: Arc::new(DirectoryReader::new(places.clone())),
        waker: Arc::clone(waker).into(),
    }
}

/// Quarantines the files that an administrator has asked to repair, and marks them as dirty.
/// Returns `None` if no repair was requested. Otherwise returns a warning for each file that cannot
/// be repaired.
pub(super) fn prepare_repair(
    settings: &VolumeSettings,
    places: &mut ReplicatedDirectories,
    table: &mut DirtySet,
) -> Option<Vec<VolumeEvent>> {
    let RequestedRepair { differences, folder } = RequestedRepair::take(&settings.state_dir)?;
    let warning = |(difference, why)| RequestedRepair::failure(&roots(settings), difference, why);
    Some(match repair::prepare_repair(places, table, &differences, &folder) {
        Ok(failed) => failed.into_iter().map(warning).collect(),
        Err(error) => vec![VolumeEvent::Warning(format!("nothing was repaired: {error}"))],
    })
}
