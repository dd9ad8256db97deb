//! Keeps the package of each mirror that is being moved to this node.
//! [`arrival`](havre_core::reconfiguration::arrival) decides what becomes of it.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use havre_core::{
    config::layout::LayoutId, ids::ModuleId, reconfiguration::arrival::ReserveStanding,
};
use havre_runtime::{node::server::on_a_thread, system::store::write_private};

use super::{OfferedModule, fetch_package, install, offered_by};
use crate::context::Console;

const EXTENSION: &str = "incoming";

fn folder(console: &Console) -> PathBuf {
    console.state_dir().join("cluster")
}

/// The file has the layout before the move and the offer as one line of JSON, then the package.
fn path(console: &Console, id: ModuleId) -> PathBuf {
    folder(console).join(format!("{}.{EXTENSION}", id.0))
}

pub(in crate::members) async fn keep(console: &Console, primary: &str, id: ModuleId) -> Result<()> {
    let (source, path) = (console.client(primary), path(console, id));
    let offered = offered_by(&source).await?;
    let offer = offered.modules.into_iter().find(|it| it.id == id);
    let offer = offer.with_context(|| format!("{primary} no longer has the module"))?;
    let package = fetch_package(&source, &offer.name).await?;
    let bytes = [&serde_json::to_vec(&(offered.layout, offer))?[..], b"\n", &package].concat();
    Ok(on_a_thread(move || write_private(&path, &bytes)).await?)
}

/// Returns the kept modules that the layout places on this node, with their packages. Forgets those
/// for which another change has come instead of the move.
pub(super) async fn due(console: &Console) -> Vec<(OfferedModule, Vec<u8>)> {
    let folder = folder(console);
    let read = || {
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        // Any other name belongs to an interrupted write.
        let whole = entries.filter(|it| it.path().extension().is_some_and(|it| it == EXTENSION));
        Vec::from_iter(whole.filter_map(|it| parse(&fs::read(it.path()).ok()?)))
    };
    let (own, mut due) = (&console.membership, Vec::new());
    for (base, offer, package) in on_a_thread(read).await {
        match ReserveStanding::of(&offer.name, base, own.node(), own.config()) {
            ReserveStanding::Due => due.push((offer, package)),
            ReserveStanding::Void => forget(console, offer.id).await,
            ReserveStanding::Early => {}
        }
    }
    due
}

fn parse(bytes: &[u8]) -> Option<(LayoutId, OfferedModule, Vec<u8>)> {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let (base, offer) = serde_json::from_slice(parts.next()?).ok()?;
    Some((base, offer, parts.next()?.to_vec()))
}

pub(in crate::members) async fn forget(console: &Console, id: ModuleId) {
    let file = path(console, id);
    // There is usually no such file.
    let _ = on_a_thread(|| fs::remove_file(file)).await;
}

/// Installs the modules that are [`due`] if that `is_overdue`, and forgets the installed ones.
pub(super) async fn settle(console: &Console, is_overdue: bool) -> Result<()> {
    for (offer, package) in due(console).await {
        let id = offer.id;
        if console.api.inbox.status().await?.modules.iter().all(|it| it.name != offer.name) {
            if !is_overdue {
                continue;
            }
            let context = format!("{} cannot install {}", console.own_name(), offer.name);
            install(console, offer, package).await.context(context)?;
        }
        forget(console, id).await;
    }
    Ok(())
}
