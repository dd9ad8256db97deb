//! The form that configures and tests company accounts (LDAP).

use axum::{Form, routing::get};
use maud::{Html, html};
use serde::Deserialize;

use super::{DirectorySettings, DirectoryTrial, KEY, lookup, words};
use crate::{
    access::{self, changes::AccessChange, people},
    page::{
        self, Screen,
        answer::{FormAnswer, FormResult},
        parts::{Tone, command, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
};

pub(crate) const PATH: &str = "/people/directory";

#[derive(Deserialize)]
struct DirectoryForm {
    button: DirectoryButton,
    seen: u64,
    #[serde(flatten)]
    settings: DirectorySettings,
    #[serde(flatten)]
    trial: DirectoryTrial,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum DirectoryButton {
    Test,
    Save,
    Remove,
}

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Admin, PATH, get(show).post(take));
}

pub(in crate::access) fn field(label: String, name: &str, value: &str, help: &str) -> Html {
    html! {
        label {
            (label)
            input name=(name) value=(value) autocomplete="off" autocapitalize="none";
            @if !help.is_empty() { span.help { (help) } }
        }
    }
}

async fn show(visit: Visit) -> Html {
    let (l, shared) = (visit.language, &visit.console.shared);
    let set: DirectorySettings = shared.get(KEY).unwrap_or_default();
    let content = html! {
        form #directory .card.narrow method="post" action=(PATH) {
            h1 { (words::title(l)) }
            p { (words::introduction(l)) }
            input type="hidden" name="seen" value=(shared.version(KEY));
            (field(words::servers(l), "servers", &set.servers, &words::servers_help(l)))
            label {
                (words::authority(l))
                textarea.mono name="authority" rows="3" { (set.authority) }
                span.help { (words::authority_help(l)) }
            }
            (field(words::base(l), "base", &set.base, &words::example(l, "dc=example,dc=org")))
            (field(words::domain(l), "domain", &set.domain, &words::example(l, "example.org")))
            (field(words::reader(l), "reader", &set.reader, &words::reader_help(l)))
            label {
                (words::reader_password(l))
                input name="reader_password" type="password" autocomplete="new-password";
                @if !set.reader.is_empty() { span.help { (words::password_kept(l)) } }
            }
            @for (role, group) in set.groups().map(|(role, group)| (role.word(), group)) {
                @let example = words::example(l, format!("cn=havre-{role},dc=example,dc=org"));
                (field(words::group(l, role), &format!("{role}_group"), group, &example))
            }
            h2 { (words::try_with(l)) }
            (field(access::words::name(l), "name", "", ""))
            label {
                (access::words::password(l))
                input name="password" type="password" autocomplete="new-password";
            }
            div.acts {
                button name="button" value="test" { (words::test(l)) }
                button.main name="button" value="save" { (words::save(l)) }
            }
            div.answer {}
            @if !set.servers.is_empty() {
                details {
                    summary { (words::remove(l)) }
                    button.danger name="button" value="remove" { (words::remove(l)) }
                }
            }
            (command(l, "havre console directory set"))
        }
    };
    page::whole(&visit, Screen::People, &words::title(l), content)
}

async fn take(visit: Visit, Form(form): Form<DirectoryForm>) -> FormResult {
    let (l, DirectoryForm { button, seen, mut settings, trial }) = (visit.language, form);
    let old: DirectorySettings = visit.console.shared.get(KEY).unwrap_or_default();
    // The stored password is never displayed, so an empty field means "keep it". Keep the password
    // only if the servers, their CA and the account are unchanged, so that it is never sent to
    // another server.
    let is_same = (&old.servers, &old.reader) == (&settings.servers, &settings.reader)
        && old.authority.split_whitespace().eq(settings.authority.split_whitespace());
    if is_same && settings.reader_password.is_empty() {
        settings.reader_password = old.reader_password;
    }
    let settings = match button {
        DirectoryButton::Save => Some(Box::new(settings)),
        DirectoryButton::Remove => None,
        DirectoryButton::Test => {
            let found = lookup::person(&settings, trial.name.trim(), &trial.password).await;
            let role = found.map_err(|error| error.in_form(l))?.role;
            return Ok(FormAnswer::Show(note(Tone::Ok, words::works(l, trial.name, role.word()))));
        }
    };
    people::carry_out(&visit, AccessChange::Directory { settings, seen: Some(seen) }).await
}
