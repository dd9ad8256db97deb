//! Finds files that two modules of this daemon serve under different hard links.
//!
//! Each mount has its own cache of such a file, so writes through one overwrite those through the
//! other. On the secondary they are two files.

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use havre_replication::fs::FileIdentity;

/// The files of one module that have a name outside it, each with its path inside.
type LinkedFiles = HashMap<FileIdentity, PathBuf>;

static SERVED: Mutex<Vec<Weak<LinkedFiles>>> = Mutex::new(Vec::new());

/// Other modules see these files until it is dropped.
#[derive(Debug)]
pub(super) struct ServedLinks(Arc<LinkedFiles>);

impl ServedLinks {
    pub(super) fn new(files: LinkedFiles) -> Self {
        let (files, mut all) =
            (Arc::new(files), SERVED.lock().unwrap_or_else(PoisonError::into_inner));
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&files));
        Self(files)
    }

    /// The path here and the path in another module of a file that both serve.
    pub(super) fn shared(&self) -> Option<(PathBuf, PathBuf)> {
        let all = SERVED.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let others = all.iter().filter_map(Weak::upgrade).filter(|it| !Arc::ptr_eq(it, &self.0));
        let common = |other: Arc<LinkedFiles>| {
            let both = self.0.iter().filter_map(|(file, path)| Some((path, other.get(file)?)));
            both.min().map(|(here, there)| (here.clone(), there.clone()))
        };
        others.filter_map(common).min()
    }
}
