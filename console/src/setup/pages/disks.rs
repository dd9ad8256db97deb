//! The end of step 5 on Windows: the progress of the move onto virtual disks, and the button that
//! repeats a move that has failed or was interrupted.

use axum::{
    Form,
    extract::Path,
    response::{IntoResponse, Redirect, Response},
};
use futures_util::future::join_all;
use havre_runtime::volume::block::size;
use maud::{Html, html};

use super::SetupStep;
use crate::{
    page::{
        answer::{self, FormAnswer, FormResult},
        parts::{Tone, banner, note},
    },
    setup::{
        disks::{
            self,
            job::{self, AdoptionStatus},
            words,
        },
        site::SetupSite,
        words::{goes_on_alone, step_data, try_again},
    },
    visit::Visit,
    words::Language,
};

/// The fields of a form, in their order.
pub(super) type FormFields = Vec<(String, String)>;

pub(super) fn path(node: &str, name: &str) -> String {
    format!("/setup/disks/{node}/{name}")
}

/// Renders a field for each folder, with its suggested size.
pub(super) fn size_fields(l: Language, disks: &[(String, String)]) -> Html {
    html! {
        @for (at, (folder, size)) in disks.iter().enumerate() {
            label {
                (words::size(l, folder))
                input name={ "size-" (at) } value=(size) required spellcheck="false";
            }
        }
        p.help { (words::size_form(l)) " " (words::size_help(l)) }
    }
}

/// Returns what the user has typed into the fields of [`size_fields`].
pub(super) fn typed_sizes(fields: &FormFields) -> Vec<String> {
    let sizes = fields.iter().filter(|(name, _)| name.starts_with("size-"));
    sizes.map(|(_, size)| size.clone()).collect()
}

/// Renders a link to each unfinished move, for a user who has closed its page.
pub(super) async fn reminders(site: &SetupSite) -> Html {
    let nodes = if cfg!(windows) { site.nodes() } else { &[] };
    let all = join_all(nodes.iter().map(|node| job::unfinished(site, node))).await;
    html! {
        @for (node, jobs) in nodes.iter().zip(all) {
            @for name in jobs.unwrap_or_default().keys() {
                @let text = words::unfinished(site.language, name, node);
                (note(Tone::Warn, html! { a href=(path(node, name)) { (text) } }))
            }
        }
    }
}

pub(super) async fn show(visit: Visit, Path((node, name)): Path<(String, String)>) -> Response {
    let (l, site) = (visit.language, SetupSite::of(&visit));
    if !site.nodes().contains(&node) || havre_runtime::packages::check_name(&name).is_err() {
        return answer::not_found(&visit, &name);
    }
    let content = match job::unfinished(&site, &node).await.map(|mut all| all.remove(&name)) {
        Ok(None) => return Redirect::to(&format!("/setup/protected/{name}")).into_response(),
        Ok(Some(status)) if status.is_running => under_way(l, &node, &name, &status),
        Ok(Some(status)) => stopped(l, &node, &name, &status),
        Err(refusal) => banner(Tone::Warn, &words::unfinished(l, &name, &node), refusal.0),
    };
    let region = html! { div #adoption .stacked data-region data-refresh { (content) } };
    SetupStep::Data.page(&visit, Ok(region)).into_response()
}

fn under_way(l: Language, node: &str, name: &str, status: &AdoptionStatus) -> Html {
    html! {
        (banner(Tone::Warn, &words::moving(l, name, node), words::starts_afterwards(l)))
        section.card {
            @for (folder, bytes) in &status.disks {
                p { (words::size(l, folder)) ": " (l.bytes(*bytes)) }
            }
            progress aria-label=(step_data(l)) {}
            p lang="en" { (status.progress) }
            p { (goes_on_alone(l)) }
        }
    }
}

fn stopped(l: Language, node: &str, name: &str, status: &AdoptionStatus) -> Html {
    let [cause, state] = status.outcome(l, node);
    let disks = status.disks.iter().map(|(folder, bytes)| (folder.clone(), size::text(*bytes)));
    html! {
        (banner(Tone::Bad, &words::unfinished(l, name, node), cause))
        form #again .card method="post" action=(path(node, name)) autocomplete="off" {
            p { (state) }
            (size_fields(l, &disks.collect::<Vec<_>>()))
            div.acts { button.main { (try_again(l)) } }
            div.answer {}
        }
    }
}

pub(super) async fn repeat(
    visit: Visit,
    Path((node, name)): Path<(String, String)>,
    Form(fields): Form<FormFields>,
) -> FormResult {
    let site = SetupSite::of(&visit);
    let status = job::unfinished(&site, &node).await?.remove(&name);
    let status = status.ok_or_else(|| crate::setup::words::changed_meanwhile(site.language))?;
    let typed = status.disks.iter().zip(typed_sizes(&fields));
    let sizes = typed.map(|((folder, _), typed)| disks::read_size(site.language, folder, &typed));
    job::begin(&site, &node, &name, sizes.collect::<Result<_, _>>()?).await?;
    Ok(FormAnswer::GoTo(path(&node, &name)))
}
