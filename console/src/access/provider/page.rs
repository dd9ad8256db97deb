//! The form that configures single sign-on (OpenID Connect).

use axum::{
    Form,
    extract::Path,
    routing::{get, post},
};
use maud::{Html, html};

use super::{KEY, ProviderError, ProviderSettings, flow, words};
use crate::{
    access::{
        AccessError,
        changes::AccessChange,
        directory::{self, page::field},
        people,
    },
    page::{self, Screen, answer::FormResult, parts::command},
    routes::RouteTable,
    visit::{AccountRole, Visit},
};

pub(crate) const PATH: &str = "/people/oidc";

pub(in crate::access) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Admin, PATH, get(show));
    // The path contains the version of the settings that the form showed.
    table.page(AccountRole::Admin, "/people/oidc/{seen}", post(save));
    table.page(AccountRole::Admin, "/people/oidc/{seen}/remove", post(remove));
}

async fn show(visit: Visit) -> Html {
    let (l, console) = (visit.language, &visit.console);
    let action = format!("{PATH}/{}", console.shared.version(KEY));
    let set: ProviderSettings = console.shared.get(KEY).unwrap_or_default();
    let example = directory::words::example(l, "https://id.example.org/realms/office");
    let content = html! {
        form #oidc .card.narrow method="post" action=(action) {
            h1 { (words::title(l)) }
            p { (words::introduction(l)) }
            @for node in console.nodes() { p { code { (flow::redirect_uri(console, node)) } } }
            (field(words::issuer(l), "issuer", &set.issuer, &example))
            (field(words::client_id(l), "client_id", &set.client_id, ""))
            label {
                (words::client_secret(l))
                input name="client_secret" type="password" autocomplete="new-password";
                @if !set.client_secret.is_empty() { span.help { (words::secret_kept(l)) } }
            }
            @for (role, group) in set.groups().map(|(role, group)| (role.word(), group)) {
                (field(directory::words::group(l, role), &format!("{role}_group"), group, ""))
            }
            (field(words::groups_claim(l), "groups_claim", &set.groups_claim, ""))
            (field(words::scopes(l), "scopes", &set.scopes, ""))
            label {
                (words::authority(l))
                textarea.mono name="authority" rows="2" { (set.authority) }
            }
            label.choice {
                input type="checkbox" name="accept_old_sign_in" value="true"
                    checked[set.accept_old_sign_in];
                span { (words::accept_old(l)) br; span.help { (words::accept_old_help(l)) } }
            }
            div.acts { button.main { (directory::words::save(l)) } }
            div.answer {}
            (command(l, "havre console oidc set"))
        }
        @if !set.issuer.is_empty() {
            details.card.narrow {
                summary { (words::remove(l)) }
                form #remove .acts method="post" action={ (action) "/remove" } {
                    button.danger { (words::remove(l)) }
                }
            }
        }
    };
    page::whole(&visit, Screen::People, &words::title(l), content)
}

async fn save(
    visit: Visit,
    Path(seen): Path<u64>,
    Form(mut new): Form<ProviderSettings>,
) -> FormResult {
    let names = [&mut new.issuer, &mut new.client_id, &mut new.groups_claim];
    let groups = [&mut new.admin_group, &mut new.control_group, &mut new.monitor_group];
    for text in names.into_iter().chain(groups) {
        *text = text.trim().to_owned();
    }
    // The stored secret is never displayed, so an empty field means "keep it". The secret must not
    // be sent to another server.
    let old: ProviderSettings = visit.console.shared.get(KEY).unwrap_or_default();
    if new.client_secret.is_empty() && !old.client_secret.is_empty() {
        let is_same = (&old.issuer, &old.client_id) == (&new.issuer, &new.client_id)
            && old.authority.split_whitespace().eq(new.authority.split_whitespace());
        if !is_same {
            return Err(AccessError::from(ProviderError::SecretNeeded).in_form(visit.language));
        }
        new.client_secret = old.client_secret;
    }
    let settings = Some(Box::new(new));
    people::carry_out(&visit, AccessChange::Oidc { settings, seen: Some(seen) }).await
}

async fn remove(visit: Visit, Path(seen): Path<u64>) -> FormResult {
    people::carry_out(&visit, AccessChange::Oidc { settings: None, seen: Some(seen) }).await
}
