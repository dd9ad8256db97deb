//! Keeps the files of a tmpfs that is mounted at a replicated place. They exist nowhere else, and
//! would vanish together with Havre's mount.
//!
//! After a crash or fencing, no path leads through that mount any more. Each such tmpfs therefore
//! gets a second mount point as soon as it appears.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use super::{SourceDataPath, SourceReport};
use crate::{
    fuse,
    storage::volume::{
        system_mounts,
        ways::{MountEntry, mount_of},
    },
};

const SECOND_POINTS: &str = "/run/havre/not-replicated";

#[derive(Debug, Default)]
pub(super) struct MemoryMounts {
    known: Vec<MountEntry>,
    points: Arc<Mutex<SecondPoints>>,
}

/// The second mount points that this source has made. It never removes those of an earlier source.
#[derive(Debug, Default)]
struct SecondPoints(BTreeSet<PathBuf>);

fn second_point(mount: &MountEntry) -> PathBuf {
    let root = blake3::hash(mount.root.as_os_str().as_encoded_bytes()).to_hex();
    Path::new(SECOND_POINTS).join(format!("{}-{root:.8}", mount.device.replace(':', "-")))
}

impl SecondPoints {
    fn add(&mut self, mount: &MountEntry) -> io::Result<PathBuf> {
        let place = second_point(mount);
        if fuse::mounted_at(&place)?.is_none() {
            let top = fuse::look_up(&mount.point)?;
            if mount_of(&top)? != mount.id {
                return Err(io::Error::other("another mount hides them"));
            }
            let tree = system_mounts::clone_alone(top)?;
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&place)?;
            system_mounts::attach(tree, &place)?;
            self.0.insert(place.clone());
            let (first, second) = (mount.point.display(), place.display());
            tracing::warn!("{first} is in memory and is not replicated; it is also at {second}");
        }
        Ok(place)
    }

    fn remove_if(&mut self, is_unneeded: impl Fn(&PathBuf) -> bool) {
        for place in self.0.extract_if(.., is_unneeded) {
            if let Err(error) = system_mounts::remove(&place).and_then(|()| fs::remove_dir(&place))
            {
                tracing::warn!(place = %place.display(), %error, "cannot unmount this path");
            }
        }
    }

    /// Returns the warning about a mount that is about to end, unless it is empty.
    fn rescue(&mut self, mount: &MountEntry) -> Option<String> {
        let fate = match self.add(mount) {
            Ok(place) if fs::read_dir(&place).is_ok_and(|mut it| it.next().is_none()) => {
                self.remove_if(|it| *it == place);
                return None;
            }
            Ok(place) => format!("stay in {} until you unmount it", place.display()),
            Err(error) => format!("cannot be kept: {error}"),
        };
        let point = mount.point.display();
        Some(format!("{point} is in memory and was not replicated; its files {fate}"))
    }
}

impl SourceDataPath {
    fn data_in_memory(&self) -> Vec<MountEntry> {
        let all = self.directories.iter().zip(0..=u8::MAX);
        all.flat_map(|(it, root)| system_mounts::data_in_memory(it, root, &self.files.places))
            .collect()
    }

    /// Adds the second mount points of new mounts, and removes those of the mounts that their owner
    /// has unmounted.
    pub(super) fn follow_memory_mounts(&mut self) {
        let mounts = self.data_in_memory();
        // A read of the mount table may skip a line during an unmount, so check twice.
        let has_changed = mounts != self.memory_mounts.known && mounts == self.data_in_memory();
        let has_ended = || (0..self.directories.len()).any(|index| self.is_unmounted(index));
        if !has_changed || self.closing.is_some() || has_ended() {
            return;
        }
        self.memory_mounts.known.clone_from(&mounts);
        let points = Arc::clone(&self.memory_mounts.points);
        self.syncer.run(move |_| {
            let mut points = points.lock().unwrap_or_else(PoisonError::into_inner);
            let needed = BTreeSet::from_iter(mounts.iter().map(second_point));
            points.remove_if(|it| !needed.contains(it));
            for error in mounts.iter().filter_map(|it| points.add(it).err()) {
                tracing::warn!(%error, "the files of a tmpfs would not outlive a crash");
            }
        });
    }

    /// Begins the shutdown. This step is the first, because the mounts refuse lookups afterwards.
    pub(super) fn rescue_mounts(&mut self) {
        let (mounts, points) = (self.data_in_memory(), Arc::clone(&self.memory_mounts.points));
        if mounts.is_empty() {
            return self.write_back();
        }
        self.syncer.run(move |results| {
            let mut points = points.lock().unwrap_or_else(PoisonError::into_inner);
            let texts = mounts.iter().enumerate().rev().filter_map(|(index, mount)| {
                let (text, point) = (points.rescue(mount), &mount.point);
                let hides_another = mounts[..index].iter().any(|it| it.point.starts_with(point));
                if hides_another && let Err(error) = system_mounts::remove(point) {
                    tracing::warn!(%error, "cannot reach a tmpfs that another one hides");
                }
                text
            });
            let texts = texts.collect();
            // The remaining mount points now belong to the administrator.
            points.0.clear();
            // The data path's loop may have exited.
            let _ = results.send(SourceReport::MountsRescued(texts));
        });
    }
}
