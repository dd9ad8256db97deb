//! `havre volume` creates, enlarges and lists the virtual disks of this node. It needs no daemon.

use std::{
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
    volume::block::{
        BlockSettings, DISK_BYTES_MAX, DiskAccess, DiskImage, HEADER_BYTES, ImageOpener,
        image_paths,
    },
};

use super::{Commands, ModuleArg};

#[derive(Debug, Subcommand)]
pub(super) enum VolumeCommand {
    /// Move the files of a replicated directory onto a new virtual disk (Windows).
    #[command(
        after_help = "Run this once, on the node that has the correct data, while the application \
            is stopped.\nExample: havre volume adopt D:\\data --size 200G"
    )]
    Adopt {
        #[command(flatten)]
        disk: DiskArgs,
        /// The size of the disk, such as 512M, 200G or 2T. The default is the size of the drive
        /// that holds the directory.
        #[arg(long, value_parser = size)]
        size: Option<u64>,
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
    #[arg(long, value_parser = size)]
    size: u64,
}

pub(super) fn run<C: Commands>(
    commands: &C,
    state_dir: &Path,
    command: &VolumeCommand,
) -> Result<ExitCode> {
    match command {
        VolumeCommand::Adopt { disk, size } => {
            let disk = disk.one(state_dir)?;
            ensure!(
                disk.kind != ReplicatedKind::Block,
                "a block volume has no files to adopt: use `create`"
            );
            remove_empty_image(&disk, C::IMAGES)?;
            commands.adopt(state_dir, &disk, *size)?;
        }
        VolumeCommand::Create(args) => create(&args.disk.one(state_dir)?, C::IMAGES, args.size)?,
        VolumeCommand::Grow(args) => grow(&args.disk.one(state_dir)?, C::IMAGES, args.size)?,
        VolumeCommand::List(args) => {
            args.all(state_dir)?.iter().try_for_each(|disk| show(disk, state_dir))?;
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

impl DiskArgs {
    fn all(&self, state_dir: &Path) -> Result<Vec<ConfiguredDisk>> {
        let membership = ClusterMembership::load(state_dir)?;
        let mut disks = Vec::new();
        for module in ModuleFolders::of(state_dir).active(membership.config())?.into_values() {
            let Some(rfs) = &module.config.rfs else { continue };
            let images = image_paths(&module.config).into_iter().zip(0..=u8::MAX);
            for (replicated, (image, number)) in rfs.directories.iter().zip(images) {
                let (module, dir) = (module.clone(), replicated.dir.clone());
                disks.push(ConfiguredDisk { module, kind: rfs.disk.kind, number, dir, image });
            }
        }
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

fn size(text: &str) -> Result<u64> {
    let text = text.trim().to_ascii_uppercase();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(0));
    let unit: Option<u64> = match unit.trim() {
        "M" | "MB" | "MIB" => Some(1 << 20),
        "G" | "GB" | "GIB" => Some(1 << 30),
        "T" | "TB" | "TIB" => Some(1 << 40),
        _ => None,
    };
    let size = unit.and_then(|unit| unit.checked_mul(number.parse().ok()?));
    let wrong =
        || format!("write a whole number with its unit, from 1M to {}T", DISK_BYTES_MAX >> 40);
    size.filter(|size| (1..=DISK_BYTES_MAX).contains(size)).with_context(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_a_unit_and_limits() {
        for (text, bytes) in [("1M", 1 << 20), ("40 gb", 40 << 30), ("16TiB", DISK_BYTES_MAX)] {
            assert_eq!(size(text).ok(), Some(bytes));
        }
        for text in ["", "40", "0G", "1.5G", "-1G", "17T", "G", "99999999999999999T", "4é"] {
            assert!(size(text).is_err(), "{text}");
        }
    }
}
