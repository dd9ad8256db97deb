//! `havre cluster renew` creates new certificates and keys, and later finishes the renewal.

use std::{path::Path, time::SystemTime};

use anyhow::Result;
use havre_runtime::{
    events::time::unix_ms,
    network::cluster::{self, ClusterError, ClusterMembership},
    node::witness::disk,
    terminal::print,
};

use super::write_bundles;

/// The step that follows `havre cluster join` if the bundle comes from a renewal.
pub(super) const AFTER_JOIN: &str = "when every member has joined, run `havre cluster renew \
    --finish` on each\na daemon or witness that runs here uses the new bundle within seconds";

pub(super) fn renew(dir: &Path, out: &Path, keys: bool) -> Result<()> {
    let old = ClusterMembership::load(dir)?;
    let now_ms = unix_ms(SystemTime::now());
    let (made, what) = if keys {
        (cluster::renew_keys(&old, now_ms)?, "new keys and certificates")
    } else {
        (cluster::renew(&old, now_ms)?, "new certificates")
    };
    let lines = write_bundles(&made.others, out)?;
    made.own.install(dir, false)?;
    let end = made.own.stream_security()?.own_end();
    let last = if keys {
        "then run `havre cluster renew --finish` on every member; until then a lost machine is \
         still accepted\n"
    } else {
        "then, on every member: havre cluster renew --finish\n"
    };
    print(&format!(
        "{what} of cluster {:016x}, valid until {end}; they are installed on this \
         machine\n{lines}  restart the daemon or witness of any member that runs a release before \
         0.4.0; meanwhile both old and new certificates are accepted\n  {last}bundles hold \
         secrets: delete them once they are installed\n",
        made.own.cluster().0
    ))
}

pub(super) fn finish(dir: &Path) -> Result<()> {
    let of_witness = disk::finish_change(dir)?;
    let changed = match ClusterMembership::finish_change(dir) {
        // This machine is only a witness, so it has no membership as a node.
        Err(ClusterError::NotMember(_)) if !disk::clusters(dir)?.is_empty() => false,
        changed => changed?,
    };
    print(if changed || of_witness > 0 {
        "only the new keys and certificates are accepted here from now on\n"
    } else {
        "no change of keys or certificates is under way here\n"
    })
}
