//! `havre volume` creates, enlarges and lists the virtual disks of this node, and runs the tools
//! that maintain its data disks. It needs no daemon.

use std::{
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use havre_core::config::module::ReplicatedKind;
use havre_runtime::{
    network::cluster::ClusterMembership,
    packages::{ConfiguredDisk, ModuleFolders},
    system::store::StateLock,
    terminal::{bytes, print},
    volume::block::{BlockSettings, DiskAccess, DiskImage, HEADER_BYTES, ImageOpener, size},
};

use super::{Commands, ModuleArg};

#[derive(Debug, Subcommand)]
pub(super) enum VolumeCommand {
    /// Move the files of a replicated directory onto a new virtual disk (Windows).
    #[command(
        after_help = "Run this once, on the node that has the correct data, while the application \
            is stopped. Without a directory, the command moves all directories of the module, and \
            changes none of them before all are copied.\n\
            Example: havre volume adopt D:\\data --size 200G"
    )]
    Adopt {
        #[command(flatten)]
        disk: DiskArgs,
        /// The size of the disk, such as 512M, 200G or 2T. The default is the size of the drive
        /// that holds the directory. Give the option once for all directories, or once for each in
        /// the order of the configuration.
        #[arg(long, value_parser = size::parse)]
        size: Vec<u64>,
    },
    /// Create an empty disk for a module with `<rfs type="block">`.
    #[command(after_help = "Run this once, on the node that will be the first primary. The other \
        node gets a copy.\nExample: havre volume create -m guest --size 40G")]
    Create(SizedDiskArgs),
    /// Enlarge a disk while its module is stopped.
    #[command(after_help = "Run this on both nodes, so that either node can be the \
        primary.\nExample: havre volume grow -m guest --size 80G")]
    Grow(SizedDiskArgs),
    /// List the virtual disks of this node.
    #[command(after_help = "Example: havre volume list")]
    List(DiskArgs),
    /// Run a tool, such as xfs_growfs, on the file systems beneath the replicated directories
    /// (Linux).
    #[command(
        after_help = "The module keeps running. Only the tool sees the real file systems at \
        the usual paths, so it must not change files there. The exit code is the tool's.\n\
        Example: havre volume maintain -m shop -- xfs_growfs /srv/shop"
    )]
    Maintain {
        #[command(flatten)]
        module: ModuleArg,
        /// The tool and its arguments.
        #[arg(last = true, required = true, value_name = "PROGRAM")]
        words: Vec<OsString>,
    },
    /// Print a disk's iSCSI URL. Its secret changes whenever the primary changes.
    #[command(after_help = "Example: qemu-img info \"$(havre volume url -m guest)\"")]
    Url(DiskArgs),
}

#[derive(Debug, Args)]
pub(super) struct DiskArgs {
    /// The `dir` attribute of a `<replicated>` element. It may be omitted if there is only one
    /// disk.
    dir: Option<PathBuf>,
    #[command(flatten)]
    module: ModuleArg,
}

#[derive(Debug, Args)]
pub(super) struct SizedDiskArgs {
    #[command(flatten)]
    disk: DiskArgs,
    /// The size of the disk, such as 512M, 200G or 2T. The image occupies space only for the data
    /// that is written.
    #[arg(long, value_parser = size::parse)]
    size: u64,
}

