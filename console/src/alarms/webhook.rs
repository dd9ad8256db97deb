//! Sends alarms in an HTTP POST.
//!
//! The URL is a secret, because chat services put their key into it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{channel::authorities, failure::AlarmFailure, message::AlarmMessage, words};
use crate::{outgoing_tls::http::OutgoingRequest, words::Language};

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

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct WebhookTarget {
    /// The URL. If it contains `USER:PASSWORD@` before the host, these credentials are sent as HTTP
    /// Basic authentication.
    #[serde(default)]
    pub url: String,
    #[serde(default)]
    pub format: WebhookFormat,
    /// CA certificates in PEM format, which are trusted in addition to the system's CAs.
    #[serde(default)]
    pub authority: String,
}

impl WebhookTarget {
    pub(super) fn shown(&self, l: Language) -> Result<String, AlarmFailure> {
        let origin = OutgoingRequest::to(&self.url)?.origin();
        authorities(&self.authority)?;
        Ok(words::webhook_to(l, format!("{origin}/…")))
    }

    pub(super) async fn send(&self, message: &AlarmMessage) -> Result<(), AlarmFailure> {
        let (kind, body) = match body(self.format, message) {
            Value::String(text) => ("text/plain; charset=utf-8", text),
            object => ("application/json", object.to_string()),
        };
        deliver(OutgoingRequest::to(&self.url)?.post(kind, body), &self.authority).await
    }
}

/// Sends a request to a secret URL. `authority` holds further certificates to trust.
pub(super) async fn deliver(request: OutgoingRequest, authority: &str) -> Result<(), AlarmFailure> {
    // Do not report the body of an error response, because many services repeat the secret URL in
    // it.
    let status = request.send(authorities(authority)?).await?.status;
    if status.is_success() { Ok(()) } else { Err(AlarmFailure::refused(status)) }
}

fn body(format: WebhookFormat, message: &AlarmMessage) -> Value {
    let subject = message.subject();
    let lines = [&subject].into_iter().chain(&message.lines).map(String::as_str);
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
        let (cluster, title) = ("Lyon".to_owned(), "db".to_owned());
        let message = AlarmMessage { cluster, title, lines, ..AlarmMessage::default() };
        assert_eq!(
            body(WebhookFormat::Text, &message)["text"],
            "[Lyon] db\n&lt;!channel&gt; &amp;"
        );
        let card = &body(WebhookFormat::Card, &message)["attachments"][0]["content"];
        assert_eq!(card["body"][1]["inlines"][0]["text"], "<!channel> &");
        assert_eq!(
            body(WebhookFormat::Chat, &message),
            json!({ "text": "[Lyon] db\n‹!channel> &" })
        );
        let discord =
            json!({ "content": "[Lyon] db\n<!channel> &", "allowed_mentions": { "parse": [] } });
        assert_eq!(body(WebhookFormat::Discord, &message), discord);
    }
}
