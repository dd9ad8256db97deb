//! Finds loop devices and overlays that write to a backing directory, and mounts that divert writes
//! from a replicated directory.
//!
//! These writers are part of the kernel, so no process holds their files open, and fanotify misses
//! some of their writes. The secondary is therefore out of sync for as long as such a writer
//! exists. A loop device or overlay that was set up through Havre's mount is replicated like any
//! application.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    fs::{self, File},
    os::{
        fd::{AsFd as _, AsRawFd as _},
        unix::ffi::OsStrExt as _,
    },
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use havre_core::replication::record::Location;
use havre_replication::files::{directories::ReplicatedDirectories, links::walk};
use rustix::io::Errno;

use super::{
    entries,
    fs::{descriptor, magic_path},
    out_of_band_writers::BlockingCheck,
    system_mounts,
    ways::{AccessPath, FileSystemPlace, MountEntry, MountNamespace, namespaces, resolved},
};
use crate::fuse;

/// Source: Linux, include/uapi/linux/loop.h. The ioctl fills a `struct loop_info64` of 232 bytes,
/// which begins with the device and inode numbers of the backing file.
const LOOP_GET_STATUS64: libc::Ioctl = 0x4C05;
const LOOP_INFO_WORDS: usize = 29;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KernelWriter {
    /// A mount inside a replicated directory, and the `/proc` directory of a process that sees it.
    Nested { point: PathBuf, process: PathBuf },
    /// The path of a loop device.
    Loop(PathBuf),
    /// The mount point of an overlay, and the `/proc` directory of a process that sees it.
    Overlay { point: PathBuf, process: PathBuf },
}

/// Prints the writer and the remedy.
impl fmt::Display for KernelWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nested { point, process } => write!(
                f,
                "storage that is not replicated is mounted at {}, so writes there are bypassing \
                 replication: unmount it, and mount it outside the replicated directory",
                describe(point, process)
            ),
            Self::Loop(device) => write!(
                f,
                "the loop device {} writes to a replicated file, bypassing replication: unmount \
                 and detach it, and attach it in start_prim instead",
                device.display()
            ),
            Self::Overlay { point, process } => write!(
                f,
                "the overlay at {} writes to a replicated directory, bypassing replication: \
                 unmount it, and mount it in start_prim instead",
                describe(point, process)
            ),
        }
    }
}

fn describe(point: &Path, process: &Path) -> String {
    match process.file_name().filter(|pid| *pid != "self") {
        Some(pid) => format!("{} in the mount namespace of pid {}", point.display(), pid.display()),
        None => point.display().to_string(),
    }
}

/// A loop device's path, plus its `backing_file` and `diskseq` from sysfs. The value thus changes
/// when the device is attached again.
type AttachedLoop = (PathBuf, Vec<u8>);

/// The mounts and the writable loop devices of this machine.
pub(super) struct KernelTables {
    pub(super) namespaces: Vec<MountNamespace>,
    loops: Vec<AttachedLoop>,
}

impl KernelTables {
    pub(super) fn read() -> Self {
        // Unlike /sys/block, this table omits the unused loop devices, which can be thousands.
        let table = fs::read_to_string("/proc/partitions").unwrap_or_default();
        let writable = |name| {
            let read = |fact| fs::read(Path::new("/sys/block").join(name).join(fact));
            let facts = [read("loop/backing_file").ok()?, read("diskseq").unwrap_or_default()];
            let is_read_only = read("ro").is_ok_and(|flag| flag.starts_with(b"1"));
            (!is_read_only).then(|| (Path::new("/dev").join(name), facts.concat()))
        };
        let names = table.split_whitespace().filter(|word| word.starts_with("loop"));
        Self { namespaces: namespaces(), loops: names.filter_map(writable).collect() }
    }

    /// Like [`read`](Self::read), but reuses a result that is younger than `max_age`. All modules
    /// scan at about the same time, and the cost grows with the processes, mounts and devices.
    pub(super) fn recent(max_age: Duration) -> Arc<Self> {
        static RECENT: Mutex<Option<(Instant, Arc<KernelTables>)>> = Mutex::new(None);
        let mut recent = RECENT.lock().unwrap_or_else(PoisonError::into_inner);
        recent.take_if(|(at, _)| at.elapsed() >= max_age);
        Arc::clone(&recent.get_or_insert_with(|| (Instant::now(), Arc::new(Self::read()))).1)
    }
}

/// Something that may be a kernel writer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KernelObject {
    Loop(AttachedLoop),
    Overlay {
        device: String,
        upper: PathBuf,
    },
    /// A mount on top of one of Havre's mounts.
    Nested {
        id: u64,
        point: PathBuf,
    },
}

