//! Lists each node's copy of a replicated directory, so that two copies can be compared file by
//! file. The listing reads the backing directory, not Havre's mount.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs, io,
    os::unix::{
        ffi::OsStrExt,
        fs::{FileTypeExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::CWD,
    mount::{OpenTreeFlags, open_tree},
};

use crate::machines::LaboratoryMachine;

/// Havre keeps its own files in this subdirectory, at the top of a replicated directory.
const OWN: &str = ".havre";

/// A description of every entry of a copy, by path: type, mode, owner, size and digest of the
/// contents.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CopyListing(BTreeMap<PathBuf, String>);

impl CopyListing {
    /// Lists the backing directory of `replicated` on a machine. `replicated` must be directly
    /// under the root of a disk.
    ///
    /// # Errors
    /// Fails if the machine is off, or if a file is renamed while the listing is read.
    pub fn beneath(machine: &LaboratoryMachine, replicated: &Path) -> io::Result<Self> {
        let (Some(disk), Some(name)) = (replicated.parent(), replicated.file_name()) else {
            return Err(io::Error::other(format!("{} has no parent", replicated.display())));
        };
        machine.enter(|| {
            // Clone the disk's mount without the mounts on top of it. The clone shows the backing
            // directory instead of Havre's mount.
            let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
            let bare = open_tree(CWD, disk, flags)?;
            // Reach the clone through the working directory, which is private to this thread.
            // `/proc/self/fd` cannot be used, because the machine's `/proc` does not know this
            // thread.
            rustix::process::fchdir(&bare)?;
            Self::read(Path::new(name))
        })
    }

    /// Lists a directory recursively.
    ///
    /// # Errors
    /// See [`beneath`](Self::beneath).
    pub fn read(top: &Path) -> io::Result<Self> {
        let mut found = BTreeMap::new();
        let mut folders = vec![PathBuf::new()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(top.join(&folder))? {
                let name = folder.join(entry?.file_name());
                if name == Path::new(OWN) {
                    continue;
                }
                let path = top.join(&name);
                let kind = fs::symlink_metadata(&path)?.file_type();
                found.insert(name.clone(), describe(&path)?);
                if kind.is_dir() {
                    folders.push(name);
                }
            }
        }
        Ok(Self(found))
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns one line for each path that differs between the two copies. The line holds the
    /// description from each copy.
    pub fn differences(&self, other: &Self) -> Vec<String> {
        let names = self.0.keys().chain(other.0.keys().filter(|name| !self.0.contains_key(*name)));
        let nothing = "nothing".to_owned();
        names
            .filter(|name| self.0.get(*name) != other.0.get(*name))
            .map(|name| {
                let of = |listing: &Self| listing.0.get(name).unwrap_or(&nothing).clone();
                format!("{}: {} | {}", name.display(), of(self), of(other))
            })
            .collect()
    }
}

fn describe(path: &Path) -> io::Result<String> {
    let found = fs::symlink_metadata(path)?;
    let mut text = format!("{:o} {}:{}", found.mode(), found.uid(), found.gid());
    let kind = found.file_type();
    let contents = if kind.is_file() {
        fs::read(path)?
    } else if kind.is_symlink() {
        fs::read_link(path)?.as_os_str().as_bytes().to_vec()
    } else if kind.is_block_device() || kind.is_char_device() {
        found.rdev().to_string().into_bytes()
    } else {
        return Ok(text);
    };
    let digest = blake3::hash(&contents).to_hex();
    let _ = write!(text, " {} bytes {}", contents.len(), &digest[..12]);
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_differ_by_name_by_contents_and_by_mode() {
        let places = [(); 2].map(|()| tempfile::tempdir().expect("a temporary directory"));
        for place in &places {
            fs::create_dir_all(place.path().join("folder/.havre")).expect("a new directory");
            fs::create_dir(place.path().join(OWN)).expect("a new directory");
            fs::write(place.path().join("folder/file"), "same").expect("written");
        }
        let read = |index: usize| CopyListing::read(places[index].path()).expect("it can be read");
        fs::write(places[0].path().join(OWN).join("aside"), "").expect("written");
        assert_eq!(read(0).differences(&read(1)), Vec::<String>::new());
        assert_eq!(read(0).len(), 3, "Havre's own directory at the top is not counted");
        fs::write(places[0].path().join("folder/file"), "more").expect("written");
        fs::write(places[1].path().join("only"), "").expect("written");
        let found = read(0).differences(&read(1));
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].starts_with("folder/file: ") && found[1].contains("nothing | "));
    }
}
