//! The invited machine's side of joining a cluster.
//!
//! The first server offers a bundle (the cluster's keys and certificates). This machine only stores
//! the bundle, and a later offer replaces it. The bundle is installed when the first server
//! confirms it. If that confirmation is lost, the bundle is installed as soon as a probe shows that
//! the first server has joined the cluster.

use std::{fs, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use axum::{Extension, Json, Router, extract::State, routing::post};
use havre_core::ids::NodeId;
use havre_runtime::{
    api::NodeDescription,
    network::cluster::{self, Bundle, ClusterMembership},
    node::witness,
    system::store::write_private,
};
use serde::{Deserialize, Serialize};
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};
use tracing::{info, warn};

use super::{UnjoinedMachine, code::CodeProver, folder};
use crate::{
    access::listener::BrowserConnection,
    setup::{SetupResult, blocking},
};

pub(super) const PATH: &str = "/setup/invitation";
/// The interval between two probes of the first server, which is also the timeout of each probe.
const PROBE_PERIOD: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub(super) struct InvitationRequest {
    pub(super) proof: String,
    pub(super) step: Option<InvitationStep>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum InvitationStep {
    Offer { bundle: String },
    Confirm { cluster: u64 },
}

#[derive(Serialize, Deserialize)]
pub(super) enum InvitationAnswer {
    Done { host: String, proof: String },
    WrongCode,
    Failed(String),
}

pub(super) fn routes() -> Router<Arc<UnjoinedMachine>> {
    Router::new().route(PATH, post(answer))
}

async fn answer(
    State(this): State<Arc<UnjoinedMachine>>,
    Extension(BrowserConnection { exported_key, .. }): Extension<BrowserConnection>,
    Json(request): Json<InvitationRequest>,
) -> Json<InvitationAnswer> {
    if !this.code.is_proved(CodeProver::Founder(exported_key), &request.proof) {
        return Json(InvitationAnswer::WrongCode);
    }
    if let Some(step) = request.step
        && let Err(refusal) = take(&this, step).await
    {
        return Json(InvitationAnswer::Failed(refusal.0));
    }
    let proof = this.code.proof(CodeProver::Invited(exported_key));
    Json(InvitationAnswer::Done { host: NodeDescription::own().host, proof })
}

fn offer_file(this: &UnjoinedMachine) -> PathBuf {
    folder(&this.state_dir).join("offer")
}

async fn take(this: &UnjoinedMachine, step: InvitationStep) -> SetupResult<()> {
    let (_alone, file, dir) = (this.joining.lock().await, offer_file(this), this.state_dir.clone());
    blocking(move || match step {
        InvitationStep::Offer { bundle } => {
            ClusterMembership::of(Bundle::parse(&file, &bundle)?)?
                .check_installable(&dir, false)?;
            write_private(&file, bundle.as_bytes()).with_context(|| file.display().to_string())
        }
        InvitationStep::Confirm { cluster } => {
            let offered = cluster::open_bundle(&file, None)?;
            ensure!(offered.cluster().0 == cluster, "another set-up has invited this machine");
            if offered.node() == NodeId::WITNESS {
                witness::disk::install(&dir, &offered)?;
            } else {
                offered.install(&dir, false)?;
            }
            info!(node = offered.name(), "this machine has joined a cluster using its set-up code");
            Ok(fs::remove_file(file)?)
        }
    })
    .await
}

/// Probes the first server. When that server is running as a cluster member, this machine joins the
/// cluster too. The function never returns. `port` is the port on which nodes accept commands.
pub(super) async fn watch_founder(this: &UnjoinedMachine, port: Option<u16>) {
    loop {
        sleep(PROBE_PERIOD).await;
        if let Ok(Some(cluster)) = timeout(PROBE_PERIOD, founded(offer_file(this), port)).await
            && let Err(error) = take(this, InvitationStep::Confirm { cluster }).await
        {
            warn!(%error, "this machine cannot join the cluster that has invited it");
        }
    }
}

/// Returns the ID of the offered cluster, if its first server presents a certificate of that
/// cluster.
async fn founded(offer: PathBuf, port: Option<u16>) -> Option<u64> {
    let offered = blocking(move || cluster::open_bundle(&offer, None)).await.ok()?;
    // A running cluster responds whether or not it has committed the change that invites this
    // machine, so only its confirmation counts.
    if offered.bundle().layout.is_some() {
        return None;
    }
    let founder = offered.config().lans.first()?.nodes.first()?;
    let stream = TcpStream::connect((founder.addr.as_str(), port?)).await.ok()?;
    offered.stream_security().ok()?.connect(stream, founder.node).await.ok()?;
    Some(offered.cluster().0)
}
