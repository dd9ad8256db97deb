//! The authorisation code flow (OpenID Connect Core 1.0, 3.1) with PKCE (RFC 7636).
//!
//! While the browser is at the provider, a sealed cookie holds the secrets of the attempt. The node
//! stores nothing, so unauthenticated clients cannot fill its memory.

use std::{net::IpAddr, sync::Arc};

use axum::{
    Extension,
    extract::{Query, State},
    http::{HeaderMap, header::SET_COOKIE},
    response::{AppendHeaders, IntoResponse, Redirect, Response},
    routing::get,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use havre_runtime::events::time::now_ms;
use maud::html;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{KnownProvider, ProviderError, ProviderSettings, id_token, words};
use crate::{
    access::{
        AccessError, AccessState,
        accounts::{KnownPerson, PersonProof},
        listener::places::{ConnectionPlace, ConnectionStanding},
        refusals,
        secrets::{self, ClusterSeal},
        sessions::{self, BrowserSession, SessionTimes},
        signin, tickets, url_of,
    },
    context::{Console, ConsoleState},
    outgoing_tls::http::{OutgoingRequest, basic, detail, form},
    page::{
        self,
        parts::{Tone, note},
    },
    routes::RouteTable,
    visit::AccountRole,
    words::{Language, cookie},
};

const BEGIN_PATH: &str = "/signin/oidc";
const RETURN_PATH: &str = "/signin/oidc/callback";
const PURPOSE: &str = "havre console sign-in attempts 1";
const ATTEMPT_SECONDS: u64 = 600;
/// A longer path is not kept, because a cookie holds at most 4096 bytes (RFC 6265, 6.1).
const PATH_BYTES_MAX: usize = 1_024;
const NAME_CHARS_MAX: usize = 80;

#[derive(Serialize, Deserialize)]
struct SignInAttempt {
    state: String,
    nonce: String,
    verifier: String,
    begun_ms: u64,
    /// The version of the provider's settings.
    version: u64,
    /// How long ago the user may have authenticated at the provider, in seconds.
    max_age: Option<u32>,
    to: String,
    /// The id of the browser's session, which the new session replaces.
    earlier: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct FlowQuery {
    to: String,
    state: String,
    code: String,
    error: String,
    error_description: String,
}

pub(in crate::access) fn routes(table: &mut RouteTable) {
    table.open(BEGIN_PATH, get(begin));
    table.open(RETURN_PATH, get(come_back));
}

/// Returns the URL that begins a sign-in. It has the same host as the redirect URI, because the
/// cookie of the attempt would not reach another host.
pub(in crate::access) fn begin_url(console: &Console, to: &str) -> String {
    format!("{}{BEGIN_PATH}?{}", url_of(console, console.own_name()), form(&[("to", to)]))
}

/// Returns the redirect URI of a node, which must be registered at the provider.
pub(in crate::access) fn redirect_uri(console: &Console, node: &str) -> String {
    format!("{}{RETURN_PATH}", url_of(console, node).trim_end_matches(":443"))
}

fn cookie_name(console: &Console) -> String {
    sessions::cookie_name(&console.membership) + "-oidc"
}

/// Returns the value of `Set-Cookie`. The cookie is `Lax`, because the browser returns from another
/// site.
fn cookie_line(console: &Console, value: &str, seconds: u64) -> String {
    let name = cookie_name(console);
    format!("{name}={value}; Path=/; Max-Age={seconds}; Secure; HttpOnly; SameSite=Lax")
}

async fn begin(
    State(console): ConsoleState,
    Extension(place): Extension<ConnectionPlace>,
    headers: HeaderMap,
    Query(FlowQuery { to, .. }): Query<FlowQuery>,
) -> Response {
    let KnownProvider { version, settings, description } = match KnownProvider::of(&console).await {
        Ok(provider) => provider,
        Err(error) => return refuse(&console, place.address, &headers, &error.into()),
    };
    // The provider's own session must not bypass the idle lock. A user must therefore have
    // authenticated at the provider within the last `lock_seconds`, which is the idle time after
    // which a session locks.
    let lock_seconds = SessionTimes::of(&console.shared).lock_seconds;
    let attempt = SignInAttempt {
        state: secrets::random_text(),
        nonce: secrets::random_text(),
        verifier: URL_SAFE_NO_PAD.encode(secrets::random::<32>()),
        begun_ms: now_ms(),
        version,
        max_age: (!settings.accept_old_sign_in).then_some(lock_seconds),
        to: if to.len() <= PATH_BYTES_MAX { signin::own_path(&to) } else { "/" }.to_owned(),
        earlier: sessions::of_request(&console, &headers).map(|found| found.id),
    };
    let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, attempt.verifier.as_bytes()));
    let scopes = settings.scopes.split_whitespace().filter(|scope| *scope != "openid");
    let query = form(&[
        ("response_type", "code"),
        ("client_id", &settings.client_id),
        ("redirect_uri", &redirect_uri(&console, console.own_name())),
        ("scope", &Vec::from_iter(["openid"].into_iter().chain(scopes)).join(" ")),
        ("state", &attempt.state),
        ("nonce", &attempt.nonce),
        ("code_challenge", &challenge),
        ("code_challenge_method", "S256"),
    ]);
    let max_age = attempt.max_age.map(|age| format!("&max_age={age}")).unwrap_or_default();
    let endpoint = description.authorization_endpoint;
    let separator = if endpoint.contains('?') { '&' } else { '?' };
    let sealed = ClusterSeal::new(&console.membership, PURPOSE).close(&attempt);
    let cookie = [(SET_COOKIE, cookie_line(&console, &sealed, ATTEMPT_SECONDS))];
    (cookie, Redirect::to(&format!("{endpoint}{separator}{query}{max_age}"))).into_response()
}

