//! The forms for creating an account, editing an account, and changing the user's own password.

use axum::{
    Extension, Form,
    extract::Path,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use clap::ValueEnum;
use maud::{Html, html};
use serde::Deserialize;

use super::{carry_out, rights, saved, words};
use crate::{
    access::{
        self, AccessError, accounts, changes::AccessChange, listener::places::ConnectionPlace,
        passwords, sessions,
    },
    page::{
        self, Screen,
        answer::{FormRefusal, FormResult, not_found},
        parts::command,
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

#[derive(Deserialize)]
struct NewPassword {
    password: String,
    again: String,
}

#[derive(Deserialize)]
struct NewAccount {
    name: String,
    role: AccountRole,
    #[serde(flatten)]
    new: NewPassword,
}

#[derive(Deserialize)]
struct NewRole {
    role: AccountRole,
}

#[derive(Deserialize)]
struct OwnPassword {
    present: String,
    #[serde(flatten)]
    new: NewPassword,
}

impl NewPassword {
    fn confirmed(self, l: Language) -> Result<String, FormRefusal> {
        if self.password == self.again { Ok(self.password) } else { Err(words::differ(l).into()) }
    }
}

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/people/password", get(show_own).post(set_own));
    table.page(AccountRole::Admin, "/people/accounts", get(show_new).post(add));
    table.page(AccountRole::Admin, "/people/accounts/{name}", get(show_account));
    table.page(AccountRole::Admin, "/people/accounts/{name}/role", post(set_role));
    table.page(AccountRole::Admin, "/people/accounts/{name}/password", post(set_password));
    table.page(AccountRole::Admin, "/people/accounts/{name}/remove", post(remove));
}

fn password_fields(l: Language) -> Html {
    let first = words::new_password(l, accounts::PASSWORD_CHARS_MIN);
    html! {
        @for (name, label) in [("password", first), ("again", words::again(l))] {
            label {
                (label)
                input name=(name) type="password" autocomplete="new-password" required;
            }
        }
    }
}

pub(in crate::access) fn role_fields(l: Language, chosen: AccountRole) -> Html {
    html! {
        fieldset {
            legend { (words::may(l)) }
            @for role in AccountRole::value_variants() {
                label.choice {
                    input type="radio" name="role" value=(role.word()) checked[*role == chosen];
                    (rights(l, *role))
                }
            }
        }
    }
}

async fn show_new(visit: Visit) -> Html {
    let l = visit.language;
    let content = html! {
        form #add .card.narrow method="post" action="/people/accounts" {
            h1 { (words::add(l)) }
            label { (access::words::name(l)) input name="name" autocomplete="off" required; }
            (role_fields(l, AccountRole::Monitor))
            (password_fields(l))
            div.acts { button.main { (words::add(l)) } }
            div.answer {}
            (command(l, "havre console add NAME --role ROLE"))
        }
    };
    page::whole(&visit, Screen::People, &words::add(l), content)
}

async fn show_account(visit: Visit, Path(name): Path<String>) -> Response {
    let (l, name) = (visit.language, accounts::normal(&name));
    let Ok(account) = accounts::named(&visit.console.shared, &name) else {
        return not_found(&visit, &name);
    };
    let (title, path) = (words::account_of(l, &name), format!("/people/accounts/{name}"));
    let content = html! {
        h1.narrow { (title) }
        form #role .card.narrow method="post" action={ (path) "/role" } {
            (role_fields(l, account.role))
            div.acts { button { (words::set_role(l)) } }
        }
        form #password .card.narrow method="post" action={ (path) "/password" } {
            (password_fields(l))
            p.help { (words::signs_out(l, &name)) }
            div.acts { button { (words::set_password(l)) } }
        }
        details.card.narrow {
            summary { (words::remove(l, &name)) }
            form #remove .stacked method="post" action={ (path) "/remove" } {
                p { (words::signs_out(l, &name)) }
                div.acts { button.danger { (words::remove(l, &name)) } }
            }
        }
    };
    page::whole(&visit, Screen::People, &title, content).into_response()
}

async fn show_own(visit: Visit) -> Html {
    let l = visit.language;
    let content = html! {
        form #password .card.narrow method="post" action="/people/password" {
            h1 { (words::own_password(l)) }
            label {
                (words::present_password(l))
                input name="present" type="password" autocomplete="current-password" required;
            }
            (password_fields(l))
            p.help { (words::signs_out_others(l)) }
            div.acts { button.main { (words::set_password(l)) } }
        }
    };
    page::whole(&visit, Screen::People, &words::own_password(l), content)
}

async fn add(visit: Visit, Form(NewAccount { name, role, new }): Form<NewAccount>) -> FormResult {
    let password = new.confirmed(visit.language)?;
    carry_out(&visit, AccessChange::Add { name, role, password }).await
}

async fn set_role(visit: Visit, Path(name): Path<String>, Form(new): Form<NewRole>) -> FormResult {
    carry_out(&visit, AccessChange::Role { name, role: new.role }).await
}

async fn set_password(
    visit: Visit,
    Path(name): Path<String>,
    Form(new): Form<NewPassword>,
) -> FormResult {
    let password = new.confirmed(visit.language)?;
    carry_out(&visit, AccessChange::Password { name, password }).await
}

async fn remove(visit: Visit, Path(name): Path<String>) -> FormResult {
    carry_out(&visit, AccessChange::Remove { name }).await
}

/// Changes the user's own password. The current session stays valid, and all other sessions of the
/// account end.
async fn set_own(
    visit: Visit,
    Extension(place): Extension<ConnectionPlace>,
    Form(OwnPassword { present, new }): Form<OwnPassword>,
) -> FormResult {
    let (Visit { console, name, .. }, password) = (&visit, new.confirmed(visit.language)?);
    let changed = async {
        passwords::check(console, &place, name, &present).await?;
        let session = sessions::of_visit(&visit).ok_or(AccessError::NoSession)?;
        let change = AccessChange::Password { name: name.clone(), password };
        change.make(console, visit.caller()).await?;
        session.renew(console, accounts::named(&console.shared, name)?.person(name)).await;
        Ok(saved(&visit).await)
    };
    changed.await.map_err(|error: AccessError| error.in_form(visit.language))
}
