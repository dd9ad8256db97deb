//! Finds every access path to a replicated directory. An access path is a mount, in any mount
//! namespace, that leads to the directory's files.
//!
//! A mount over a directory hides only one path. Bind mounts bypass that mount. So do mount
//! namespaces without propagation, such as those of containers and of systemd units with private
//! mounts. The kernel's mount tables identify a directory by its file system and its path within
//! that file system. This pair is the same in every namespace.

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

/// The maximum number of stacked mounts that are examined at one path.
const STACKED_MAX: usize = 64;
/// How often the mount table is read of a process that keeps changing its namespace.
const READS_MAX: usize = 4;

/// One line of the kernel's mount table, `/proc/PID/mountinfo`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MountEntry {
    pub(super) id: u64,
    pub(super) parent: u64,
    /// The file system's device number, as `major:minor`.
    pub(super) device: String,
    /// The root of the mount, as a path within its file system.
    pub(super) root: PathBuf,
    /// The mount point, as seen by the process that owns the table.
    pub(super) point: PathBuf,
    pub(super) read_only: bool,
    /// The peer group. Mounts in the same group are clones of each other, in any namespace.
    pub(super) group: Option<u64>,
    pub(super) kind: String,
    /// Whether the file system itself is writable, regardless of this mount's flags.
    pub(super) is_writable_inside: bool,
    /// For an overlay, the path of the directory that receives the writes.
    pub(super) upper_layer: Option<PathBuf>,
}

impl MountEntry {
    /// Returns whether this mount hides the access path `way`.
    pub(super) fn hides(&self, way: &AccessPath) -> bool {
        self.parent == way.mount && way.at.starts_with(&self.point)
    }

    /// Returns whether this mount is a clone of `ours`. The mount `ours` is one that Havre created:
    /// either a FUSE mount or a read-only bind mount.
    pub(super) fn is_copy_of(&self, ours: &Self) -> bool {
        let cover = self.read_only && ours.read_only && self.group.is_some();
        self.kind == ours.kind
            && self.device == ours.device
            && self.root.starts_with(&ours.root)
            && (fuse::is_replicated(&self.kind) || cover && self.group == ours.group)
    }
}

/// Resolves the symbolic links in a path, so that it matches the mount table. Sends no request to
/// any file system mounted at that path.
pub(super) fn resolved(directory: &Path) -> PathBuf {
    fs::canonicalize(directory).unwrap_or_else(|_| directory.to_owned())
}

/// Returns the mount table of a process. `process` is its directory in `/proc`.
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
    let options = fields.next_back()?;
    let is_writable_inside = !is_read_only(options);
    let mut options = options.split(|byte| *byte == b',');
    let upper_layer = options.find_map(|option| option.strip_prefix(b"upperdir=")).map(unescape);
    Some(MountEntry {
        id,
        parent,
        device,
        root,
        point,
        read_only,
        group,
        kind,
        is_writable_inside,
        upper_layer,
    })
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

/// A directory, identified by its file system and its path within that file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FileSystemPlace {
    pub(super) device: String,
    pub(super) path: PathBuf,
}

/// A mount through which a directory, or a part of it, can be reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AccessPath {
    /// The mount's ID, and the device number of its file system.
    pub(super) mount: u64,
    pub(super) device: String,
    /// The path at which the directory, or the part, appears.
    pub(super) at: PathBuf,
    /// The visible part, relative to the directory. Empty if the whole directory is visible.
    pub(super) part: PathBuf,
    pub(super) read_only: bool,
}

impl FileSystemPlace {
    /// Locates the backing directory at `directory`, ignoring Havre's mounts over it. Sends no
    /// request to any file system.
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

    /// Returns the directory that `mount` shows at the path `at`, or `None` if `at` is outside the
    /// mount.
    pub(super) fn under(mount: &MountEntry, at: &Path) -> Option<Self> {
        let below = at.strip_prefix(&mount.point).ok()?;
        Some(Self { device: mount.device.clone(), path: join(&mount.root, below) })
    }

    /// Returns the access paths to this directory in a mount table. The result includes paths that
    /// are hidden by other mounts.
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

    /// Returns the access paths that are writable, and not hidden by another mount.
    pub(super) fn open_ways(&self, mounts: &[MountEntry]) -> Vec<AccessPath> {
        let mut ways = self.ways(mounts);
        ways.retain(|way| !way.read_only && mounts.iter().all(|mount| !mount.hides(way)));
        ways
    }
}

impl AccessPath {
    /// Converts a path seen through this mount to a path within the directory. Returns `None` if
    /// the path is outside the directory.
    pub(super) fn inside(&self, seen: &Path) -> Option<PathBuf> {
        Some(join(&self.part, seen.strip_prefix(&self.at).ok()?))
    }
}

