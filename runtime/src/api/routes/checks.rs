//! The API routes that concern checkers: resources, maintenance switches, checker classes and the
//! restart limit.
//!
//! | request | reply |
//! |---|---|
//! | `POST /api/v1/modules/NAME/resource?name=&state=&by=&history=` | 202 |
//! | `POST /api/v1/modules/NAME/switch?name=&on=` | 202, [`CommandReceipt`] |
//! | `POST /api/v1/modules/NAME/class?name=&on=` | 202, [`CommandReceipt`] |
//! | `POST /api/v1/modules/NAME/loop?verb=&by=` | [`LoopStatus`] |
//!
//! A request that leaves a resource's state unchanged is not written to the command log, because
//! checkers send such a request in every round.

use std::sync::Arc;

use axum::{
    Extension, Json, Router,
    extract::{Path as Segments, Query, State},
    http::StatusCode,
    routing::post,
};
use havre_core::{
    checks_record::{LoopStatus, MaintenanceSwitch},
    effect::{Answer, Command, RestartLimitCommand},
    resource::{ResourceName, ResourceState},
    status::{Refusal, RefusalCode},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Api, Caller, RefusedRequest, commands::await_record, give, module_named, note_command,
};
use crate::api::CommandReceipt;

/// The maximum length of the name of a checker or class, in bytes.
const WORD_BYTES_MAX: usize = 64;

/// The commands `incloop`, `resetloop` and `checkloop`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LoopCommand {
    /// Counts one detected failure towards the restart limit.
    IncLoop,
    /// Resets the count of detected failures.
    ResetLoop,
    /// Reads the count without changing it.
    CheckLoop,
}

impl LoopCommand {
    pub const fn word(self) -> &'static str {
        match self {
            Self::IncLoop => "incloop",
            Self::ResetLoop => "resetloop",
            Self::CheckLoop => "checkloop",
        }
    }
}

/// Validates the name of a checker or class. Such names appear in logs and in URLs.
///
/// # Errors
/// The name is empty, is too long, or contains characters other than letters, digits and `_-.:@`.
pub fn plain_word(word: &str) -> Result<String, Refusal> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "_-.:@".contains(c);
    if word.is_empty() || word.len() > WORD_BYTES_MAX || !word.chars().all(plain) {
        let text = format!(
            "{word:?} is not a valid name: use 1 to {WORD_BYTES_MAX} letters, digits and _-.:@"
        );
        return Err(Refusal::new(RefusalCode::InvalidRequest, text));
    }
    Ok(word.to_owned())
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/api/v1/modules/{name}/resource", post(set_resource))
        .route("/api/v1/modules/{name}/switch", post(switch))
        .route("/api/v1/modules/{name}/class", post(class))
        .route("/api/v1/modules/{name}/loop", post(restart_limit))
}

/// Validates a name from a request with [`plain_word`], and maps a failure to status 400.
pub(super) fn checked(word: &str) -> Result<String, RefusedRequest> {
    plain_word(word).map_err(|refusal| RefusedRequest { status: StatusCode::BAD_REQUEST, refusal })
}

#[derive(Debug, Deserialize, JsonSchema)]
pub struct ResourceQuery {
    name: ResourceName,
    state: ResourceState,
    by: Option<String>,
    #[serde(default = "kept")]
    history: bool,
}

/// Returns the default of `history`: changes are recorded in the resource's history.
const fn kept() -> bool {
    true
}

async fn set_resource(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Query(query): Query<ResourceQuery>,
    Extension(caller): Extension<Caller>,
) -> Result<StatusCode, RefusedRequest> {
    let ResourceQuery { name: resource, state, by, history } = query;
    let by = by.as_deref().map(checked).transpose()?;
    let is_unchanged = state_of(&api, &name, &resource).await? == Some(state);
    let by_option = by.as_ref().map_or(String::new(), |by| format!(" -i {by}"));
    let done = async {
        let module = module_named(&api, &name).await?;
        let by = by.unwrap_or_else(|| caller.0.clone());
        let resource = resource.clone();
        give(&api, Command::SetResource { module, resource, state, by, history }).await
    };
    let done = done.await;
    if done.is_err() || !is_unchanged {
        let text = format!("set -m {name} -r {resource} -v {state}{by_option}");
        note_command(&api, &caller, &text, done.as_ref().err());
    }
    done
}

