//! The quarantine page of one application. During a resync, a server may quarantine files, that is,
//! save them instead of overwriting them. This page lists those files, and lets an operator confirm
//! a paused resync.

mod words;

use axum::{
    Form,
    extract::Path,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use futures_util::future::join_all;
use havre_core::replication::quarantine::{CopyReplacement, CopySize, ReplacementConcern};
use havre_runtime::{
    api::client::AdminClient,
    volume::quarantine::{
        QuarantineConsent, QuarantineFolder, QuarantineQuestion, QuarantineReport,
    },
};
use maud::{Html, html};
use serde::Deserialize;

use crate::{
    cluster_status::{ClusterStatus, ModuleOverview},
    page::{
        self, Screen,
        answer::{FormAnswer, FormRefusal, FormResult, not_found},
        parts::{Tone, command, fact, moment, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

pub(crate) fn routes(table: &mut RouteTable) {
    // The monitor role is not enough, because these pages reveal the names of the application's
    // files.
    table.page(AccountRole::Control, "/modules/{name}/quarantine", get(show));
    table.page(AccountRole::Control, "/modules/{name}/quarantine/acknowledge", post(acknowledge));
    table.page(AccountRole::Control, "/modules/{name}/quarantine/confirm", post(confirm));
}

fn path_of(module: &str) -> String {
    format!("/modules/{module}/quarantine")
}

/// Renders the button that leads to this page, if there are files or a paused resync to review.
pub(crate) fn link(visit: &Visit, cluster_status: &ClusterStatus, module: &ModuleOverview) -> Html {
    let label = match cluster_status.is_resync_paused(module) {
        true => Some(words::review_resync(visit.language)),
        false => (module.quarantined_files() > 0).then(|| words::review_files(visit.language)),
    };
    html! {
        @if let Some(label) = label.filter(|_| visit.may(AccountRole::Control)) {
            a.btn.main href=(path_of(&module.name)) { (label) }
        }
    }
}

/// Describes both copies, for an operator who must confirm that one copy may replace the other. The
/// set-up wizard shows the same text.
pub(crate) fn concern_text(
    l: Language,
    place: &str,
    node: &str,
    concern: ReplacementConcern,
    sides: &CopyReplacement,
) -> String {
    let amount = |size: CopySize| match size.is_partial {
        true => words::amount_at_least(l, size.files, l.bytes(size.bytes)),
        false => words::amount(l, size.files, l.bytes(size.bytes)),
    };
    let incoming = sides.incoming.map_or_else(|| words::unknown_amount(l), amount);
    let reason = match concern {
        ReplacementConcern::MuchSmaller => words::much_smaller(l),
        ReplacementConcern::TooLittleRoom => {
            words::too_little_room(l, node, l.bytes(sides.free_bytes.unwrap_or(0)))
        }
    };
    format!("{} {reason}", words::both_sides(l, place, node, amount(sides.replaced), incoming))
}

async fn show(visit: Visit, Path(name): Path<String>) -> Response {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let Some(module) = cluster_status.module(&name) else { return not_found(&visit, &name) };
    let reports = module.members.iter().map(async |node| {
        // Skip a server that is not responding, because waiting for it would only delay the page.
        cluster_status.status(node, &name).ok_or_else(|| words::no_answer(l, node))?;
        let report = visit.console.client(node).quarantine(&name).await;
        report.map_err(|error| words::not_done(l, node, error))
    });
    let reports = join_all(reports).await;
    let content = html! {
        div.head { h1 { (words::title(l, &name)) } a href={ "/modules/" (name) } { (name) } }
        p { (words::explanation(l)) }
        @for (node, report) in module.members.iter().zip(reports) {
            section.card aria-label=(node) {
                h2 { (node) }
                @match report {
                    Ok(report) => (server(l, &name, node, &report)),
                    Err(sentence) => (fact(Tone::Off, sentence)),
                }
            }
        }
    };
    page::whole(&visit, Screen::Application, &words::title(l, &name), content).into_response()
}

fn server(l: Language, module: &str, node: &str, report: &QuarantineReport) -> Html {
    html! {
        @if let Some(asked) = &report.question { (question(l, module, node, asked)) }
        @else if report.folders.is_empty() { (fact(Tone::Ok, words::nothing(l))) }
        @if report.folders.iter().any(|folder| !folder.is_acknowledged) {
            form.stacked method="post" action={ (path_of(module)) "/acknowledge" } {
                input type="hidden" name="node" value=(node);
                div.acts { button.main { (words::acknowledge(l)) } (words::deletes_nothing(l)) }
                (command(l, &format!("havre -H {node} quarantine acknowledge -m {module}")))
            }
        }
        @for one in &report.folders { (folder(l, one)) }
    }
}

fn question(l: Language, module: &str, node: &str, asked: &QuarantineQuestion) -> Html {
    let text = concern_text(l, &asked.place, node, asked.concern, &asked.sides);
    html! {
        form.stacked method="post" action={ (path_of(module)) "/confirm" } {
            (note(Tone::Warn, html! { strong { (words::paused(l)) } " " (text) }))
            p { (words::to_keep_them(l, node)) }
            input type="hidden" name="node" value=(node);
            @if asked.concern == ReplacementConcern::TooLittleRoom {
                label.choice { input type="checkbox" name="discard"; (words::discard(l, node)) }
            }
            div.acts { button.danger { (words::replace(l, node)) } }
            (command(l, &format!("havre -H {node} quarantine confirm -m {module}")))
        }
    }
}

fn folder(l: Language, folder: &QuarantineFolder) -> Html {
    let heads = [words::file(l), words::size(l), words::modified(l)];
    let (tone, state) = match folder.is_acknowledged {
        true => (Tone::Off, words::acknowledged(l, folder.entries)),
        false => (Tone::Warn, words::unacknowledged(l, folder.entries)),
    };
    let rest = folder.entries.saturating_sub(folder.files.len() as u64);
    html! {
        (fact(tone, html! { (state) " " code { (folder.place) } }))
        details open[!folder.is_acknowledged] {
            summary { (words::files(l)) }
            table.stack {
                thead { tr { @for head in &heads { th scope="col" { (head) } } } }
                @for file in &folder.files {
                    tr {
                        th scope="row" { code { (file.path) } }
                        td data-l=(heads[1]) { (l.bytes(file.bytes)) }
                        td data-l=(heads[2]) { (moment(file.modified_ms)) }
                    }
                }
            }
            @if rest > 0 { p.help { (words::not_listed(l, rest)) } }
        }
    }
}

#[derive(Deserialize)]
struct QuarantineForm {
    node: String,
    /// Present if the files are to be erased instead of quarantined.
    discard: Option<String>,
}

fn client_of(visit: &Visit, module: &str, node: &String) -> Result<AdminClient, FormRefusal> {
    let cluster_status = visit.console.cluster_status();
    let found = cluster_status.module(module).filter(|module| module.members.contains(node));
    found.ok_or_else(|| page::words::not_found(visit.language, module))?;
    Ok(visit.console.client(node).on_behalf(&visit.caller().0))
}

async fn acknowledge(
    visit: Visit,
    Path(name): Path<String>,
    Form(form): Form<QuarantineForm>,
) -> FormResult {
    let done = client_of(&visit, &name, &form.node)?.acknowledge_quarantine(&name).await;
    done.map_err(|error| words::not_done(visit.language, &form.node, error))?;
    Ok(FormAnswer::GoTo(path_of(&name)))
}

async fn confirm(
    visit: Visit,
    Path(name): Path<String>,
    Form(form): Form<QuarantineForm>,
) -> FormResult {
    let consent = match form.discard {
        Some(_) => QuarantineConsent::Discard,
        None => QuarantineConsent::Quarantine,
    };
    let done = client_of(&visit, &name, &form.node)?.confirm_resync(&name, consent).await;
    done.map_err(|error| words::not_done(visit.language, &form.node, error))?;
    Ok(FormAnswer::GoTo(format!("/modules/{name}")))
}
