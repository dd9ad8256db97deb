//! The messages that tell the administrator which processes bypass replication, and what to do.

use std::{collections::BTreeSet, ffi::OsStr, os::unix::ffi::OsStrExt as _, path::Path};

use super::{FileAt, ForeignProcess, ForeignWriterSearch, ObservedWrites, name, process};
use crate::storage::volume::{
    users::INVISIBLE,
    watch::{LinkWatchError, MappingCoverage},
};

/// The maximum number of processes or files that one message names.
const NAMED_MAX: usize = 5;

impl ForeignWriterSearch {
    /// Describes which processes use which backing directory, and gives the remedy.
    pub(super) fn in_use(&self) -> String {
        let numbers = 0..self.directories.len();
        let used = numbers.filter_map(|number| {
            let users = self.users.iter().filter(|user| user.directories.contains(&number));
            let users: Vec<&ForeignProcess> = users.take(NAMED_MAX).collect();
            let names = listed(users.iter());
            let remedies =
                listed(users.iter().map(|user| user.remedy(self.serves)).collect::<BTreeSet<_>>());
            (!users.is_empty()).then(|| {
                format!(
                    "{} is in use by {names}, bypassing replication: what these processes write \
                     there is not replicated, and corrupts the copy on a secondary; {remedies}",
                    self.directories[number].display()
                )
            })
        });
        let bare = self.bare.iter().take(NAMED_MAX).map(|bare| {
            let (process, at) = (named(&bare.process), bare.way.at.display());
            format!("{process} writes to {at}, bypassing replication: restart that process")
        });
        used.chain(bare).collect::<Vec<_>>().join("; ")
    }

    /// Explains that recent changes must be compared because a path to the directory was not yet
    /// watched.
    pub(super) fn unwatched(&self) -> String {
        let path = self.open_paths().first().map(|way| way.at.display().to_string());
        let path = path.as_deref().unwrap_or("another path");
        format!(
            "this copy could be changed through {path}, bypassing replication, before Havre \
            began to watch that path"
        )
    }

    /// Explains why the copies count as different although no write was observed.
    pub(super) fn unwatchable(&self) -> String {
        if let Some(writer) = self.scans.kernel_writers.first() {
            return writer.to_string();
        }
        let link = match &self.links.failure {
            Some(LinkWatchError::Walk(error)) => {
                return format!(
                    "cannot search the replicated directories for outside hard links: {error}"
                );
            }
            Some(LinkWatchError::Unwatchable(at)) => Some(format!(
                "{} has a hard link outside the directory: replace all such links with copies",
                self.directories[usize::from(at.root)].join(OsStr::from_bytes(&at.path)).display()
            )),
            None => None,
        };
        let elsewhere = self.open_elsewhere.iter().take(NAMED_MAX).map(|open| {
            let (process, at) = (named(&open.process), open.way.at.display());
            format!("stop {process}, which can write to {at} in its own mount namespace")
        });
        let paths = self.open_paths().into_iter().filter(|_| self.is_exposed).take(NAMED_MAX);
        let paths = paths.map(|way| format!("remove the mount that exposes {}", way.at.display()));
        let remedies = paths.chain(elsewhere).chain(link);
        let remedies = remedies.chain(self.has_foreign_writers().then(|| self.in_use()));
        format!(
            "this file system does not report which processes write to it; {}",
            listed(remedies)
        )
    }

    /// Explains which out-of-band writes can currently go undetected, if any.
    pub(super) fn limitation(&self) -> Option<String> {
        if let Some(process) = self.scans.blocked_process() {
            return Some(format!(
                "Havre cannot check whether {} writes to the replicated directories, because that \
                process is blocked in the kernel: repair or unmount the file system that it uses",
                named(&process)
            ));
        }
        let text = if self.scans.has_blocked_mount() {
            "Havre cannot check the mounts and loop devices that might write to the replicated \
            directories, because a mounted file system does not respond: repair or unmount it"
        } else if self.names.is_none() || self.coverage.contains(&MappingCoverage::Nothing) {
            "the file system of the replicated directories does not report every write to Havre, \
            so Havre verifies the copies continuously: keep the data on a file system such as \
            ext4, XFS or Btrfs, or on a volume if Havre runs in a container"
        } else if self.invisible.is_incomplete {
            "Havre cannot tell whether processes outside its container have replicated files \
            open, so it verifies the copies continuously: let the container share the host's PID \
            namespace"
        } else {
            return None;
        };
        Some(text.to_owned())
    }

    /// Describes which processes wrote to which files, and gives the remedy.
    pub(super) fn reason(&self, writes: &ObservedWrites) -> String {
        let place = |(number, path): &FileAt| self.directories[*number].join(path);
        let files =
            writes.files.iter().take(NAMED_MAX).map(|file| place(file).display().to_string());
        let writer = |pid: &u32| {
            let user = self.users.iter().find(|user| user.pid() == Some(*pid));
            // If the writer was a short-lived command, it has exited by now. In that case, give the
            // remedy for its parent shell.
            let remedies: BTreeSet<_> =
                self.users.iter().map(|it| it.remedy(self.serves)).collect();
            let remedy = if remedies.is_empty() { "stop it".to_owned() } else { listed(remedies) };
            let unknown = || (named(&process(*pid)), remedy);
            user.map_or_else(unknown, |user| (user.to_string(), user.remedy(self.serves)))
        };
        let writers: Vec<_> = writes.by.iter().take(NAMED_MAX).map(writer).collect();
        let mut remedies: BTreeSet<_> = writers.iter().map(|(_, remedy)| &**remedy).collect();
        if writes.is_by_link {
            remedies = ["replace the outside or excluded hard links with copies"].into();
        }
        format!(
            "{} wrote to {}, bypassing replication: {}; the affected files are compared with the \
             other node once such writes have stopped for {} s",
            listed(writers.iter().map(|(name, _)| name)),
            listed(files),
            listed(remedies),
            self.timing.quiet.as_secs()
        )
    }
}

fn named(process: &Path) -> String {
    if process.ends_with("0") {
        return INVISIBLE.to_owned();
    }
    format!("{} (pid {})", name(process), process.file_name().unwrap_or_default().display())
}

fn listed(parts: impl IntoIterator<Item = impl ToString>) -> String {
    parts.into_iter().map(|part| part.to_string()).collect::<Vec<_>>().join(", ")
}
