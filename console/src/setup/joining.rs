//! A machine without a cluster, whose daemon serves nothing but the set-up. It shows its [`code`]
//! to root. Whoever knows that may make it the first server of a cluster ([`welcome`],
//! [`founding`]), or bring it into one ([`handshake`], [`invitation`]).
//!
//! All machines join or none: the others only store their bundles at first, and install them when
//! the first server has installed its own.

pub(super) mod code;
pub mod founding;
mod handshake;
mod invitation;
mod welcome;
pub mod words;

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Result;
use axum::{Router, extract::DefaultBodyLimit};
use havre_runtime::{
    network::cluster::{ClusterError, ClusterMembership},
    node::{daemon::Ports, witness},
    system::store::{create_private_dir, write_private},
};
use serde::{Deserialize, Serialize};
use tokio::{sync::Mutex, time::sleep};
use tracing::info;

use self::code::SetupCode;
use super::{blocking, site::POLL};
use crate::{
    access::{certificate, listener},
    machine::SetupMachine,
    page::assets,
};

/// Enough for the bundle of the largest cluster.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// For the answer to the request that made this machine a member.
const LAST_ANSWER: Duration = Duration::from_millis(500);

struct UnjoinedMachine {
    state_dir: PathBuf,
    port: u16,
    code: SetupCode,
    /// Held by whatever may make it a member.
    joining: Mutex<()>,
}

/// What the daemon leaves for `havre setup`.
#[derive(Serialize, Deserialize)]
pub struct SetupNotice {
    pub code: String,
    pub port: u16,
    pub addresses: Vec<IpAddr>,
}

fn folder(state_dir: &Path) -> PathBuf {
    state_dir.join("setup").join("joining")
}

impl SetupNotice {
    pub fn read(state_dir: &Path) -> Result<Self> {
        Ok(serde_json::from_slice(&fs::read(folder(state_dir).join("notice"))?)?)
    }

    fn write(&self, state_dir: &Path) -> Result<()> {
        create_private_dir(&folder(state_dir))?;
        Ok(write_private(&folder(state_dir).join("notice"), &serde_json::to_vec(self)?)?)
    }
}

/// Whether this machine is a node or a witness; one that is damaged counts, too.
pub fn has_joined(state_dir: &Path) -> bool {
    !matches!(ClusterMembership::load(state_dir), Err(ClusterError::NotMember(_)))
        || !witness::disk::clusters(state_dir).is_ok_and(|all| all.is_empty())
}

/// Serves the set-up until this machine is a node or a witness, by whatever way; without a port
/// for the console it returns at once. Calls `ready` when `havre setup` can show the code.
///
/// # Errors
/// The state directory cannot be written.
pub async fn await_cluster(
    state_dir: &Path,
    ports: Ports,
    machine: &dyn SetupMachine,
    ready: impl FnOnce(),
) -> Result<()> {
    let Some(port) = ports.console.filter(|_| !has_joined(state_dir)) else { return Ok(()) };
    // A new one at each start: machines that are copies of one image must not share a code.
    let code = SetupCode::random();
    let addresses = machine.addresses();
    let hosts: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
    let tls = certificate::unjoined(state_dir, &hosts).await?;
    SetupNotice { code: code.shown(), port, addresses }.write(state_dir)?;
    let (joining, dir) = (Mutex::new(()), state_dir.to_owned());
    let this = Arc::new(UnjoinedMachine { state_dir: dir, port, code, joining });
    let router = (assets::all().into_iter())
        .fold(Router::new(), |all, (path, handler)| all.route(path, handler))
        .merge(invitation::routes())
        .merge(welcome::routes())
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
        .with_state(Arc::clone(&this));
    info!("this machine belongs to no cluster yet: `havre setup` shows how to go on");
    ready();
    tokio::select! {
        () = listener::attend(port, move || Arc::clone(&tls), router) => {}
        () = invitation::watch_founder(&this, ports.admin) => {}
        () = this.joined() => {}
    }
    // What stays is of no use to anybody: the code ends with this function.
    let _ = fs::remove_dir_all(folder(state_dir));
    Ok(())
}

impl UnjoinedMachine {
    async fn joined(&self) {
        loop {
            sleep(POLL).await;
            let (_alone, dir) = (self.joining.lock().await, self.state_dir.clone());
            if blocking(move || anyhow::Ok(has_joined(&dir))).await.unwrap_or(false) {
                return sleep(LAST_ANSWER).await;
            }
        }
    }
}