pub(super) fn run<C: Commands>(
    commands: &C,
    state_dir: &Path,
    command: &VolumeCommand,
) -> Result<ExitCode> {
    match command {
        VolumeCommand::Adopt { disk, size } => adopt(commands, disk.all(state_dir)?, size)?,
        VolumeCommand::Create(args) => create(&args.disk.one(state_dir)?, C::IMAGES, args.size)?,
        VolumeCommand::Grow(args) => grow(&args.disk.one(state_dir)?, C::IMAGES, args.size)?,
        VolumeCommand::List(args) => {
            args.all(state_dir)?.iter().try_for_each(|disk| show(disk, state_dir))?;
        }
        VolumeCommand::Maintain { module, words } => {
            return commands.maintain(&replicated_directories(state_dir, module)?, words);
        }
        VolumeCommand::Url(args) => {
            let disk = args.one(state_dir)?;
            let access = access(&disk, state_dir)?;
            let access = access.context("only the primary serves the disk: see `havre state`")?;
            print(&format!("{}\n", access.url(disk.number)))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the directories of the named module, or of all modules.
fn replicated_directories(state_dir: &Path, wanted: &ModuleArg) -> Result<Vec<PathBuf>> {
    let modules =
        ModuleFolders::of(state_dir).active(ClusterMembership::load(state_dir)?.config())?;
    let modules = modules
        .into_values()
        .filter(|it| wanted.module.as_ref().is_none_or(|name| *name == it.name));
    let all = modules.filter_map(|it| it.config.rfs).flat_map(|rfs| rfs.directories);
    let directories = Vec::from_iter(all.map(|config| config.dir));
    ensure!(
        !directories.is_empty(),
        "no such module replicates data here: see `havre module list`"
    );
    Ok(directories)
}

impl DiskArgs {
    fn all(&self, state_dir: &Path) -> Result<Vec<ConfiguredDisk>> {
        let membership = ClusterMembership::load(state_dir)?;
        let modules = ModuleFolders::of(state_dir).active(membership.config())?;
        let mut disks: Vec<_> = modules.values().flat_map(ConfiguredDisk::all_of).collect();
        let element = if cfg!(windows) { "<replicated>" } else { "<rfs type=\"block\">" };
        ensure!(
            !disks.is_empty(),
            "no module with {element} is configured here: see `havre module config`"
        );
        let known = listed(&disks);
        disks.retain(|disk| {
            self.module.module.as_ref().is_none_or(|name| *name == disk.module.name)
                && self.dir.as_ref().is_none_or(|dir| plain(dir) == plain(&disk.dir))
        });
        ensure!(!disks.is_empty(), "no such disk; the configured disks are: {known}");
        Ok(disks)
    }

    fn one(&self, state_dir: &Path) -> Result<ConfiguredDisk> {
        match <[_; 1]>::try_from(self.all(state_dir)?) {
            Ok([only]) => Ok(only),
            Err(several) => bail!(
                "several disks match; name the directory of one of them: {}",
                listed(&several)
            ),
        }
    }
}

fn listed(disks: &[ConfiguredDisk]) -> String {
    let one = |disk: &ConfiguredDisk| format!("{} ({})", disk.dir.display(), disk.module.name);
    disks.iter().map(one).collect::<Vec<_>>().join(", ")
}

/// Normalises a path, so that different spellings of it compare as equal.
fn plain(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_default();
    if cfg!(windows) { path.to_string_lossy().to_lowercase().into() } else { path }
}

/// Opens a disk's image. Returns `None` if there is no disk yet.
fn open_image(disk: &ConfiguredDisk, open: ImageOpener) -> Result<Option<DiskImage>> {
    let (place, name) = (disk.image.display(), &disk.module.name);
    match DiskImage::open(open, &disk.image) {
        Ok(image) => Ok(Some(image).filter(|image| image.size() > 0)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            bail!("{place} is in use; stop the module first: havre -H \"*\" stop -m {name}")
        }
        Err(error) => bail!("{place}: {error}"),
    }
}

/// Removes the image file if it is empty, as it is on a secondary that was never synchronised.
/// Fails if the image holds a disk.
fn remove_empty_image(disk: &ConfiguredDisk, open: ImageOpener) -> Result<()> {
    let place = disk.image.display();
    if let Some(image) = open_image(disk, open)? {
        bail!("{place} already holds a disk of {}: move that file away first", bytes(image.size()));
    }
    if disk.image.exists() {
        fs::remove_file(&disk.image).with_context(|| place.to_string())?;
    }
    Ok(())
}

/// Adopts those of `disks` that an earlier attempt has not adopted. `disks` is not empty.
fn adopt<C: Commands>(commands: &C, disks: Vec<ConfiguredDisk>, sizes: &[u64]) -> Result<()> {
    let (first, all) = (&disks[0], listed(&disks));
    ensure!(
        disks.iter().all(|disk| disk.module.name == first.module.name),
        "several disks match; name a module with -m, or one of the directories: {all}"
    );
    ensure!(
        first.kind != ReplicatedKind::Block,
        "a block volume has no files to adopt: use `create`"
    );
    ensure!(
        sizes.len() <= 1 || sizes.len() == disks.len(),
        "give --size once, or once for each of: {all}"
    );
    let mut sizes = sizes.iter().copied().cycle();
    let mut wanted: Vec<_> = disks.into_iter().map(|disk| (disk, sizes.next())).collect();
    // If nothing is left to do, keep the disks, so that the error below says why.
    if !wanted.iter().all(|(disk, _)| disk.is_adopted()) {
        wanted.retain(|(disk, _)| !disk.is_adopted());
    }
    wanted.iter().try_for_each(|(disk, _)| remove_empty_image(disk, C::IMAGES))?;
    commands.adopt(&wanted)
}

fn create(disk: &ConfiguredDisk, open: ImageOpener, size: u64) -> Result<()> {
    let (place, name) = (disk.image.display(), &disk.module.name);
    ensure!(disk.kind == ReplicatedKind::Block, "a directory needs a formatted disk: use `adopt`");
    remove_empty_image(disk, open)?;
    DiskImage::create(open, &disk.image, size).with_context(|| place.to_string())?;
    print(&format!("{place}: an empty disk of {}. Next: havre prim -m {name}\n", bytes(size)))
}

fn grow(disk: &ConfiguredDisk, open: ImageOpener, size: u64) -> Result<()> {
    let place = disk.image.display();
    let image =
        open_image(disk, open)?.ok_or_else(|| anyhow!("there is no disk in {place} yet"))?;
    ensure!(
        size >= image.size(),
        "the disk in {place} already has a size of {}, and a disk cannot shrink",
        bytes(image.size())
    );
    image.enlarge(size).with_context(|| place.to_string())?;
    print(&format!("{place}: the size is now {}. Do the same on the other node.\n", bytes(size)))
}

fn access(disk: &ConfiguredDisk, state_dir: &Path) -> Result<Option<DiskAccess>> {
    let access = DiskAccess::read(&BlockSettings::notes_of(state_dir, &disk.module.name))?;
    Ok(access.filter(|_| StateLock::is_taken(state_dir)))
}

fn show(disk: &ConfiguredDisk, state_dir: &Path) -> Result<()> {
    let size = match fs::metadata(&disk.image) {
        Ok(file) if file.len() > HEADER_BYTES => bytes(file.len() - HEADER_BYTES),
        Err(error) if error.kind() != io::ErrorKind::NotFound => error.to_string(),
        _ => "no disk yet".to_owned(),
    };
    let served = access(disk, state_dir)?.map_or("not served here".to_owned(), |access| {
        format!("LUN {} of {} at {}", disk.number, access.target, access.portal)
    });
    print(&format!("{}: {}, {size}, {served}\n", disk.module.name, disk.image.display()))
}
