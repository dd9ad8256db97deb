//! Makes it safe to remove a module while the daemon is not running, by checking that the last
//! daemon stopped the module.
//!
//! After a crash of the daemon, the application may still run and its directories may still be
//! mounted. Only a daemon that knows the module can clean that up.

use std::path::Path;

use anyhow::{Result, ensure};
use havre_core::effect::ApplicationCondition;
use havre_runtime::{
    packages::InstalledModule,
    system::{host::START_DAEMON, store::ModuleRecords},
};

/// Fails if the last daemon exited without stopping the module.
pub(super) fn ensure_stopped(state_dir: &Path, module: &InstalledModule) -> Result<()> {
    let (saved, _) = ModuleRecords::open(state_dir)?.load()?;
    let record = saved.modules.get(&module.id).filter(|record| record.started);
    let was_running = record.is_some_and(|it| it.application != ApplicationCondition::Changing);
    // This read fails on Windows. That is harmless, because Windows has no mounts over replicated
    // directories.
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let mut directories = module.config.rfs.iter().flat_map(|rfs| &rfs.directories);
    let is_mounted = directories.any(|directory| is_covered(&mounts, &directory.dir));
    let name = &module.name;
    ensure!(
        !was_running && !is_mounted,
        "the daemon exited without stopping {name}, so the application may still run and its \
         directories may still be mounted: start the daemon with `{START_DAEMON}`, run \
         `havre stop -m {name}`, and repeat this command"
    );
    Ok(())
}

/// Returns whether a primary's FUSE mount or a secondary's read-only mount covers the directory.
/// This reads the mount table, because a call on a FUSE mount without a daemon may block.
fn is_covered(mountinfo: &str, directory: &Path) -> bool {
    let directory = directory.to_string_lossy().replace('\\', "\\134").replace(' ', "\\040");
    mountinfo.lines().any(|line| {
        let fields: Vec<&str> = line.split(' ').collect();
        let [_, _, _, _, point, options, ..] = fields[..] else { return false };
        point == directory.trim_end_matches('/')
            && (options.starts_with("ro") || line.contains(" - fuse"))
    })
}
