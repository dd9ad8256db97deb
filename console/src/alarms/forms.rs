//! The forms that add a receiver of alarms. The settings can be tested before they are saved.

use axum::{Form, extract::Path};
use maud::{Markup, html};
use serde::Deserialize;

use super::{
    channel::{self, AlarmChannel, AlarmTarget, NAME_CHARS_MAX, NewAlarmChannel},
    mail::{MailSecurity, MailTarget},
    page::tested,
    trap::{OID_DEFAULT, TrapTarget},
    webhook::{WebhookFormat, WebhookTarget},
    words,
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
    Webhook,
    Trap,
}

/// The fields of all three forms.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ReceiverForm {
    test: bool,
    name: String,
    replace: bool,
    language: Language,
    server: String,
    security: MailSecurity,
    from: String,
    to: String,
    user: String,
    /// The mail password, the URL of a webhook, or the SNMP community.
    secret: String,
    format: WebhookFormat,
    authority: String,
    oid: String,
}

pub(super) async fn sent(
    visit: Visit,
    Path(kind): Path<ReceiverKind>,
    Form(form): Form<ReceiverForm>,
) -> FormResult {
    let ReceiverForm { replace, language, security, secret, format, authority, .. } = form;
    let [name, server, from, user, oid] =
        [form.name, form.server, form.from, form.user, form.oid].map(|text| text.trim().to_owned());
    let target = match kind {
        ReceiverKind::Mail => {
            let to = form.to.split([',', ';', ' ']).filter(|one| !one.is_empty());
            let (to, password) = (to.map(str::to_owned).collect(), secret);
            AlarmTarget::Mail(MailTarget { server, security, from, to, user, password, authority })
        }
        ReceiverKind::Webhook => {
            AlarmTarget::Webhook(WebhookTarget { url: secret.trim().to_owned(), format, authority })
        }
        ReceiverKind::Trap => {
            AlarmTarget::Trap(TrapTarget { receiver: server, community: secret, oid })
        }
    };
    let channel = AlarmChannel { language, target };
    if form.test {
        // Pass no name, so that this is not recorded as a test of a saved receiver.
        return tested(&visit, String::new(), channel).await;
    }
    let new = NewAlarmChannel { name, replace, channel };
    let added = channel::add(&visit.console, &visit.caller(), new).await;
    added.map_err(|why| why.describe(visit.language))?;
    Ok(FormAnswer::GoTo("/alarms".to_owned()))
}

pub(super) fn all(l: Language) -> Markup {
    let secret = html! { input type="password" name="secret" autocomplete="new-password"; };
    let authority = html! {
        label { (words::authority(l)) textarea.mono name="authority" rows="2" {} }
    };
    let mail = html! {
        div.columns {
            label { (words::to(l)) input name="to" required placeholder="anna@example.org"; }
            label { (words::from(l)) input name="from" required placeholder="havre@example.org"; }
        }
        div.columns {
            label { (words::mail_server(l)) input name="server" required; }
            label {
                (words::encryption(l))
                select name="security" {
                    option value="starttls" { "STARTTLS (587)" }
                    option value="tls" { "TLS (465)" }
                    option value="plain" { (words::unencrypted(l)) " (25)" }
                }
            }
        }
        div.columns {
            label { (words::user(l)) input name="user" autocomplete="off"; }
            label { (words::password(l)) (secret) }
        }
        (authority)
    };
    let webhook = html! {
        label { (words::url(l)) (secret) }
        label {
            (words::format(l))
            select name="format" {
                option value="text" { "JSON, Slack, Mattermost" }
                option value="card" { "Microsoft Teams" }
                option value="discord" { "Discord" }
                option value="chat" { "Google Chat" }
                option value="plain" { "ntfy" }
            }
        }
        (authority)
    };
    let trap = html! {
        label { (words::trap_server(l)) input name="server" required; }
        div.columns {
            label { (words::community(l)) (secret) }
            label { "OID" input name="oid" value=(OID_DEFAULT); }
        }
    };
    html! {
        (form(l, "mail", &words::mail(l), mail))
        (form(l, "webhook", "Webhook", webhook))
        (form(l, "trap", &words::trap(l), trap))
    }
}

fn form(l: Language, kind: &str, title: &str, fields: Markup) -> Markup {
    html! {
        details id=(kind) {
            summary { (title) }
            form.stacked method="post" action={ "/alarms/add/" (kind) } {
                (fields)
                div.columns {
                    label {
                        (words::name(l))
                        input name="name" value=(kind) required maxlength=(NAME_CHARS_MAX);
                    }
                    label {
                        (words::language(l))
                        select name="language" {
                            @for one in Language::ALL {
                                option value=(one.code()) selected[one == l] { (one.own_name()) }
                            }
                        }
                    }
                }
                label.choice {
                    input type="checkbox" name="replace" value="true";
                    (words::replace(l))
                }
                div.acts {
                    button.main { (words::save(l)) }
                    button name="test" value="true" { (words::test_unsaved(l)) }
                }
            }
        }
    }
}
