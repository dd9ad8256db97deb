//! Counts the files in a node's replicated directories, within a time limit.
//!
//! The count runs in a separate process, because the daemon itself may be serving the mounts of
//! these directories. If the daemon were killed while waiting for its own mount, it could never
//! exit.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use havre_runtime::events::time::unix_ms;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{process::Command, sync::Semaphore, time::timeout};

/// The time limit for counting. `PROCESS_LIMIT` is the limit for the whole child process, and
/// includes the time spent waiting for other scans.
const COUNT_LIMIT: Duration = Duration::from_secs(3);
const PROCESS_LIMIT: Duration = Duration::from_secs(10);
const SCANS_MAX: usize = 2;
const NEWEST_MAX: usize = 5;
/// The maximum number of directories that are open at the same time.
const DEPTH_MAX: usize = 128;
/// Havre's own folder in a replicated directory.
const HOUSEKEEPING: &str = ".havre";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct FileAmount {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
}

/// What the replicated directories of one node contain.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CopyContent {
    pub(crate) all: FileAmount,
    /// The files that have changed since the copies diverged. Each counts with its full size.
    pub(crate) changed: Option<FileAmount>,
    /// The most recently changed files, newest first. Each entry holds the modification time (in
    /// milliseconds since 1970) and the path.
    pub(crate) newest: Vec<(u64, String)>,
    /// Whether the count is incomplete, because time ran out or something could not be read.
    pub(crate) partial: bool,
}

#[derive(Debug, clap::Args)]
pub struct CopyScan {
    /// Also count the files changed since this time, in milliseconds since 1970.
    #[arg(long)]
    pub(super) since_ms: Option<u64>,
    /// The directories to scan.
    pub(super) dirs: Vec<PathBuf>,
}

impl CopyScan {
    pub(super) async fn in_own_process(&self) -> io::Result<CopyContent> {
        static TURNS: Semaphore = Semaphore::const_new(SCANS_MAX);
        // Use `/proc/self/exe`, because an update may have replaced the daemon's executable file.
        let linux = cfg!(target_os = "linux");
        let program = if linux { "/proc/self/exe".into() } else { std::env::current_exe()? };
        let mut command = Command::new::<PathBuf>(program);
        command.arg("count-files").args(self.since_ms.map(|ms| format!("--since-ms={ms}")));
        command.args(&self.dirs).stdin(Stdio::null()).kill_on_drop(true);
        let output = timeout(PROCESS_LIMIT, async {
            let _turn = TURNS.acquire().await;
            command.output().await
        });
        Ok(serde_json::from_slice(&output.await??.stdout)?)
    }

    /// Counts the files and prints the result as JSON. This runs in the child process.
    pub fn print(&self) -> io::Result<()> {
        Ok(serde_json::to_writer(io::stdout(), &self.count(Instant::now() + COUNT_LIMIT))?)
    }

    fn count(&self, end: Instant) -> CopyContent {
        let changed = self.since_ms.map(|_| FileAmount::default());
        let mut content = CopyContent { changed, ..CopyContent::default() };
        for top in &self.dirs {
            // With several directories, show full paths, because a relative path would be
            // ambiguous.
            let prefix = if self.dirs.len() == 1 { top } else { Path::new("") };
            let whole = walk(top, end, |file, metadata| {
                content.add(file.strip_prefix(prefix).unwrap_or(file), metadata, self.since_ms);
            });
            content.partial |= !whole.unwrap_or(false);
        }
        content
    }
}

impl CopyContent {
    fn add(&mut self, file: &Path, metadata: &fs::Metadata, since_ms: Option<u64>) {
        let at = metadata.modified().map_or(0, unix_ms);
        let changed = self.changed.as_mut().filter(|_| Some(at) >= since_ms);
        for amount in changed.into_iter().chain([&mut self.all]) {
            amount.files += 1;
            amount.bytes = amount.bytes.saturating_add(metadata.len());
        }
        let place = self.newest.partition_point(|(newer, _)| *newer >= at);
        if place < NEWEST_MAX {
            self.newest.insert(place, (at, file.display().to_string()));
            self.newest.truncate(NEWEST_MAX);
        }
    }
}

/// Calls `visit` for every entry below `top` that is not a directory. Does not follow symbolic
/// links. Returns whether the walk was complete.
pub(crate) fn walk(
    top: &Path,
    end: Instant,
    mut visit: impl FnMut(&Path, &fs::Metadata),
) -> io::Result<bool> {
    let (mut open, mut whole) = (vec![fs::read_dir(top)?], true);
    while let Some(folder) = open.last_mut() {
        let Some(entry) = folder.next() else {
            open.pop();
            continue;
        };
        if Instant::now() >= end {
            return Ok(false);
        }
        let seen = entry.and_then(|entry| {
            let (path, metadata) = (entry.path(), entry.metadata()?);
            if !metadata.is_dir() {
                visit(&path, &metadata);
            } else if open.len() == DEPTH_MAX {
                whole = false;
            } else if !path.ends_with(HOUSEKEEPING) {
                open.push(fs::read_dir(path)?);
            }
            Ok(())
        });
        // A missing file is not an error, because the application may be running and deleting
        // files.
        whole &= !seen.is_err_and(|error| error.kind() != io::ErrorKind::NotFound);
    }
    Ok(whole)
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn changes_are_counted_and_an_incomplete_scan_is_reported_as_partial() -> io::Result<()> {
        let top = tempfile::tempdir()?;
        for folder in ["base", HOUSEKEEPING] {
            fs::create_dir(top.path().join(folder))?;
            for second in 1..=7 {
                let file = fs::File::create(top.path().join(format!("{folder}/{second}")))?;
                file.set_len(10)?;
                file.set_modified(UNIX_EPOCH + Duration::from_secs(second))?;
            }
        }
        let later = Instant::now() + Duration::from_secs(600);
        let scan = CopyScan { since_ms: Some(6_000), dirs: vec![top.path().to_owned()] };
        let content = scan.count(later);
        assert_eq!((content.all, content.partial), (FileAmount { files: 7, bytes: 70 }, false));
        assert_eq!(content.changed, Some(FileAmount { files: 2, bytes: 20 }));
        let seconds: Vec<_> = content.newest.iter().map(|(at, _)| at / 1_000).collect();
        assert_eq!(seconds, [7, 6, 5, 4, 3]);
        assert!(scan.count(Instant::now()).partial);
        top.close()?;
        assert!(scan.count(later).partial);
        Ok(())
    }
}