#[derive(Debug, Clone, Default)]
pub(super) struct KernelFinding {
    pub(super) writer: Option<KernelWriter>,
    /// The result of a walk of the replicated directories, which is too slow to repeat.
    walk: Option<WalkResult>,
}

#[derive(Debug, Clone)]
enum WalkResult {
    Outside,
    /// Where a loop device's file or an overlay's upper layer was found.
    At(Location),
}

/// One search for kernel writers.
pub(super) struct KernelWriterSearch {
    pub(super) tables: Arc<KernelTables>,
    pub(super) places: ReplicatedDirectories,
    pub(super) located: Vec<FileSystemPlace>,
    pub(super) directories: Vec<PathBuf>,
}

impl KernelWriterSearch {
    /// Returns a check for each object. Any hung mount can block a check, because it resolves the
    /// paths of other programs.
    pub(super) fn checks(
        self,
        mut earlier: BTreeMap<KernelObject, KernelFinding>,
    ) -> Vec<(KernelObject, BlockingCheck<KernelFinding>)> {
        let (search, mut checks) = (Arc::new(self), BTreeMap::<_, BlockingCheck<_>>::new());
        let mut walk_of = |object: &KernelObject| earlier.remove(object).and_then(|it| it.walk);
        for attached in &search.tables.loops {
            let (object, device) = (KernelObject::Loop(attached.clone()), attached.0.clone());
            let (search, walk) = (Arc::clone(&search), walk_of(&object));
            checks.insert(object, Box::new(move || search.loop_device(device, walk)));
        }
        for (namespace, MountNamespace { mounts, .. }) in
            search.tables.namespaces.iter().enumerate()
        {
            let own = mounts.iter().filter(|it| fuse::is_replicated(&it.kind)).map(|it| it.id);
            let own = BTreeSet::from_iter(own);
            for (position, mount) in mounts.iter().enumerate() {
                if let Some(upper) = mount.upper_layer.clone().filter(|_| mount.is_writable_inside)
                {
                    let object = KernelObject::Overlay { device: mount.device.clone(), upper };
                    let (search, walk) = (Arc::clone(&search), walk_of(&object));
                    // Judge each overlay only in the first namespace that shows it. The check
                    // relies on the order of the mounts, and a cloned namespace reorders them.
                    let check = move || search.overlay(namespace, position, walk);
                    checks.entry(object).or_insert(Box::new(check));
                }
                if own.contains(&mount.parent) {
                    let object = KernelObject::Nested { id: mount.id, point: mount.point.clone() };
                    let search = Arc::clone(&search);
                    checks.insert(object, Box::new(move || search.nested(namespace, position)));
                }
            }
        }
        checks.into_iter().collect()
    }

    fn loop_device(&self, device: PathBuf, walk: Option<WalkResult>) -> KernelFinding {
        // If the walk fails, the next search repeats it.
        let walk = walk.or_else(|| find_backing_file(&device, &self.places));
        let is_writer = matches!(walk, Some(WalkResult::At(_)));
        KernelFinding { writer: is_writer.then_some(KernelWriter::Loop(device)), walk }
    }

    /// Finds out whether an overlay's upper layer lies in a backing directory.
    fn overlay(
        &self,
        namespace: usize,
        position: usize,
        walk: Option<WalkResult>,
    ) -> KernelFinding {
        let MountNamespace { mounts, process, .. } = &self.tables.namespaces[namespace];
        let MountEntry { point, upper_layer: Some(upper), .. } = &mounts[position] else {
            return KernelFinding::default();
        };
        let top = process.join("root").join(point.iter().skip(1).collect::<PathBuf>());
        let find =
            || find_layer(upper, &top, &self.places).map_or(WalkResult::Outside, WalkResult::At);
        let walk = upper.is_relative().then(|| walk.unwrap_or_else(find));
        let real = walk.is_none().then(|| resolved(upper));
        let bypasses = |way: &AccessPath, root: u8| {
            let layer = match (&real, &walk) {
                (Some(real), _) => {
                    way.inside(real).map(|it| Location::new(root, it.as_os_str().as_bytes()))
                }
                (_, Some(WalkResult::At(layer))) if layer.root == root => Some(layer.clone()),
                _ => None,
            };
            // An overlay writes through Havre's mount only if that mount is the older one. The
            // mount table lists older mounts first.
            !way.read_only
                && layer.is_some_and(|layer| !self.places.excludes(&layer))
                && mounts[..position].iter().all(|mount| !mount.hides(way))
        };
        let mut all = self.located.iter().zip(0..=u8::MAX);
        // A container can keep an overlay whose upper layer was on a FUSE mount that has since
        // ended. Such an overlay cannot write, so it is not reported.
        let is_writer = all
            .any(|(place, root)| place.ways(mounts).iter().any(|it| bypasses(it, root)))
            && !matches!(rustix::fs::statfs(&top), Err(Errno::NOTCONN | Errno::STALE));
        let writer = || KernelWriter::Overlay { point: point.clone(), process: process.clone() };
        KernelFinding { writer: is_writer.then(writer), walk }
    }

