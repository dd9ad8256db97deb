//! Finds files that two modules of this daemon both replicate, through different hard links.
//!
//! Each mount caches such a file separately, so writes through one mount overwrite writes through
//! the other mount. On the secondary, the two links become two separate files.

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use havre_replication::fs::FileIdentity;

/// Maps each file that has a hard link outside its module to the file's path inside the module.
type LinkedFiles = HashMap<FileIdentity, PathBuf>;

static SERVED: Mutex<Vec<Weak<LinkedFiles>>> = Mutex::new(Vec::new());

/// Publishes a module's linked files to the other modules until this value is dropped.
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

    /// If another module replicates one of these files, returns the file's path in this module and
    /// its path in the other module.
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
