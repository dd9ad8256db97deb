//! The verification page, which compares the two copies of an application's data. It shows the
//! progress and the differences, and offers a repair.

mod words;

use axum::{
    Form,
    extract::Path,
    response::{IntoResponse, Response},
    routing::get,
};
use havre_core::{
    status::{Impediment, State},
    verdict::VerdictCause,
};
use havre_runtime::{
    api::client::AdminClient,
    volume::verification::{VerificationActivity, VerificationReport, VerifyCommand},
};
use maud::{Html, html};
use serde::Deserialize;

use crate::{
    cluster_status::{ClusterStatus, ModuleOverview},
    page::{
        self, Screen,
        answer::{FormAnswer, FormResult, not_found},
        parts::{Tone, command, fact, moment},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

pub(crate) fn routes(table: &mut RouteTable) {
    // The monitor role is not enough, because this page reveals the names of the application's
    // files.
    table.page(AccountRole::Control, "/modules/{name}/verification", get(show).post(submit));
}

fn path_of(module: &str) -> String {
    format!("/modules/{module}/verification")
}

/// Renders the link to this page, if the application replicates data.
pub(crate) fn link(visit: &Visit, cluster_status: &ClusterStatus, module: &ModuleOverview) -> Html {
    let mut statuses =
        module.members.iter().filter_map(|node| cluster_status.status(node, &module.name));
    let replicates = statuses.any(|it| it.safeguards.as_ref().is_some_and(|it| it.replicated));
    html! {
        @if replicates && visit.may(AccountRole::Control) {
            a href=(path_of(&module.name)) { (words::verify(visit.language)) }
        }
    }
}

/// Renders the button that leads to this page, if the copies differ.
pub(crate) fn review(visit: &Visit, module: &ModuleOverview) -> Html {
    let differs = matches!(
        module.verdict.cause,
        VerdictCause::Impeded { impediment: Impediment::CopiesDiffer { .. }, .. }
    );
    html! {
        @if differs && visit.may(AccountRole::Control) {
            a.btn.main href=(path_of(&module.name)) { (words::review(visit.language)) }
        }
    }
}

fn primary(visit: &Visit, name: &str) -> Option<AdminClient> {
    let cluster_status = visit.console.cluster_status();
    let serves = |node: &&String| {
        cluster_status
            .status(node, name)
            .is_some_and(|it| matches!(it.state, State::Prim | State::Alone))
    };
    let node = cluster_status.module(name).and_then(|module| module.members.iter().find(serves));
    Some(visit.console.client(node?))
}

async fn show(visit: Visit, Path(name): Path<String>) -> Response {
    let l = visit.language;
    if visit.console.cluster_status().module(&name).is_none() {
        return not_found(&visit, &name);
    }
    let report = match primary(&visit, &name) {
        Some(client) => client.verification(&name).await.map_err(|error| words::failed(l, error)),
        None => Err(words::no_primary(visit.language)),
    };
    let content = html! {
        div.head { h1 { (words::title(l, &name)) } a href={ "/modules/" (name) } { (name) } }
        p { (words::explanation(l)) }
        section #verification .card data-region data-refresh {
            @match report {
                Ok(report) => { (state(l, &report)) (commands(l, &name, &report)) },
                Err(sentence) => (fact(Tone::Off, sentence)),
            }
        }
    };
    page::whole(&visit, Screen::Application, &words::title(l, &name), content).into_response()
}

fn state(l: Language, report: &VerificationReport) -> Html {
    let activity = match report.activity {
        VerificationActivity::Idle => None,
        VerificationActivity::Running => Some(words::running(l)),
        VerificationActivity::RunningSlowly => Some(words::running_slowly(l)),
        VerificationActivity::Paused => Some(words::paused(l)),
        VerificationActivity::Repairing => Some(words::repairing(l)),
    };
    html! {
        @if let Some(activity) = activity {
            (fact(Tone::Off, html! {
                (activity)
                @if let Some(total) = report.bytes_total {
                    " " (l.bytes(report.bytes_done.min(total))) " / " (l.bytes(total))
                }
            }))
        }
        @match (report.differences.len(), report.completed_ms) {
            (0, None) => (fact(Tone::Off, words::never(l))),
            (0, Some(ended)) => (fact(Tone::Ok, html! { (words::equal(l)) " " (moment(ended)) })),
            (count, _) => {
                (fact(Tone::Warn, words::differences(l, count)))
                table.stack {
                    @for difference in &report.differences {
                        tr {
                            th scope="row" { code { (difference.path) } }
                            td { (words::kind(l, difference.kind)) }
                        }
                    }
                }
            },
        }
        @if report.is_cut_short { p.help { (words::cut_short(l)) } }
        @if report.unchecked_links > 0 { p.help { (words::links(l, report.unchecked_links)) } }
    }
}

fn commands(l: Language, module: &str, report: &VerificationReport) -> Html {
    use VerificationActivity::{Idle, Paused, Repairing, Running, RunningSlowly};
    let button = |verify_command: VerifyCommand, class: &str, label: String| {
        html! {
            form method="post" action=(path_of(module)) {
                input type="hidden" name="order" value=(verify_command.word());
                button class=(class) { (label) }
            }
        }
    };
    let may_repair = !report.differences.is_empty() && report.activity != Repairing;
    let option = if may_repair { " --repair" } else { "" };
    html! {
        @if may_repair { p { (words::what_repair_does(l)) } }
        div.acts {
            @if matches!(report.activity, Idle | RunningSlowly) {
                (button(VerifyCommand::Start, "main", words::start(l)))
            }
            @if matches!(report.activity, Running | RunningSlowly | Paused) {
                (button(VerifyCommand::Stop, "", words::stop(l)))
            }
            @if may_repair { (button(VerifyCommand::Repair, "danger", words::repair(l))) }
        }
        (command(l, &format!("havre verify -m {module}{option}")))
    }
}

#[derive(Deserialize)]
struct VerificationForm {
    #[serde(rename = "order")]
    command: VerifyCommand,
}

async fn submit(
    visit: Visit,
    Path(name): Path<String>,
    Form(form): Form<VerificationForm>,
) -> FormResult {
    let client = primary(&visit, &name)
        .ok_or_else(|| words::no_primary(visit.language))?
        .on_behalf(&visit.caller().0);
    let done = client.command_verification(&name, form.command).await;
    done.map_err(|error| words::failed(visit.language, error))?;
    Ok(FormAnswer::GoTo(path_of(&name)))
}
