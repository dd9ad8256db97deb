//! Every way to a replicated directory: the mounts, in any mount namespace, through which the same
//! files are reached.
//!
//! What lies over a directory covers one path. A bind mount, and a mount namespace without
//! propagation (a container, a unit with private mounts), lead past it. The kernel's lists of
//! mounts name places by file system and path within it, which is the same for all of them.

use std::{
    ffi::OsString,
    fs, io,
    os::{
        fd::AsFd,
        unix::ffi::{OsStrExt as _, OsStringExt as _},
    },
    path::{Path, PathBuf},
};

use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, StatxFlags};

use crate::fuse;

/// Mounts that lie over each other at one place at most, as far as this looks.
const STACKED_MAX: usize = 64;

/// One line of the kernel's list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MountEntry {
    pub(super) id: u64,
    pub(super) parent: u64,
    /// Of the file system: `major:minor`.
    pub(super) device: String,
    /// What of the file system is mounted.
    pub(super) root: PathBuf,
    /// Where, as the process sees it whose list this is.
    pub(super) point: PathBuf,
    pub(super) read_only: bool,
    /// Mounts with the same number are copies of each other, in whatever namespace.
    pub(super) group: Option<u64>,
    pub(super) kind: String,
    /// Whether the file system itself can be written to.
    pub(super) is_writable_inside: bool,
}

impl MountEntry {
    /// Whether it lies over what the way leads to.
    pub(super) fn hides(&self, way: &AccessPath) -> bool {
        self.parent == way.mount && way.at.starts_with(&self.point)
    }

    /// Whether it shows what `ours` shows, a mount or a read-only cover of this program.
    pub(super) fn is_copy_of(&self, ours: &Self) -> bool {
        let cover = self.read_only && ours.read_only && self.group.is_some();
        self.kind == ours.kind
            && self.device == ours.device
            && self.root.starts_with(&ours.root)
            && (fuse::is_replicated(&self.kind) || cover && self.group == ours.group)
    }
}

/// The path without symbolic links, as the kernel lists it. Does not ask what is mounted there.
pub(super) fn resolved(directory: &Path) -> PathBuf {
    fs::canonicalize(directory).unwrap_or_else(|_| directory.to_owned())
}

/// The mounts that a process sees; `process` is its directory in `/proc`.
pub(super) fn mounts(process: &Path) -> io::Result<Vec<MountEntry>> {
    let table = fs::read(process.join("mountinfo"))?;
    Ok(table.split(|byte| *byte == b'\n').filter_map(parse).collect())
}

fn parse(line: &[u8]) -> Option<MountEntry> {
    let mut fields = line.split(|byte| *byte == b' ');
    let mut text = || fields.next().map(|field| String::from_utf8_lossy(field).into_owned());
    let (id, parent, device) = (text()?.parse().ok()?, text()?.parse().ok()?, text()?);
    let (root, point) = (unescape(fields.next()?), unescape(fields.next()?));
    let is_read_only = |options: &[u8]| options.split(|byte| *byte == b',').any(|o| o == b"ro");
    let read_only = is_read_only(fields.next()?);
    let mut group = None;
    for field in fields.by_ref().take_while(|field| *field != b"-") {
        let number = field.strip_prefix(b"shared:").and_then(|n| std::str::from_utf8(n).ok());
        group = number.and_then(|number| number.parse().ok()).or(group);
    }
    let kind = String::from_utf8_lossy(fields.next()?).into_owned();
    let is_writable_inside = !is_read_only(fields.next_back()?);
    Some(MountEntry { id, parent, device, root, point, read_only, group, kind, is_writable_inside })
}

fn unescape(shown: &[u8]) -> PathBuf {
    let mut bytes = Vec::with_capacity(shown.len());
    let mut rest = shown;
    while let Some((first, tail)) = rest.split_first() {
        let digits = tail.get(..3).filter(|_| *first == b'\\');
        let code = digits.and_then(|digits| std::str::from_utf8(digits).ok());
        let code = code.and_then(|digits| u8::from_str_radix(digits, 8).ok());
        bytes.push(code.unwrap_or(*first));
        rest = if code.is_some() { &tail[3..] } else { tail };
    }
    OsString::from_vec(bytes).into()
}