/// Like [`Path::join`], but adds no trailing slash if `below` is empty.
fn join(path: &Path, below: &Path) -> PathBuf {
    if below.as_os_str().is_empty() { path.to_owned() } else { path.join(below) }
}

/// Returns the ID of the mount through which a file was opened.
pub(super) fn mount_of(opened: impl AsFd) -> io::Result<u64> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
    Ok(rustix::fs::statx(opened, c"", flags, StatxFlags::MNT_ID)?.stx_mnt_id)
}

/// Follows a link in `/proc`, and returns the mount ID and the file type of its target.
pub(super) fn mount_behind(link: &Path) -> io::Result<(u64, FileType)> {
    let mask = StatxFlags::MNT_ID | StatxFlags::TYPE;
    let about = rustix::fs::statx(CWD, link, AtFlags::STATX_DONT_SYNC, mask)?;
    Ok((about.stx_mnt_id, FileType::from_raw_mode(about.stx_mode.into())))
}

/// A mount namespace, and one of the processes in it.
#[derive(Debug)]
pub(super) struct MountNamespace {
    /// The kernel's name for the namespace.
    pub(super) name: PathBuf,
    /// The process, as a directory in `/proc`.
    pub(super) process: PathBuf,
    pub(super) mounts: Vec<MountEntry>,
}

impl MountNamespace {
    /// Reads the namespace of a process. Returns `None` if the process has exited or sees no mount.
    pub(super) fn of(process: &Path) -> Option<Self> {
        // A process that starts a container may change its namespace between any two reads. The
        // kernel moves its root directory first, and its table is empty until the name follows.
        (0..READS_MAX).find_map(|_| {
            let (name, mounts) = (Self::name_of(process)?, mounts(process).ok()?);
            (Self::name_of(process)? == name && !mounts.is_empty()).then(|| Self {
                name,
                process: process.into(),
                mounts,
            })
        })
    }

    pub(super) fn name_of(process: &Path) -> Option<PathBuf> {
        fs::read_link(process.join("ns/mnt")).ok()
    }
}

/// Returns the mount namespace of every visible process, starting with this process's namespace.
///
/// If PID 1 is in a different namespace, returns only this process's namespace. In that case the
/// program was deliberately isolated and must not change other namespaces.
pub(super) fn namespaces() -> Vec<MountNamespace> {
    let mut known: Vec<MountNamespace> = Vec::new();
    let mut add = |process: PathBuf| {
        let is_new = |name: &PathBuf| known.iter().all(|one| one.name != *name);
        let name = MountNamespace::name_of(&process).filter(is_new);
        let read = name.and_then(|_| MountNamespace::of(&process)).filter(|it| is_new(&it.name));
        known.extend(read);
    };
    add("/proc/self".into());
    if may_enter_other_namespaces() {
        jailed_last(processes()).for_each(add);
    }
    known
}

/// Moves the processes in a chroot to the end, because their mount tables are incomplete.
pub(super) fn jailed_last(
    processes: impl Iterator<Item = PathBuf>,
) -> impl Iterator<Item = PathBuf> {
    let (free, jailed): (Vec<_>, Vec<_>) = processes.partition(|it| sees_all_mounts(it));
    free.into_iter().chain(jailed)
}

pub(super) fn sees_all_mounts(process: &Path) -> bool {
    fs::read_link(process.join("root")).is_ok_and(|root| root == Path::new("/"))
}

#[cfg(not(test))]
fn may_enter_other_namespaces() -> bool {
    let own = fs::read_link("/proc/self/ns/mnt");
    own.is_ok_and(|own| fs::read_link("/proc/1/ns/mnt").is_ok_and(|first| first == own))
}

#[cfg(test)]
const fn may_enter_other_namespaces() -> bool {
    true
}

/// Returns the visible processes, as directories in `/proc`.
pub(super) fn processes() -> impl Iterator<Item = PathBuf> {
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    let is_process =
        |entry: &fs::DirEntry| entry.file_name().as_bytes().iter().all(u8::is_ascii_digit);
    all.filter(is_process).map(|entry| entry.path()).filter(|process| is_seen(process)).map(living)
}

/// Returns the `/proc` directory of a live thread of `process`. If the main thread has exited, the
/// process's files are visible only under another thread.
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

/// In tests, only the test's own children are visible, so that tests do not disturb the machine.
#[cfg(test)]
fn is_seen(process: &Path) -> bool {
    let status = fs::read_to_string(process.join("status")).unwrap_or_default();
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"));
    parent.is_some_and(|parent| parent.trim() == std::process::id().to_string())
}

#[cfg(test)]
mod tests {
    //! Tests with mount tables in the kernel's format.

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
    fn only_mounts_of_an_ancestor_or_a_subdirectory_are_access_paths() {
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
