//! Step 6 of the wizard: shows the verdict until the application is protected, and then the next
//! steps.

use axum::extract::Path;
use havre_core::{
    config::module::ServiceMode,
    verdict::{Protection, Responsible},
};
use maud::{Html, html};

use super::SetupStep;
use crate::{
    cluster_status::{ClusterStatus, ModuleOverview, sentences},
    page::{
        self,
        parts::{Tone, banner, command, fact},
    },
    setup::{plan::virtual_addresses, words},
    visit::Visit,
    words::Language,
};

pub(super) async fn show(visit: Visit, Path(name): Path<String>) -> Html {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let content = match cluster_status.module(&name) {
        Some(module) if module.verdict.protection == Protection::Protected => done(l, module),
        Some(module) => under_way(l, &cluster_status, module),
        // The cluster status may not show the new module yet.
        None => banner(Tone::Off, &words::not_yet(l, &name), ""),
    };
    let region = html! { div #progress .stacked data-region aria-live="polite" { (content) } };
    SetupStep::Protected.page(&visit, Ok(region))
}

fn under_way(l: Language, cluster_status: &ClusterStatus, module: &ModuleOverview) -> Html {
    let (name, texts) = (&module.name, sentences::of(l, cluster_status, module));
    let copy =
        module.members.iter().find_map(|node| cluster_status.status(node, name)?.resync.as_ref());
    html! {
        (banner(Tone::Warn, &words::not_yet(l, name), &texts.cause))
        section.card {
            h2 { (texts.headline) }
            @if module.verdict.responsible == Responsible::Havre {
                progress aria-label=(words::step_data(l)) value=[copy.map(|it| it.bytes_done)]
                    max=[copy.map(|it| it.bytes_total.max(1))] {}
                p { (words::goes_on_alone(l)) }
            }
            @if !texts.remedy.is_empty() { p { (texts.remedy) } }
            a href={ "/modules/" (name) } { (words::details(l)) }
            (command(l, &format!("havre state -m {name}")))
        }
    }
}

fn done(l: Language, module: &ModuleOverview) -> Html {
    let (name, config) = (&module.name, module.installed.as_ref().map(|it| &it.config));
    let can_move = config.is_some_and(|config| config.service.mode == ServiceMode::Mirror);
    html! {
        (banner(Tone::Ok, &words::is_protected(l, name), words::now_try(l)))
        section.card {
            h2 { (words::last_things(l)) }
            @for address in config.map(virtual_addresses).unwrap_or_default() {
                (fact(Tone::Warn, words::point_users(l, address)))
            }
            @for advice in &module.verdict.advice {
                (fact(Tone::Warn, sentences::advice(l, advice)))
            }
            @if module.quarantined_files() > 0 {
                a href={ "/modules/" (name) "/quarantine" } { (words::review_quarantine(l)) }
            }
            (fact(Tone::Off, html! { a href="/alarms" { (words::set_up_alarms(l)) } }))
            (fact(Tone::Off, html! { a href="/trust" { (words::trust_console(l)) } }))
            div.acts {
                @if can_move {
                    @let path = format!("/modules/{name}/actions/move");
                    a.btn.main href=(path) { (words::try_takeover(l)) }
                }
                a.btn href="/" { (page::words::overview(l)) }
            }
            @if can_move { (command(l, &format!("havre swap -m {name}"))) }
        }
    }
}