async fn come_back(
    State(console): ConsoleState,
    Extension(place): Extension<ConnectionPlace>,
    headers: HeaderMap,
    Query(query): Query<FlowQuery>,
) -> Response {
    place.raise(ConnectionStanding::SigningIn);
    let finished = finish(&console, place.address, &headers, &query).await;
    finished.unwrap_or_else(|error| refuse(&console, place.address, &headers, &error))
}

async fn finish(
    console: &Arc<Console>,
    address: IpAddr,
    headers: &HeaderMap,
    query: &FlowQuery,
) -> Result<Response, AccessError> {
    let sealed = cookie(headers, &cookie_name(console)).unwrap_or_default();
    let attempt = ClusterSeal::new(&console.membership, PURPOSE).open::<SignInAttempt>(sealed);
    let attempt = attempt.filter(|attempt| {
        blake3::hash(attempt.state.as_bytes()) == blake3::hash(query.state.as_bytes())
            && now_ms().abs_diff(attempt.begun_ms) < ATTEMPT_SECONDS * 1_000
    });
    let attempt = attempt.ok_or(ProviderError::Stale)?;
    if query.code.is_empty() {
        let why = format!("{}: {}", query.error, query.error_description);
        return Err(ProviderError::Denied(detail(why.trim_end_matches([':', ' ']))).into());
    }
    let turn = console.state::<AccessState>().provider.sign_ins.try_acquire();
    let _turn = turn.map_err(|_| AccessError::TooManyAttempts)?;
    let provider = KnownProvider::of(console).await?;
    if provider.version != attempt.version {
        return Err(ProviderError::Stale.into());
    }
    let own = redirect_uri(console, console.own_name());
    let claims = provider.redeem(&attempt, &query.code, &own).await?;
    let name = name_in(&claims);
    let role = role_in(&provider.settings, &claims).ok_or(ProviderError::NoRole(name.clone()))?;
    if let Some(earlier) = attempt.earlier.and_then(|id| sessions::find(console, &id)) {
        earlier.end(console).await;
    }
    // Some providers let users choose their own names, so the log also has the unchangeable
    // subject.
    let what = format!("sign in, subject {}", loggable(claims["sub"].as_str().unwrap_or_default()));
    refusals::note_session(console, (&name, Some(role)), &refusals::caller(&name, address), &what);
    let person =
        KnownPerson { name, proof: PersonProof::Provider { role, version: attempt.version } };
    let cookies =
        [sessions::open(console, BrowserSession::new(person)).await, cookie_line(console, "", 0)];
    let onward = tickets::onward(Language::of(headers), &attempt.to, "");
    Ok((AppendHeaders(cookies.map(|line| (SET_COOKIE, line))), onward).into_response())
}

