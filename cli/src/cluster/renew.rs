//! `havre cluster renew` creates new certificates and keys, and later finishes the renewal.

use std::{
    io::{self, IsTerminal},
    path::Path,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Result, ensure};
use havre_core::ids::NodeId;
use havre_runtime::{
    api::{
        client::{AdminClient, ClientError},
        routes::renewal::{self, RenewalProgress},
    },
    events::time::unix_ms,
    network::cluster::{self, ClusterError, ClusterMembership},
    node::witness::disk,
    terminal::print,
};

use super::write_bundles;
use crate::dialogue::Dialogue;

/// A member that has just joined gets this long to notice its new bundle.
const JOIN_LIMIT: Duration = Duration::from_secs(4);
/// The daemon needs up to 13 s to notice that the witness no longer replies.
const NOTICE_LIMIT: Duration = Duration::from_secs(20);
/// The verdict follows the status of the nodes within this time.
const VERDICT_DELAY: Duration = Duration::from_secs(2);
const JOIN_POLL: Duration = Duration::from_millis(250);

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
    let (mut locked_out, mut loses_witness) = (String::new(), false);
    if let Ok(own) = ClusterMembership::load(dir)
        && own.changes()
    {
        let progress = crate::block_on(progress(dir))?;
        let witness = own.config().name_of(NodeId::WITNESS);
        loses_witness = progress.not_joined.iter().any(|name| name == witness);
        locked_out = consider_members(&own, progress)?;
    }
    let of_witness = disk::finish_change(dir)?;
    let changed = match ClusterMembership::finish_change(dir) {
        // This machine is only a witness, so it has no membership as a node.
        Err(ClusterError::NotMember(_)) if !disk::clusters(dir)?.is_empty() => false,
        changed => changed?,
    };
    let outcome = if changed || of_witness > 0 {
        "only the new keys and certificates are accepted here from now on"
    } else {
        "no change of keys or certificates is under way here"
    };
    print(&format!("{outcome}\n{locked_out}"))?;
    if loses_witness {
        print("waiting until the verdict shows that the witness is missing\n")?;
        crate::block_on(await_lost_witness(dir))?;
    }
    Ok(())
}

/// Waits, so that a script that checks the verdict next is not told that failover is possible.
async fn await_lost_witness(dir: &Path) -> Result<()> {
    let (client, begun) = (AdminClient::of(dir), Instant::now());
    while begun.elapsed() < NOTICE_LIMIT
        && !client.status().await.is_ok_and(|it| it.node.witness != Some(true))
    {
        tokio::time::sleep(JOIN_POLL).await;
    }
    tokio::time::sleep(VERDICT_DELAY).await;
    Ok(())
}

/// Fails if finishing would lock out a running member by mistake. Returns what to say about the
/// members that are locked out on purpose.
fn consider_members(own: &ClusterMembership, progress: RenewalProgress) -> Result<String> {
    let RenewalProgress { not_joined, unchecked } = progress;
    // Only a new key is meant to exclude a machine. That machine may well be running, because it is
    // compromised, so a script must be able to lock it out without a question.
    let bundle = own.bundle();
    let has_new_key = bundle.earlier.iter().any(|earlier| earlier.key != bundle.key);
    let may_lock_out = has_new_key || not_joined.is_empty();
    let doubtful = |node| format!("{node} (unless it has joined; its admin port does not answer)");
    let names = Vec::from_iter(not_joined.into_iter().chain(unchecked.into_iter().map(doubtful)));
    if names.is_empty() {
        return Ok(String::new());
    }
    let (names, remedy) = (names.join(", "), "run `havre cluster join` there with the new bundle");
    let unfinished = format!(
        "the renewal stays unfinished, because a running member has not joined: {names}; {remedy}"
    );
    ensure!(may_lock_out, "{unfinished}");
    let question = format!("Lock out {names}, still running with the old bundle");
    ensure!(!io::stdin().is_terminal() || Dialogue::Asking.agrees(&question)?, "{unfinished}");
    Ok(format!(
        "locked out, although still running: {names}\nunless that machine is lost, {remedy}\n"
    ))
}

/// Asks the local daemon which running members lack the new bundle. Names none if the daemon cannot
/// tell, because a renewal must be able to end without the daemon.
async fn progress(dir: &Path) -> Result<RenewalProgress> {
    let (client, begun) = (AdminClient::of(dir), Instant::now());
    let mut known = RenewalProgress::default();
    loop {
        let is_last = begun.elapsed() > JOIN_LIMIT;
        match client.get::<RenewalProgress>(renewal::PATH).await {
            Ok(progress) if progress == RenewalProgress::default() => return Ok(progress),
            Ok(progress) => known = progress,
            Err(ClientError::NotRunning(_) | ClientError::UnknownRoute) => return Ok(known),
            // The API restarts when the daemon notices its own new bundle.
            Err(_) => {}
        }
        if is_last {
            return Ok(known);
        }
        tokio::time::sleep(JOIN_POLL).await;
    }
}
