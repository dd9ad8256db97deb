//! Finds processes that can write to a replicated directory through a mount that is not in their
//! list of mounts: it was unmounted lazily, or belongs to a namespace that they have left.
//!
//! Such a mount cannot be covered, and its paths say nothing. File handles tell where it leads.

use std::{
    collections::BTreeSet,
    fs, io,
    os::{fd::OwnedFd, unix::fs::PermissionsExt as _},
    path::{Path, PathBuf},
};

use havre_replication::files::directories::ReplicatedDirectories;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, StatVfsMountFlags, Statx, StatxFlags};

use super::{
    fs::descriptor,
    handles::{KernelHandle, path_of},
    users::{ForeignProcess, OwnProcesses, shared_mappings},
    ways::{mount_of, mounts, processes},
};

/// Looks at every process; `go_on` is asked before each.
pub(super) fn look(
    places: &ReplicatedDirectories,
    own: &OwnProcesses,
    go_on: impl Fn() -> bool,
) -> Vec<ForeignProcess> {
    let device = |root| rustix::fs::fstat(descriptor(root)).ok().map(|it| it.st_dev);
    let devices: BTreeSet<u64> = places.roots().filter_map(device).collect();
    let others = processes().take_while(|_| go_on()).filter(|process| !own.has(process));
    others.filter_map(|process| user(process, places, &devices)).collect()
}

fn user(
    process: PathBuf,
    places: &ReplicatedDirectories,
    devices: &BTreeSet<u64>,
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
        // No file system is asked here, because a dead one is what people unmount lazily.
        let mask = StatxFlags::MNT_ID | StatxFlags::TYPE;
        let Ok(about) = rustix::fs::statx(CWD, &link, AtFlags::STATX_DONT_SYNC, mask) else {
            continue;
        };
        if !devices.contains(&rustix::fs::makedev(about.stx_dev_major, about.stx_dev_minor)) {
            continue;
        }
        let listed = listed.get_or_insert_with(|| mounts(&user.process).unwrap_or_default());
        if listed.iter().all(|mount| mount.id != about.stx_mnt_id)
            && note(&mut user, places, &link, &about).is_ok_and(|can_write| can_write)
        {
            user.through.push((about.stx_mnt_id, link));
        }
    }
    user.named()
}

/// Notes what the process can write through this link; returns whether there is anything.
fn note(
    user: &mut ForeignProcess,
    places: &ReplicatedDirectories,
    link: &Path,
    about: &Statx,
) -> io::Result<bool> {
    let open = |flags| rustix::fs::open(link, flags | OFlags::CLOEXEC, Mode::empty());
    let mut numbers = Vec::new();
    match FileType::from_raw_mode(about.stx_mode.into()) {
        // The mode of the link tells whether the file is open for writing.
        FileType::RegularFile if link.symlink_metadata()?.permissions().mode() & 0o200 != 0 => {
            let file = KernelHandle::of(&open(OFlags::PATH)?)?.find(places);
            numbers.extend(file.as_ref().map(|(number, _)| *number));
            user.files.extend(file.clone());
            user.mapped.extend(file);
        }
        FileType::Directory => {
            let dir = open(OFlags::DIRECTORY)?;
            if rustix::fs::fstatvfs(&dir)?.f_flag.contains(StatVfsMountFlags::RDONLY) {
                return Ok(false);
            }
            numbers.extend(KernelHandle::of(&dir)?.find(places).map(|(number, _)| number));
            let roots = places.roots().enumerate();
            let open = roots.filter(|(_, root)| leads_to(&dir, descriptor(*root)) == Some(true));
            numbers.extend(open.map(|(number, _)| number));
        }
        _ => {}
    }
    user.directories.extend(&numbers);
    Ok(!numbers.is_empty())
}

/// Whether the mount of `dir` has the directory above `root`, and nothing lies over `root` there.
fn leads_to(dir: &OwnedFd, root: &OwnedFd) -> Option<bool> {
    let there = KernelHandle::of(root).and_then(|root| root.open(dir)).ok()?;
    let again = Path::new("..").join(path_of(&there)?.file_name()?);
    let again = rustix::fs::openat(&there, again, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
    Some(mount_of(again.ok()?).ok()? == mount_of(dir).ok()?)
}
