//! The receivers of alarms. They are stored in the settings that all nodes share. A receiver's
//! settings contain secrets, so the types do not implement `Debug`, and only
//! [`AlarmChannel::shown`] is displayed.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use havre_runtime::api::routes::Caller;
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    failure::AlarmFailure,
    mail::{MailTarget, RefusedRecipients},
    message::AlarmMessage,
    trap::TrapTarget,
    webhook::WebhookTarget,
};
use crate::{context::Console, words::Language};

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

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum AlarmTarget {
    Mail(MailTarget),
    Webhook(WebhookTarget),
    Trap(TrapTarget),
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NewAlarmChannel {
    pub name: String,
    /// Whether to replace an existing receiver with this name.
    #[serde(default)]
    pub replace: bool,
    #[serde(flatten)]
    pub channel: AlarmChannel,
}

impl AlarmChannel {
    /// Describes the destination of the messages, without secrets. Fails if a setting is invalid.
    pub(super) fn shown(&self, l: Language) -> Result<String, AlarmFailure> {
        match &self.target {
            AlarmTarget::Mail(mail) => mail.shown(l),
            AlarmTarget::Webhook(webhook) => webhook.shown(l),
            AlarmTarget::Trap(trap) => trap.shown(l),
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
                AlarmTarget::Trap(trap) => {
                    trap.send(message, (console.api.clock)()).await.map(|()| None)
                }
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

pub(super) async fn add(
    console: &Console,
    caller: &Caller,
    NewAlarmChannel { name, replace, channel }: NewAlarmChannel,
) -> Result<(), AlarmFailure> {
    let is_plain = name.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
    if !is_plain || name.starts_with('-') || !(1..=NAME_CHARS_MAX).contains(&name.chars().count()) {
        return Err(AlarmFailure::Name);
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
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if text.parse::<IpAddr>().is_err() && !text.ends_with(']') => {
            (host, port.parse().unwrap_or(0))
        }
        _ => (text, default_port),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if port == 0 || ServerName::try_from(host).is_err() {
        return Err(AlarmFailure::Host(text.to_owned()));
    }
    Ok((host.to_owned(), port))
}

/// Parses the CA certificates in a PEM text, which may be empty.
pub(super) fn authorities(pem: &str) -> Result<Vec<CertificateDer<'static>>, AlarmFailure> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let all = all.map_err(|_| AlarmFailure::Authority)?;
    let (good, bad) = RootCertStore::empty().add_parsable_certificates(all.clone());
    if bad > 0 || (good == 0 && !pem.trim().is_empty()) {
        return Err(AlarmFailure::Authority);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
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
            assert!(matches!(mail("to", to), Err(AlarmFailure::MailAddress(_))));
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
}