    fn nested(&self, namespace: usize, position: usize) -> KernelFinding {
        let MountNamespace { mounts, process, .. } = &self.tables.namespaces[namespace];
        let mount = &mounts[position];
        let writer = diverts_writes(mount, mounts, &self.directories, &self.places)
            .then(|| KernelWriter::Nested { point: mount.point.clone(), process: process.clone() });
        KernelFinding { writer, walk: None }
    }
}

/// Returns whether a mount lies inside the primary's `directories`, and its files are not
/// replicated.
fn diverts_writes(
    mount: &MountEntry,
    mounts: &[MountEntry],
    directories: &[PathBuf],
    places: &ReplicatedDirectories,
) -> bool {
    let directories: Vec<PathBuf> = directories.iter().map(|path| resolved(path)).collect();
    let inside = |path: &Path| {
        directories.iter().zip(0..=u8::MAX).find_map(|(directory, root)| {
            let below = path.strip_prefix(directory).ok()?.as_os_str();
            (!below.is_empty()).then(|| Location::new(root, below.as_bytes()))
        })
    };
    let is_replicated = |path: &Path| inside(path).is_some_and(|at| !places.excludes(&at));
    let holds_no_data = |mount: &MountEntry| {
        let mut below = directories.iter().filter_map(|it| mount.point.strip_prefix(it).ok());
        below.any(|below| system_mounts::holds_no_data(mount, below))
    };
    // Returns whether the files of a mount are stored in a replicated place, or need no copy.
    let is_safe = |mount: &MountEntry| match &*mount.kind {
        _ if holds_no_data(mount) => true,
        kind if fuse::is_replicated(kind) => mounts.iter().any(|top| {
            let shown = mount.root.strip_prefix(&top.root).map(|below| top.point.join(below));
            top.device == mount.device
                && directories.contains(&top.point)
                && shown.is_ok_and(|shown| shown == top.point || is_replicated(&shown))
        }),
        // The next two arms accept the mounts that container engines create inside their storage
        // directory.
        "overlay" => mount
            .upper_layer
            .as_ref()
            .is_none_or(|it| it.is_relative() || is_replicated(&resolved(it))),
        "fuse.fuse-overlayfs" => true,
        _ => fs::read_to_string(format!("/sys/dev/block/{}/loop/backing_file", mount.device))
            .is_ok_and(|image| is_replicated(Path::new(image.trim_end()))),
    };
    is_replicated(&mount.point) && !is_safe(mount)
}

/// Searches the backing directories for the file of a loop device.
fn find_backing_file(device: &Path, places: &ReplicatedDirectories) -> Option<WalkResult> {
    let (device, mut info) = (File::open(device).ok()?, [0u64; LOOP_INFO_WORDS]);
    // SAFETY: the descriptor is open, and the buffer has the size that the ioctl writes.
    if unsafe { libc::ioctl(device.as_raw_fd(), LOOP_GET_STATUS64, info.as_mut_ptr()) } != 0 {
        return None;
    }
    drop(device);
    let [file_system, inode, ..] = info;
    let mut found = None;
    for (root, top) in places.roots().zip(places.tops()) {
        if found.is_none() && rustix::fs::fstat(descriptor(root)).ok()?.st_dev == file_system {
            walk(places, &top, &mut |place, status| {
                found = (status.identity.inode == inode).then_some(place);
                found.is_none()
            })
            .ok()?;
        }
    }
    Some(found.map_or(WalkResult::Outside, WalkResult::At))
}

/// Searches the replicated directories for the upper layer of the overlay at `top`. An overlay's
/// root reports the birth time of its upper layer. The search therefore looks for a directory with
/// the name of `upper` and the birth time of `top`.
fn find_layer(upper: &Path, top: &Path, places: &ReplicatedDirectories) -> Option<Location> {
    let born = |path: &Path| fs::metadata(path).and_then(|it| it.created().or(it.modified())).ok();
    let wanted = born(top)?;
    places.roots().zip(0..=u8::MAX).find_map(|(root, number)| {
        let is_layer = |path: &PathBuf| {
            upper.file_name().is_none_or(|name| path.ends_with(name))
                && born(&magic_path(descriptor(root).as_fd(), b"").join(path)) == Some(wanted)
        };
        let layer = entries::directories(descriptor(root), Path::new("")).find(is_layer)?;
        Some(Location::new(number, layer.as_os_str().as_bytes()))
    })
}
