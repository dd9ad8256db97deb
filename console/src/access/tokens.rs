//! API tokens, with which programs authenticate instead of a password (RFC 6750).
//!
//! A token is shown once. The shared settings store its description under the token's hash. When
//! nodes merge their settings, the later change wins. A token's entry is never edited, so a node
//! that was cut off has no later change that could undo a revocation.
//!
//! A token has 192 random bits, so it needs neither a slow hash nor a limit on guesses.

pub(super) mod page;
pub(super) mod words;

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Extension, Json,
    extract::State,
    routing::{get, post},
};
use havre_runtime::{
    api::routes::{Caller, RefusedRequest},
    events::time::now_ms,
    system::tasks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    AccessError, AccessState, accounts,
    changes::{self, AccessChanged},
    secrets,
};
use crate::{
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
    shared::SharedSettings,
    visit::AccountRole::{self, Admin},
    words::Language,
};

pub const PATH: &str = "/api/v1/tokens";
pub const ADD_PATH: &str = "/api/v1/tokens/add";
pub const REVOKE_PATH: &str = "/api/v1/tokens/revoke";
pub const DAY_SECONDS: u64 = 86_400;
const PREFIX: &str = "tokens/";
const TOKENS_MAX: usize = 64;
const DAYS_MAX: u64 = 3_650;

