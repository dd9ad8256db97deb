//! Reads the locks of a restic repository, and removes those of dead programs.
//!
//! `restic unlock` also removes a fresh lock if it names this host and an unknown process ID. That
//! lock may belong to a container or to a server with the same host name. Without it, `prune` could
//! delete the data of a running backup. Havre therefore unlocks only if every lock is old.

use anyhow::{Result, ensure};
use havre_console::backup::restic::Restic;
use serde::Deserialize;
use time::{Duration, OffsetDateTime, format_description::well_known::Rfc3339};

/// restic renews a lock every 5 minutes, and counts it as stale at this age.
const STALE_AGE: Duration = Duration::minutes(30);

#[derive(Default, Deserialize)]
#[serde(default)]
struct RepositoryLock {
    time: String,
    exclusive: bool,
    hostname: String,
    pid: u64,
}

/// The locks of the programs that may still be using a repository.
pub(super) struct LiveLocks {
    repository: String,
    locks: Vec<RepositoryLock>,
}

impl RepositoryLock {
    fn is_stale(&self) -> bool {
        OffsetDateTime::parse(&self.time, &Rfc3339)
            .is_ok_and(|time| OffsetDateTime::now_utc() - time > STALE_AGE)
    }
}

impl LiveLocks {
    /// Reads the locks. If all of them are stale, they are removed.
    pub(super) fn read(restic: &Restic<'_>) -> Result<Self> {
        let ids = restic.run(&["list", "--no-lock", "locks"])?;
        let ids = String::from_utf8_lossy(&ids);
        // A lock that cannot be read has just been renewed or released.
        let read = |id| {
            let text = restic.run(&["cat", "--no-lock", "lock", id]).unwrap_or_default();
            serde_json::from_slice::<RepositoryLock>(&text).unwrap_or_default()
        };
        let locks = Vec::from_iter(ids.split_whitespace().map(read).filter(|it| !it.is_stale()));
        if locks.is_empty() && !ids.trim().is_empty() {
            restic.run(&["unlock"])?;
        }
        Ok(Self { repository: restic.repository.name.clone(), locks })
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    /// Fails if a lock would make `restic backup` fail.
    pub(super) fn ensure_writable(&self) -> Result<()> {
        for RepositoryLock { time, exclusive, hostname, pid } in &self.locks {
            ensure!(
                !exclusive,
                "repository {} is already locked by process {pid} on {hostname:?}, at {time:?}: \
                 wait until that program has ended, or run `restic unlock --remove-all` if no \
                 program is using the repository",
                self.repository
            );
        }
        Ok(())
    }
}
