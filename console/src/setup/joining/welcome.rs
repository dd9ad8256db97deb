//! The pages of a machine that is not in a cluster yet. They ask for the machine's setup code, and
//! then for the other servers and the first account.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Form, Router,
    extract::State,
    http::{HeaderMap, StatusCode, header::SET_COOKIE},
    response::{IntoResponse, Redirect},
    routing::{get, post},
};
use havre_runtime::{api::NodeDescription, system::host::either};
use maud::{Html, html};

use super::{
    UnjoinedMachine,
    code::{CodeProver, SetupCode},
    founding::{ClusterFounding, InvitedMachine},
    words,
};
use crate::{
    access::{accounts::PASSWORD_CHARS_MIN, is_own_origin},
    page::{
        self,
        answer::{FormAnswer, FormRefusal},
        parts::{Tone, command, note},
    },
    setup::{
        self,
        pages::{SERVERS, SetupStep},
    },
    words::{Language, cookie},
};

const COOKIE: &str = "__Host-havre-setup";
/// The number of servers that the form supports. `havre setup` accepts more.
const SERVERS_MAX: usize = 8;

type Machine = State<Arc<UnjoinedMachine>>;
type Fields = Form<BTreeMap<String, String>>;

pub(super) fn routes() -> Router<Arc<UnjoinedMachine>> {
    Router::new()
        .route(SERVERS, get(show).post(connect))
        .route("/setup/code", post(enter))
        .fallback(get(async || Redirect::to(SERVERS)))
}

fn knows_code(this: &UnjoinedMachine, headers: &HeaderMap) -> bool {
    cookie(headers, COOKIE).is_some_and(|proof| this.code.is_proved(CodeProver::Browser, proof))
}

async fn show(State(this): Machine, l: Language, headers: HeaderMap) -> Html {
    let form = if knows_code(&this, &headers) { servers_form(l) } else { code_form(l) };
    page::bare(l, &setup::words::title(l), html! { (SetupStep::Servers.among_all(l)) (form) })
}

fn code_field(label: &str, name: &str) -> Html {
    html! {
        label {
            (label)
            input.mono name=(name) autocomplete="off" autocapitalize="characters" spellcheck="false"
                placeholder="XXXX-XXXX-XXXX-XXXX";
        }
    }
}

fn code_form(l: Language) -> Html {
    html! {
        form.card method="post" action="/setup/code" {
            h1 { (words::welcome(l)) }
            p { (words::prove(l)) }
            p { code { (either("sudo havre setup", "havre setup")) } }
            (code_field(&words::own_code(l), "code"))
            div.acts { button.main { (setup::words::go_on(l)) } }
        }
    }
}

fn machine_fields(l: Language, legend: &str, key: &str) -> Html {
    html! {
        fieldset.columns {
            legend.role { (legend) }
            label { (words::its_address(l)) input name={ "address-" (key) } autocapitalize="none"; }
            (code_field(&words::its_code(l), &format!("code-{key}")))
        }
    }
}

fn servers_form(l: Language) -> Html {
    let server = |number: usize| machine_fields(l, &words::server(l, number), &number.to_string());
    let password = |label: String, name: &str| {
        html! {
            label {
                (label) input type="password" name=(name) autocomplete="new-password" required;
            }
        }
    };
    html! {
        form.card method="post" action=(SERVERS) {
            h1 { (words::connect_servers(l)) }
            p { (words::others(l, NodeDescription::own().host)) }
            p { code { (either("sudo havre setup", "havre setup")) } }
            (server(2))
            details {
                summary { (words::more_servers(l)) }
                div.stacked { @for number in 3..=SERVERS_MAX { (server(number)) } }
            }
            (machine_fields(l, &words::witness(l), "witness"))
            p.help { (words::why_witness(l)) }
            fieldset.columns {
                legend.role { (words::account(l)) }
                label { (words::your_name(l)) input name="name" autocomplete="username" required; }
                (password(words::password(l, PASSWORD_CHARS_MIN), "password"))
                (password(words::password_again(l), "again"))
            }
            div.acts { button.main { (words::connect(l)) } }
            div.answer {}
            (command(l, "havre setup --server ADDRESS=CODE --witness ADDRESS=CODE --admin NAME"))
            p.help { (words::by_files(l)) " " code { "havre cluster init --help" } }
        }
    }
}

async fn enter(
    State(this): Machine,
    l: Language,
    Form(fields): Fields,
) -> Result<impl IntoResponse, FormRefusal> {
    let typed = fields.get("code").and_then(|typed| SetupCode::typed(typed));
    let proof = typed.map(|code| code.proof(CodeProver::Browser)).unwrap_or_default();
    if !this.code.is_proved(CodeProver::Browser, &proof) {
        return Err(FormRefusal::new(StatusCode::FORBIDDEN, words::not_own_code(l)));
    }
    let cookie = format!("{COOKIE}={proof}; Path=/; Secure; HttpOnly; SameSite=Strict");
    Ok(([(SET_COOKIE, cookie)], FormAnswer::GoTo(SERVERS.to_owned())))
}

async fn connect(
    State(this): Machine,
    l: Language,
    headers: HeaderMap,
    Form(fields): Fields,
) -> Result<impl IntoResponse, FormRefusal> {
    if !knows_code(&this, &headers) || !is_own_origin(&headers) {
        return Err(FormRefusal::new(StatusCode::FORBIDDEN, words::code_again(l)));
    }
    let field = |name: &str| fields.get(name).map_or("", String::as_str);
    if field("password") != field("again") {
        return Err(words::passwords_differ(l).into());
    }
    let machine = |key: &str| {
        let [address, code] =
            ["address", "code"].map(|part| field(&format!("{part}-{key}")).trim());
        (!address.is_empty() || !code.is_empty()).then(|| InvitedMachine::typed(l, address, code))
    };
    let servers = (2..=SERVERS_MAX).filter_map(|number| machine(&number.to_string()));
    let founding = ClusterFounding {
        state_dir: &this.state_dir,
        port: this.port,
        language: l,
        servers: servers.collect::<Result<_, _>>()?,
        witness: machine("witness").transpose()?,
        admin: (field("name"), field("password")),
    };
    let _alone = this.joining.lock().await;
    let session = founding.run().await?;
    // The page now polls until the real console responds. The console then redirects the browser to
    // the next step.
    let waiting = html! { (words::connected(l)) " " a href="/setup" { (setup::words::go_on(l)) } };
    let waiting = html! { div data-refresh { (note(Tone::Ok, waiting)) } };
    Ok(([(SET_COOKIE, session)], FormAnswer::Show(waiting)))
}