/// The description of a token. Times are in milliseconds since 1970.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ApiToken {
    pub name: String,
    pub role: AccountRole,
    /// The user who created the token, as named in the command log.
    pub created_by: String,
    pub created_ms: u64,
    /// Null if the token never expires.
    pub expires_ms: Option<u64>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewApiToken {
    pub name: String,
    pub role: AccountRole,
    /// If absent, the token never expires.
    pub lifetime_seconds: Option<u64>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct IssuedApiToken {
    /// The token. It cannot be shown again.
    pub token: String,
    /// The nodes that did not respond. They accept the token when they are back.
    pub unreached: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ApiTokenName {
    pub name: String,
}

#[derive(Debug, Error)]
#[error("{}", self.sentence(Language::En))]
pub(crate) enum ApiTokenError {
    BadName,
    BadLifetime,
    NameTaken(String),
    NoSuchName(String),
    TooMany,
    /// The token of a request is unknown or was revoked.
    Unknown,
    Expired(String),
}

impl ApiTokenError {
    pub(super) fn sentence(&self, l: Language) -> String {
        match self {
            Self::BadName => words::bad_name(l, accounts::NAME_CHARS_MAX),
            Self::BadLifetime => words::bad_lifetime(l, DAYS_MAX),
            Self::NameTaken(name) => words::name_taken(l, name),
            Self::NoSuchName(name) => words::no_such_name(l, name),
            Self::TooMany => words::too_many(l, TOKENS_MAX),
            Self::Unknown => words::unknown(l),
            Self::Expired(name) => words::has_expired(l, name),
        }
    }
}

impl ApiToken {
    pub fn has_expired(&self) -> bool {
        self.expires_ms.is_some_and(|end_ms| end_ms <= now_ms())
    }
}

fn key_of(token: &str) -> String {
    format!("{PREFIX}{}", &blake3::hash(token.as_bytes()).to_hex()[..32])
}

/// Returns the tokens, sorted by name.
fn all(shared: &SharedSettings) -> Vec<ApiToken> {
    let mut all = Vec::from_iter(shared.under::<ApiToken>(PREFIX).into_values());
    all.sort_by(|a, b| a.name.cmp(&b.name));
    all
}

/// Returns the description of a token that is valid now.
pub(super) fn identify(shared: &SharedSettings, token: &str) -> Result<ApiToken, ApiTokenError> {
    let found: ApiToken = shared.get(&key_of(token)).ok_or(ApiTokenError::Unknown)?;
    if found.has_expired() { Err(ApiTokenError::Expired(found.name)) } else { Ok(found) }
}

fn checked_name(name: &str) -> Result<String, ApiTokenError> {
    let name = accounts::normal(name);
    accounts::is_plain_name(&name).then_some(name).ok_or(ApiTokenError::BadName)
}

/// Creates a token on this node, and returns it.
async fn create(
    shared: &SharedSettings,
    caller: &Caller,
    new: &NewApiToken,
) -> Result<String, AccessError> {
    let (name, others, created_ms) = (checked_name(&new.name)?, all(shared), now_ms());
    if new.lifetime_seconds.is_some_and(|it| !(1..=DAYS_MAX * DAY_SECONDS).contains(&it)) {
        return Err(ApiTokenError::BadLifetime.into());
    }
    if others.iter().any(|other| other.name == name) {
        return Err(ApiTokenError::NameTaken(name).into());
    }
    if others.len() >= TOKENS_MAX {
        return Err(ApiTokenError::TooMany.into());
    }
    // The prefix lets secret scanners recognise a token.
    let token = format!("havre_{}", secrets::random_text());
    let expires_ms = new.lifetime_seconds.map(|seconds| created_ms + seconds * 1_000);
    let (role, created_by) = (new.role, caller.0.clone());
    shared
        .set(&key_of(&token), &ApiToken { name, role, created_by, created_ms, expires_ms })
        .await?;
    Ok(token)
}

/// Removes every token with this name. There are several if nodes that were cut off from each other
/// chose the same name.
async fn remove(shared: &SharedSettings, name: &str) -> Result<(), AccessError> {
    let (name, mut stored): (_, BTreeMap<_, ApiToken>) =
        (checked_name(name)?, shared.under(PREFIX));
    stored.retain(|_, token| token.name == name);
    if stored.is_empty() {
        return Err(ApiTokenError::NoSuchName(name).into());
    }
    for hash in stored.keys() {
        shared.remove(&format!("{PREFIX}{hash}")).await?;
    }
    Ok(())
}

/// Creates a token for all nodes. A separate task logs the change even if the client disconnects.
async fn issue(
    console: &Arc<Console>,
    caller: Caller,
    new: NewApiToken,
) -> Result<IssuedApiToken, AccessError> {
    let console = Arc::clone(console);
    let issued = tasks::spawn(async move {
        let turn = console.state::<AccessState>().changing.lock().await;
        let token = create(&console.shared, &caller, &new).await?;
        drop(turn);
        let (name, role) = (accounts::normal(&new.name), new.role.word());
        console.note(&caller, &format!("console token add {name} --role {role}"), "done");
        Ok(IssuedApiToken { token, unreached: changes::spread(&console).await.unreached })
    });
    issued.await?
}

/// Revokes a token on all nodes. A separate task logs the change even if the client disconnects.
async fn revoke(
    console: &Arc<Console>,
    caller: Caller,
    name: String,
) -> Result<AccessChanged, AccessError> {
    let console = Arc::clone(console);
    let revoked = tasks::spawn(async move {
        remove(&console.shared, &name).await?;
        console.note(&caller, &format!("console token revoke {}", accounts::normal(&name)), "done");
        Ok(changes::spread(&console).await)
    });
    revoked.await?
}

pub(super) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::get(PATH, "The API tokens, without their secrets.");
    let list = async |State(console): ConsoleState| Json(all(&console.shared));
    table.api(operation.open_to(Admin).answers::<Vec<ApiToken>>(), get(list));
    let operation = ApiOperation::post(ADD_PATH, "Creates an API token, for all nodes.");
    let operation = operation.takes::<NewApiToken>().answers::<IssuedApiToken>();
    table.api(operation.open_to(Admin), post(add_by_api));
    let operation = ApiOperation::post(REVOKE_PATH, "Revokes an API token.");
    let operation = operation.takes::<ApiTokenName>().answers::<AccessChanged>();
    table.api(operation.open_to(Admin), post(revoke_by_api));
    page::routes(table);
}

async fn add_by_api(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Json(new): Json<NewApiToken>,
) -> Result<Json<IssuedApiToken>, RefusedRequest> {
    Ok(Json(issue(&console, caller, new).await?))
}

async fn revoke_by_api(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Json(ApiTokenName { name }): Json<ApiTokenName>,
) -> Result<Json<AccessChanged>, RefusedRequest> {
    Ok(Json(revoke(&console, caller, name).await?))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[tokio::test]
    async fn a_node_that_is_cut_off_cannot_undo_a_revocation() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let open = |at: usize| SharedSettings::open_as(dirs[at].path(), 1, ["a", "b"][at]);
        let [a, b] = [0, 1].map(|at| open(at).expect("opens"));
        let meet = async || {
            a.merge(b.all()).await.expect("merges");
            b.merge(a.all()).await.expect("merges");
        };
        let add = async |on: &SharedSettings| {
            let new = NewApiToken { name: "CI".to_owned(), role: Admin, lifetime_seconds: None };
            create(on, &Caller("root".to_owned()), &new).await
        };
        let accepted = |token: &str| [&a, &b].map(|on| identify(on, token).is_ok());
        let twins = [add(&a).await.expect("creates"), add(&b).await.expect("creates")];
        meet().await;
        assert_eq!([accepted(&twins[0]), accepted(&twins[1])], [[true; 2]; 2]);
        assert!(!serde_json::to_string(&a.all()).expect("JSON").contains(&twins[0]));
        assert_matches!(add(&b).await, Err(AccessError::Token(ApiTokenError::NameTaken(_))));
        remove(&a, "ci").await.expect("revokes");
        let successor = add(&a).await.expect("creates");
        assert_eq!(accepted(&twins[0]), [false, true]);
        meet().await;
        assert_eq!([accepted(&twins[0]), accepted(&twins[1])], [[false; 2]; 2]);
        assert_eq!(accepted(&successor), [true; 2]);
    }
}
