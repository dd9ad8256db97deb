//! Sends one HTTP request to an outside service, such as a webhook or an identity provider.
//!
//! Redirects are not followed, so that a secret in the request is never sent anywhere else. The
//! caller must limit the time.

use std::net::IpAddr;

use base64::{Engine, prelude::BASE64_STANDARD};
use havre_runtime::{
    api::remote::{RemoteAnswer, exchange},
    terminal,
};
use http_body_util::Full;
use hyper::{
    Method, Uri,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT},
};
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::Value;
use thiserror::Error;
use tokio_rustls::TlsConnector;

use super::{SystemCas, config, proxy::OutgoingRoute};

const DETAIL_CHARS_MAX: usize = 400;

#[derive(Debug, Error)]
pub(crate) enum OutgoingError {
    #[error("the URL is invalid")]
    Url,
    #[error("{0}")]
    Unreachable(String),
    #[error("TLS: {0}")]
    Encryption(String),
    /// The service has replied with an error, or with something other than JSON.
    #[error("{0}")]
    Refused(String),
}

pub(crate) struct OutgoingRequest {
    is_https: bool,
    /// The host and port as they appear in the URL.
    server: String,
    pub(super) socket: (String, u16),
    path: String,
    authorization: Option<String>,
    /// The media type and the content of a POST.
    body: Option<(&'static str, String)>,
}

impl OutgoingRequest {
    /// Begins a GET. If the URL has `USER:PASSWORD@` before the host, these credentials are sent by
    /// HTTP Basic authentication.
    pub(crate) fn to(url: &str) -> Result<Self, OutgoingError> {
        let uri: Uri = url.parse().map_err(|_| OutgoingError::Url)?;
        let (is_https, port, whole) = match (uri.scheme_str(), uri.authority()) {
            (Some("https"), Some(whole)) => (true, 443, whole.as_str()),
            (Some("http"), Some(whole)) => (false, 80, whole.as_str()),
            _ => return Err(OutgoingError::Url),
        };
        let (account, server) = whole.rsplit_once('@').unzip();
        let server = server.unwrap_or(whole).to_owned();
        let socket = host_and_port(&server, port).ok_or(OutgoingError::Url)?;
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let (path, authorization) = (uri.path().to_owned() + &query, account.map(basic));
        Ok(Self { is_https, server, socket, path, authorization, body: None })
    }

    /// Like [`Self::to`], but refuses a URL that is unencrypted or contains credentials.
    pub(crate) fn to_https(url: &str) -> Result<Self, OutgoingError> {
        let is_allowed = |it: &Self| it.is_https && it.authorization.is_none();
        Self::to(url).ok().filter(is_allowed).ok_or(OutgoingError::Url)
    }

    /// Returns the scheme, host and port, which are not secret.
    pub(crate) fn origin(&self) -> String {
        format!("{}://{}", if self.is_https { "https" } else { "http" }, self.server)
    }

    pub(crate) fn post(self, media_type: &'static str, content: String) -> Self {
        Self { body: Some((media_type, content)), ..self }
    }

    pub(crate) fn post_form(self, fields: &[(&str, &str)]) -> Self {
        self.post("application/x-www-form-urlencoded", form(fields))
    }

    pub(crate) fn authorised(self, header: String) -> Self {
        Self { authorization: Some(header), ..self }
    }

    /// Sends the request. `trusted` are certificates to trust besides the system's CAs.
    pub(crate) async fn send(
        self,
        trusted: Vec<CertificateDer<'static>>,
    ) -> Result<RemoteAnswer, OutgoingError> {
        let route = OutgoingRoute::of(&self)?;
        let mut request =
            route.request(&self.path).header(HOST, &self.server).header(USER_AGENT, "Havre");
        if let Some(header) = self.authorization {
            request = request.header(AUTHORIZATION, header);
        }
        let request = match self.body {
            Some((kind, content)) => {
                request.method(Method::POST).header(CONTENT_TYPE, kind).body(Full::from(content))
            }
            None => request.body(Full::default()),
        };
        let request = request.map_err(|_| OutgoingError::Url)?;
        let stream = route.connect().await?;
        let answer = if self.is_https {
            let failed = |error: &dyn ToString| OutgoingError::Encryption(error.to_string());
            let tls = config(trusted, SystemCas::Trusted).await.map_err(|error| failed(&error))?;
            let name = ServerName::try_from(self.socket.0).map_err(|_| OutgoingError::Url)?;
            let stream = TlsConnector::from(tls).connect(name, stream).await;
            exchange(stream.map_err(|error| failed(&error))?, request).await
        } else {
            exchange(stream, request).await
        };
        answer.map_err(|error| OutgoingError::Unreachable(error.to_string()))
    }

    /// Sends the request to an OAuth server, and returns the JSON object in its reply. A refusal
    /// includes the server's explanation (RFC 6749, 5.2).
    pub(crate) async fn json(
        self,
        trusted: Vec<CertificateDer<'static>>,
    ) -> Result<Value, OutgoingError> {
        let RemoteAnswer { status, body, .. } = self.send(trusted).await?;
        let reply: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status.is_success() && reply.is_object() {
            return Ok(reply);
        }
        let given = ["error", "error_description"].map(|name| reply[name].as_str());
        let mut parts = vec![status.to_string()];
        parts.extend(given.into_iter().flatten().map(detail));
        parts.extend(status.is_success().then(|| "the reply is not a JSON object".to_owned()));
        Err(OutgoingError::Refused(parts.join(": ")))
    }
}

/// Reduces text from an outside service to one line of limited length.
pub(crate) fn detail(text: &str) -> String {
    let first = text.lines().next().unwrap_or_default();
    terminal::line(&first.chars().take(DETAIL_CHARS_MAX).collect::<String>()).into_owned()
}

/// Encodes fields as a query string, or as the body of a form.
pub(crate) fn form(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

/// Returns the `Authorization` header for `USER:PASSWORD`.
pub(crate) fn basic(account: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(account))
}

/// Parses `HOST`, `HOST:PORT` or `[IPv6]:PORT`.
pub(crate) fn host_and_port(text: &str, default_port: u16) -> Option<(String, u16)> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if text.parse::<IpAddr>().is_err() && !text.ends_with(']') => {
            (host, port.parse().ok()?)
        }
        _ => (text, default_port),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    (port != 0 && ServerName::try_from(host).is_ok()).then(|| (host.to_owned(), port))
}
