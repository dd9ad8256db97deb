//! Step 4 of the wizard: the results of the checks on the servers, with buttons that repair
//! problems.

use axum::{Form, extract::Query};
use maud::{Html, html};
use serde::Deserialize;

use super::{DraftQuery, SetupStep};
use crate::{
    page::{
        answer::{FormAnswer, FormResult},
        parts::{Tone, command, fact, note},
    },
    setup::{checks::SetupFinding, repair, site::SetupSite, words},
    visit::Visit,
    words::Language,
};

#[derive(Deserialize)]
pub(super) struct ChosenOffer {
    offer: String,
}

pub(super) async fn show(visit: Visit, Query(draft): Query<DraftQuery>) -> Html {
    let (l, site) = (visit.language, SetupSite::of(&visit));
    let content = draft.checked(&site).await.map(|checked| {
        html! {
            section.card {
                h1 { (words::checked_on(l, checked.module.members.join(", "))) }
                @let those = |tones: &'static [Tone]| {
                    checked.findings.iter().filter(|one| tones.contains(&one.tone))
                };
                @for one in those(&[Tone::Bad, Tone::Warn]) { (finding(l, one, draft)) }
                @if those(&[Tone::Bad, Tone::Warn]).count() == 0 {
                    (note(Tone::Ok, words::nothing_wrong(l)))
                }
                @for one in those(&[Tone::Off]) { p { (one.sentence) } }
                details {
                    summary { (words::passed_checks(l, those(&[Tone::Ok]).count())) }
                    @for one in those(&[Tone::Ok]) { (fact(Tone::Ok, &one.sentence)) }
                }
                @let passed = checked.check_passed(&site);
                div.acts {
                    @if passed.is_ok() {
                        a #next .btn.main href=(draft.path("data")) { (words::go_on(l)) }
                    } @else {
                        button #next disabled aria-describedby="why" { (words::go_on(l)) }
                    }
                    a.btn href=(draft.path("check")) { (words::check_again(l)) }
                    a.btn href=(draft.path("settings")) { (words::back(l)) }
                }
                @if let Err(why) = passed { p #why .help { (why.0) } }
                (command(l, &format!("{} --check", checked.module.command())))
            }
        }
    });
    SetupStep::Check.page(&visit, content)
}

fn finding(l: Language, finding: &SetupFinding, draft: DraftQuery) -> Html {
    html! {
        form.srv.finding method="post" action=(draft.path("check")) {
            (fact(finding.tone, &finding.sentence))
            @if !finding.lines.is_empty() { pre { (finding.lines.join("\n")) } }
            @for offer in &finding.offers {
                div.acts {
                    button name="offer" value=(offer.digest()) { (offer.label) }
                    (command(l, &offer.command))
                }
            }
        }
    }
}

/// Makes a repair. The browser sends only the digest of an offer. The repair itself is derived
/// again from the servers' surveys.
pub(super) async fn repair(
    visit: Visit,
    Query(draft): Query<DraftQuery>,
    Form(chosen): Form<ChosenOffer>,
) -> FormResult {
    let site = SetupSite::of(&visit);
    let findings = draft.checked(&site).await?.findings;
    let offer = findings.iter().flat_map(|f| &f.offers).find(|o| o.digest() == chosen.offer);
    let offer = offer.ok_or_else(|| words::changed_meanwhile(site.language))?;
    repair::make(&site, &offer.repairs).await?;
    let Some(answer) = offer.answer.clone() else {
        return Ok(FormAnswer::GoTo(draft.path("check")));
    };
    let mut plan = draft.plan(&site).await?;
    plan.values.extend([answer]);
    Ok(FormAnswer::GoTo(DraftQuery::save(&site, plan).await?.path("check")))
}
