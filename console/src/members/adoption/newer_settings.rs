//! Gives a returning node of a mirror the settings that its primary has received meanwhile, because
//! a node with other settings cannot become secondary.
//!
//! The primary's settings count as newer only if they have replaced this node's. Settings that an
//! administrator has prepared on the secondary first are therefore kept.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, anyhow};
use havre_core::{
    effect::ModuleCommand,
    status::{ModuleStatus, Phase, State, WaitReason},
};
use havre_runtime::api::{distribution::PackageDistribution, routes::Caller};
use tokio::time::{Instant, sleep, timeout};

use super::{LIST, OfferedModules, offered_by};
use crate::{context::Console, settings::claim::HeldClaims, words::Language};

const CHECK_PERIOD: Duration = Duration::from_secs(3);
/// The pause after an attempt, which may have run the module's `confcheck` on both nodes.
const RETRY_PERIOD: Duration = Duration::from_mins(1);
/// With the default timeouts, this covers a stop script and its forced retry.
const STOP_LIMIT: Duration = Duration::from_mins(11);

pub(crate) async fn fetch_newer_settings(console: Arc<Console>) {
    let (mut tried, caller) = (BTreeMap::new(), Caller("havre".to_owned()));
    loop {
        sleep(CHECK_PERIOD).await;
        tried.retain(|_, at: &mut Instant| at.elapsed() < RETRY_PERIOD);
        let cluster_status = console.cluster_status();
        for name in cluster_status.modules.iter().map(|it| &it.name) {
            let Some(own) = cluster_status.status(console.own_name(), name) else { continue };
            let primary =
                own.peers.first().and_then(|peer| cluster_status.status(&peer.name, name));
            let Some(primary) = primary.filter(|it| is_kept_apart(own, it)) else { continue };
            let attempt = (name.clone(), own.signature, primary.signature);
            if tried.contains_key(&attempt) {
                continue;
            }
            if let Err(error) = fetch(&console, &caller, own, primary.signature).await {
                tracing::error!(module = name, %error, "cannot take over the primary's settings");
            }
            tried.insert(attempt, Instant::now());
        }
    }
}

/// A witness that was disabled as a last resort must not become disabled on both nodes. A mirror
/// without replication gets no primary while the settings differ, so its waiting peer counts too.
fn is_kept_apart(own: &ModuleStatus, primary: &ModuleStatus) -> bool {
    let arbiter = |status: &ModuleStatus| status.safeguards.as_ref().map(|it| it.arbiter);
    let differs =
        |it: &ModuleStatus| matches!(it.wait, Some(WaitReason::ConfigurationDiffers { .. }));
    let is_deadlock = differs(primary) && own.safeguards.as_ref().is_some_and(|it| !it.replicated);
    differs(own)
        && ((primary.state, primary.phase) == (State::Alone, Phase::Ready) || is_deadlock)
        && arbiter(own) == arbiter(primary)
}

async fn fetch(
    console: &Console,
    caller: &Caller,
    own: &ModuleStatus,
    signature: u64,
) -> Result<()> {
    let (module, primary) = (&own.name, &own.peers[0].name);
    let nodes = [console.own_name(), primary]
        .map(|node| (node.to_owned(), console.client(node).on_behalf(&caller.0)));
    let (here, there) = (offered_by(&nodes[0].1).await?, offered_by(&nodes[1].1).await?);
    let has_replaced = |offered: &OfferedModules, signature| {
        offered.modules.iter().any(|it| it.name == *module && it.earlier.contains(&signature))
    };
    if here.layout != there.layout
        || !has_replaced(&there, own.signature)
        || has_replaced(&here, signature)
    {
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
        console.note(caller, &format!("take the settings of {primary} -m {module}"), "accepted")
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
