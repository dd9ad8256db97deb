//! Handles the forms that add or edit a receiver of alarms. The settings can be tested before they
//! are saved. [`fields`] renders the forms.

pub(super) mod fields;

use axum::{Form, extract::Path};
use serde::Deserialize;

use super::{
    channel::{self, AlarmChannel, AlarmTarget, NewAlarmChannel},
    failure::AlarmFailure,
    heartbeat::HeartbeatTarget,
    mail::{MailSecurity, MailTarget},
    microsoft::MicrosoftTarget,
    page::tested,
    trap::{SecureTrapTarget, TrapAuthentication, TrapPrivacy, TrapTarget},
    webhook::{WebhookFormat, WebhookTarget},
};
use crate::{
    page::answer::{FormAnswer, FormResult},
    visit::Visit,
    words::Language,
};

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ReceiverKind {
    Mail,
    Microsoft365,
    Webhook,
    Trap,
    Trap3,
    Heartbeat,
}

/// The fields of all forms.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ReceiverForm {
    test: bool,
    name: String,
    replace: bool,
    /// The version of the receiver that is being edited. Absent for a new receiver.
    seen: Option<u64>,
    language: Language,
    server: String,
    security: MailSecurity,
    from: String,
    to: String,
    user: String,
    /// The password, the client secret, the URL or the SNMP community.
    secret: String,
    format: WebhookFormat,
    authority: String,
    oid: String,
    tenant: String,
    client_id: String,
    login_url: String,
    scope: String,
    auth: TrapAuthentication,
    privacy: TrapPrivacy,
    privacy_password: String,
    seconds: String,
}

impl ReceiverForm {
    fn target(&self, kind: &ReceiverKind) -> AlarmTarget {
        let text = |text: &str| text.trim().to_owned();
        let (secret, authority) = (self.secret.clone(), self.authority.clone());
        let (receiver, oid) = (text(&self.server), text(&self.oid));
        let mail = |password| MailTarget {
            server: text(&self.server),
            security: self.security,
            from: text(&self.from),
            to: self.to.split([',', ';', ' ']).filter(|one| !one.is_empty()).map(text).collect(),
            user: text(&self.user),
            password,
            authority: self.authority.clone(),
        };
        match kind {
            ReceiverKind::Mail => AlarmTarget::Mail(mail(secret)),
            ReceiverKind::Microsoft365 => AlarmTarget::Microsoft365(MicrosoftTarget {
                mail: mail(String::new()),
                tenant: text(&self.tenant),
                client_id: text(&self.client_id),
                client_secret: text(&secret),
                login_url: text(&self.login_url),
                scope: text(&self.scope),
            }),
            ReceiverKind::Webhook => {
                let (url, format) = (text(&secret), self.format);
                AlarmTarget::Webhook(WebhookTarget { url, format, authority })
            }
            ReceiverKind::Trap => {
                AlarmTarget::Trap(TrapTarget { receiver, community: secret, oid })
            }
            ReceiverKind::Trap3 => AlarmTarget::Trap3(SecureTrapTarget {
                receiver,
                user: text(&self.user),
                auth: self.auth,
                auth_password: secret,
                privacy: self.privacy,
                privacy_password: self.privacy_password.clone(),
                oid,
            }),
            ReceiverKind::Heartbeat => {
                let (url, seconds) = (text(&secret), self.seconds.trim().parse().unwrap_or(0));
                AlarmTarget::Heartbeat(HeartbeatTarget { url, seconds, authority })
            }
        }
    }
}

pub(super) async fn sent(
    visit: Visit,
    Path(kind): Path<ReceiverKind>,
    Form(form): Form<ReceiverForm>,
) -> FormResult {
    let (console, name) = (&visit.console, form.name.trim().to_owned());
    let described = |why: AlarmFailure| why.describe(visit.language);
    let mut channel = AlarmChannel { language: form.language, target: form.target(&kind) };
    if let Some(seen) = form.seen {
        if seen != channel::version(console, &name) {
            return Err(described(AlarmFailure::ChangedMeanwhile).into());
        }
        let stored = channel::named(console, &name).map_err(described)?;
        channel.target.keep_secrets_of(stored.target).map_err(described)?;
    }
    if form.test {
        // Pass no name, so that this is not recorded as a test of a saved receiver.
        return tested(&visit, String::new(), channel).await;
    }
    let replace = form.replace || form.seen.is_some();
    let new = NewAlarmChannel { name, replace, keep_secrets: false, channel };
    channel::add(console, &visit.caller(), new).await.map_err(described)?;
    Ok(FormAnswer::GoTo("/alarms".to_owned()))
}
