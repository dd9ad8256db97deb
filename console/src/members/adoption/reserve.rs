//! Keeps the package of a mirror that is being moved to this node.
//! [`arrival`](havre_core::reconfiguration::arrival) decides what becomes of it.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use havre_core::{
    config::layout::LayoutId, ids::ModuleId, reconfiguration::arrival::ReserveStanding,
};
use havre_runtime::{node::server::on_a_thread, system::store::write_private};

use super::{OfferedModule, fetch_package, install, offered_by};
use crate::context::Console;

/// The file has the layout before the move and the offer as one line of JSON, then the package.
fn path(console: &Console) -> PathBuf {
    console.state_dir().join("cluster").join("incoming")
}

pub(in crate::members) async fn keep(console: &Console, primary: &str, id: ModuleId) -> Result<()> {
    let (source, path) = (console.client(primary), path(console));
    let offered = offered_by(&source).await?;
    let offer = offered.modules.into_iter().find(|it| it.id == id);
    let offer = offer.with_context(|| format!("{primary} no longer has the module"))?;
    let package = fetch_package(&source, &offer.name).await?;
    let bytes = [&serde_json::to_vec(&(offered.layout, offer))?[..], b"\n", &package].concat();
    Ok(on_a_thread(move || write_private(&path, &bytes)).await?)
}

/// Returns the kept module and its package, if the layout places that module on this node.
/// Forgets it if another change has come instead of the move.
pub(super) async fn due(console: &Console) -> Option<(OfferedModule, Vec<u8>)> {
    let file = path(console);
    let bytes = on_a_thread(|| fs::read(file)).await.ok()?;
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let (base, offer): (LayoutId, OfferedModule) = serde_json::from_slice(parts.next()?).ok()?;
    let own = &console.membership;
    match ReserveStanding::of(&offer.name, base, own.node(), own.config()) {
        ReserveStanding::Due => return Some((offer, parts.next()?.to_vec())),
        ReserveStanding::Void => forget(console).await,
        ReserveStanding::Early => {}
    }
    None
}

pub(in crate::members) async fn forget(console: &Console) {
    let file = path(console);
    // There is usually no such file.
    let _ = on_a_thread(|| fs::remove_file(file)).await;
}

/// Installs a module that is [`due`] if it `is_overdue`, and forgets it once it is installed.
pub(super) async fn settle(console: &Console, is_overdue: bool) -> Result<()> {
    let Some((offer, package)) = due(console).await else { return Ok(()) };
    if console.api.inbox.status().await?.modules.iter().all(|it| it.name != offer.name) {
        if !is_overdue {
            return Ok(());
        }
        let context = format!("{} cannot install {}", console.own_name(), offer.name);
        install(console, offer, package).await.context(context)?;
    }
    forget(console).await;
    Ok(())
}
