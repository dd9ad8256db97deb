//! Applies changes to accounts and access settings, whether they come from a page or from the
//! command line. Each change is made on this node, written to the command log, and sent to all
//! nodes that respond.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{
    Extension, Json,
    extract::State,
    routing::{get, post},
};
use futures_util::future::join_all;
use havre_runtime::{
    api::routes::{Caller, RefusedRequest},
    system::tasks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{
    AccessError, accounts,
    certificate::{self, CertificateFiles, authority::ConsoleCa},
    directory::{self, DirectorySettings},
    hosts,
    provider::{self, ProviderSettings, flow},
    sessions::SessionTimes,
};
use crate::{
    access::AccessState,
    context::{Console, ConsoleState},
    exchange,
    routes::{ApiOperation, RouteTable},
    visit::AccountRole,
};

pub const PATH: &str = "/api/v1/access";
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "change", rename_all = "snake_case")]
pub enum AccessChange {
    Add { name: String, role: AccountRole, password: String },
    Password { name: String, password: String },
    Role { name: String, role: AccountRole },
    Remove { name: String },
    Address { node: String, url: Option<String> },
    Sessions { times: SessionTimes },
    Certificate { files: Option<CertificateFiles> },
    RenewAuthority,
    Directory { settings: Option<Box<DirectorySettings>>, seen: Option<u64> },
    Oidc { settings: Option<Box<ProviderSettings>>, seen: Option<u64> },
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AccessChanged {
    /// The nodes that did not respond. They receive the change when they are back.
    pub unreached: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AccessSummary {
    pub accounts: BTreeMap<String, AccountRole>,
    /// The URL of the console on each node.
    pub addresses: BTreeMap<String, String>,
    /// Whether the node that sent this reply serves the console. `--console-port off` disables the
    /// console.
    #[serde(default)]
    pub is_served: bool,
    /// The LDAP servers that authenticate company accounts.
    pub directory: Option<String>,
    /// The issuer URL of the OpenID Connect provider.
    #[serde(default)]
    pub oidc: Option<String>,
    /// The URIs that must be registered at that provider.
    #[serde(default)]
    pub redirect_uris: Vec<String>,
    pub sessions: SessionTimes,
    /// The certificate of the console's CA, in PEM format.
    pub authority: Option<String>,
    /// The hosts in `addresses` that the CA cannot certify because of its name constraints.
    pub uncovered: Vec<String>,
}

pub(super) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::get(PATH, "The console's accounts, addresses and CA.");
    table.api(operation.answers::<AccessSummary>(), get(summary));
    let operation = ApiOperation::post(PATH, "Changes the console's accounts or access settings.");
    table.api(operation.takes::<AccessChange>().answers::<AccessChanged>(), post(take));
}

async fn summary(State(console): ConsoleState) -> Json<AccessSummary> {
    let (shared, nodes) = (&console.shared, console.nodes().iter());
    let authority = ConsoleCa::in_force(&console.membership, shared);
    let is_outside = |host: &String| authority.iter().any(|one| !one.hosts.contains(host));
    let hosts = nodes.clone().map(|node| hosts::host_of(&console, node));
    Json(AccessSummary {
        is_served: console.ports.console.is_some(),
        accounts: accounts::all(shared).into_iter().map(|(name, one)| (name, one.role)).collect(),
        oidc: provider::issuer(shared),
        redirect_uris: nodes.clone().map(|node| flow::redirect_uri(&console, node)).collect(),
        addresses: nodes.map(|node| (node.clone(), hosts::url_of(&console, node))).collect(),
        directory: shared.get(directory::KEY).map(|set: DirectorySettings| set.servers),
        sessions: SessionTimes::of(shared),
        uncovered: hosts.filter(is_outside).collect(),
        authority: authority.map(|authority| authority.files.chain),
    })
}

async fn take(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Json(change): Json<AccessChange>,
) -> Result<Json<AccessChanged>, RefusedRequest> {
    change.make(&console, caller).await?;
    Ok(Json(spread(&console).await))
}

/// Sends this node's shared settings to the other nodes. Waits until each node has received them or
/// has timed out.
pub(super) async fn spread(console: &Console) -> AccessChanged {
    let mut exchanges = Vec::new();
    for node in console.nodes().iter().filter(|node| *node != console.own_name()) {
        exchanges.push(async move {
            let exchanged = timeout(EXCHANGE_TIMEOUT, exchange::with(console, node)).await;
            (!matches!(exchanged, Ok(Ok(())))).then(|| node.clone())
        });
    }
    AccessChanged { unreached: join_all(exchanges).await.into_iter().flatten().collect() }
}

impl AccessChange {
    /// Applies and logs the change. This runs in a separate task, so the change is logged even if
    /// the client disconnects.
    pub(super) async fn make(
        self,
        console: &Arc<Console>,
        caller: Caller,
    ) -> Result<(), AccessError> {
        let console = Arc::clone(console);
        let made = tasks::spawn(async move {
            let _turn = console.state::<AccessState>().changing.lock().await;
            self.apply(&console).await?;
            console.note(&caller, &format!("console {}", self.command()), "done");
            Ok(())
        });
        made.await?
    }

    async fn apply(&self, console: &Console) -> Result<(), AccessError> {
        let shared = &console.shared;
        match self {
            Self::Add { name, role, password } => {
                accounts::create(shared, name, *role, password).await
            }
            Self::Password { name, password } => {
                accounts::set_password(shared, name, password).await
            }
            Self::Role { name, role } => accounts::set_role(shared, name, *role).await,
            Self::Remove { name } => accounts::remove(shared, name).await,
            Self::Address { node, url } => hosts::choose(console, node, url.as_deref()).await,
            Self::Sessions { times } => times.set(shared).await,
            Self::Certificate { files } => certificate::install(console, files.as_ref()).await,
            Self::RenewAuthority => certificate::renew_authority(console).await,
            Self::Directory { settings, seen } => {
                directory::set(shared, settings.as_deref(), *seen).await
            }
            Self::Oidc { settings, seen } => {
                provider::set(shared, settings.as_deref(), *seen).await
            }
        }
    }

    /// Returns the change as a command line, without secrets.
    fn command(&self) -> String {
        use accounts::normal;
        match self {
            Self::Add { name, role, .. } => format!("add {} --role {}", normal(name), role.word()),
            Self::Password { name, .. } => format!("password {}", normal(name)),
            Self::Role { name, role } => format!("role {} {}", normal(name), role.word()),
            Self::Remove { name } => format!("remove {}", normal(name)),
            Self::Address { node, url: Some(url) } => format!("address {node} {url}"),
            Self::Address { node, url: None } => format!("address {node} --reset"),
            Self::Sessions { times: SessionTimes { lock_seconds, end_seconds } } => {
                format!("sessions --lock-after {lock_seconds} --end-after {end_seconds}")
            }
            Self::Certificate { files: Some(_) } => "certificate".to_owned(),
            Self::Certificate { files: None } => "certificate --remove".to_owned(),
            Self::RenewAuthority => "authority --renew".to_owned(),
            Self::Directory { settings: Some(set), .. } => format!("directory set {}", set.servers),
            Self::Directory { settings: None, .. } => "directory remove".to_owned(),
            Self::Oidc { settings: Some(set), .. } => format!("oidc set {}", set.issuer),
            Self::Oidc { settings: None, .. } => "oidc remove".to_owned(),
        }
    }
}
