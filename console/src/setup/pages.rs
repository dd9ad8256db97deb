//! The set-up wizard in the console of an existing cluster, with one page for each step. The URL of
//! a page identifies all of its state, so reloading and the browser's Back button both work.

mod application;
mod check;
mod data;
mod disks;
mod progress;

use axum::{
    extract::Request,
    middleware::{Next, from_fn},
    response::{IntoResponse, Redirect, Response},
    routing::{get, post},
};
use maud::{Html, html};
use serde::Deserialize;

use super::{
    SetupResult, blocking, drafts, plan::SetupPlan, protect::CheckedPlan, site::SetupSite, words,
};
use crate::{
    page::{
        self, Screen,
        parts::{Tone, note},
    },
    routes::{RouteHandler, RouteTable},
    settings::withheld,
    visit::{AccountRole, Visit},
    words::Language,
};

/// The only page of a machine that is not in a cluster yet.
pub(super) const SERVERS: &str = "/setup/servers";

#[derive(Clone, Copy)]
pub(super) enum SetupStep {
    Servers,
    Application,
    Settings,
    Check,
    Data,
    Protected,
}

/// The number of a draft, in the URL of a page.
#[derive(Clone, Copy, Deserialize)]
struct DraftQuery {
    draft: u64,
}

pub(super) fn routes(table: &mut RouteTable) {
    let once = |page: RouteHandler| page.layer(from_fn(frame_only));
    let mut add = |path, handler| table.page(AccountRole::Admin, path, handler);
    add(SERVERS, get(async || Redirect::to("/setup")));
    add("/setup", once(get(application::list)).post(application::choose));
    add("/setup/package", post(application::upload).layer(application::UPLOAD_LIMIT));
    add("/setup/settings", once(get(application::questions)).post(application::answer));
    add("/setup/check", once(get(check::show)).post(check::repair));
    add("/setup/data", once(get(data::show)).post(data::protect));
    add("/setup/disks/{node}/{name}", get(disks::show).post(disks::repeat));
    add("/setup/protected/{name}", get(progress::show));
}

/// Replies to an automatic refresh with the page frame only. The refresh needs only the verdict at
/// the top, so the servers are not surveyed again. A locked session gets no more either, because a
/// draft may contain passwords.
async fn frame_only(visit: Visit, request: Request, next: Next) -> Response {
    if request.headers().contains_key("havre-refresh") {
        return SetupStep::Application.page(&visit, Ok(html! {})).into_response();
    }
    if visit.is_locked {
        return SetupStep::Application.page(&visit, Ok(withheld(visit.language))).into_response();
    }
    next.run(request).await
}

impl SetupStep {
    pub(super) fn among_all(self, l: Language) -> Html {
        let names = [
            page::words::servers(l),
            words::step_application(l),
            page::words::settings(l),
            words::step_check(l),
            words::step_data(l),
            words::step_protected(l),
        ];
        let here = self as usize;
        html! {
            ol.wizard aria-label=(words::title(l)) {
                @for (at, name) in names.iter().enumerate() {
                    li.done[at < here] aria-current=[(at == here).then_some("step")] {
                        (at + 1) ". " (name)
                    }
                }
            }
        }
    }

    fn page(self, visit: &Visit, content: SetupResult<Html>) -> Html {
        let l = visit.language;
        let content = content.unwrap_or_else(|refusal| {
            html! {
                h1 { (words::title(l)) }
                (note(Tone::Bad, refusal.0))
                div.acts {
                    a.btn.main href="" { (words::try_again(l)) }
                    a.btn href="/setup" { (words::begin_again(l)) }
                }
            }
        });
        let content = html! { (self.among_all(l)) (content) };
        page::whole(visit, Screen::Application, &words::title(l), content)
    }
}

impl DraftQuery {
    async fn save(site: &SetupSite, plan: SetupPlan) -> SetupResult<Self> {
        let site = site.clone();
        Ok(Self { draft: blocking(move || drafts::save(&site, plan)).await? })
    }

    async fn plan(self, site: &SetupSite) -> SetupResult<SetupPlan> {
        let site = site.clone();
        blocking(move || drafts::load(&site, self.draft)).await
    }

    async fn checked(self, site: &SetupSite) -> SetupResult<CheckedPlan> {
        CheckedPlan::of(site, self.plan(site).await?).await
    }

    fn path(self, page: &str) -> String {
        format!("/setup/{page}?draft={}", self.draft)
    }
}
