//! Finds processes that have hidden write access to a replicated directory. The access is hidden
//! because the paths of their open files do not point into the directory.
//!
//! Such a process uses either a hard link outside the directory, or a mount that is missing from
//! the process's mount table. A mount is missing if it was unmounted lazily, or if the process has
//! left the mount's namespace. The kernel's file handles identify the files behind those links and
//! mounts. If a file system has no handles, inode numbers identify them ([`by_inode`]).

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs, io,
    os::{
        fd::OwnedFd,
        unix::{ffi::OsStringExt as _, fs::PermissionsExt as _},
    },
    path::{Path, PathBuf},
};

use havre_replication::files::directories::ReplicatedDirectories;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, StatVfsMountFlags, StatxFlags};

use super::{
    fs::descriptor,
    handles::{KernelHandle, path_of},
    users::{ForeignProcess, shared_mappings},
    watch::LinkWatch,
    ways::{FileSystemPlace, mount_of, mounts},
    written_files::FileAt,
};

mod by_inode;

/// The hidden write access of one process.
#[derive(Debug, Clone)]
pub(super) struct HiddenAccess {
    user: ForeignProcess,
    /// The other files that it can write to on the same file systems. They may be hard links.
    other_files: Vec<KernelHandle>,
}

impl HiddenAccess {
    /// Returns the process if it can write to a replicated directory.
    pub(super) fn user(
        mut self,
        places: &ReplicatedDirectories,
        outside: Option<&mut LinkWatch>,
    ) -> Option<ForeignProcess> {
        if let Some(outside) = outside {
            let files = self.other_files.into_iter();
            for place in files.filter_map(|it| outside.place_of(places, it).ok()?) {
                add_file(
                    &mut self.user,
                    (place.root.into(), OsString::from_vec(place.path).into()),
                );
            }
        }
        self.user.named()
    }
}

fn add_file(user: &mut ForeignProcess, file: FileAt) {
    user.directories.insert(file.0);
    user.can_write_unreported = true;
    user.files.insert(file);
}

/// One scan of the processes.
pub(super) struct HiddenAccessScan {
    places: ReplicatedDirectories,
    devices: BTreeSet<u64>,
    /// If a file system has no file handles: the locations of the replicated directories, for the
    /// search by inode number.
    without_handles: Option<Vec<FileSystemPlace>>,
}

impl HiddenAccessScan {
    pub(super) fn new(places: &ReplicatedDirectories, located: &[FileSystemPlace]) -> Self {
        let device = |root| rustix::fs::fstat(descriptor(root)).ok().map(|it| it.st_dev);
        let has_handles = places.roots().all(|root| KernelHandle::of(descriptor(root)).is_ok());
        Self {
            places: places.clone(),
            devices: places.roots().filter_map(device).collect(),
            without_handles: (!has_handles).then(|| located.to_vec()),
        }
    }

    pub(super) fn access_of(&self, process: PathBuf) -> HiddenAccess {
        let (Self { places, devices, without_handles }, mut other_files) = (self, Vec::new());
        let open = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
        let links: Vec<PathBuf> = ["cwd", "root"]
            .map(|name| process.join(name))
            .into_iter()
            .chain(open.map(|entry| entry.path()))
            .chain(shared_mappings(&process).into_iter().map(|mapping| mapping.link))
            .collect();
        let (mut user, mut listed) = (ForeignProcess::new(process), None);
        for link in links {
            // Use cached attributes only, because a lazily unmounted file system often hangs.
            let mask = StatxFlags::MNT_ID | StatxFlags::TYPE;
            let Ok(about) = rustix::fs::statx(CWD, &link, AtFlags::STATX_DONT_SYNC, mask) else {
                continue;
            };
            if !devices.contains(&rustix::fs::makedev(about.stx_dev_major, about.stx_dev_minor)) {
                continue;
            }
            let listed = listed.get_or_insert_with(|| mounts(&user.process).unwrap_or_default());
            let is_unlisted = listed.iter().all(|mount| mount.id != about.stx_mnt_id);
            let kind = FileType::from_raw_mode(about.stx_mode.into());
            if let Some(located) = without_handles.as_ref().filter(|_| is_unlisted) {
                if kind == FileType::Directory || is_open_for_writing(&link) {
                    user.directories.extend(by_inode::reached_from(&link, places, located));
                }
                continue;
            }
            match kind {
                FileType::Directory if is_unlisted => {
                    user.directories.extend(reached_from(&link, places).unwrap_or_default());
                }
                FileType::RegularFile => {
                    let Some(handle) = writable(&link) else { continue };
                    match is_unlisted.then(|| handle.find(places, |_| true)).flatten() {
                        Some(file) => add_file(&mut user, file),
                        None => other_files.push(handle),
                    }
                }
                _ => {}
            }
        }
        HiddenAccess { user, other_files }
    }
}

fn open(link: &Path, flags: OFlags) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(link, flags | OFlags::CLOEXEC, Mode::empty())?)
}

/// Returns whether the file behind a `/proc` link is open for writing. The link's mode shows that.
pub(super) fn is_open_for_writing(link: &Path) -> bool {
    link.symlink_metadata().is_ok_and(|about| about.permissions().mode() & 0o200 != 0)
}

/// Returns the file behind a `/proc` link if the file is open for writing.
fn writable(link: &Path) -> Option<KernelHandle> {
    is_open_for_writing(link).then_some(())?;
    open(link, OFlags::PATH).and_then(|file| KernelHandle::of(&file)).ok()
}

/// Returns the indices of the replicated directories that a process can write to by starting from
/// the directory behind the `/proc` link `link`.
fn reached_from(link: &Path, places: &ReplicatedDirectories) -> io::Result<Vec<usize>> {
    let dir = open(link, OFlags::DIRECTORY)?;
    if rustix::fs::fstatvfs(&dir)?.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Ok(Vec::new());
    }
    let inside = KernelHandle::of(&dir)?.find(places, |_| true).map(|(number, _)| number);
    let roots = places.roots().enumerate();
    let below = roots.filter(|(_, root)| leads_to(&dir, descriptor(*root)) == Some(true));
    Ok(below.map(|(number, _)| number).chain(inside).collect())
}

/// Returns whether `root` can be reached through the mount of `dir`. That mount must contain the
/// parent of `root`, with nothing mounted over `root`.
fn leads_to(dir: &OwnedFd, root: &OwnedFd) -> Option<bool> {
    let there = KernelHandle::of(root).and_then(|root| root.open(dir)).ok()?;
    let again = Path::new("..").join(path_of(&there)?.file_name()?);
    let again = rustix::fs::openat(&there, again, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
    Some(mount_of(again.ok()?).ok()? == mount_of(dir).ok()?)
}
