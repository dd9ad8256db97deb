//! Updates the table of nodes (FUSE inodes) and invalidates the kernel's caches after another
//! process, or a call that failed halfway, has changed the backing directory.
//!
//! Without this update, the application would read stale content and write it back. The
//! application's changes would also be replicated under names that the files no longer have.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use rustix::io::Errno;

use super::{
    FuseSession, ServedFiles,
    abi::ROOT,
    action::DirectoryEntry,
    notices::Notice,
    tree::{DIRECTORY, REGULAR},
};

impl FuseSession {
    /// Refreshes these paths, which another process may have written, created, removed or renamed.
    /// For a directory, also drops the entries that it has lost.
    ///
    /// `mount_points` are the paths in this mount that other mounts cover, in any namespace.
    pub fn outdate(&mut self, paths: &[&[u8]], mount_points: &BTreeSet<PathBuf>) {
        let (files, mut nodes) = (&mut self.files, OutdatedNodes::default());
        let names: BTreeSet<&[u8]> =
            paths.iter().filter_map(|path| path.rsplit(|byte| *byte == b'/').next()).collect();
        // Learn the new names first, so that a renamed file always has a name.
        let learned = paths.iter().try_for_each(|path| {
            let is_covered = mount_points.contains(Path::new(OsStr::from_bytes(path)));
            files.learn_again(path, is_covered, &mut nodes)
        });
        let is_due = |parent, name: &[u8]| names.contains(name) || nodes.named.contains(&parent);
        if let Err(error) = learned.and_then(|()| files.drop_lost_names(is_due)) {
            tracing::error!(%error, "the node table's memory cannot be written");
        }
        for node in nodes.on_the_way.into_iter().chain([ROOT]) {
            files.notices.send(Notice::Outdated { node });
        }
    }
}

#[derive(Default)]
struct OutdatedNodes {
    /// The nodes that the paths lead to.
    named: BTreeSet<u64>,
    /// The nodes of all components of the paths.
    on_the_way: BTreeSet<u64>,
}

impl ServedFiles {
    /// Refreshes entries that a failed call may have created, removed or renamed.
    pub(super) fn outdate_entries(&mut self, entries: &[&DirectoryEntry]) {
        for &DirectoryEntry { parent, name } in entries {
            let is_due = |above, known: &[u8]| above == *parent && known == &**name;
            if let Err(error) = self.drop_lost_names(is_due) {
                tracing::error!(%error, "the node table's memory cannot be written");
            }
            self.notices.send(Notice::OutdatedName {
                parent: *parent,
                name: name.clone(),
                stays: true,
            });
            self.notices.send(Notice::Outdated { node: *parent });
        }
    }

    fn learn_again(
        &mut self,
        path: &[u8],
        is_covered: bool,
        nodes: &mut OutdatedNodes,
    ) -> Result<(), Errno> {
        let (mut parent, mut met) = (ROOT, Vec::new());
        let mut names = path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()).peekable();
        nodes.named.extend(names.peek().is_none().then_some(ROOT));
        while let Some(name) = names.next() {
            let Ok(about) = self.tree.stat_child(parent, name) else { break };
            let node = self.tree.learn(parent, name, &about)?;
            met.push(node);
            if names.peek().is_none() {
                // Make the kernel drop a file's cached name, because only then does it learn the
                // file's new length. Keep a directory's name, because the directory may be the
                // working directory of a process. Dropping a name also detaches the mounts on it,
                // even later ones, so keep it too if only this function has looked the file up.
                let stays = is_covered
                    || self.tree.lookups(node) == 1
                    || self.tree.kind(node) == Ok(DIRECTORY);
                self.notices.send(Notice::OutdatedName { parent, name: name.into(), stays });
                nodes.named.insert(node);
            }
            parent = node;
        }
        nodes.on_the_way.extend(&met);
        met.into_iter().rev().try_for_each(|node| self.tree.forget(node, 1))
    }

    /// Checks each known entry whose parent and name are due. Removes the entry if it no longer
    /// leads to its node.
    fn drop_lost_names(&mut self, is_due: impl Fn(u64, &[u8]) -> bool) -> Result<(), Errno> {
        for (node, parent, name) in self.tree.named(is_due) {
            let is_lost = match self.tree.stat_child(parent, &name) {
                Ok(about) => self.tree.number_of(&about) != node,
                Err(error) => matches!(error, Errno::NOENT | Errno::NOTDIR | Errno::STALE),
            };
            if !is_lost {
                continue;
            }
            if self.tree.is_last_name(node, parent, &name) && self.tree.kind(node) == Ok(REGULAR) {
                // If no descriptor is open, the file is gone, and its users get `ESTALE`.
                let _ = self.keep(node, None);
            }
            self.tree.remove_name(node, parent, &name)?;
            self.notices.send(Notice::OutdatedName { parent, name, stays: false });
            self.notices.send(Notice::Outdated { node: parent });
        }
        Ok(())
    }
}
