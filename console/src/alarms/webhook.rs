//! Sends alarms in an HTTP POST.
//!
//! The URL is a secret, because chat services put their key into it. Redirects are not followed, so
//! that the URL and the alarm are never sent anywhere else.

use base64::{Engine, prelude::BASE64_STANDARD};
use havre_runtime::api::remote::exchange;
use http_body_util::Full;
use hyper::{
    Uri,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT},
};
use rustls::pki_types::ServerName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_rustls::TlsConnector;

use super::{
    channel::{authorities, host_and_port},
    failure::AlarmFailure,
    message::AlarmMessage,
    proxy::WebhookRoute,
    words,
};
use crate::{
    outgoing_tls::{self, SystemCas},
    words::Language,
};

/// Source: Discord's documentation of "Execute Webhook".
const DISCORD_CHARS_MAX: usize = 2_000;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum WebhookFormat {
    /// JSON with a `text` field for Slack and similar services. Further fields are meant for
    /// programs.
    #[default]
    Text,
    /// An Adaptive Card, for Microsoft Teams workflows.
    Card,
    /// A message for Discord.
    Discord,
    /// A message for Google Chat, which refuses any field that it does not know.
    Chat,
    /// Plain text, for ntfy and similar services.
    Plain,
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
        let route = WebhookRoute::to(url_parts.scheme, &url_parts.server, &url_parts.socket)?;
        let (kind, body) = match body(self.format, message) {
            Value::String(text) => ("text/plain; charset=utf-8", text),
            object => ("application/json", object.to_string()),
        };
        let mut request = route
            .request(&url_parts.path)
            .header(HOST, &url_parts.server)
            .header(USER_AGENT, "Havre")
            .header(CONTENT_TYPE, kind);
        if let Some(account) = url_parts.account.map(|account| BASE64_STANDARD.encode(account)) {
            request = request.header(AUTHORIZATION, format!("Basic {account}"));
        }
        let request = request.body(Full::from(body));
        let request = request.map_err(|_| AlarmFailure::Url)?;
        let stream = route.connect().await?;
        let answer = if url_parts.scheme == "https" {
            let tls = outgoing_tls::config(authorities(&self.authority)?, SystemCas::Trusted);
            let name = ServerName::try_from(url_parts.socket.0).map_err(|_| AlarmFailure::Url)?;
            let stream = TlsConnector::from(tls.await.map_err(AlarmFailure::encryption)?)
                .connect(name, stream)
                .await;
            exchange(stream.map_err(AlarmFailure::encryption)?, request).await
        } else {
            exchange(stream, request).await
        };
        // Do not report the body of an error response, because many services repeat the secret URL
        // in it.
        let status = answer.map_err(AlarmFailure::unreachable)?.status;
        if status.is_success() { Ok(()) } else { Err(AlarmFailure::refused(status)) }
    }
}

fn body(format: WebhookFormat, message: &AlarmMessage) -> Value {
    let lines = [&message.title].into_iter().chain(&message.lines).map(String::as_str);
    let text = lines.clone().collect::<Vec<_>>().join("\n");
    match format {
        WebhookFormat::Plain => text.into(),
        // Google Chat has no escapes, so the character that begins a link or mention is replaced.
        WebhookFormat::Chat => json!({ "text": text.replace('<', "‹") }),
        WebhookFormat::Discord => {
            let content: String = text.chars().take(DISCORD_CHARS_MAX).collect();
            json!({ "content": content, "allowed_mentions": { "parse": [] } })
        }
        WebhookFormat::Text => {
            // Escape the text, because chat services treat `<...>` as a link or as a mention of the
            // whole channel.
            let text = text.replace('&', "&amp;");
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
        assert_eq!(body(WebhookFormat::Chat, &message), json!({ "text": "db\n‹!channel> &" }));
        let discord = json!({ "content": "db\n<!channel> &", "allowed_mentions": { "parse": [] } });
        assert_eq!(body(WebhookFormat::Discord, &message), discord);
    }
}