/// Returns the state of a resource, or `None` if the module or the resource does not exist.
async fn state_of(
    api: &Api,
    module: &str,
    resource: &ResourceName,
) -> Result<Option<ResourceState>, RefusedRequest> {
    let status = api.inbox.status().await?;
    let module = status.modules.iter().find(|known| known.name == module);
    let resources = module.map_or(&[][..], |module| &module.checks.resources);
    Ok(resources.iter().find(|known| known.name == *resource).map(|known| known.state))
}

#[derive(Debug, Deserialize, JsonSchema)]
pub struct SwitchQuery {
    /// `errd`, `checker`, `failover` or `boot`.
    #[schemars(with = "String")]
    name: MaintenanceSwitch,
    on: bool,
}

async fn switch(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Query(query): Query<SwitchQuery>,
    Extension(caller): Extension<Caller>,
) -> Result<(StatusCode, Json<CommandReceipt>), RefusedRequest> {
    let SwitchQuery { name: switch, on } = query;
    let done = async {
        let module = module_named(&api, &name).await?;
        let code = give(&api, Command::Switch { module, switch, on }).await?;
        Ok((code, Json(await_record(&api, module).await)))
    };
    let done = done.await;
    let position = if on { "on" } else { "off" };
    let text = format!("{} {position} -m {name}", switch.word());
    note_command(&api, &caller, &text, done.as_ref().err());
    done
}

#[derive(Debug, Deserialize, JsonSchema)]
pub struct ClassQuery {
    name: String,
    on: bool,
}

async fn class(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Query(query): Query<ClassQuery>,
    Extension(caller): Extension<Caller>,
) -> Result<(StatusCode, Json<CommandReceipt>), RefusedRequest> {
    let class = checked(&query.name)?;
    let on = query.on;
    let verb = if on { "enable" } else { "disable" };
    let text = format!("errd {verb} {class} -m {name}");
    let done = async {
        let module = module_named(&api, &name).await?;
        let code = give(&api, Command::Class { module, class, on }).await?;
        Ok((code, Json(await_record(&api, module).await)))
    };
    let done = done.await;
    note_command(&api, &caller, &text, done.as_ref().err());
    done
}

#[derive(Debug, Deserialize, JsonSchema)]
pub struct LoopQuery {
    verb: LoopCommand,
    by: Option<String>,
}

async fn restart_limit(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Query(query): Query<LoopQuery>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<LoopStatus>, RefusedRequest> {
    let by = query.by.as_deref().map_or_else(|| Ok(caller.0.clone()), checked)?;
    let text = format!("{} -m {name} -i {by}", query.verb.word());
    let verb = match query.verb {
        LoopCommand::IncLoop => RestartLimitCommand::Increment { by },
        LoopCommand::ResetLoop => RestartLimitCommand::Reset,
        LoopCommand::CheckLoop => RestartLimitCommand::Check,
    };
    let done = async {
        let module = module_named(&api, &name).await?;
        match api.inbox.ask(Command::Loop { module, verb }).await? {
            Answer::Loop(status) => Ok(Json(status)),
            Answer::Refused(refusal) => Err(refusal.into()),
            _ => {
                let text = "the node did not reply with the state of its restart limit".to_owned();
                Err(RefusedRequest::new(StatusCode::INTERNAL_SERVER_ERROR, text))
            }
        }
    };
    let done = done.await;
    if query.verb != LoopCommand::CheckLoop {
        note_command(&api, &caller, &text, done.as_ref().err());
    }
    done
}