impl KnownProvider {
    /// Exchanges the code for an ID token, and returns the verified claims about the user.
    async fn redeem(
        &self,
        attempt: &SignInAttempt,
        code: &str,
        redirect_uri: &str,
    ) -> Result<Value, ProviderError> {
        let Self { settings, description, .. } = self;
        let fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", &attempt.verifier),
        ];
        let reply =
            settings.ask(&description.token_endpoint, |it| self.as_client(it, fields)).await?;
        let keys = settings.ask(&description.jwks_uri, |get| get).await?;
        let oldest =
            attempt.max_age.map(|age| (attempt.begun_ms / 1_000).saturating_sub(age.into()));
        let token = reply["id_token"].as_str().unwrap_or_default();
        let mut claims = id_token::verify(settings, &keys, token, &attempt.nonce, oldest)?;
        // Some providers give the groups only at the UserInfo endpoint.
        if groups_in(settings, &claims).is_null()
            && let Some(url) = &description.userinfo_endpoint
            && let Some(access) = reply["access_token"].as_str()
        {
            let more = settings.ask(url, |get| get.authorised(format!("Bearer {access}"))).await?;
            if more["sub"] != claims["sub"] {
                return Err(ProviderError::BadToken("UserInfo names another subject".to_owned()));
            }
            for (name, value) in more.as_object().into_iter().flatten() {
                if claims[name].is_null() {
                    claims[name] = value.clone();
                }
            }
        }
        Ok(claims)
    }

    /// Posts `fields` with the client's credentials (RFC 6749, 2.3.1).
    fn as_client<'a>(
        &'a self,
        request: OutgoingRequest,
        mut fields: Vec<(&'a str, &'a str)>,
    ) -> OutgoingRequest {
        let ProviderSettings { client_id, client_secret, .. } = &self.settings;
        let methods = &self.description.token_endpoint_auth_methods_supported;
        let has_basic = methods.is_empty() || methods.iter().any(|it| it == "client_secret_basic");
        if has_basic && !client_secret.is_empty() {
            let account = form(&[(client_id, client_secret)]).replacen('=', ":", 1);
            return request.authorised(basic(&account)).post_form(&fields);
        }
        fields.push(("client_id", client_id));
        fields.extend(Some(("client_secret", &**client_secret)).filter(|it| !it.1.is_empty()));
        request.post_form(&fields)
    }
}

fn groups_in<'a>(settings: &ProviderSettings, claims: &'a Value) -> &'a Value {
    // The name of a claim may be a URL, which contains dots itself.
    let nested = || settings.groups_claim.split('.').fold(claims, |within, name| &within[name]);
    claims.get(&settings.groups_claim).unwrap_or_else(nested)
}

/// Returns the highest role that the user's groups have.
fn role_in(settings: &ProviderSettings, claims: &Value) -> Option<AccountRole> {
    let given = groups_in(settings, claims);
    let given = given.as_array().map_or(std::slice::from_ref(given), Vec::as_slice);
    let is_member = |group: &str| !group.is_empty() && given.iter().any(|one| one == group);
    settings.groups().into_iter().find(|(_, group)| is_member(group)).map(|(role, _)| role)
}

/// Returns the user's name. The prefix keeps it apart from `root` and from a local account.
fn name_in(claims: &Value) -> String {
    let names = ["preferred_username", "email", "sub"].map(|claim| claims[claim].as_str());
    let name = names.into_iter().flatten().find(|name| !name.is_empty());
    format!("oidc:{}", loggable(name.unwrap_or_default()))
}

/// Replaces the characters with which a name could imitate another entry of the command log.
fn loggable(text: &str) -> String {
    let plain = |c: char| if c.is_alphanumeric() || "@.-_+".contains(c) { c } else { '_' };
    text.chars().take(NAME_CHARS_MAX).map(plain).collect()
}

fn refuse(
    console: &Console,
    address: IpAddr,
    headers: &HeaderMap,
    error: &AccessError,
) -> Response {
    refusals::note(console, "(unknown)", address, "sign in by OpenID Connect", error);
    let l = Language::of(headers);
    // The details of a failed request describe the internal network, so they are only logged.
    let sentence = match error {
        AccessError::Provider(ProviderError::Failed(_) | ProviderError::OtherIssuer(_)) => {
            words::unavailable(l)
        }
        _ => error.sentence(l),
    };
    let content = html! {
        section.card.narrow {
            h1 { (words::not_signed_in(l)) }
            (note(Tone::Bad, sentence))
            div.acts { a.btn.main href="/signin" { (words::back(l)) } }
        }
    };
    (error.status(), page::bare(l, &words::not_signed_in(l), content)).into_response()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_highest_role_of_an_exactly_matching_group_counts() {
        let role = |claim: &str, claims: Value| {
            let settings = ProviderSettings {
                groups_claim: claim.to_owned(),
                admin_group: "it".to_owned(),
                monitor_group: "staff".to_owned(),
                ..ProviderSettings::default()
            };
            role_in(&settings, &claims)
        };
        assert_eq!(role("g", json!({ "g": ["staff", "it"] })), Some(AccountRole::Admin));
        assert_eq!(role("a.g", json!({ "a": { "g": ["staff"] } })), Some(AccountRole::Monitor));
        assert_eq!(role("a.g", json!({ "a.g": "staff" })), Some(AccountRole::Monitor));
        for groups in [json!(["", "IT", "it2"]), json!(null), json!({ "it": true })] {
            assert_eq!(role("g", json!({ "g": groups })), None);
        }
    }

    #[test]
    fn a_name_cannot_imitate_another_log_entry() {
        let claims = json!({ "preferred_username": "a, from b | done\n", "sub": "7" });
        assert_eq!(name_in(&claims), "oidc:a__from_b___done_");
        assert_eq!(name_in(&json!({ "email": "", "sub": "7" })), "oidc:7");
    }
}
