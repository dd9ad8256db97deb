//! Single sign-on through an OpenID Connect provider, such as Microsoft Entra ID or Keycloak. A
//! user's groups determine the user's role.
//!
//! `flow` leads the browser to the provider and back, and `id_token` verifies the provider's
//! statement about the user. An administrator configures the provider on [`page`] or with
//! `havre console oidc`.

pub(super) mod flow;
mod id_token;
pub(super) mod page;
pub(super) mod words;

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use thiserror::Error;
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, timeout},
};

use super::{AccessError, AccessState, directory::DirectoryError};
use crate::{
    context::Console,
    outgoing_tls::{
        self,
        http::{OutgoingRequest, detail},
    },
    shared::SharedSettings,
    visit::AccountRole,
    words::Language,
};

pub(super) const KEY: &str = "oidc";
pub const SCOPES_DEFAULT: &str = "profile email";
pub const GROUPS_CLAIM_DEFAULT: &str = "groups";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Anyone can begin a sign-in, so the requests to the provider are limited. The provider's
/// description is cached, and only a few sign-ins are completed at the same time.
const DESCRIPTION_FRESH: Duration = Duration::from_secs(60);
const SIGN_INS_MAX: usize = 4;

/// The settings of the provider. An empty string means that a setting is not used.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProviderSettings {
    /// The issuer URL, which begins with `https://`.
    pub issuer: String,
    pub client_id: String,
    /// Empty for a public client.
    pub client_secret: String,
    /// CA certificates in PEM format, which are trusted in addition to the system's CAs.
    pub authority: String,
    /// The scopes that are requested besides `openid`, separated by spaces.
    pub scopes: String,
    /// The claim that lists the user's groups. Dots select a nested claim.
    pub groups_claim: String,
    pub admin_group: String,
    pub control_group: String,
    pub monitor_group: String,
    /// Whether a sign-in at the provider counts however long ago it was. A locked session can then
    /// be unlocked without a password.
    pub accept_old_sign_in: bool,
}

/// The part of the provider's metadata that Havre uses (OpenID Connect Discovery 1.0, 3).
#[derive(Clone, Deserialize)]
struct ProviderDescription {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

pub(super) struct ProviderState {
    /// The provider's description, with the version of the settings and the time of the request.
    described: Mutex<Option<(u64, Instant, ProviderDescription)>>,
    sign_ins: Semaphore,
}

#[derive(Debug, Error)]
#[error("{}", self.sentence(Language::En))]
pub(crate) enum ProviderError {
    Incomplete,
    BadAuthority,
    SecretNeeded,
    NotConfigured,
    /// The provider cannot be reached, or its reply is unusable.
    Failed(String),
    OtherIssuer(String),
    Denied(String),
    /// The browser did not begin this sign-in, or began it too long ago.
    Stale,
    BadToken(String),
    OldSignIn,
    NoRole(String),
}

impl Default for ProviderSettings {
    fn default() -> Self {
        Self {
            issuer: String::new(),
            client_id: String::new(),
            client_secret: String::new(),
            authority: String::new(),
            scopes: SCOPES_DEFAULT.to_owned(),
            groups_claim: GROUPS_CLAIM_DEFAULT.to_owned(),
            admin_group: String::new(),
            control_group: String::new(),
            monitor_group: String::new(),
            accept_old_sign_in: false,
        }
    }
}

impl Default for ProviderState {
    fn default() -> Self {
        Self { described: Mutex::default(), sign_ins: Semaphore::new(SIGN_INS_MAX) }
    }
}

impl ProviderError {
    fn failed(error: impl ToString) -> Self {
        Self::Failed(detail(&error.to_string()))
    }

