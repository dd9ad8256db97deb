//! Gives a returning node of a mirror the settings that its primary has received meanwhile, because
//! a node with other settings cannot become secondary.
//!
//! The primary's settings count as newer only if they have replaced this node's. Settings that an
//! administrator has prepared on the secondary first are therefore kept.
//!
//! An interrupted change may have reached only one node. If that node waits beside a primary, it
//! goes back to the primary's settings. If both nodes wait, the other node completes the change.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, anyhow};
use havre_core::{
    effect::ModuleCommand,
    status::{ModuleStatus, Phase, State, WaitReason},
};
use havre_runtime::{
    api::{distribution::PackageDistribution, owed_starts::OwedStart, routes::Caller},
    packages::KEPT,
};
use tokio::time::{Instant, sleep, timeout};

use super::{LIST, OfferedModules, offered_by};
use crate::{context::Console, settings::claim::HeldClaims, words::Language};

const CHECK_PERIOD: Duration = Duration::from_secs(3);
/// The pause after an attempt, which may have run the module's `confcheck` on both nodes.
const RETRY_PERIOD: Duration = Duration::from_mins(1);
/// With the default timeouts, this covers a stop script and its forced retry.
const STOP_LIMIT: Duration = Duration::from_mins(11);

/// Which settings of its peer a node takes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WantedSettings {
    Newer,
    Any,
}

pub(crate) async fn fetch_newer_settings(console: Arc<Console>) {
    let (mut tried, caller) = (BTreeMap::new(), Caller("havre".to_owned()));
    loop {
        sleep(CHECK_PERIOD).await;
        tried.retain(|_, at: &mut Instant| at.elapsed() < RETRY_PERIOD);
        let cluster_status = console.cluster_status();
        for name in cluster_status.modules.iter().map(|it| &it.name) {
            let Some(own) = cluster_status.status(console.own_name(), name) else { continue };
            let peer = own.peers.first().and_then(|peer| cluster_status.status(&peer.name, name));
            let Some(peer) = peer else { continue };
            let was_interrupted = console.api.owed_starts.of(name) == Some(OwedStart::Begun);
            let wanted = match (is_kept_apart(own, peer), was_interrupted) {
                (true, true) => WantedSettings::Any,
                (true, false) => WantedSettings::Newer,
                (false, true) if [own, peer].into_iter().all(waits_for_settings) => {
                    WantedSettings::Newer
                }
                _ => continue,
            };
            let attempt = (name.clone(), own.signature, peer.signature, wanted);
            if tried.contains_key(&attempt) {
                continue;
            }
            if let Err(error) = fetch(&console, &caller, own, peer.signature, wanted).await {
                tracing::error!(module = name, %error, "cannot take over the peer's settings");
            }
            tried.insert(attempt, Instant::now());
        }
    }
}

fn waits_for_settings(status: &ModuleStatus) -> bool {
    matches!(status.wait, Some(WaitReason::ConfigurationDiffers { .. }))
}

/// A witness that was disabled as a last resort must not become disabled on both nodes.
fn is_kept_apart(own: &ModuleStatus, primary: &ModuleStatus) -> bool {
    let arbiter = |status: &ModuleStatus| status.safeguards.as_ref().map(|it| it.arbiter);
    waits_for_settings(own)
        && (primary.state, primary.phase) == (State::Alone, Phase::Ready)
        && arbiter(own) == arbiter(primary)
}

/// Compares the signatures that two nodes have had, each with the active one first. After a return
/// to earlier settings, each has replaced the other, and the newer history continues the older.
fn is_newer(one: &[u64], other: &[u64]) -> bool {
    let has_replaced = |one: &[u64], other: &[u64]| one[1..].contains(&other[0]);
    let continues = |one: &[u64], other: &[u64]| one[1..].iter().eq(other.iter().take(KEPT));
    has_replaced(one, other)
        && (!has_replaced(other, one) || continues(one, other) && !continues(other, one))
}

async fn fetch(
    console: &Console,
    caller: &Caller,
    own: &ModuleStatus,
    signature: u64,
    wanted: WantedSettings,
) -> Result<()> {
    let (module, peer) = (&own.name, &own.peers[0].name);
    let nodes = [console.own_name(), peer]
        .map(|node| (node.to_owned(), console.client(node).on_behalf(&caller.0).for_change()));
    let (here, there) = (offered_by(&nodes[0].1).await?, offered_by(&nodes[1].1).await?);
    let history = |offered: &OfferedModules, active| {
        let earlier = offered.modules.iter().filter(|it| it.name == *module);
        Vec::from_iter([active].into_iter().chain(earlier.flat_map(|it| it.earlier.clone())))
    };
    let is_due = wanted == WantedSettings::Any
        || is_newer(&history(&there, signature), &history(&here, own.signature));
    if here.layout != there.layout || !is_due {
        return Ok(());
    }
    let mut claims = HeldClaims::new(console, caller, module);
    let work = async {
        for (node, _) in &nodes {
            claims.take(node).await.map_err(|refusal| anyhow!(refusal.sentence(Language::En)))?;
        }
        let package = &nodes[1].1.download(&format!("{LIST}/{module}")).await?;
        let distribution = PackageDistribution { module, id: own.module, package, nodes: &nodes };
        tokio::select! {
            done = apply(distribution) => done,
            never = claims.renew() => match never {},
        }
    };
    let done = work.await;
    claims.release().await;
    done.inspect(|()| {
        console.note(caller, &format!("take the settings of {peer} -m {module}"), "accepted")
    })
}

/// Checks the package on both nodes, and applies it on the first, which is this node.
async fn apply(both: PackageDistribution<'_>) -> Result<()> {
    let (module, own) = (both.module, &both.nodes[0].1);
    both.check().await?;
    // Unlike a stop, a shutdown lets the module start again if the power fails meanwhile.
    own.give(module, ModuleCommand::Shutdown, None).await?;
    let applied = async {
        while own.module_status(module).await?.state != State::Stop {
            sleep(super::PAUSE_MIN).await;
        }
        anyhow::Ok(PackageDistribution { nodes: &both.nodes[..1], ..both }.run().await?)
    };
    let applied = timeout(STOP_LIMIT, applied).await.context("the module does not stop");
    own.give(module, ModuleCommand::Start, None).await?;
    applied?.map(drop)
}

#[cfg(test)]
mod tests {
    use super::is_newer;

    #[test]
    fn settings_are_newer_also_if_they_return_to_earlier_ones() {
        let pairs: [[&[u64]; 2]; 3] =
            [[&[2, 1], &[1]], [&[1, 2, 1], &[2, 1]], [&[1, 2, 1, 7], &[2, 1, 7, 8]]];
        for [newer, older] in pairs {
            assert!(is_newer(newer, older) && !is_newer(older, newer), "{newer:?}");
        }
        assert!(!is_newer(&[2, 1], &[3, 1]));
    }
}
