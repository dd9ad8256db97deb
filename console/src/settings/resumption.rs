//! Starts a module again that a change has stopped and then abandoned, for example because the
//! server that ran the change has lost power or its connection to this node.
//!
//! Before a change stops a module, it leaves a note on each node, `STATE/resume/MODULE`. The change
//! removes the note when it has started the module there. A node acts on a note that has outlived
//! the change's [claim](super::claim).

use std::{
    collections::BTreeSet,
    fs, io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use havre_core::{
    effect::ModuleCommand,
    status::{Phase, State},
};
use havre_runtime::{
    node::server::on_a_thread,
    packages::check_name,
    system::store::{create_private_dir, sync_dir, write_private},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::{debug, warn};

use super::claim::SettingsClaims;
use crate::context::Console;

const PERIOD: Duration = Duration::from_secs(2);
/// The name under which the start appears in the command log.
const CALLER: &str = "interrupted change of settings";

/// Whether a node is to start the module when the claim on it has ended.
#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StartDuty {
    Owed,
    Done,
}

/// The modules whose change was interrupted, and that have neither run nor been stopped since.
/// This node may have settings from that change which the other node has never received.
#[derive(Default)]
pub(crate) struct InterruptedChanges(Mutex<BTreeSet<String>>);

fn interrupted(console: &Console) -> MutexGuard<'_, BTreeSet<String>> {
    console.state::<InterruptedChanges>().0.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn was_interrupted(console: &Console, module: &str) -> bool {
    interrupted(console).contains(module)
}

fn folder(console: &Console) -> PathBuf {
    console.state_dir().join("resume")
}

/// Writes or removes the note of a module durably. A failure is only logged, because a change of
/// settings must be possible on a full disk.
pub(super) async fn note(console: &Console, module: &str, duty: StartDuty) {
    let (folder, name) = (folder(console), module.to_owned());
    let stored = on_a_thread(move || {
        check_name(&name).map_err(io::Error::other)?;
        create_private_dir(&folder)?;
        match duty {
            StartDuty::Owed => write_private(&folder.join(name), b""),
            StartDuty::Done => match fs::remove_file(folder.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed.and_then(|()| sync_dir(&folder)),
            },
        }
    });
    if let Err(error) = stored.await {
        warn!(module, %error, "cannot store whether the module is to start after its change");
    }
}

pub(crate) async fn keep(console: Arc<Console>) {
    loop {
        let cluster_status = console.cluster_status();
        interrupted(&console).retain(|module| {
            let status = cluster_status.status(console.own_name(), module);
            status.is_none_or(|it| it.phase != Phase::Ready && it.state != State::Stop)
        });
        let folder = folder(&console);
        let read = move || -> Vec<String> {
            let entries = fs::read_dir(folder).into_iter().flatten().flatten();
            entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
        };
        for module in on_a_thread(read).await.iter().filter(|name| check_name(name).is_ok()) {
            if resume(&console, module).await {
                note(&console, module, StartDuty::Done).await;
            }
        }
        tokio::time::sleep(PERIOD).await;
    }
}

/// Starts the module if its change has ended. Returns whether its note is no longer needed.
async fn resume(console: &Console, module: &str) -> bool {
    let Ok(node) = console.api.inbox.status().await else { return false };
    if console.state::<SettingsClaims>().is_held(module) {
        return false;
    }
    interrupted(console).insert(module.to_owned());
    match node.modules.iter().find(|it| it.name == module) {
        // A stop that is still under way must not count as a running module.
        Some(status) if status.phase == Phase::Transient => false,
        Some(status) if status.state == State::Stop => {
            let client = console.client(console.own_name()).on_behalf(CALLER);
            let given = client.give(module, ModuleCommand::Start, None).await;
            given.inspect_err(|error| debug!(module, %error, "cannot start the module")).is_ok()
        }
        _ => true,
    }
}
