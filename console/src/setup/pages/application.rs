//! Steps 2 and 3 of the wizard: choosing the application, and answering its questions.

use std::collections::BTreeMap;

use axum::{
    Form,
    body::Bytes,
    extract::{DefaultBodyLimit, Query},
};
use maud::{Html, html};
use serde::Deserialize;

use super::{DraftQuery, SetupStep, disks};
use crate::{
    page::{
        self,
        answer::{FormAnswer, FormResult},
        parts::command,
    },
    setup::{
        applications::{APPLICATIONS, KnownApplication},
        blocking,
        plan::{SetupPlan, command_for},
        protect,
        question::{AnswerKind, SetupQuestion},
        site::SetupSite,
        survey::FoundApplications,
        words,
    },
    visit::Visit,
};

/// The size limit for an uploaded package. A limit is needed because each draft stores a copy of
/// the package. `havre setup --package` accepts larger packages.
pub(super) const UPLOAD_LIMIT: DefaultBodyLimit =
    DefaultBodyLimit::max(crate::access::UPLOAD_BYTES_MAX);
/// The form field of each question has this prefix. A package may give its macros any name, so
/// their fields could otherwise collide with the form's other fields.
const VALUE: &str = "value-";

#[derive(Deserialize)]
pub(super) struct ChosenApplication {
    application: String,
}

pub(super) async fn list(visit: Visit) -> Html {
    let (l, site) = (visit.language, SetupSite::of(&visit));
    let (found, reminders) = (FoundApplications::on(&site).await, disks::reminders(&site).await);
    let content = found.map(|found| {
        html! {
            (reminders)
            form.card method="post" action="/setup" {
                h1 { (words::what_to_protect(l)) }
                div.columns { @for known in APPLICATIONS { (tile(&site, known, &found)) } }
                (command(l, "havre setup"))
            }
            form.card method="post" action="/setup/package" data-upload {
                label {
                    (words::package(l))
                    span.help { (words::about_package(l)) }
                    input type="file" name="package" accept=".safe,.zip" required;
                }
                div.acts { button { (words::use_package(l)) } }
            }
        }
    });
    SetupStep::Application.page(&visit, content)
}

fn tile(site: &SetupSite, known: &KnownApplication, found: &FoundApplications) -> Html {
    let l = site.language;
    html! {
        button.tile name="application" value=(known.key) {
            strong.role { ((known.title)(l)) }
            span.help { ((known.about)(l)) }
            @if let Some(servers) = found.servers(known) {
                strong { (words::found_on(l, servers)) }
            }
        }
    }
}

pub(super) async fn choose(visit: Visit, Form(chosen): Form<ChosenApplication>) -> FormResult {
    let site = SetupSite::of(&visit);
    let known = KnownApplication::named(&chosen.application);
    let known = known.ok_or_else(|| page::words::not_found(site.language, chosen.application))?;
    let plan = SetupPlan::of(known, FoundApplications::on(&site).await?.values(known));
    Ok(FormAnswer::GoTo(DraftQuery::save(&site, plan).await?.path("settings")))
}

pub(super) async fn upload(visit: Visit, package: Bytes) -> FormResult {
    let plan = blocking(move || SetupPlan::of_package(&package, String::new())).await?;
    plan.check_system(visit.language)?;
    Ok(FormAnswer::GoTo(DraftQuery::save(&SetupSite::of(&visit), plan).await?.path("settings")))
}

pub(super) async fn questions(visit: Visit, Query(draft): Query<DraftQuery>) -> Html {
    let site = SetupSite::of(&visit);
    SetupStep::Settings.page(&visit, draft.plan(&site).await.map(|plan| form(&site, &plan, draft)))
}

fn form(site: &SetupSite, plan: &SetupPlan, draft: DraftQuery) -> Html {
    let l = site.language;
    let title = plan.application.map_or_else(|| words::package(l), |known| (known.title)(l));
    let servers: Vec<_> = site.nodes().iter().map(|node| site.address_of(node)).collect();
    let field = |question: &SetupQuestion| {
        html! {
            label {
                (question.label(l))
                input name={ (VALUE) (question.name) } value=(plan.answer(question))
                    required[question.kind != AnswerKind::Text] autocapitalize="none"
                    spellcheck="false";
                @if question.comment.is_none() || question.is_address() {
                    span.help {
                        (question.help(l))
                        @if question.is_address() {
                            " " (words::servers_have(l, servers.join(", ")))
                        }
                    }
                }
                @if let Some(comment) = &question.comment {
                    span.help { (words::author_says(l, comment)) }
                }
            }
        }
    };
    let (optional, needed): (Vec<_>, Vec<_>) =
        plan.questions(site).into_iter().partition(|question| question.is_optional);
    html! {
        @if site.nodes().len() > 2 { (placement(site, &plan.name)) }
        form #questions .card method="post" action=(draft.path("settings")) autocomplete="off" {
            h1 { (words::few_questions(l, title)) }
            @for question in &needed { (field(question)) }
            label {
                (words::name(l))
                input name="name" value=(plan.name) required autocapitalize="none";
                span.help { (words::name_help(l)) }
            }
            @if !optional.is_empty() {
                details {
                    summary { (words::more_settings(l)) }
                    div.stacked { @for question in &optional { (field(question)) } }
                }
            }
            div.acts { button.main { (words::check(l)) } a.btn href="/setup" { (words::back(l)) } }
            div.answer {}
            (command(l, &format!("{} --set NAME=VALUE", command_for(plan.application))))
        }
    }
}

/// Renders the choice of the module's nodes, which is a membership change.
fn placement(site: &SetupSite, module: &str) -> Html {
    let (l, seen) = (site.language, site.membership.config().seen_by(Some(module)));
    html! {
        form #placement .card method="post" action="/members" autocomplete="off" {
            input type="hidden" name="change" value="place";
            input type="hidden" name="stay" value="true";
            fieldset {
                legend { (page::words::servers(l)) }
                p.help { (words::about_servers(l, site.membership.name())) }
                @for node in site.nodes() {
                    label.choice {
                        input type="checkbox" name="nodes" value=(node)
                            checked[seen.node_named(node).is_some()];
                        " " (node)
                    }
                }
            }
            label { (words::name(l)) input name="module" value=(module) required; }
            div.acts { button { (words::choose_servers(l)) } }
            div.answer {}
        }
    }
}

pub(super) async fn answer(
    visit: Visit,
    Query(draft): Query<DraftQuery>,
    Form(mut fields): Form<BTreeMap<String, String>>,
) -> FormResult {
    let site = SetupSite::of(&visit);
    let name = fields.remove("name").unwrap_or_default().trim().to_owned();
    let value = |(key, value): (String, String)| Some((key.strip_prefix(VALUE)?.to_owned(), value));
    let values = fields.into_iter().filter_map(value).collect();
    let plan = SetupPlan { name, values, ..draft.plan(&site).await? };
    protect::admit(&site, plan.clone()).await?;
    Ok(FormAnswer::GoTo(DraftQuery::save(&site, plan).await?.path("check")))
}
