//! Authentication and authorisation. A request passes through these modules in order:
//!
//! - `listener` terminates TLS with a `certificate`, enforces limits and timeouts, and adds
//!   security headers.
//! - `hosts` checks that the request is addressed to this node.
//! - `guard` checks the session (see `sessions`) or password, and the role. For a command, it also
//!   rejects forged and repeated requests.
//! - `revocation` checks the role again when the body has arrived.
//!
//! `signin` creates a session from a password. `passwords` checks that password against the local
//! `accounts` or an LDAP `directory`. `provider` creates a session by single sign-on.
//! `tickets` carries a session over to another node. Programs may use `tokens` instead of
//! passwords.
//!
//! `changes` applies the changes that are requested by `havre console` or on the accounts page
//! (`people`). `trust` serves the certificate of the console's CA (certificate authority).
//! SECURITY.md describes the threat model.

pub mod accounts;
pub mod certificate;
pub mod changes;
pub mod directory;
mod error;
mod guard;
mod hosts;
pub(crate) mod listener;
mod passwords;
mod people;
pub mod provider;
mod refusals;
mod revocation;
pub(crate) mod secrets;
mod sessions;
mod signin;
mod tickets;
pub mod tokens;
mod trust;
pub mod words;

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use axum::{extract::DefaultBodyLimit, middleware::from_fn_with_state, routing::any};
use havre_runtime::network::cluster::ClusterMembership;
use serde::Serialize;

pub(crate) use self::{error::AccessError, guard::is_own_origin, hosts::url_of};
use crate::{
    context::Console,
    page::answer::not_found,
    routes::{RouteAudience, RouteHandler, RouteTable},
    shared::SharedSettings,
    visit::{AccountRole, Visit},
};

#[derive(Default)]
pub(crate) struct AccessState {
    sessions: sessions::OpenSessions,
    passwords: passwords::PasswordChecks,
    refusals: Mutex<refusals::LineBudget>,
    sign_ins: Mutex<refusals::LineBudget>,
    certificate: certificate::CertificateState,
    provider: provider::ProviderState,
    /// Locked while an account or an access setting is changed, so that two admins cannot remove
    /// each other at the same time.
    changing: tokio::sync::Mutex<()>,
}

/// The size limit for a package that is uploaded.
pub(crate) const UPLOAD_BYTES_MAX: usize = 16 << 20;

/// The default size limit for a request that needs only the role `monitor`. Such a user could
/// otherwise hold much memory with unfinished requests.
const MONITOR_BODY_BYTES_MAX: usize = 8 * 1024;

/// The session state that is sent to an open page.
#[derive(Serialize)]
pub(crate) struct SessionEvent {
    locked: bool,
    /// Whether the session is unlocked at the identity provider instead of by a password.
    single_sign_on: bool,
    /// A sign-in ticket for each other node, so that the user can continue there.
    pub(crate) tickets: BTreeMap<String, String>,
}

pub(crate) fn routes(table: &mut RouteTable) {
    changes::routes(table);
    directory::routes(table);
    people::routes(table);
    provider::flow::routes(table);
    provider::page::routes(table);
    signin::routes(table);
    tickets::routes(table);
    tokens::routes(table);
    trust::routes(table);
}

/// Serves browsers, if the daemon has a console port.
pub(crate) async fn serve(console: Arc<Console>, table: RouteTable) {
    let Some(port) = console.ports.console else { return };
    sessions::start(&console).await;
    let tls = certificate::start(&console).await;
    let protected = |audience: RouteAudience, handler: RouteHandler| -> RouteHandler {
        let handler = match audience {
            RouteAudience::Page(AccountRole::Monitor)
            | RouteAudience::Program(AccountRole::Monitor) => {
                handler.layer(DefaultBodyLimit::max(MONITOR_BODY_BYTES_MAX))
            }
            _ => handler,
        };
        handler.layer(from_fn_with_state((Arc::clone(&console), audience), guard::check))
    };
    let unknown = any(async |visit: Visit, uri: axum::http::Uri| not_found(&visit, uri.path()));
    let router = table
        .for_browsers(protected)
        .fallback(protected(RouteAudience::Page(AccountRole::Monitor), unknown))
        .layer(from_fn_with_state(Arc::clone(&console), hosts::check))
        .with_state(console);
    listener::attend(port, tls, router).await;
}

/// Returns the session state for an open page, or `None` if the session has ended.
pub(crate) fn event(visit: &Visit) -> Option<SessionEvent> {
    let console = &visit.console;
    let found = sessions::of_visit(visit)?;
    let others = console.nodes().iter().filter(|node| *node != console.own_name());
    let tickets = others.map(|node| (node.clone(), tickets::issue(visit, &found.session, node)));
    let single_sign_on = found.session.person.is_from_provider();
    Some(SessionEvent { locked: found.is_locked, single_sign_on, tickets: tickets.collect() })
}

/// Hands the browser over from the set-up to the real console on this machine. Call this function
/// after [`accounts::create`] and before the console starts.
///
/// The console will keep presenting the certificate of [`certificate::unjoined`]. The function also
/// creates a session for the user `name`, which the console will accept. Returns the `Set-Cookie`
/// value of that session.
pub(crate) async fn hand_over(
    state_dir: &Path,
    membership: &ClusterMembership,
    shared: &SharedSettings,
    name: &str,
) -> Result<String, AccessError> {
    certificate::adopt(state_dir, membership, shared).await?;
    let account = accounts::named(shared, name)?;
    sessions::store_first(state_dir, membership, account.person(name)).await
}

/// Locks a mutex and ignores poisoning, so that a panic in one handler cannot lock all users out.
fn held<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns whether the session is locked because its user has been inactive. Another person may
/// then be using the browser.
pub(crate) fn is_locked(visit: &Visit) -> bool {
    sessions::of_visit(visit).is_none_or(|found| found.is_locked)
}
