//! Updates the table of nodes (FUSE inodes) and invalidates the kernel's caches after another
//! process has changed the backing directory.
//!
//! Without this update, the application would read stale content and write it back. The
//! application's changes would also be replicated under names that the files no longer have.

use std::collections::BTreeSet;

use rustix::io::Errno;

use super::{
    FuseSession, ServedFiles,
    abi::ROOT,
    notices::Notice,
    tree::{DIRECTORY, REGULAR},
};

impl FuseSession {
    /// Refreshes these paths, which another process may have written, created, removed or renamed.
    pub fn outdate(&mut self, paths: &[&[u8]]) {
        // Learn the new names first, so that a renamed file always has a name.
        let learned = paths.iter().try_for_each(|path| self.files.learn_again(path));
        let names = paths.iter().filter_map(|path| path.rsplit(|byte| *byte == b'/').next());
        if let Err(error) = learned.and_then(|()| self.files.drop_lost_names(&names.collect())) {
            tracing::error!(%error, "the node table's memory cannot be written");
        }
    }
}

impl ServedFiles {
    fn learn_again(&mut self, path: &[u8]) -> Result<(), Errno> {
        let (mut parent, mut met) = (ROOT, Vec::new());
        let mut names = path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()).peekable();
        while let Some(name) = names.next() {
            let Ok(about) = self.tree.stat_child(parent, name) else { break };
            let node = self.tree.learn(parent, name, &about)?;
            met.push(node);
            if names.peek().is_none() {
                // Make the kernel drop a file's cached name, because only then does it learn the
                // file's new length. Keep a directory's name, because the directory may be the
                // working directory of a process.
                let stays = self.tree.kind(node) == Ok(DIRECTORY);
                self.notices.send(Notice::OutdatedName { parent, name: name.into(), stays });
            }
            parent = node;
        }
        for node in met.iter().chain([&ROOT]) {
            self.notices.send(Notice::Outdated { node: *node });
        }
        met.into_iter().rev().try_for_each(|node| self.tree.forget(node, 1))
    }

    /// Checks each known entry whose name is in `names`. Removes the entry if it no longer leads to
    /// its node.
    fn drop_lost_names(&mut self, names: &BTreeSet<&[u8]>) -> Result<(), Errno> {
        for (node, parent, name) in self.tree.named(names) {
            let there = self.tree.stat_child(parent, &name).map(|about| about.stx_ino);
            if there.is_ok_and(|inode| self.tree.number_of(inode) == node) {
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
