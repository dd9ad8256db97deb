//! Renders the forms that add or edit a receiver of alarms. A form never contains a stored secret.

use maud::{Html, html};

use crate::{
    alarms::{
        channel::{AlarmChannel, AlarmTarget, NAME_CHARS_MAX},
        heartbeat::{self, HeartbeatTarget},
        mail::MailTarget,
        microsoft::{self, MicrosoftTarget},
        trap::{OID_DEFAULT, SecureTrapTarget, TrapTarget},
        webhook::WebhookTarget,
        words,
    },
    words::Language,
};

/// Renders an empty form for each kind of receiver.
pub(in crate::alarms) fn to_add(l: Language) -> Html {
    let oid = || OID_DEFAULT.to_owned();
    let office = MicrosoftTarget {
        mail: MailTarget { server: microsoft::SERVER_DEFAULT.to_owned(), ..Default::default() },
        login_url: microsoft::LOGIN_URL_DEFAULT.to_owned(),
        scope: microsoft::SCOPE_DEFAULT.to_owned(),
        ..Default::default()
    };
    let heartbeat = HeartbeatTarget { seconds: heartbeat::SECONDS_DEFAULT, ..Default::default() };
    let v2 = TrapTarget { oid: oid(), ..Default::default() };
    let v3 = SecureTrapTarget { oid: oid(), ..Default::default() };
    let kinds = [
        (words::mail(l), AlarmTarget::Mail(MailTarget::default())),
        (words::mail(l) + " (Microsoft 365)", AlarmTarget::Microsoft365(office)),
        ("Webhook".to_owned(), AlarmTarget::Webhook(WebhookTarget::default())),
        (words::trap(l) + " (v2c)", AlarmTarget::Trap(v2)),
        (words::trap(l) + " (v3)", AlarmTarget::Trap3(v3)),
        (words::heartbeat(l), AlarmTarget::Heartbeat(heartbeat)),
    ];
    html! {
        @for (title, target) in kinds {
            @let kind = target.kind();
            details id=(kind) {
                summary { (title) }
                (form(l, &AlarmChannel { language: l, target }, html! {
                    label {
                        (words::name(l))
                        input name="name" value=(kind) required maxlength=(NAME_CHARS_MAX);
                    }
                    label.choice {
                        input type="checkbox" name="replace" value="true";
                        (words::replace(l))
                    }
                }))
            }
        }
    }
}

/// Renders the form for a stored receiver, whose settings have the version `seen`.
pub(in crate::alarms) fn to_edit(
    l: Language,
    name: &str,
    seen: u64,
    channel: &AlarmChannel,
) -> Html {
    let identity = html! {
        input type="hidden" name="name" value=(name);
        input type="hidden" name="seen" value=(seen);
    };
    form(l, channel, identity)
}

fn form(l: Language, channel: &AlarmChannel, identity: Html) -> Html {
    let languages = Language::ALL.map(|one| (one.code(), one.own_name()));
    html! {
        form.stacked method="post" action={ "/alarms/add/" (channel.target.kind()) } {
            @match &channel.target {
                AlarmTarget::Mail(target) => (mail(l, target)),
                AlarmTarget::Microsoft365(target) => (microsoft365(l, target)),
                AlarmTarget::Webhook(target) => (webhook(l, target)),
                AlarmTarget::Trap(target) => (trap(l, target)),
                AlarmTarget::Trap3(target) => (trap3(l, target)),
                AlarmTarget::Heartbeat(target) => (outside_heartbeat(l, target)),
            }
            @if channel.gets_alarms() {
                (choice(&words::language(l), "language", &languages, channel.language as usize))
            }
            (identity)
            div.acts {
                button.main { (words::save(l)) }
                button name="test" value="true" { (words::test_unsaved(l)) }
            }
        }
    }
}

fn required(label: &str, name: &str, value: &str) -> Html {
    html! { label { (label) input name=(name) value=(value) autocomplete="off" required; } }
}

fn optional(label: &str, name: &str, value: &str) -> Html {
    html! { label { (label) input name=(name) value=(value) autocomplete="off"; } }
}

fn secret(label: &str, name: &str) -> Html {
    html! { label { (label) input type="password" name=(name) autocomplete="new-password"; } }
}

