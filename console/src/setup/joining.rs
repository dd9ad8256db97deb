//! The set-up of a machine that is not in a cluster yet. The daemon of such a machine serves only
//! this set-up.
//!
//! The machine shows its setup [`code`] to root. Anyone who knows the code can make the machine the
//! first server of a new cluster ([`welcome`], [`founding`]), or add it to a new cluster
//! ([`handshake`], [`invitation`]).
//!
//! Either all machines join or none does. Each machine gets a *bundle*, a file with the cluster's
//! keys and certificates. An invited machine only stores its bundle at first. It installs the
//! bundle after the first server has installed its own.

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

/// The limit for a request body. It is enough for the bundle of the largest cluster.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// After the machine has joined, the set-up keeps serving for this long, so that the reply to the
/// last request is still delivered.
const LAST_ANSWER: Duration = Duration::from_millis(500);

struct UnjoinedMachine {
    state_dir: PathBuf,
    port: u16,
    code: SetupCode,
    /// Locked by any operation that may make this machine a cluster member.
    joining: Mutex<()>,
}

/// The information that the daemon writes to a file for `havre setup` to display.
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

/// Returns whether this machine is a node or a witness. Also returns `true` if its membership files
/// exist but are damaged.
pub fn has_joined(state_dir: &Path) -> bool {
    !matches!(ClusterMembership::load(state_dir), Err(ClusterError::NotMember(_)))
        || !witness::disk::clusters(state_dir).is_ok_and(|all| all.is_empty())
}

/// Serves the set-up until this machine has become a node or a witness, whether through the set-up
/// or in another way. Returns immediately if there is no console port. Calls `ready` as soon as
/// `havre setup` can show the code.
///
/// # Errors
/// Fails if the state directory cannot be written.
pub async fn await_cluster(
    state_dir: &Path,
    ports: Ports,
    machine: &dyn SetupMachine,
    ready: impl FnOnce(),
) -> Result<()> {
    let Some(port) = ports.console.filter(|_| !has_joined(state_dir)) else { return Ok(()) };
    // Generate a new code at each start, so that machines cloned from one image do not share a
    // code.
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
    info!("this machine is not in a cluster yet: run `havre setup` to continue");
    ready();
    tokio::select! {
        () = listener::attend(port, move || Arc::clone(&tls), router) => {}
        () = invitation::watch_founder(&this, ports.admin) => {}
        () = this.joined() => {}
    }
    // Ignore errors. Leftover files are harmless, because the code becomes invalid when this
    // function returns.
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
