//! The overview: is my application safe right now?

use axum::routing::get;
use maud::{Markup, html};

use crate::{
    page::{
        self, Screen,
        parts::{Tone, banner},
    },
    picture::sentences,
    routes::RouteTable,
    visit::{AccountRole, Visit},
};

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/", get(overview));
}

async fn overview(visit: Visit) -> Markup {
    let (l, picture) = (visit.language, visit.console.picture());
    let content = html! {
        div #summary data-region role="status" {
            @if let Some(worst) = picture.modules.first() {
                @let (said, protection) = (sentences::of(l, &picture, worst), worst.verdict.protection);
                div #verdict data-protection=(protection.word()) {
                    (banner(Tone::of(protection), &said.headline, said.cause + " " + &said.remedy))
                }
            }
        }
    };
    page::whole(&visit, Screen::Overview, &page::words::overview(l), content)
}
