//! Step 5 of the wizard: the data of the servers side by side, and the button that protects the
//! application.

use axum::{Form, extract::Query};
use maud::{Markup, html};
use serde::Deserialize;
use tokio::sync::Mutex;

use super::{DraftQuery, SetupStep};
use crate::{
    page::{
        answer::{FormAnswer, FormResult},
        parts::{Tone, command, moment, note},
    },
    setup::{SetupRefusal, protect::CheckedPlan, site::SetupSite, survey::ServerSurvey, words},
    visit::Visit,
};

/// Lets only one user perform this step at a time. Otherwise two users could both take the same
/// module name, ID or address.
static PROTECTING: Mutex<()> = Mutex::const_new(());

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct KeptData {
    keep: String,
    typed: String,
    /// Present if the user has confirmed, despite a warning, that the other server's data may be
    /// replaced.
    confirmed: Option<String>,
}

pub(super) async fn show(visit: Visit, Query(draft): Query<DraftQuery>) -> Markup {
    let site = SetupSite::of(&visit);
    SetupStep::Data.page(&visit, draft.checked(&site).await.map(|plan| form(&site, &plan, draft)))
}

fn form(site: &SetupSite, checked: &CheckedPlan, draft: DraftQuery) -> Markup {
    let (l, module) = (site.language, &checked.module);
    let keep = if module.is_mirror() { " --keep SERVER" } else { "" };
    let concern = |node: &String| Some((words::if_kept(l, node), checked.concern(l, node)?.1));
    let concerns: Vec<_> = module.members.iter().filter_map(concern).collect();
    html! {
        form.card method="post" action=(draft.path("data")) autocomplete="off" {
            @if module.is_mirror() {
                h1 #which { (words::which_data(l)) }
                div.columns role="radiogroup" aria-labelledby="which" {
                    @for (node, survey) in &checked.surveys { (server(site, node, survey)) }
                }
                (note(Tone::Warn, words::other_is_replaced(l)))
                @for (condition, text) in &concerns {
                    (note(Tone::Bad, html! { strong { (condition) } " " (text) }))
                }
                @if !concerns.is_empty() {
                    label.choice {
                        input type="checkbox" name="confirmed";
                        (words::confirm_replacement(l))
                    }
                }
                label { (words::type_name(l)) input name="typed" required autocapitalize="none"; }
            } @else {
                h1 { (words::nothing_copied(l)) }
            }
            p { (words::is_restarted(l)) }
            div.acts {
                button.main { (words::protect(l, &module.name)) }
                a.btn href=(draft.path("check")) { (words::back(l)) }
            }
            div.answer {}
            (command(l, &(module.command() + keep)))
        }
    }
}

fn server(site: &SetupSite, node: &str, survey: &ServerSurvey) -> Markup {
    let l = site.language;
    html! {
        div.srv {
            label.choice.role {
                input type="radio" name="keep" value=(node) required;
                (words::keep_data_of(l, node))
            }
            p.soft { (site.address_of(node)) }
            @for (path, data) in &survey.folders {
                p { code { (path) } }
                @for line in data.summary(l) { p { (line) } }
                @if let Some((ms, file)) = &data.newest {
                    p.help { (words::last_change(l)) " " (moment(*ms)) ", " (file) }
                }
            }
        }
    }
}

pub(super) async fn protect(
    visit: Visit,
    Query(draft): Query<DraftQuery>,
    Form(KeptData { keep, typed, confirmed }): Form<KeptData>,
) -> FormResult {
    // Use a separate task, so that closing the browser cannot leave the work half done.
    let work = tokio::spawn(async move {
        let (_alone, site) = (PROTECTING.lock().await, SetupSite::of(&visit));
        let checked = draft.checked(&site).await?;
        let module = &checked.module;
        if !typed.trim().eq_ignore_ascii_case(&keep) {
            return Err(words::choose_server(site.language, module.members.join(", ")).into());
        }
        let done = checked.protect(&site, &keep, confirmed.is_some()).await;
        let outcome = done.as_ref().err().map_or("accepted", |refusal| &refusal.0);
        visit.console.note(&visit.caller(), &format!("setup -m {}", module.name), outcome);
        if done.is_ok() {
            let name = module.name.clone();
            tokio::task::spawn_blocking(move || crate::setup::drafts::discard(&site, &name));
        }
        done.map(|()| format!("/setup/protected/{}", module.name))
    });
    Ok(FormAnswer::GoTo(work.await.map_err(SetupRefusal::quoting)??))
}
