//! Company accounts. These are users in an LDAP directory or in Active Directory. A user's groups
//! determine the user's role. `lookup` queries the directory. An administrator configures the
//! directory on [`page`] or with `havre console directory`.

mod lookup;
pub(super) mod page;
pub mod words;

use std::sync::Arc;

use axum::{Json, extract::State, http::Uri, routing::post};
use havre_runtime::api::routes::RefusedRequest;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    AccessError,
    accounts::{KnownPerson, PersonProof},
};
use crate::{
    context::ConsoleState,
    outgoing_tls::{self, SystemCas},
    routes::{ApiOperation, RouteTable},
    shared::SharedSettings,
    visit::AccountRole,
    words::Language,
};

pub(super) const KEY: &str = "directory";
pub const TEST_PATH: &str = "/api/v1/access/directory/test";
const SERVERS_MAX: usize = 3;
/// The maximum age of a session that belongs to a company account. Neither a directory nor an
/// identity provider announces that a user has left the company, so the user must sign in again
/// after this time.
pub(super) const PROOF_LIFE_MS: u64 = 12 * 3_600_000;

/// The settings of the directory. An empty string means that a setting is not used.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DirectorySettings {
    /// `ldaps://HOST`, or `ldap://HOST` for StartTLS. Several servers are separated by spaces.
    pub servers: String,
    /// The CA of the servers' certificates, in PEM format. If empty, the system's CAs are used.
    pub authority: String,
    /// The base DN below which users and groups are searched.
    pub base: String,
    /// The Active Directory domain, such as `example.org`.
    pub domain: String,
    /// The account that is used for searches. If this is empty and `domain` is set, the search runs
    /// as the user who is signing in. If both are empty, the search is anonymous.
    pub reader: String,
    pub reader_password: String,
    pub admin_group: String,
    pub control_group: String,
    pub monitor_group: String,
}

#[derive(Debug, Error)]
#[error("{}", self.sentence(Language::En))]
pub(crate) enum DirectoryError {
    BadServers,
    Incomplete,
    ReaderRefused,
    Failed(String),
    NotFound,
    NoRole,
    /// A generic error that hides the details from an unauthenticated client.
    Unavailable,
    ChangedMeanwhile,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DirectoryTrial {
    pub name: String,
    pub password: String,
}

impl DirectoryError {
    pub(super) fn sentence(&self, l: Language) -> String {
        match self {
            Self::BadServers => words::bad_servers(l, SERVERS_MAX),
            Self::Incomplete => words::incomplete(l),
            Self::ReaderRefused => words::reader_refused(l),
            Self::Failed(error) => words::failed(l, error),
            Self::NotFound => words::not_found(l),
            Self::NoRole => words::no_role(l),
            Self::Unavailable => words::unavailable(l),
            Self::ChangedMeanwhile => words::changed_meanwhile(l),
        }
    }
}

impl DirectorySettings {
    /// Returns the group of each role, highest role first.
    fn groups(&self) -> [(AccountRole, &str); 3] {
        [
            (AccountRole::Admin, &self.admin_group),
            (AccountRole::Control, &self.control_group),
            (AccountRole::Monitor, &self.monitor_group),
        ]
    }

    /// Validates the settings, and returns the TLS configuration for the servers. Connections
    /// always use TLS.
    async fn checked(&self) -> Result<Arc<ClientConfig>, AccessError> {
        let is_server = |url: &str| {
            let is_ldap = url.starts_with("ldaps://") || url.starts_with("ldap://");
            is_ldap && !url.contains('@') && url.parse::<Uri>().is_ok()
        };
        let mut servers = self.servers.split_whitespace();
        if !(1..=SERVERS_MAX).contains(&servers.clone().count()) || !servers.all(is_server) {
            return Err(DirectoryError::BadServers.into());
        }
        let groups = self.groups().map(|(_, group)| group.trim());
        let groups = Vec::from_iter(groups.into_iter().filter(|group| !group.is_empty()));
        if !self.base.contains('=') || groups.is_empty() || groups.iter().any(|g| !g.contains('='))
        {
            return Err(DirectoryError::Incomplete.into());
        }
        if !self.reader.is_empty() && self.reader_password.is_empty() {
            return Err(DirectoryError::ReaderRefused.into());
        }
        let pem = self.authority.trim().as_bytes();
        if pem.is_empty() {
            return Ok(outgoing_tls::config(Vec::new(), SystemCas::Trusted).await?);
        }
        RootCertStore::empty().add(CertificateDer::from_pem_slice(pem)?)?;
        let own = CertificateDer::pem_slice_iter(pem).flatten().collect();
        Ok(outgoing_tls::config(own, SystemCas::Ignored).await?)
    }
}

pub(super) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::post(TEST_PATH, "Looks up the role of a user in the directory.");
    table.api(operation.takes::<DirectoryTrial>().answers::<AccountRole>(), post(test));
    page::routes(table);
}

async fn test(
    State(console): ConsoleState,
    Json(trial): Json<DirectoryTrial>,
) -> Result<Json<AccountRole>, RefusedRequest> {
    let settings = console.shared.get(KEY).unwrap_or_default();
    Ok(Json(lookup::person(&settings, &trial.name, &trial.password).await?.role))
}

/// Stores the settings. Any change ends the sessions of company accounts. `seen` is the version of
/// the settings that the form showed. It is used to detect concurrent changes.
pub(super) async fn set(
    shared: &SharedSettings,
    settings: Option<&DirectorySettings>,
    seen: Option<u64>,
) -> Result<(), AccessError> {
    if let Some(settings) = settings {
        settings.checked().await?;
    }
    if seen.is_some_and(|seen| seen != shared.version(KEY)) {
        return Err(DirectoryError::ChangedMeanwhile.into());
    }
    Ok(shared.set(KEY, &settings).await?)
}

/// Authenticates a user at sign-in. The errors reveal neither which users exist nor how the
/// directory is configured.
pub(super) async fn identify(
    shared: &SharedSettings,
    name: &str,
    password: &str,
) -> Result<KnownPerson, AccessError> {
    let version = shared.version(KEY);
    let settings = shared.get(KEY).ok_or(AccessError::WrongPassword)?;
    let found = lookup::person(&settings, name, password).await.map_err(|error| match error {
        AccessError::WrongPassword | AccessError::Directory(DirectoryError::NoRole) => error,
        AccessError::Directory(DirectoryError::NotFound) => AccessError::WrongPassword,
        _ => DirectoryError::Unavailable.into(),
    })?;
    let proof = PersonProof::Directory { role: found.role, version, login: Some(name.to_owned()) };
    // The prefix keeps a company account apart from `root` and from a local account.
    Ok(KnownPerson { name: format!("ldap:{}", found.name), proof })
}
