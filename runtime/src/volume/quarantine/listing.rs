//! Lists the quarantined files of a module for the command line and the console.

use std::{fs, path::Path};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{QuarantineQuestion, QuarantineRecords};
use crate::events::time::unix_ms;

/// The maximum number of files that are listed for one folder.
const LISTED_MAX: usize = 1_000;

/// The quarantine of one module on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QuarantineReport {
    pub folders: Vec<QuarantineFolder>,
    /// The reason why a resync is waiting for confirmation. It is present only while the resync is
    /// paused.
    pub question: Option<QuarantineQuestion>,
}

/// The files that one resync quarantined in one replicated directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QuarantineFolder {
    pub place: String,
    /// The number of files when they were last counted.
    pub entries: u64,
    pub is_acknowledged: bool,
    /// At most 1,000 of the files, sorted by path.
    pub files: Vec<QuarantinedFile>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct QuarantinedFile {
    /// The path relative to the quarantine folder. It equals the file's original path within the
    /// replicated directory.
    pub path: String,
    pub bytes: u64,
    /// The time of the last modification, in milliseconds since 1970.
    pub modified_ms: u64,
}

impl QuarantineRecords {
    /// Lists the quarantined files. Calling this on a data path's thread would deadlock. The
    /// folders are read through the mount that the data path serves.
    pub fn report(&self) -> QuarantineReport {
        let folders = self.folders().into_iter().filter(|folder| folder.entries > 0);
        let folders = folders.map(|folder| QuarantineFolder {
            files: files_of(Path::new(&folder.place)).unwrap_or_default(),
            is_acknowledged: folder.acknowledged >= folder.entries,
            entries: folder.entries,
            place: folder.place,
        });
        QuarantineReport { folders: folders.collect(), question: self.open_question() }
    }
}

/// Lists a quarantine folder. A folder in a replicated directory is reached through a descriptor of
/// the housekeeping folder, and only if no other user can have put links into that folder.
fn files_of(place: &Path) -> Option<Vec<QuarantinedFile>> {
    #[cfg(target_os = "linux")]
    if let Some(own) = place.ancestors().nth(2).filter(|it| it.ends_with(".havre")) {
        use std::os::fd::AsRawFd as _;

        use rustix::fs::{Mode, OFlags};
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let folder = rustix::fs::open(own, flags, Mode::empty()).ok()?;
        let about = rustix::fs::fstat(&folder).ok()?;
        let top = Path::new("/proc/self/fd").join(folder.as_raw_fd().to_string());
        let top = top.join(place.strip_prefix(own).ok()?);
        let is_private =
            about.st_uid == rustix::process::geteuid().as_raw() && about.st_mode & 0o077 == 0;
        return (is_private && !top.is_symlink()).then(|| files_below(&top));
    }
    Some(files_below(place))
}

fn files_below(top: &Path) -> Vec<QuarantinedFile> {
    let (mut due, mut files) = (vec![top.to_owned()], Vec::new());
    while let Some(directory) = due.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let (path, Ok(metadata)) = (entry.path(), entry.metadata()) else { continue };
            if files.len() == LISTED_MAX {
                due.clear();
                break;
            } else if metadata.is_dir() {
                due.push(path);
            } else {
                files.push(QuarantinedFile {
                    path: path.strip_prefix(top).unwrap_or(&path).display().to_string(),
                    bytes: metadata.len(),
                    modified_ms: metadata.modified().map_or(0, unix_ms),
                });
            }
        }
    }
    files.sort();
    files
}
