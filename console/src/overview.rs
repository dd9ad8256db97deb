//! The overview page, which shows whether the applications are protected right now. It begins with
//! the worst verdict. Then come the applications, worst first, and the servers with the witness.

pub(crate) mod words;

use std::time::Duration;

use axum::routing::get;
use havre_core::{
    restoration::admission::RestoreState,
    verdict::{Protection, VerdictCause},
};
use havre_runtime::system::tasks;
use maud::{Html, html};

use crate::{
    application::{
        action::{ActionKind, ActionOffer},
        maintenance,
    },
    backup, card,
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

/// The maximum number of applications that get a card. If there are more applications, only those
/// that need attention get a card, and each other application gets one row of a table.
const CARDS_MAX: usize = 3;
/// How long the page waits for the logs. The wait is short, so that slow logs cannot delay the
/// verdict.
const HISTORY_LIMIT: Duration = Duration::from_millis(200);

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/", get(overview));
}

async fn overview(visit: Visit) -> Html {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let all = &cluster_status.modules;
    let has_card =
        |module: &&ModuleOverview| all.len() <= CARDS_MAX || Tone::of_module(module) != Tone::Ok;
    let backups = backup::summaries(&visit.console);
    let (cards, rows) = all.split_at(all.iter().take(CARDS_MAX).take_while(has_card).count());
    let incidents = cards.iter().map(|module| last_incident(&visit, module));
    let incidents = futures_util::future::join_all(incidents).await;
    let content = html! {
        div #summary .stacked data-region role="status" { (summary(&visit, &cluster_status)) }
        div #applications .stacked data-region data-refresh[incidents.iter().any(Option::is_none)] {
            @for (module, incident) in cards.iter().zip(incidents) {
                section.card aria-label=(module.name) {
                    div.head { h2 { (module.name) } (card::addresses(l, module)) }
                    @if all.len() > 1 {
                        (crate::application::verdict(l, &cluster_status, module))
                    }
                    (card::roles(l, &cluster_status, module))
                    (backup::notice(&visit, &module.name))
                    (maintenance::notice(&visit, &module.name))
                    (next_steps(&visit, &cluster_status, module))
                    (incident.unwrap_or_default())
                }
            }
            @if !rows.is_empty() { (table(l, rows)) }
            @for module in rows {
                @if let Some(it) = backups.get(&module.name).filter(|it| it.needs_attention()) {
                    (fact(Tone::Warn, page::words::named(l, &module.name, it.sentence(l))))
                }
            }
            @if !all.is_empty() && visit.may(AccountRole::Admin) {
                div.acts { a.btn href="/setup" { (words::protect_one(l)) } }
            }
        }
        section #machines .card data-region { (machines(&visit, &cluster_status)) }
    };
    let title = cluster_status.protection().map(|worst| sentences::protection(l, worst));
    let title = title.unwrap_or_else(|| page::words::overview(l));
    page::whole(&visit, Screen::Overview, &title, content)
}

/// Renders the module's last incident. Returns `None` while the logs are still being read.
async fn last_incident(visit: &Visit, module: &ModuleOverview) -> Option<Html> {
    let (l, console, name) = (visit.language, visit.console.clone(), module.name.clone());
    let read = tasks::spawn(async move { history::last_incident(&console, l, &name).await });
    let last = tokio::time::timeout(HISTORY_LIMIT, read).await.ok()?.ok().flatten();
    Some(html! { @if let Some((ms, what)) = last { p.help { (moment(ms)) " · " (what) } } })
}

fn summary(visit: &Visit, cluster_status: &ClusterStatus) -> Html {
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
    let headline = page::headline(l, cluster_status, worst);
    let is_about_all = cluster_status.modules.len() > 1 && tone == Tone::Ok;
    let cause = if is_about_all { words::all_go_on(l) } else { texts.cause };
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

fn table(l: Language, modules: &[ModuleOverview]) -> Html {
    let titles = [words::application, words::protection, words::runs_on, words::virtual_address];
    html! {
        div.card {
            table.compact {
                thead { tr { @for title in titles { th { (title(l)) } } } }
                @for module in modules {
                    @let addresses = module.addresses();
                    @let word = sentences::protection(l, module.verdict.protection);
                    tr {
                        th { a href={ "/modules/" (module.name) } { (module.name) } }
                        td { (fact(Tone::of_module(module), word)) }
                        td { (module.verdict.serving.join(", ")) }
                        td { @for address in addresses { (address) " " } }
                    }
                }
            }
        }
    }
}

/// Renders every node and the witness, each with its addresses and whether it responds.
fn machines(visit: &Visit, cluster_status: &ClusterStatus) -> Html {
    let (l, cluster) = (visit.language, visit.console.membership.config());
    let machine = |name: &str, addresses: String, responds: Option<bool>| {
        let (tone, state) = match responds {
            Some(true) => (Tone::Ok, words::responds(l)),
            Some(false) => (Tone::Warn, card::words::silent(l)),
            None => (Tone::Off, words::not_in_use(l)),
        };
        fact(tone, html! { b { (name) } " · " (state) br; span.help { (addresses) } })
    };
    let addresses = |name: &str| {
        let all = cluster.lans.iter().flat_map(|lan| &lan.nodes);
        let own = all.filter(|entry| Some(entry.node) == cluster.node_named(name));
        own.map(|entry| entry.addr.as_str()).collect::<Vec<_>>().join(", ")
    };
    // The witness counts as responding only if every node that uses it gets replies.
    let answers = cluster_status.nodes.iter().filter_map(|node| node.current());
    let responds = answers.filter_map(|answer| answer.snapshot.node.witness).min();
    html! {
        h2 { a href="/servers" { (page::words::servers(l)) } }
        div.columns {
            @for node in &cluster_status.nodes {
                (machine(&node.name, addresses(&node.name), Some(node.current().is_some())))
            }
            @match &cluster.witness {
                Some(witness) => (machine(&words::witness(l), witness.addr.clone(), responds)),
                None => (fact(Tone::Off, words::no_witness(l))),
            }
        }
    }
}

/// Renders the buttons of a card. The safe remedy comes before any option that may lose data.
fn next_steps(visit: &Visit, cluster_status: &ClusterStatus, module: &ModuleOverview) -> Html {
    let (l, name) = (visit.language, &module.name);
    let offer = |kind, node| ActionOffer::new(visit, cluster_status, module, kind, node);
    let link = |path: &str, label: String| html! { a.btn.main href=(path) { (label) } };
    let mut unresponsive =
        module.members.iter().filter(|node| card::seen(cluster_status, module, node).is_none());
    let stopped =
        module.members.iter().filter(|node| card::is_stopped(cluster_status, module, node));
    let must_choose = ActionOffer::waits_for_choice(module);
    let is_restoring = cluster_status.restore(module) == Some(RestoreState::Running);
    html! {
        div.acts {
            @match &module.verdict.cause {
                _ if must_choose || is_restoring => {}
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
            (card::graphs_link(l, module))
            a href={ "/history?module=" (name) } { (words::what_happened(l)) }
        }
    }
}
