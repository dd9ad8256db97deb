//! Step 5 of the wizard: the data of the servers side by side, and the button that protects the
//! application.

use axum::{Form, extract::Query};
use havre_runtime::system::tasks;
use maud::{Html, html};
use tokio::sync::Mutex;

use super::{
    DraftQuery, SetupStep,
    disks::{self, FormFields},
};
use crate::{
    page::{
        answer::{FormAnswer, FormResult},
        parts::{Tone, command, moment, note},
    },
    setup::{
        SetupRefusal,
        protect::{CheckedPlan, KeptData},
        site::SetupSite,
        survey::ServerSurvey,
        words,
    },
    visit::Visit,
};

/// Lets only one user perform this step at a time. Otherwise two users could both take the same
/// module name, ID or address.
static PROTECTING: Mutex<()> = Mutex::const_new(());

pub(super) async fn show(visit: Visit, Query(draft): Query<DraftQuery>) -> Html {
    let site = SetupSite::of(&visit);
    SetupStep::Data.page(&visit, draft.checked(&site).await.map(|plan| form(&site, &plan, draft)))
}

fn form(site: &SetupSite, checked: &CheckedPlan, draft: DraftQuery) -> Html {
    let (l, module) = (site.language, &checked.module);
    let keep = if module.is_mirror() { " --keep SERVER" } else { "" };
    let concern = |node: &String| Some((words::if_kept(l, node), checked.concern(l, node)?.1));
    let concerns: Vec<_> = module.members.iter().filter_map(concern).collect();
    let sizing = checked.disks();
    let sizes: Vec<_> = sizing.folders.iter().map(|it| (it.clone(), sizing.usual(it))).collect();
    html! {
        form.card method="post" action=(draft.path("data")) autocomplete="off" {
            @if module.is_mirror() {
                h1 #which { (words::which_data(l)) }
                div.columns role="radiogroup" aria-labelledby="which" {
                    @for (node, survey) in &checked.surveys { (server(site, node, survey)) }
                }
                (note(Tone::Warn, checked.replacement(l)))
                @for (condition, text) in &concerns {
                    (note(Tone::Bad, html! { strong { (condition) } " " (text) }))
                }
                @if !concerns.is_empty() {
                    label.choice {
                        input type="checkbox" name="confirmed";
                        (words::confirm_replacement(l))
                    }
                }
                @if !sizes.is_empty() { (disks::size_fields(l, &sizes)) }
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

fn server(site: &SetupSite, node: &str, survey: &ServerSurvey) -> Html {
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
    Form(fields): Form<FormFields>,
) -> FormResult {
    let field = |name: &str| fields.iter().find(|(it, _)| it == name).map(|(_, text)| text.clone());
    let (keep, typed) = (field("keep").unwrap_or_default(), field("typed").unwrap_or_default());
    let (is_confirmed, sizes) = (field("confirmed").is_some(), disks::typed_sizes(&fields));
    let choice = KeptData { keep, is_confirmed, sizes };
    // Use a separate task, so that closing the browser cannot leave the work half done.
    let work = tasks::spawn(async move {
        let (_alone, site) = (PROTECTING.lock().await, SetupSite::of(&visit));
        let checked = draft.checked(&site).await?;
        let module = &checked.module;
        if !typed.trim().eq_ignore_ascii_case(&choice.keep) {
            return Err(words::choose_server(site.language, module.members.join(", ")).into());
        }
        let done = checked.protect(&site, &choice).await;
        let outcome = done.as_ref().err().map_or("accepted", |refusal| &refusal.0);
        visit.console.note(&visit.caller(), &format!("setup -m {}", module.name), outcome);
        if done.is_ok() {
            let name = module.name.clone();
            drop(tasks::spawn_blocking(move || crate::setup::drafts::discard(&site, &name)));
        }
        done.map(|()| match checked.disks().folders[..] {
            [] => format!("/setup/protected/{}", module.name),
            _ => disks::path(&choice.keep, &module.name),
        })
    });
    Ok(FormAnswer::GoTo(work.await.map_err(SetupRefusal::quoting)??))
}
