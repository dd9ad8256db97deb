//! Replicated directories on Windows: NTFS on the virtual disks of a block volume. The daemon
//! serves the disks over iSCSI, and Windows' own initiator attaches them.
//!
//! ```text
//! volume (daemon's requests) ------.
//!                                  attachment (sequences) - place (folders) - host - native
//! adoption (one command) - copy ---'
//! ```
//! Everything that needs an initiator or a real disk is behind [`host::DiskHost`], so that the
//! sequences can be tested against a model. See docs/user/windows/disks.md.

pub(crate) mod adoption;
pub(crate) mod attachment;
mod copy;
pub(crate) mod host;
pub(crate) mod native;
pub(crate) mod place;
mod security;
#[cfg(test)]
mod tests;
mod volume;
mod worker;

use std::{path::Path, sync::Arc};

use anyhow::{Context as _, Result};
use havre_runtime::{
    node::daemon::DaemonContext,
    packages::{ConfiguredDisk, InstalledModule},
    terminal::say,
    volume::{
        block::{BlockSettings, DiskAccess},
        link::PeerLinks,
        path::DataPathOpener,
    },
};

pub(crate) use self::volume::WindowsVolume;
use self::{
    adoption::DiskAdoption,
    attachment::{DiskAttachment, DismountKind},
    native::NativeDisks,
    place::DiskPlace,
};
use crate::storage::image;

pub(crate) fn opener(context: &DaemonContext) -> DataPathOpener<WindowsVolume> {
    let (state_dir, inbox) = (context.state_dir.clone(), context.inbox.clone());
    let (links, log) = (PeerLinks::new(context), context.reporter.handle());
    let open = move |module: &InstalledModule| -> Result<Option<WindowsVolume>> {
        if module.config.rfs.is_none() {
            return Ok(None);
        }
        let settings = BlockSettings::of(&state_dir, module, links.of(module)?, image::SYSTEM);
        let (inbox, id) = (inbox.clone(), module.id);
        let report = move |event| inbox.volume_event(id, event);
        let (log, name) = (log.clone(), module.name.clone());
        let alarm = Box::new(move |danger| log.report_danger(&name, danger));
        settings
            .map(|it| WindowsVolume::start(it, Arc::new(NativeDisks), report, alarm))
            .transpose()
    };
    Box::new(open)
}

/// Detaches the disks of a dead daemon by force. Blocks until the initiator has no more pending
/// requests.
pub(crate) fn fence(state_dir: &Path, module: &InstalledModule) {
    let notes = BlockSettings::notes_of(state_dir, &module.name);
    let places = module.config.rfs.as_ref().map(DiskPlace::all).unwrap_or_default();
    if !places.is_empty()
        && let Ok(Some(access)) = DiskAccess::read(&notes)
    {
        let disks = DiskAttachment::new(Arc::new(NativeDisks), access.target, &notes, places);
        if let Err(error) = disks.detach(DismountKind::Forced) {
            tracing::warn!(
                module = module.name,
                error = format!("{error:#}"),
                "cannot detach the disks"
            );
        }
    }
}

/// Implements `havre volume adopt`.
pub fn adopt(disks: &[(ConfiguredDisk, Option<u64>)]) -> Result<()> {
    let Some((ConfiguredDisk { module, .. }, _)) = disks.first() else { return Ok(()) };
    let places = module.config.rfs.as_ref().map(DiskPlace::all).unwrap_or_default();
    // Ignore output errors, so that the copy continues even if the output is closed.
    let report = &|line| drop(say(line));
    let mut adoptions = Vec::new();
    for (disk, size) in disks {
        let place = places.get(usize::from(disk.number));
        let place = place.context("the disk does not belong to a replicated directory")?;
        adoptions.push((DiskAdoption { host: Arc::new(NativeDisks), place, report }, *size));
    }
    adoption::run_all(&adoptions)?;
    let name = &module.name;
    report(format!("The files show while this node is primary. Next: havre prim -m {name}"));
    Ok(())
}
