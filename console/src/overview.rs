//! The overview page, which shows whether the applications are protected right now. It begins with
//! the worst verdict. Then comes a card for each application, worst first.

pub(crate) mod words;

use std::time::Duration;

use axum::routing::get;
use havre_core::verdict::{Protection, VerdictCause};
use maud::{Markup, html};

use crate::{
    application::{
        action::{ActionKind, ActionOffer},
        maintenance,
    },
    card,
    cluster_status::{ClusterStatus, ModuleOverview, sentences},
    history,
    page::{
        self, Screen,
        parts::{Tone, banner, fact, icon, moment},
    },
    quarantine,
    routes::RouteTable,
    verification,
    visit::{AccountRole, Visit},
    words::Language,
};

/// The maximum number of applications that get a card. Each further application gets one line.
const CARDS_MAX: usize = 6;
/// How long the page waits for the logs. The wait is short, so that slow logs cannot delay the
/// verdict.
const HISTORY_LIMIT: Duration = Duration::from_millis(200);

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/", get(overview));
}

async fn overview(visit: Visit) -> Markup {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let (cards, lines) =
        cluster_status.modules.split_at(CARDS_MAX.min(cluster_status.modules.len()));
    let incidents = cards.iter().map(|module| last_incident(&visit, module));
    let incidents = futures_util::future::join_all(incidents).await;
    let content = html! {
        div #summary .stacked data-region role="status" { (summary(&visit, &cluster_status)) }
        div #applications .stacked data-region data-refresh[incidents.iter().any(Option::is_none)] {
            @for (module, incident) in cards.iter().zip(incidents) {
                section.card aria-label=(module.name) {
                    div.head { h2 { (module.name) } (card::addresses(l, module)) }
                    @if cards.len() > 1 {
                        (crate::application::verdict(l, &cluster_status, module))
                    }
                    (card::servers(l, &cluster_status, module))
                    (maintenance::notice(&visit, &module.name))
                    (next_steps(&visit, &cluster_status, module))
                    (incident.unwrap_or_default())
                }
            }
            @if !lines.is_empty() {
                div.card.columns { @for module in lines { (line(l, module)) } }
            }
        }
    };
    let title = cluster_status.protection().map(|worst| sentences::protection(l, worst));
    let title = title.unwrap_or_else(|| page::words::overview(l));
    page::whole(&visit, Screen::Overview, &title, content)
}

/// Renders the module's last incident. Returns `None` while the logs are still being read.
async fn last_incident(visit: &Visit, module: &ModuleOverview) -> Option<Markup> {
    let (l, console, name) = (visit.language, visit.console.clone(), module.name.clone());
    let read = tokio::spawn(async move { history::last_incident(&console, l, &name).await });
    let last = tokio::time::timeout(HISTORY_LIMIT, read).await.ok()?.ok().flatten();
    Some(html! { @if let Some((ms, what)) = last { p.help { (moment(ms)) " · " (what) } } })
}

fn summary(visit: &Visit, cluster_status: &ClusterStatus) -> Markup {
    let l = visit.language;
    let Some(worst) = cluster_status.modules.first() else {
        let own = cluster_status.node(visit.console.own_name());
        if own.is_none_or(|own| own.current().is_none()) {
            return banner(Tone::Off, &sentences::protection(l, Protection::Unknown), "");
        }
        return html! {
            (banner(Tone::Off, &words::nothing_yet(l), words::admin_sets_up(l)))
            @if visit.may(AccountRole::Admin) {
                div.acts { a.btn.main href="/setup" { (words::protect_one(l)) } }
            }
        };
    };
    let (texts, protection) = (sentences::of(l, cluster_status, worst), worst.verdict.protection);
    let tone = Tone::of_module(worst);
    let (headline, cause) = match (cluster_status.modules.len(), tone) {
        (1, _) => (texts.headline, texts.cause),
        (count, Tone::Ok) => (words::all_protected(l, count), words::all_go_on(l)),
        _ => (format!("{}: {}", worst.name, texts.headline), texts.cause),
    };
    html! {
        section #verdict .verdict.(tone.class()) data-protection=(protection.word()) {
            (icon(tone))
            div {
                h1 { (headline) }
                p { (cause) }
                @if !texts.remedy.is_empty() { p { strong { (texts.remedy) } } }
            }
        }
    }
}

fn line(l: Language, module: &ModuleOverview) -> Markup {
    let (name, protection) = (&module.name, module.verdict.protection);
    let word = sentences::protection(l, protection);
    fact(Tone::of_module(module), html! { a href={ "/modules/" (name) } { (name) } ": " (word) })
}

/// Renders the buttons of a card. The safe remedy comes before any option that may lose data.
fn next_steps(visit: &Visit, cluster_status: &ClusterStatus, module: &ModuleOverview) -> Markup {
    let (l, name) = (visit.language, &module.name);
    let offer = |kind, node| ActionOffer::new(visit, cluster_status, module, kind, node);
    let link = |path: &str, label: String| html! { a.btn.main href=(path) { (label) } };
    let mut unresponsive =
        module.members.iter().filter(|node| card::seen(cluster_status, module, node).is_none());
    let stopped =
        module.members.iter().filter(|node| card::is_stopped(cluster_status, module, node));
    let must_choose = ActionOffer::waits_for_choice(module);
    html! {
        div.acts {
            @match &module.verdict.cause {
                _ if must_choose => {}
                VerdictCause::AllStopped => (offer(ActionKind::StartAll, "").explained()),
                VerdictCause::WitnessSilent { .. } => {
                    (link("/servers#back", words::get_witness(l)))
                }
                VerdictCause::Contradiction { .. }
                | VerdictCause::NotHeard { .. }
                | VerdictCause::TwoPrimaries => (link("/servers", words::check_connections(l))),
                VerdictCause::PairReady { secondary: node, .. }
                | VerdictCause::Resynchronising { node, .. } => {
                    (offer(ActionKind::Move, node).explained())
                }
                _ => @for node in stopped { (offer(ActionKind::Start, node).explained()) },
            }
            @if let Some(node) = unresponsive.next() {
                (link("/servers#back", words::get_back(l, node)))
            }
            (quarantine::link(visit, cluster_status, module))
            (verification::review(visit, module))
            (crate::application::choice(visit, module))
            a.btn href={ "/modules/" (name) } { (words::details(l)) }
            a href={ "/history?module=" (name) } { (words::what_happened(l)) }
        }
    }
}
