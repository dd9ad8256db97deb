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
    users::{ForeignProcess, OwnProcesses, shared_mappings},
    watch::LinkWatch,
    ways::{FileSystemPlace, mount_of, mounts, processes},
};

mod by_inode;

/// Scans all other processes. Calls `should_continue` before each process, and stops early if it
/// returns `false`.
pub(super) fn scan(
    places: &ReplicatedDirectories,
    located: &[FileSystemPlace],
    own: &OwnProcesses,
    mut outside: Option<&mut LinkWatch>,
    should_continue: impl Fn() -> bool,
) -> Vec<ForeignProcess> {
    let device = |root| rustix::fs::fstat(descriptor(root)).ok().map(|it| it.st_dev);
    let devices: BTreeSet<u64> = places.roots().filter_map(device).collect();
    let others = processes().take_while(|_| should_continue()).filter(|process| !own.has(process));
    let has_handles = places.roots().all(|root| KernelHandle::of(descriptor(root)).is_ok());
    let located = (!has_handles).then_some(located);
    others.filter_map(|it| user(it, places, located, &devices, outside.as_deref_mut())).collect()
}

/// Returns the hidden write access that `process` has, if any. `without_handles` is set only if a
/// file system has no file handles. It holds the locations of the replicated directories, for the
/// search by inode number.
fn user(
    process: PathBuf,
    places: &ReplicatedDirectories,
    without_handles: Option<&[FileSystemPlace]>,
    devices: &BTreeSet<u64>,
    mut outside: Option<&mut LinkWatch>,
) -> Option<ForeignProcess> {
    let open = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    let links: Vec<PathBuf> = ["cwd", "root"]
        .map(|name| process.join(name))
        .into_iter()
        .chain(open.map(|entry| entry.path()))
        .chain(shared_mappings(&process).into_iter().map(|mapping| mapping.link))
        .collect();
    let (mut user, mut listed) = (ForeignProcess::new(process), None);
    for link in links {
        // Use cached attributes only, because a lazily unmounted file system is often a hung one.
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
        if let Some(located) = without_handles.filter(|_| is_unlisted) {
            if kind == FileType::Directory || is_open_for_writing(&link) {
                user.directories.extend(by_inode::reached_from(&link, places, located));
            }
            continue;
        }
        match kind {
            FileType::Directory if is_unlisted => {
                user.directories.extend(reached_from(&link, places).unwrap_or_default());
            }
            FileType::RegularFile if is_unlisted || outside.is_some() => {
                let Some(handle) = writable(&link) else { continue };
                let file =
                    is_unlisted.then(|| handle.find(places, |_| true)).flatten().or_else(|| {
                        let place = outside.as_mut()?.place_of(places, handle).ok()??;
                        Some((place.root.into(), OsString::from_vec(place.path).into()))
                    });
                user.directories.extend(file.as_ref().map(|(number, _)| *number));
                user.can_write_unreported |= file.is_some();
                user.files.extend(file);
            }
            _ => {}
        }
    }
    user.named()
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
