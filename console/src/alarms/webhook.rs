//! Sends alarms as JSON in an HTTP POST.
//!
//! The URL is a secret, because chat services put their key into it. Redirects are not followed, so
//! that the URL and the alarm are never sent anywhere else.

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use havre_runtime::api::remote::exchange;
use http_body_util::Full;
use hyper::{
    Request, Uri,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT},
};
use rustls::{ClientConfig, RootCertStore, crypto::ring, pki_types::ServerName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{
    channel::{authorities, host_and_port},
    failure::AlarmFailure,
    message::AlarmMessage,
    words,
};
use crate::words::Language;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum WebhookFormat {
    /// JSON with a `text` field for Slack and similar services. Further fields are meant for
    /// programs.
    #[default]
    Text,
    /// An Adaptive Card, for Microsoft Teams workflows.
    Card,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct WebhookTarget {
    /// The URL. If it contains `USER:PASSWORD@` before the host, these credentials are sent as HTTP
    /// Basic authentication.
    pub url: String,
    #[serde(default)]
    pub format: WebhookFormat,
    /// CA certificates in PEM format, which are trusted in addition to the system's CAs.
    #[serde(default)]
    pub authority: String,
}

struct WebhookUrl {
    scheme: &'static str,
    account: Option<String>,
    /// The host and port as they appear in the URL.
    server: String,
    socket: (String, u16),
    path: String,
}

impl WebhookUrl {
    fn of(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        let mut schemes = [("https", 443), ("http", 80)].into_iter();
        let (scheme, port) = schemes.find(|(scheme, _)| uri.scheme_str() == Some(scheme))?;
        let mut parts = uri.authority()?.as_str().rsplitn(2, '@').map(str::to_owned);
        let (server, account) = (parts.next()?, parts.next());
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let socket = host_and_port(&server, port).ok()?;
        Some(Self { scheme, account, server, socket, path: uri.path().to_owned() + &query })
    }
}

impl WebhookTarget {
    pub(super) fn shown(&self, l: Language) -> Result<String, AlarmFailure> {
        let WebhookUrl { scheme, server, .. } =
            WebhookUrl::of(&self.url).ok_or(AlarmFailure::Url)?;
        authorities(&self.authority)?;
        Ok(words::webhook_to(l, format!("{scheme}://{server}/…")))
    }

    pub(super) async fn send(&self, message: &AlarmMessage) -> Result<(), AlarmFailure> {
        let url_parts = WebhookUrl::of(&self.url).ok_or(AlarmFailure::Url)?;
        let mut request = Request::post(url_parts.path)
            .header(HOST, url_parts.server)
            .header(USER_AGENT, "Havre")
            .header(CONTENT_TYPE, "application/json");
        if let Some(account) = url_parts.account.map(|account| BASE64_STANDARD.encode(account)) {
            request = request.header(AUTHORIZATION, format!("Basic {account}"));
        }
        let request = request.body(Full::from(body(self.format, message).to_string()));
        let request = request.map_err(|_| AlarmFailure::Url)?;
        let stream =
            TcpStream::connect(&url_parts.socket).await.map_err(AlarmFailure::unreachable)?;
        let answer = if url_parts.scheme == "https" {
            let name = ServerName::try_from(url_parts.socket.0).map_err(|_| AlarmFailure::Url)?;
            let stream = self.connector().await?.connect(name, stream).await;
            exchange(stream.map_err(AlarmFailure::encryption)?, request).await
        } else {
            exchange(stream, request).await
        };
        // Do not report the body of an error response, because many services repeat the secret URL
        // in it.
        let status = answer.map_err(AlarmFailure::unreachable)?.status;
        if status.is_success() { Ok(()) } else { Err(AlarmFailure::refused(status)) }
    }

    async fn connector(&self) -> Result<TlsConnector, AlarmFailure> {
        let system = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(system.map_err(AlarmFailure::encryption)?.certs);
        roots.add_parsable_certificates(authorities(&self.authority)?);
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(AlarmFailure::encryption)?;
        Ok(Arc::new(config.with_root_certificates(roots).with_no_client_auth()).into())
    }
}

fn body(format: WebhookFormat, message: &AlarmMessage) -> Value {
    let lines = [&message.title].into_iter().chain(&message.lines).map(String::as_str);
    match format {
        WebhookFormat::Text => {
            // Escape the text, because chat services treat `<...>` as a link or as a mention of the
            // whole channel.
            let text = lines.collect::<Vec<_>>().join("\n").replace('&', "&amp;");
            let mut body = json!(message);
            body["text"] = text.replace('<', "&lt;").replace('>', "&gt;").into();
            body
        }
        WebhookFormat::Card => {
            // Unlike a TextBlock, a TextRun is not interpreted as Markdown.
            let run = |line| json!({ "type": "TextRun", "text": line });
            let block = |line| json!({ "type": "RichTextBlock", "inlines": [run(line)] });
            let blocks: Vec<Value> = lines.map(block).collect();
            json!({ "type": "message", "attachments": [{
                "contentType": "application/vnd.microsoft.card.adaptive",
                "content": { "type": "AdaptiveCard", "version": "1.2", "body": blocks },
            }] })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_output_is_not_interpreted_by_a_chat_service() {
        let lines = vec!["<!channel> &".to_owned()];
        let message = AlarmMessage { title: "db".to_owned(), lines, ..AlarmMessage::default() };
        assert_eq!(body(WebhookFormat::Text, &message)["text"], "db\n&lt;!channel&gt; &amp;");
        let card = &body(WebhookFormat::Card, &message)["attachments"][0]["content"];
        assert_eq!(card["body"][1]["inlines"][0]["text"], "<!channel> &");
    }
}