/// A directory as its file system names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FileSystemPlace {
    pub(super) device: String,
    path: PathBuf,
}

/// A mount that leads to a place, or to a part of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AccessPath {
    /// The mount's number, and its file system.
    pub(super) mount: u64,
    pub(super) device: String,
    /// Where the place, or that part, is there.
    pub(super) at: PathBuf,
    /// The part, seen from the place; empty: all of it.
    pub(super) part: PathBuf,
    pub(super) read_only: bool,
}

impl FileSystemPlace {
    /// The directory at `directory`, whatever of ours lies over it. Asks no file system.
    pub(super) fn beneath(directory: &Path) -> io::Result<Self> {
        let absent = || io::Error::from(io::ErrorKind::NotFound);
        let at = resolved(directory);
        let table = mounts(Path::new("/proc/self"))?;
        let top = rustix::fs::open(&at, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        let mut number = mount_of(top)?;
        for _ in 0..STACKED_MAX {
            let mount = table.iter().find(|mount| mount.id == number).ok_or_else(absent)?;
            if !fuse::is_replicated(&mount.kind) {
                return Self::under(mount, &at).ok_or_else(absent);
            }
            number = mount.parent;
        }
        Err(absent())
    }

    /// What the mount shows at the path `at`; `None`: it does not reach there.
    pub(super) fn under(mount: &MountEntry, at: &Path) -> Option<Self> {
        let below = at.strip_prefix(&mount.point).ok()?;
        Some(Self { device: mount.device.clone(), path: join(&mount.root, below) })
    }

    /// The ways that a list of mounts has to this place; what lies over one is not considered.
    pub(super) fn ways(&self, mounts: &[MountEntry]) -> Vec<AccessPath> {
        let ours = mounts.iter().filter(|mount| mount.device == self.device);
        let way = |mount: &MountEntry| {
            let (at, part) = match mount.root.strip_prefix(&self.path) {
                Ok(part) => (mount.point.clone(), part.to_owned()),
                Err(_) => {
                    let below = self.path.strip_prefix(&mount.root).ok()?;
                    (join(&mount.point, below), PathBuf::new())
                }
            };
            let device = mount.device.clone();
            Some(AccessPath { mount: mount.id, device, at, part, read_only: mount.read_only })
        };
        ours.filter_map(way).collect()
    }
}

impl AccessPath {
    /// Where something seen through this mount is in the place; `None`: elsewhere.
    pub(super) fn inside(&self, seen: &Path) -> Option<PathBuf> {
        Some(join(&self.part, seen.strip_prefix(&self.at).ok()?))
    }
}

/// As [`Path::join`], without a slash at the end if there is nothing to append.
fn join(path: &Path, below: &Path) -> PathBuf {
    if below.as_os_str().is_empty() { path.to_owned() } else { path.join(below) }
}

/// The number of the mount through which something was opened.
pub(super) fn mount_of(opened: impl AsFd) -> io::Result<u64> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
    Ok(rustix::fs::statx(opened, c"", flags, StatxFlags::MNT_ID)?.stx_mnt_id)
}

/// The same for where a link of `/proc` leads to, and what is there.
pub(super) fn mount_behind(link: &Path) -> io::Result<(u64, FileType)> {
    let mask = StatxFlags::MNT_ID | StatxFlags::TYPE;
    let about = rustix::fs::statx(CWD, link, AtFlags::STATX_DONT_SYNC, mask)?;
    Ok((about.stx_mnt_id, FileType::from_raw_mode(about.stx_mode.into())))
}

/// A mount namespace, and one of the processes in it.
#[derive(Debug)]
pub(super) struct MountNamespace {
    /// What the kernel calls it.
    pub(super) name: PathBuf,
    /// The process, as a directory in `/proc`.
    pub(super) process: PathBuf,
    pub(super) mounts: Vec<MountEntry>,
}

