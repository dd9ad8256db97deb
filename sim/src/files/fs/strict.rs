//! Models the least that POSIX promises: a sync makes only its own inode durable, and a name is
//! durable only when its directory was synced. btrfs and ext4 with fast commits come close to that.

use std::collections::BTreeMap;

use havre_core::rng::Rng;
use havre_replication::fs::InodeKind;

use super::inodes::{Inode, Inodes, ROOT};

/// An inode's number and birth time, which together identify it in all states.
type Identity = (usize, u64);

#[derive(Debug, Clone)]
pub(super) struct SyncedInodes {
    /// The state at the last sync of the whole file system.
    whole: Inodes,
    /// For each inode that was synced since then, the state at its last sync.
    single: BTreeMap<Identity, Inodes>,
}

impl SyncedInodes {
    pub(super) fn all(now: &Inodes) -> Self {
        Self { whole: now.clone(), single: BTreeMap::new() }
    }

    pub(super) fn note(&mut self, now: &Inodes, number: usize) {
        self.single.insert((number, now[number].birth), now.clone());
    }

    /// Builds a state in which each inode is either as it is now, or as it was at its last sync.
    pub(super) fn survivor(&self, now: &Inodes, rng: &mut Rng) -> Inodes {
        let (mut survivor, mut numbers) = (Inodes::new(), BTreeMap::<Identity, usize>::new());
        // An entry's new directory and name, and the state and the number of its inode.
        let mut entries = vec![(None::<(usize, &[u8])>, now, ROOT)];
        while let Some((place, named_in, number)) = entries.pop() {
            let identity = (number, named_in[number].birth);
            let is_placed = numbers.contains_key(&identity);
            let synced = self.single.get(&identity).unwrap_or(&self.whole);
            let version = Some(if rng.below(2) == 0 { now } else { synced });
            let version =
                version.into_iter().chain([synced]).find(|it| it.shares(named_in, number));
            let new = *numbers.entry(identity).or_insert_with(|| {
                let inode = unlinked(&version.unwrap_or(named_in)[number], version.is_some());
                match place {
                    Some(_) => survivor.insert(inode, |_| false),
                    None => {
                        survivor[ROOT] = inode;
                        survivor[ROOT].links = 1;
                        ROOT
                    }
                }
            });
            // A renamed directory has only one of its two names.
            if is_placed && survivor[new].kind == InodeKind::Directory {
                continue;
            }
            if let Some((directory, name)) = place {
                survivor.attach(directory, name, new).expect("each name is new");
            }
            if let Some(state) = version {
                let names = state[number].entries.iter();
                entries.extend(names.map(|(name, it)| (Some((new, &name[..])), state, *it)));
            }
        }
        survivor
    }
}

/// Copies an inode without its links and entries. A file that never reached the disk is empty.
fn unlinked(inode: &Inode, is_on_disk: bool) -> Inode {
    let mut copy = Inode::new(inode.kind, inode.attributes, inode.birth);
    copy.xattrs.clone_from(&inode.xattrs);
    if is_on_disk || inode.kind != InodeKind::File {
        copy.data.clone_from(&inode.data);
    }
    copy
}
