//! The page that explains how to make a browser trust the console's CA (certificate authority). The
//! browser then stops warning about the certificate. The page needs no sign-in, so that users can
//! verify the server before they type a password.

mod words;

use axum::{
    extract::State,
    http::{
        StatusCode,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    },
    response::IntoResponse,
    routing::get,
};
use havre_runtime::events::time::date_of;
use maud::{Html, html};

use super::{
    certificate::{self, authority::ConsoleCa},
    hosts,
};
use crate::{
    context::{Console, ConsoleState},
    page,
    page::parts::{Tone, note},
    routes::RouteTable,
    words::Language,
};

const PATH: &str = "/trust";
const FILE_PATH: &str = "/trust/havre-console.crt";

pub(super) fn routes(table: &mut RouteTable) {
    table.open(PATH, get(show));
    table.open(FILE_PATH, get(file));
}

pub(super) fn link(language: Language) -> Html {
    html! { a href=(PATH) { (words::title(language)) } }
}

async fn file(State(console): ConsoleState) -> Result<impl IntoResponse, StatusCode> {
    let authority = ConsoleCa::in_force(&console.membership, &console.shared);
    let headers = [
        (CONTENT_TYPE, "application/x-x509-ca-cert"),
        (CONTENT_DISPOSITION, "attachment; filename=havre-console.crt"),
    ];
    Ok((headers, authority.ok_or(StatusCode::SERVICE_UNAVAILABLE)?.files.chain))
}

async fn show(State(console): ConsoleState, l: Language) -> Html {
    let authority = ConsoleCa::in_force(&console.membership, &console.shared);
    let content = html! {
        section.card.narrow {
            h1 { (words::title(l)) }
            @if let Some(shown) = certificate::shown(&console) {
                @let end = date_of(shown.ends_ms / 1_000);
                @if let Some(authority) = authority.filter(|one| shown.is_from(one)) {
                    (steps(&console, l, &authority))
                    p { (words::renews_itself(l, console.own_name(), end)) }
                } @else {
                    p { (words::installed(l, console.own_name(), &shown.issuer, end)) }
                }
            }
            p.help { (words::own(l)) " " code { "havre console certificate CHAIN KEY" } }
            p { a href="/" { (words::back(l)) } }
        }
    };
    page::bare(l, &words::title(l), content)
}

fn steps(console: &Console, l: Language, authority: &ConsoleCa) -> Html {
    let systems = [
        ("Windows (Edge, Chrome)", words::windows(l)),
        ("macOS (Safari, Chrome)", words::macos(l)),
        ("Linux (Chrome)", words::linux(l)),
        ("Firefox", words::firefox(l)),
        ("iPhone, iPad", words::iphone(l)),
        ("Android", words::android(l)),
    ];
    let host = hosts::host_of(console, console.own_name());
    html! {
        p { (words::why(l)) }
        p { @for host in &authority.hosts { code { (host) } " " } }
        @if !authority.hosts.contains(&host) {
            (note(Tone::Warn, html! {
                (super::words::uncovered(l, host)) " " code { "havre console authority --renew" }
            }))
        }
        h2 { "1. " (words::download(l)) }
        div.acts { a.btn.main href=(FILE_PATH) { "havre-console.crt" } }
        h2 { "2. " (words::compare(l)) }
        p { (words::how_to_compare(l)) " " code { "havre console authority" } }
        pre #fingerprint { (certificate::fingerprints(&authority.files.chain)) }
        h2 { "3. " (words::add(l)) }
        div { @for (system, text) in systems { details { summary { (system) } p { (text) } } } }
    }
}