/// Every mount namespace that has a process which can be seen from here, this one first.
///
/// Only this one if the machine's first process lives in another: then this program was isolated,
/// and must not reach into other namespaces.
pub(super) fn namespaces() -> Vec<MountNamespace> {
    let mut known: Vec<MountNamespace> = Vec::new();
    let mut add = |process: PathBuf| {
        let Ok(name) = fs::read_link(process.join("ns/mnt")) else { return };
        if known.iter().all(|one| one.name != name)
            && let Ok(mounts) = mounts(&process)
        {
            known.push(MountNamespace { name, process, mounts });
        }
    };
    add("/proc/self".into());
    if is_meant_for_others() {
        processes().for_each(add);
    }
    known
}

#[cfg(not(test))]
fn is_meant_for_others() -> bool {
    let own = fs::read_link("/proc/self/ns/mnt");
    own.is_ok_and(|own| fs::read_link("/proc/1/ns/mnt").is_ok_and(|first| first == own))
}

#[cfg(test)]
const fn is_meant_for_others() -> bool {
    true
}

/// The processes that can be seen from here, as directories in `/proc`.
pub(super) fn processes() -> impl Iterator<Item = PathBuf> {
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    let is_process =
        |entry: &fs::DirEntry| entry.file_name().as_bytes().iter().all(u8::is_ascii_digit);
    all.filter(is_process).map(|entry| entry.path()).filter(|process| is_seen(process)).map(living)
}

/// A process whose first thread has ended shows its files only under another thread.
fn living(process: PathBuf) -> PathBuf {
    let lives = |thread: &PathBuf| fs::read_link(thread.join("ns/mnt")).is_ok();
    if lives(&process) {
        return process;
    }
    let threads = fs::read_dir(process.join("task")).into_iter().flatten().flatten();
    threads.map(|entry| process.with_file_name(entry.file_name())).find(lives).unwrap_or(process)
}

#[cfg(not(test))]
const fn is_seen(_process: &Path) -> bool {
    true
}

/// Tests leave the machine on which they run alone: they see their own children.
#[cfg(test)]
fn is_seen(process: &Path) -> bool {
    let status = fs::read_to_string(process.join("status")).unwrap_or_default();
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"));
    parent.is_some_and(|parent| parent.trim() == std::process::id().to_string())
}

#[cfg(test)]
mod tests {
    //! Lists as kernels write them.

    use super::*;

    const TABLE: &str = "\
        22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n\
        30 22 8:2 /srv /data rw,nosuid shared:2 master:1 - ext4 /dev/sdb1 rw\n\
        31 30 0:50 / /data/app rw,noatime shared:3 - fuse.havre havre rw\n\
        32 22 8:2 /srv/app/logs /var/log/the\\040app ro,relatime - ext4 /dev/sdb1 rw\n\
        33 22 8:2 /srv/other /other rw - ext4 /dev/sdb1 rw\n\
        wrong\n";

    fn table() -> Vec<MountEntry> {
        TABLE.lines().filter_map(|line| parse(line.trim_start().as_bytes())).collect()
    }

    #[test]
    fn a_line_is_read_with_blanks_and_groups() {
        let table = table();
        assert_eq!(table.len(), 5);
        assert_eq!((table[1].group, table[3].group), (Some(2), None));
        assert_eq!(table[3].point, Path::new("/var/log/the app"));
        assert!(table[3].read_only && !table[1].read_only);
        assert!(fuse::is_replicated(&table[2].kind));
    }

    #[test]
    fn mounts_of_the_directory_above_it_and_in_it_are_ways_to_it_and_others_are_not() {
        let place = FileSystemPlace { device: "8:2".into(), path: "/srv/app".into() };
        let ways = place.ways(&table());
        let found: Vec<_> = ways.iter().map(|w| (w.mount, &*w.at, &*w.part, w.read_only)).collect();
        let (above, in_it) = (Path::new("/data/app"), Path::new("/var/log/the app"));
        let expected = [(30, above, Path::new(""), false), (32, in_it, Path::new("logs"), true)];
        assert_eq!(found, expected);
        assert_eq!(ways[1].inside(&in_it.join("x")), Some("logs/x".into()));
        assert_eq!(ways[0].inside(Path::new("/data/apple")), None);
        let hidden = ways.iter().map(|way| table().iter().any(|mount| mount.hides(way)));
        assert_eq!(hidden.collect::<Vec<_>>(), [true, false], "our mount lies over the first");
    }
}
