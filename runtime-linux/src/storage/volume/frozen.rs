//! Connects replicated directories to their frozen copy, which backup programs read.

use std::sync::Arc;

use havre_replication::files::directories::ReplicatedDirectories;
use havre_runtime::volume::frozen::{FrozenKeeper, FrozenSetup};

use super::settings::VolumeSettings;
use crate::process::waker::Waker;

pub(super) fn keeper(
    settings: &VolumeSettings,
    places: &ReplicatedDirectories,
    waker: &Arc<Waker>,
) -> FrozenKeeper {
    FrozenKeeper::new(FrozenSetup {
        notes: &settings.state_dir,
        directories: settings.rfs.directories.iter().map(|config| config.dir.clone()).collect(),
        places: places.clone(),
        top: b"",
        waker: Arc::clone(waker).into(),
    })
}