    pub(super) fn sentence(&self, l: Language) -> String {
        match self {
            Self::Incomplete => words::incomplete(l),
            Self::BadAuthority => words::bad_authority(l),
            Self::SecretNeeded => words::secret_needed(l),
            Self::NotConfigured => words::not_configured(l),
            Self::Failed(error) => words::failed(l, error),
            Self::OtherIssuer(issuer) => words::other_issuer(l, issuer),
            Self::Denied(error) => words::denied(l, error),
            Self::Stale => words::stale(l),
            Self::BadToken(error) => words::bad_token(l, error),
            Self::OldSignIn => words::old_sign_in(l),
            Self::NoRole(name) => words::no_role(l, name),
        }
    }
}

impl ProviderSettings {
    /// Returns the group of each role, highest role first.
    fn groups(&self) -> [(AccountRole, &str); 3] {
        [
            (AccountRole::Admin, &self.admin_group),
            (AccountRole::Control, &self.control_group),
            (AccountRole::Monitor, &self.monitor_group),
        ]
    }

    /// Requests a JSON object from the provider. `complete` adds a body or credentials.
    async fn ask(
        &self,
        url: &str,
        complete: impl FnOnce(OutgoingRequest) -> OutgoingRequest,
    ) -> Result<Value, ProviderError> {
        let trusted = outgoing_tls::certificates(&self.authority);
        let trusted = trusted.ok_or(ProviderError::BadAuthority)?;
        let failed = |why: &dyn std::fmt::Display| ProviderError::failed(format!("{url}: {why}"));
        let request = complete(OutgoingRequest::to_https(url).map_err(|error| failed(&error))?);
        let reply = timeout(REQUEST_TIMEOUT, Box::pin(request.json(trusted))).await;
        reply.map_err(|_| failed(&"no reply in time"))?.map_err(|error| failed(&error))
    }

    async fn discover(&self) -> Result<ProviderDescription, ProviderError> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let found = ProviderDescription::deserialize(self.ask(&url, |get| get).await?);
        let found = found.map_err(|error| ProviderError::failed(format!("{url}: {error}")))?;
        if found.issuer != self.issuer {
            return Err(ProviderError::OtherIssuer(detail(&found.issuer)));
        }
        for url in [&found.authorization_endpoint, &found.token_endpoint, &found.jwks_uri] {
            let unsafe_url = |_| ProviderError::failed(format!("{url} is not an HTTPS URL"));
            OutgoingRequest::to_https(url).map_err(unsafe_url)?;
        }
        Ok(found)
    }
}

/// The stored settings, with the description of their provider.
struct KnownProvider {
    version: u64,
    settings: ProviderSettings,
    description: ProviderDescription,
}

impl KnownProvider {
    async fn of(console: &Console) -> Result<Self, ProviderError> {
        let version = console.shared.version(KEY);
        let settings: ProviderSettings =
            console.shared.get(KEY).ok_or(ProviderError::NotConfigured)?;
        let cache =
            timeout(REQUEST_TIMEOUT, console.state::<AccessState>().provider.described.lock());
        let mut cache = cache.await.map_err(|_| ProviderError::failed("no reply in time"))?;
        let description = match &*cache {
            Some((of, at, kept)) if *of == version && at.elapsed() < DESCRIPTION_FRESH => kept,
            _ => &cache.insert((version, Instant::now(), settings.discover().await?)).2,
        };
        Ok(Self { version, description: description.clone(), settings })
    }
}

pub(super) fn issuer(shared: &SharedSettings) -> Option<String> {
    shared.get(KEY).map(|settings: ProviderSettings| settings.issuer)
}

/// Stores the settings if the provider responds. Any change ends the sessions of the provider's
/// users. `seen` is the version of the settings that the form showed.
pub(super) async fn set(
    shared: &SharedSettings,
    settings: Option<&ProviderSettings>,
    seen: Option<u64>,
) -> Result<(), AccessError> {
    if let Some(settings) = settings {
        let has_group = settings.groups().iter().any(|(_, group)| !group.is_empty());
        let has_names = !settings.client_id.is_empty() && !settings.groups_claim.is_empty();
        if OutgoingRequest::to_https(&settings.issuer).is_err() || !has_group || !has_names {
            return Err(ProviderError::Incomplete.into());
        }
        settings.discover().await?;
    }
    if seen.is_some_and(|seen| seen != shared.version(KEY)) {
        return Err(DirectoryError::ChangedMeanwhile.into());
    }
    Ok(shared.set(KEY, &settings).await?)
}
