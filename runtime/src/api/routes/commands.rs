//! The API route through which a module receives commands, such as `start` and `stop`.

use std::sync::Arc;

use axum::{
    Extension, Json,
    extract::{Path as Segments, Query, State},
    http::StatusCode,
};
use havre_core::{
    effect::{Command, ModuleCommand},
    ids::ModuleId,
    status::RefusalCode,
};
use schemars::JsonSchema;
use serde::Deserialize;
use tracing::warn;

use super::{Api, Caller, RefusedRequest, checks, give, module_named, note_command, promotion};
use crate::api::{CommandReceipt, command::command_named, owed_starts::OwedStart};

#[derive(Debug, Deserialize, JsonSchema)]
pub struct CommandQuery {
    #[serde(default)]
    full: bool,
    #[serde(default)]
    force: bool,
    /// The checker that issues the command. It is absent if an administrator issues the command.
    by: Option<String>,
    /// Whether the command is a step of a console's change, which anyone's `stop` overrules.
    #[serde(default)]
    change: bool,
}

pub(super) async fn command(
    State(api): State<Arc<Api>>,
    Segments((name, command)): Segments<(String, String)>,
    Query(query): Query<CommandQuery>,
    Extension(caller): Extension<Caller>,
) -> Result<(StatusCode, Json<CommandReceipt>), RefusedRequest> {
    let by = query.by.as_deref().map(checks::checked).transpose()?;
    let done = give_command(&api, &name, &command, &query).await;
    let flags = [(query.full, " --fullsync"), (query.force, " --force")];
    let flags: String = flags.iter().filter(|(on, _)| *on).map(|(_, word)| *word).collect();
    let by = by.map_or(String::new(), |by| format!(" -i {by}"));
    note_command(&api, &caller, &format!("{command} -m {name}{flags}{by}"), done.as_ref().err());
    Ok((StatusCode::ACCEPTED, Json(done?)))
}

async fn give_command(
    api: &Api,
    name: &str,
    module_command: &str,
    query: &CommandQuery,
) -> Result<CommandReceipt, RefusedRequest> {
    let module = module_named(api, name).await?;
    let Some(module_command) = command_named(module_command, query.full, query.force) else {
        let text = format!("\"{module_command}\" is not an order"); // Stored name.
        return Err(RefusedRequest::not_found(RefusalCode::UnknownCommand, text));
    };
    if let Some(text) = promotion::objection(api, name, module_command).await {
        return Err(RefusedRequest::new(StatusCode::CONFLICT, text));
    }
    if let Some(by) = &query.by {
        let detector = by.clone();
        give(api, Command::ModuleBy { module, command: module_command, detector }).await?;
        return Ok(CommandReceipt::default());
    }
    let starts = module_command.is_prim()
        || matches!(module_command, ModuleCommand::Start | ModuleCommand::Second { .. });
    if starts && query.change && api.owed_starts.of(name) == Some(OwedStart::Cancelled) {
        let text = format!("{name} stays stopped, because a stop was requested during the change");
        return Err(RefusedRequest::new(StatusCode::CONFLICT, text));
    }
    let stops = matches!(module_command, ModuleCommand::Stop | ModuleCommand::ForceStop);
    let has_cancelled = stops && !query.change && api.owed_starts.cancel(name).await;
    match give(api, Command::Module { module, command: module_command }).await {
        Err(refused) if has_cancelled && refused.refusal.code == RefusalCode::AlreadyStopped => {}
        Err(refused) => return Err(refused),
        Ok(_) if starts => api.owed_starts.forget_stop(name),
        Ok(_) => {}
    }
    let is_recorded = starts || stops || module_command == ModuleCommand::StopStart;
    Ok(if is_recorded { await_record(api, module).await } else { CommandReceipt::default() })
}

/// Waits until the module's records show a command, so that a crash after the reply cannot lose it.
/// The command is already being carried out, so it is accepted despite a broken state disk.
pub(super) async fn await_record(api: &Api, module: ModuleId) -> CommandReceipt {
    let is_unstored = give(api, Command::AwaitRecord { module }).await.is_err();
    if is_unstored {
        warn!(%module, "a command is accepted, but the state disk has not stored it yet");
    }
    CommandReceipt { is_unstored }
}
