//! The receivers of alarms. They are stored in the settings that all nodes share. A receiver's
//! settings contain secrets, so the types do not implement `Debug`, and only
//! [`AlarmChannel::shown`] is displayed.

use std::{collections::BTreeMap, time::Duration};

use havre_runtime::api::routes::Caller;
use rustls::pki_types::CertificateDer;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    failure::AlarmFailure,
    heartbeat::HeartbeatTarget,
    mail::{MailTarget, RefusedRecipients},
    message::AlarmMessage,
    microsoft::MicrosoftTarget,
    trap::{SecureTrapTarget, TrapTarget},
    webhook::WebhookTarget,
};
use crate::{context::Console, outgoing_tls, words::Language};

pub(super) const CHANNELS_MAX: usize = 16;
pub(super) const NAME_CHARS_MAX: usize = 40;
const PREFIX: &str = "alarms/receiver/";

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct AlarmChannel {
    #[serde(default)]
    pub language: Language,
    #[serde(flatten)]
    pub target: AlarmTarget,
}

// A node ignores a receiver whose kind it does not know. SNMPv3 and OAuth are therefore kinds of
// their own, because a node of release 0.2.0 would otherwise send without that protection.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum AlarmTarget {
    Mail(MailTarget),
    Webhook(WebhookTarget),
    Trap(TrapTarget),
    Microsoft365(MicrosoftTarget),
    Trap3(SecureTrapTarget),
    Heartbeat(HeartbeatTarget),
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NewAlarmChannel {
    pub name: String,
    /// Whether to replace an existing receiver with this name.
    #[serde(default)]
    pub replace: bool,
    /// Whether an empty secret is taken from the receiver that is replaced. This is refused if the
    /// secret would go to another server.
    #[serde(default)]
    pub keep_secrets: bool,
    #[serde(flatten)]
    pub channel: AlarmChannel,
}

impl AlarmTarget {
    /// Returns the stored name of the kind.
    pub(super) const fn kind(&self) -> &'static str {
        match self {
            Self::Mail(_) => "mail",
            Self::Webhook(_) => "webhook",
            Self::Trap(_) => "trap",
            Self::Microsoft365(_) => "microsoft365",
            Self::Trap3(_) => "trap3",
            Self::Heartbeat(_) => "heartbeat",
        }
    }
}

impl AlarmChannel {
    pub(super) const fn gets_alarms(&self) -> bool {
        !matches!(self.target, AlarmTarget::Heartbeat(_))
    }

    /// Describes the destination of the messages, without secrets. Fails if a setting is invalid.
    pub(super) fn shown(&self, l: Language) -> Result<String, AlarmFailure> {
        match &self.target {
            AlarmTarget::Mail(mail) => mail.shown(l),
            AlarmTarget::Webhook(webhook) => webhook.shown(l),
            AlarmTarget::Trap(trap) => trap.shown(l),
            AlarmTarget::Microsoft365(mail) => mail.shown(l),
            AlarmTarget::Trap3(trap) => trap.shown(l),
            AlarmTarget::Heartbeat(heartbeat) => heartbeat.shown(l),
        }
    }

    /// Makes one attempt to send a message.
    pub(super) async fn send(
        &self,
        console: &Console,
        message: &AlarmMessage,
        limit: Duration,
    ) -> Result<Option<RefusedRecipients>, AlarmFailure> {
        let sent = async {
            match &self.target {
                AlarmTarget::Mail(mail) => mail.send(message).await,
                AlarmTarget::Webhook(webhook) => webhook.send(message).await.map(|()| None),
                AlarmTarget::Trap(trap) => trap.send(console, message).await.map(|()| None),
                AlarmTarget::Microsoft365(mail) => mail.send(message).await,
                AlarmTarget::Trap3(trap) => trap.send(console, message).await.map(|()| None),
                AlarmTarget::Heartbeat(heartbeat) => heartbeat.send().await.map(|()| None),
            }
        };
        tokio::time::timeout(limit, Box::pin(sent)).await.unwrap_or(Err(AlarmFailure::Late))
    }
}

/// Returns all receivers by name.
pub(crate) fn all(console: &Console) -> BTreeMap<String, AlarmChannel> {
    console.shared.under(PREFIX)
}

pub(super) fn named(console: &Console, name: &str) -> Result<AlarmChannel, AlarmFailure> {
    all(console).remove(name).ok_or_else(|| AlarmFailure::NoSuchName(name.to_owned()))
}

/// Returns a number that changes whenever the receiver is changed or removed.
pub(super) fn version(console: &Console, name: &str) -> u64 {
    console.shared.version(&format!("{PREFIX}{name}"))
}

pub(super) async fn add(
    console: &Console,
    caller: &Caller,
    NewAlarmChannel { name, replace, keep_secrets, mut channel }: NewAlarmChannel,
) -> Result<(), AlarmFailure> {
    let is_plain = name.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
    if !is_plain || name.starts_with('-') || !(1..=NAME_CHARS_MAX).contains(&name.chars().count()) {
        return Err(AlarmFailure::Name);
    }
    if keep_secrets {
        channel.target.keep_secrets_of(named(console, &name)?.target)?;
    }
    let (shown, mut others) = (channel.shown(Language::En)?, all(console));
    if others.remove(&name).is_some() && !replace {
        return Err(AlarmFailure::NameTaken(name));
    }
    if others.len() >= CHANNELS_MAX {
        return Err(AlarmFailure::TooMany);
    }
    let stored = console.shared.set(&format!("{PREFIX}{name}"), &channel).await;
    stored.map_err(|error| AlarmFailure::NotStored(error.to_string()))?;
    console.note(caller, &format!("alarm add {name} ({shown})"), "accepted");
    Ok(())
}

