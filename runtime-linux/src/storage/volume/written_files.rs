//! Names the files that out-of-band writers have changed, and derives the dirty items from them.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    iter::successors,
    os::unix::ffi::{OsStrExt as _, OsStringExt as _},
    path::{Path, PathBuf},
};

use havre_core::replication::{item::DirtyItem, record::Location};
use havre_replication::{
    files::{directories::ReplicatedDirectories, links::walk},
    fs::OpenFor,
};

/// A file, given by the index of its replicated directory and its path within that directory.
pub(super) type FileAt = (usize, PathBuf);

pub(super) fn location(number: usize, path: &Path) -> Location {
    let root = u8::try_from(number).expect("a module has at most 256 replicated directories");
    Location::new(root, path.as_os_str().as_bytes())
}

pub(super) fn is_excluded(places: &ReplicatedDirectories, (number, path): &FileAt) -> bool {
    places.excludes(&location(*number, path))
}

/// Returns the items that may differ after writes to these files. The files may also have been
/// created or deleted.
pub(super) fn items(files: &BTreeSet<FileAt>) -> Vec<DirtyItem> {
    let mut items = BTreeSet::new();
    for (number, path) in files {
        let file = location(*number, path);
        if file.path.is_empty() {
            items.insert(DirtyItem::Attributes { at: file.clone() });
            items.insert(DirtyItem::Tree { directory: file });
            continue;
        }
        let above = |place: &Location| place.split().map(|(directory, _)| directory);
        let directories = successors(above(&file), above);
        items.extend(directories.map(|directory| DirtyItem::Entries { directory }));
        items.insert(DirtyItem::Attributes { at: file.clone() });
        items.insert(DirtyItem::File { file });
    }
    items.into_iter().collect()
}

/// Replaces each excluded name by the replicated names of the same file, if there are any.
pub(super) fn replicated_names(
    places: &ReplicatedDirectories,
    mut files: BTreeSet<FileAt>,
) -> BTreeSet<FileAt> {
    let status = |(number, path): FileAt| {
        places.open(&location(number, &path), OpenFor::Status).and_then(|it| it.status(b"")).ok()
    };
    let excluded = files.extract_if(.., |file| is_excluded(places, file)).filter_map(status);
    let linked: BTreeSet<_> = excluded.filter(|it| it.is_linked()).map(|it| it.identity).collect();
    for top in places.tops().filter(|_| !linked.is_empty()) {
        // A walk fails if a disk fails. Other parts of the data path handle that.
        let _ = walk(places, &top, &mut |place, status| {
            let name = || (place.root.into(), OsString::from_vec(place.path).into());
            files.extend(linked.contains(&status.identity).then(name));
            true
        });
    }
    files
}
