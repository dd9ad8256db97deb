//! Finds loop devices and overlays that write to a backing directory.
//!
//! No process holds the files that these write to, and fanotify misses some of their writes. The
//! secondary is therefore out of sync for as long as one of them exists. A loop device or overlay
//! that was set up through Havre's mount is replicated like any application.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    fs::{self, File},
    os::{fd::AsRawFd as _, unix::ffi::OsStrExt as _},
    path::{Path, PathBuf},
};

use havre_core::replication::record::Location;
use havre_replication::files::{directories::ReplicatedDirectories, links::walk};

use super::{
    fs::descriptor,
    ways::{FileSystemPlace, MountNamespace},
};

/// Source: Linux, include/uapi/linux/loop.h. The ioctl fills a `struct loop_info64` of 232 bytes,
/// which begins with the device and inode numbers of the backing file.
const LOOP_GET_STATUS64: libc::Ioctl = 0x4C05;
const LOOP_INFO_WORDS: usize = 29;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KernelWriter {
    /// The path of a loop device.
    Loop(PathBuf),
    /// The mount point of an overlay.
    Overlay(PathBuf),
}

/// Prints the writer and the remedy.
impl fmt::Display for KernelWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Loop(device) => write!(
                f,
                "the loop device {} writes to a replicated file, bypassing replication: unmount \
                 and detach it, and attach it in start_prim instead",
                device.display()
            ),
            Self::Overlay(point) => write!(
                f,
                "the overlay at {} writes to a replicated directory, bypassing replication: \
                 unmount it, and mount it in start_prim instead",
                point.display()
            ),
        }
    }
}

/// Remembers which loop devices lead to a replicated file, because finding that out needs a walk.
#[derive(Debug, Default)]
pub(super) struct LoopDevices {
    /// The key is the device's name and a text that changes when the device is attached again.
    known: BTreeMap<(PathBuf, Vec<u8>), bool>,
}

impl LoopDevices {
    pub(super) fn scan(&mut self, places: &ReplicatedDirectories) -> Vec<KernelWriter> {
        let earlier = std::mem::take(&mut self.known);
        for entry in fs::read_dir("/sys/block").into_iter().flatten().flatten() {
            let read = |name| fs::read(entry.path().join(name));
            let Ok(file) = read("loop/backing_file") else { continue };
            if read("ro").is_ok_and(|flag| flag.starts_with(b"1")) {
                continue;
            }
            let device = Path::new("/dev").join(entry.file_name());
            let key = (device, [file, read("diskseq").unwrap_or_default()].concat());
            // If the check fails, the next scan repeats it.
            let verdict = earlier.get(&key).copied().or_else(|| is_replicated(&key.0, places));
            self.known.extend(verdict.map(|verdict| (key, verdict)));
        }
        let writers = self.known.iter().filter(|(_, is_replicated)| **is_replicated);
        writers.map(|((device, _), _)| KernelWriter::Loop(device.clone())).collect()
    }
}

/// Returns whether the backing file of a loop device lies in a backing directory.
fn is_replicated(device: &Path, places: &ReplicatedDirectories) -> Option<bool> {
    let (device, mut info) = (File::open(device).ok()?, [0u64; LOOP_INFO_WORDS]);
    // SAFETY: the descriptor is open, and the buffer has the size that the ioctl writes.
    if unsafe { libc::ioctl(device.as_raw_fd(), LOOP_GET_STATUS64, info.as_mut_ptr()) } != 0 {
        return None;
    }
    drop(device);
    let [file_system, inode, ..] = info;
    for (root, top) in places.roots().zip(places.tops()) {
        if rustix::fs::fstat(descriptor(root)).ok()?.st_dev == file_system
            && !walk(places, &top, &mut |_, status| status.identity.inode != inode).ok()?
        {
            return Some(true);
        }
    }
    Some(false)
}

/// Returns the overlays whose upper layer lies in a backing directory.
pub(super) fn overlays(
    namespaces: &[MountNamespace],
    places: &ReplicatedDirectories,
    located: &[FileSystemPlace],
) -> Vec<KernelWriter> {
    let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
    for MountNamespace { mounts, .. } in namespaces {
        for (position, overlay) in mounts.iter().enumerate() {
            // Only the first namespace counts, because a cloned namespace reorders the mounts.
            let upper = overlay.upper_layer.as_ref().filter(|_| overlay.is_writable_inside);
            let Some(upper) = upper.filter(|_| seen.insert(&overlay.device)) else { continue };
            // The table lists mounts in the order of their creation. So the overlay is replicated
            // if Havre's mount precedes it.
            let bypasses = |(place, root): (&FileSystemPlace, u8)| {
                let mut ways = place.ways(mounts).into_iter();
                ways.any(|way| {
                    let inside = way.inside(upper).filter(|_| !way.read_only);
                    let at = inside.map(|path| Location::new(root, path.as_os_str().as_bytes()));
                    at.is_some_and(|at| !places.excludes(&at))
                        && mounts[..position].iter().all(|mount| !mount.hides(&way))
                })
            };
            if located.iter().zip(0..=u8::MAX).any(bypasses) {
                found.push(KernelWriter::Overlay(overlay.point.clone()));
            }
        }
    }
    found
}
