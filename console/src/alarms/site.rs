//! The cluster's name, which every alarm carries, so that the alarms of several sites can be told
//! apart.

use havre_runtime::api::routes::Caller;

use super::{failure::AlarmFailure, message::one_line};
use crate::context::Console;

const KEY: &str = "alarms/cluster-name";
pub(super) const CHARS_MAX: usize = 60;
/// The default name lists at most this many nodes.
const NODES_MAX: usize = 3;

/// Returns the name that an administrator has chosen.
pub(super) fn chosen(console: &Console) -> Option<String> {
    console.shared.get(KEY)
}

pub(crate) fn name(console: &Console) -> String {
    chosen(console).unwrap_or_else(|| default_name(console))
}

pub(super) fn default_name(console: &Console) -> String {
    let mut nodes = console.nodes().to_vec();
    if nodes.len() > NODES_MAX {
        nodes.truncate(NODES_MAX);
        nodes.push("...".to_owned());
    }
    nodes.join(", ")
}

/// Sets the name. An empty name restores the default.
pub(super) async fn choose(
    console: &Console,
    caller: &Caller,
    name: &str,
) -> Result<(), AlarmFailure> {
    let name = name.trim();
    // The command log separates its columns with `|`.
    if name.chars().count() > CHARS_MAX || name.contains('|') || one_line(name) != name {
        return Err(AlarmFailure::ClusterName);
    }
    let chosen = Some(name).filter(|name| !name.is_empty());
    let stored = console.shared.set(KEY, &chosen).await;
    stored.map_err(|error| AlarmFailure::NotStored(error.to_string()))?;
    console.note(caller, &format!("alarm name {}", chosen.unwrap_or("--reset")), "accepted");
    Ok(())
}
