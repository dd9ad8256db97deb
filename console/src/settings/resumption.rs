//! Starts a module again that a change has stopped and then abandoned, for example because the
//! server that ran the change has lost power or its connection to this node.
//!
//! Before a change stops a module, it notes an [owed start](havre_runtime::api::owed_starts) on
//! each node. A node acts on a duty that has outlived the change's [claim](super::claim).

use std::{sync::Arc, time::Duration};

use havre_core::{
    effect::ModuleCommand,
    status::{Arbiter, ModuleStatus, Phase, State},
};
use havre_runtime::api::owed_starts::{OwedStart, StartDuty};
use tracing::debug;

use super::claim::SettingsClaims;
use crate::context::Console;

const PERIOD: Duration = Duration::from_secs(2);
/// The name under which the start appears in the command log.
const CALLER: &str = "interrupted change";

pub(crate) async fn keep(console: Arc<Console>) {
    loop {
        for module in console.api.owed_starts.names() {
            let Ok(node) = console.api.inbox.status().await else { break };
            if console.state::<SettingsClaims>().is_held(&module) {
                continue;
            }
            match node.modules.iter().find(|it| it.name == module) {
                Some(status) => resume(&console, status).await,
                None => console.api.owed_starts.note(&module, StartDuty::Done).await,
            }
        }
        tokio::time::sleep(PERIOD).await;
    }
}

async fn resume(console: &Console, status: &ModuleStatus) {
    let (starts, module) = (&console.api.owed_starts, status.name.as_str());
    match (status.state, status.phase, starts.of(module)) {
        // A stop that is still under way must not count as a running module.
        (_, Phase::Transient, _) => {}
        (State::Stop, _, Some(OwedStart::Due(command))) => {
            // The witness knows whether a choice has taken effect, and `second` would wait for a
            // peer that may never return.
            let has_witness =
                status.safeguards.as_ref().is_some_and(|it| it.arbiter == Arbiter::Witness);
            let is_alone = status.peers.iter().all(|peer| !peer.alive);
            let command = if has_witness && is_alone { ModuleCommand::Start } else { command };
            // `second` is refused while the peer is stopped, and must not flood the command log.
            if status.commands.iter().any(|it| it.command == command && it.refusal.is_some()) {
                return;
            }
            let client = console.client(console.own_name()).on_behalf(CALLER).for_change();
            match client.give(module, command, None).await {
                Ok(()) => starts.note_begun(module),
                Err(error) => debug!(module, %error, "cannot start the module"),
            }
        }
        (State::Stop, ..) | (_, Phase::Ready, _) => starts.note(module, StartDuty::Done).await,
        _ => starts.note_begun(module),
    }
}
