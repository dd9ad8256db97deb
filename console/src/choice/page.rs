//! Renders the page for choosing data: the facts about both copies side by side, and what will
//! happen to the copy that is not chosen. Neither copy is preselected.

use axum::{
    extract::Path,
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use futures_util::future::join_all;
use havre_core::{generation::CopyState, status::ModuleStatus, verdict::DataChoice};
use maud::{Html, html};

use super::{
    OpenChoice,
    facts::{self, CopyFacts},
    procedure::ChosenData,
    scan::{CopyContent, FileAmount},
    words,
};
use crate::{
    cluster_status::{ClusterStatus, sentences},
    page::{
        self, Screen,
        answer::not_found,
        parts::{Tone, banner, fact, moment, note},
    },
    visit::Visit,
    words::Language,
};

pub(super) async fn show(visit: Visit, Path(name): Path<String>, headers: HeaderMap) -> Response {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let Some(module) = cluster_status.module(&name) else { return not_found(&visit, &name) };
    let open = OpenChoice::of(&cluster_status, &name);
    let title = if open.is_some() { words::title(l, &name) } else { words::no_choice(l, &name) };
    // Do not count the files for an automatic refresh. A refresh replaces only the elements that
    // are marked `data-region`, and those do not show the counts.
    let form = match &open {
        Some(_) if headers.contains_key("havre-refresh") => Html::default(),
        Some(open) => form(&visit, open, &cards(&visit, &cluster_status, open).await),
        None => html! { p #no-form { a.btn href="/" { (page::words::overview(l)) } } },
    };
    let tone = if open.is_some() { Tone::Warn } else { Tone::Off };
    let cause = sentences::of(l, &cluster_status, module).cause;
    let content = html! {
        div #situation data-region { (banner(tone, &title, cause)) }
        (form)
    };
    page::whole(&visit, Screen::Application, &title, content).into_response()
}

fn form(visit: &Visit, open: &OpenChoice<'_>, cards: &[Html]) -> Html {
    let (l, allowed) = (visit.language, visit.may(open.role()));
    let silent = open.copies.iter().find(|(_, status)| status.is_none()).map(|(node, _)| node);
    html! {
        form #choice .card method="post" action={ "/modules/" (open.module) "/data" } {
            input type="hidden" name="seen" value=(open.fingerprint());
            div.columns role="radiogroup" aria-label=(words::title(l, open.module)) {
                @for card in cards { (card) }
            }
            (note(Tone::Warn, consequence(l, open.kind)))
            @if open.drops_witness() { p { (words::witness_dropped(l)) } }
            @if let (DataChoice::NoQuorum, Some(node)) = (open.kind, silent) {
                (name_field("off", &words::type_off(l, node)))
            }
            (name_field("typed", &words::type_name(l)))
            div.acts {
                button.danger disabled[!allowed] { (words::run(l)) }
                a.btn href="/" { (words::later(l)) }
            }
            @if !allowed && open.drops_witness() {
                p.help { (words::needs_admin(l)) }
            } @else if !allowed {
                p.help { (words::needs_control(l)) }
            }
            div.answer {}
            details.help {
                summary { (page::words::same_command(l)) }
                div.columns {
                    @for chosen in open.copies.iter().filter_map(|c| ChosenData::of(open, c.0)) {
                        pre { "# " (words::keep(l, &chosen.keep)) "\n" (chosen.commands()) }
                    }
                }
            }
        }
    }
}

fn name_field(name: &str, label: &str) -> Html {
    html! {
        label {
            (label)
            input name=(name) autocomplete="off" autocapitalize="none" spellcheck="false";
        }
    }
}

fn consequence(l: Language, kind: DataChoice) -> String {
    match kind {
        DataChoice::FirstStart => words::other_replaced(l),
        DataChoice::Diverged => words::other_quarantined(l),
        DataChoice::InconsistentCopy => {
            format!("{} {}", words::may_be_damaged(l), words::other_loses(l))
        }
        DataChoice::LostServer => format!("{} {}", words::only_if_lost(l), words::other_loses(l)),
        DataChoice::NoQuorum => format!("{} {}", words::only_if_off(l), words::other_loses(l)),
    }
}

async fn cards(visit: &Visit, cluster_status: &ClusterStatus, open: &OpenChoice<'_>) -> Vec<Html> {
    join_all(open.copies.map(|(node, status)| async move {
        let l = visit.language;
        let offset = cluster_status.node(node).and_then(|node| node.current()?.clock_offset_ms);
        let known = match status {
            Some(status) => {
                let facts = facts::of(&visit.console, node, open.module).await.ok();
                let facts = facts.map(|facts| facts.seen_by(visit.role));
                CopyView { l, clock_offset_ms: offset.unwrap_or(0) }.render(status, facts)
            }
            None => fact(Tone::Off, words::silent(l)),
        };
        html! {
            div.srv data-node=(node) {
                label.choice.role {
                    input type="radio" name="keep" value=(node) autocomplete="off"
                        disabled[status.is_none()];
                    (words::keep(l, node))
                }
                (known)
            }
        }
    }))
    .await
}

struct CopyView {
    l: Language,
    clock_offset_ms: i64,
}

impl CopyView {
    fn render(&self, status: &ModuleStatus, facts: Option<CopyFacts>) -> Html {
        let l = self.l;
        let history = facts.as_ref().map(|facts| facts.history).unwrap_or_default();
        let times = [
            (words::in_sync_until(l), history.in_sync_until),
            (words::alone_since(l), history.alone_since),
            (words::alone_until(l), history.alone_until),
        ];
        html! {
            @if status.application { (fact(Tone::Warn, words::runs_now(l))) }
            @match status.lineage.copy {
                CopyState::Inconsistent => (fact(Tone::Bad, words::incomplete(l))),
                CopyState::Outdated => (fact(Tone::Warn, words::outdated(l))),
                _ => {}
            }
            @for (label, at) in times {
                @if let Some(at) = at { p { (label) " " (self.moment(at)) } }
            }
            @if let Some(content) = facts.and_then(|facts| facts.content) {
                (self.content(&content))
            } @else if status.safeguards.as_ref().is_none_or(|own| own.replicated) {
                (fact(Tone::Off, words::uncounted(l)))
            }
        }
    }

    fn content(&self, content: &CopyContent) -> Html {
        let l = self.l;
        html! {
            @if let Some(FileAmount { files, bytes }) = content.changed {
                p { strong { (words::changed(l, files, l.bytes(bytes))) } }
            }
            p { (words::in_all(l, content.all.files, l.bytes(content.all.bytes))) }
            @if content.partial {
                (fact(Tone::Off, words::partial(l)))
            } @else if content.all.files == 0 {
                (fact(Tone::Bad, words::empty(l)))
            }
            @if !content.newest.is_empty() {
                p { (words::newest(l)) }
                ul.small {
                    @for (at, file) in &content.newest {
                        li { code { (file) } " " (self.moment(*at)) }
                    }
                }
            }
        }
    }

    /// Renders a time that comes from the clock of this copy's node. The time is converted to the
    /// local clock, so that the times of the two copies can be compared.
    fn moment(&self, ms: u64) -> Html {
        moment(ms.saturating_add_signed(self.clock_offset_ms.saturating_neg()).min(MOMENT_MS_MAX))
    }
}

/// The end of the year 9999. A file can have any timestamp, but browsers cannot display every date.
const MOMENT_MS_MAX: u64 = 253_402_300_799_000;