/// Renders a list of values with their labels. `chosen` is an index into that list.
fn choice(label: &str, name: &str, options: &[(&str, &str)], chosen: usize) -> Html {
    html! {
        label {
            (label)
            select name=(name) {
                @for (at, (value, text)) in options.iter().enumerate() {
                    option value=(value) selected[at == chosen] { (text) }
                }
            }
        }
    }
}

fn authority(l: Language, pem: &str) -> Html {
    html! { label { (words::authority(l)) textarea.mono name="authority" rows="2" { (pem) } } }
}

fn addresses(l: Language, mail: &MailTarget) -> Html {
    html! {
        div.columns {
            label {
                (words::to(l))
                input name="to" value=(mail.to.join(", ")) required placeholder="anna@example.org";
            }
            label {
                (words::from(l))
                input name="from" value=(mail.from) required placeholder="havre@example.org";
            }
        }
    }
}

fn mail_server(l: Language, mail: &MailTarget) -> Html {
    let plain = words::unencrypted(l) + " (25)";
    let kinds = [("starttls", "STARTTLS (587)"), ("tls", "TLS (465)"), ("plain", &plain)];
    html! {
        div.columns {
            (required(&words::mail_server(l), "server", &mail.server))
            (choice(&words::encryption(l), "security", &kinds, mail.security as usize))
        }
    }
}

fn mail(l: Language, mail: &MailTarget) -> Html {
    html! {
        (addresses(l, mail))
        (mail_server(l, mail))
        div.columns {
            (optional(&words::user(l), "user", &mail.user))
            (secret(&words::password(l), "secret"))
        }
        (authority(l, &mail.authority))
    }
}

fn microsoft365(l: Language, target: &MicrosoftTarget) -> Html {
    html! {
        p.help { (words::microsoft_help(l)) }
        (addresses(l, &target.mail))
        div.columns {
            (required(&words::tenant(l), "tenant", &target.tenant))
            (required(&words::client_id(l), "client_id", &target.client_id))
        }
        (secret(&words::client_secret(l), "secret"))
        details {
            summary { (words::advanced(l)) }
            div.stacked {
                (mail_server(l, &target.mail))
                (optional(&words::mailbox(l), "user", &target.mail.user))
                div.columns {
                    (optional(&words::login_url(l), "login_url", &target.login_url))
                    (optional("Scope", "scope", &target.scope))
                }
                (authority(l, &target.mail.authority))
            }
        }
    }
}

fn webhook(l: Language, target: &WebhookTarget) -> Html {
    let formats = [
        ("text", "JSON, Slack, Mattermost"),
        ("card", "Microsoft Teams"),
        ("discord", "Discord"),
        ("chat", "Google Chat"),
        ("plain", "ntfy"),
    ];
    html! {
        (secret(&words::url(l), "secret"))
        (choice(&words::format(l), "format", &formats, target.format as usize))
        (authority(l, &target.authority))
    }
}

fn trap(l: Language, target: &TrapTarget) -> Html {
    html! {
        (required(&words::trap_server(l), "server", &target.receiver))
        div.columns {
            (secret(&words::community(l), "secret")) (optional("OID", "oid", &target.oid))
        }
    }
}

fn trap3(l: Language, target: &SecureTrapTarget) -> Html {
    let hashes = [
        ("sha224", "SHA-224"),
        ("sha256", "SHA-256"),
        ("sha384", "SHA-384"),
        ("sha512", "SHA-512"),
    ];
    let ciphers = [("aes128", "AES-128"), ("aes256", "AES-256")];
    html! {
        div.columns {
            (required(&words::trap_server(l), "server", &target.receiver))
            (required(&words::snmp_user(l), "user", &target.user))
        }
        div.columns {
            (choice(&words::authentication(l), "auth", &hashes, target.auth as usize))
            (secret(&words::auth_password(l), "secret"))
        }
        div.columns {
            (choice(&words::encryption(l), "privacy", &ciphers, target.privacy as usize))
            (secret(&words::privacy_password(l), "privacy_password"))
        }
        (optional("OID", "oid", &target.oid))
    }
}

fn outside_heartbeat(l: Language, target: &HeartbeatTarget) -> Html {
    let (least, most) = heartbeat::SECONDS.into_inner();
    html! {
        p.help { (words::heartbeat_help(l)) }
        div.columns {
            (secret(&words::url(l), "secret"))
            label {
                (words::interval(l))
                input type="number" name="seconds" value=(target.seconds) min=(least) max=(most);
            }
        }
        (authority(l, &target.authority))
    }
}