pub(super) async fn remove(
    console: &Console,
    caller: &Caller,
    name: &str,
) -> Result<(), AlarmFailure> {
    named(console, name)?;
    let stored = console.shared.remove(&format!("{PREFIX}{name}")).await;
    stored.map_err(|error| AlarmFailure::NotStored(error.to_string()))?;
    console.note(caller, &format!("alarm remove {name}"), "accepted");
    Ok(())
}

/// Parses `HOST`, `HOST:PORT` or `[IPv6]:PORT`.
pub(super) fn host_and_port(text: &str, default_port: u16) -> Result<(String, u16), AlarmFailure> {
    let parsed = outgoing_tls::http::host_and_port(text, default_port);
    parsed.ok_or_else(|| AlarmFailure::Host(text.to_owned()))
}

/// Parses the CA certificates in a PEM text, which may be empty.
pub(super) fn authorities(pem: &str) -> Result<Vec<CertificateDer<'static>>, AlarmFailure> {
    outgoing_tls::certificates(pem).ok_or(AlarmFailure::Authority)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::{Value, json};

    use super::*;

    fn shown(settings: Value) -> Result<String, AlarmFailure> {
        serde_json::from_value::<AlarmChannel>(settings).expect("settings").shown(Language::En)
    }

    #[test]
    fn hosts_are_read_with_and_without_a_port() {
        let good = [("a.example", "a.example", 25), ("::1", "::1", 25), ("[::1]:26", "::1", 26)];
        for (text, host, port) in good {
            assert_eq!(host_and_port(text, 25), Ok((host.to_owned(), port)));
        }
        for text in ["", "a:", "a:70000", "a b", "smtp://a", "a\r\nQUIT"] {
            assert_eq!(host_and_port(text, 25), Err(AlarmFailure::Host(text.to_owned())));
        }
    }

    #[test]
    fn wrong_settings_are_refused_and_secrets_are_not_shown() {
        let mail = |field: &str, value: Value| {
            let mut all = json!({
                "kind": "mail", "server": "m.example", "from": "h@a.example", "to": ["o@a.example"],
                "user": "u", "password": "SECRET",
            });
            all[field] = value;
            shown(all)
        };
        assert!(!mail("security", json!("tls")).expect("good").contains("SECRET"));
        assert_eq!(mail("security", json!("plain")), Err(AlarmFailure::PasswordInClear));
        assert_eq!(mail("user", json!("")), Err(AlarmFailure::HalfAccount));
        assert_eq!(mail("authority", json!("text")), Err(AlarmFailure::Authority));
        for to in [json!([]), json!(["o@a.example\r\nBcc: x@a.example"])] {
            assert_matches!(mail("to", to), Err(AlarmFailure::MailAddress(_)));
        }
        let webhook = |url| shown(json!({ "kind": "webhook", "url": url }));
        let description = webhook("https://u:SECRET@a.example/SECRET?SECRET");
        assert_eq!(description.as_deref(), Ok("Webhook to https://a.example/…"));
        for url in ["a.example", "ftp://a.example", "https://a.example:x/", "https://a/b c"] {
            assert_eq!(webhook(url), Err(AlarmFailure::Url));
        }
        let trap = json!({ "kind": "trap", "receiver": "a.example", "oid": "1.x" });
        assert_eq!(shown(trap), Err(AlarmFailure::Oid("1.x".to_owned())));
    }

    #[test]
    fn oauth_snmpv3_and_heartbeats_refuse_unsafe_or_incomplete_settings() {
        let with = |kind: &str, field: &str, value: Value| {
            let mut all = json!({
                "kind": kind, "server": "m.example", "from": "h@a.example", "to": ["o@a.example"],
                "tenant": "a.example", "client_id": "id", "client_secret": "SECRET",
                "receiver": "a.example", "user": "u", "auth_password": "SECRET-1",
                "privacy_password": "SECRET-2", "url": "https://a.example/SECRET",
            });
            all[field] = value;
            shown(all)
        };
        for (kind, field, value, failure) in [
            ("microsoft365", "security", json!("plain"), AlarmFailure::PasswordInClear),
            ("microsoft365", "login_url", json!("http://a.example"), AlarmFailure::Url),
            ("microsoft365", "tenant", json!("a/../b"), AlarmFailure::Application),
            ("microsoft365", "client_secret", json!(""), AlarmFailure::Application),
            ("trap3", "privacy_password", json!("7 bytes"), AlarmFailure::SnmpUser),
            ("trap3", "user", json!(""), AlarmFailure::SnmpUser),
            ("heartbeat", "seconds", json!(0), AlarmFailure::Interval),
        ] {
            assert!(!with(kind, "language", json!("fr")).expect("good").contains("SECRET"));
            assert_eq!(with(kind, field, value), Err(failure));
        }
    }
}
