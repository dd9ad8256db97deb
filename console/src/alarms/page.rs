//! The Alarms page, which shows the receivers and whether recent alarms reached them.

use axum::Form;
use maud::{Markup, html};

use super::{
    api,
    api::{AlarmsReply, ReceiverName, ShownReceiver},
    channel,
    channel::AlarmChannel,
    forms,
    outbox::{AlarmDelivery, DeliveryStage},
    words,
};
use crate::{
    access,
    page::{
        self, Screen,
        answer::{FormAnswer, FormResult},
        parts::{Tone, command, fact, moment, note},
    },
    visit::{AccountRole, Visit},
    words::Language,
};

pub(super) async fn show(visit: Visit) -> Markup {
    let (l, console) = (visit.language, &visit.console);
    let AlarmsReply { receivers, deliveries } = api::overview(console, l).await;
    let title = page::words::alarms(l);
    let content = html! {
        div { h1 { (title) } p.soft { (words::introduction(l)) } }
        div #receivers .stacked data-region {
            @if receivers.is_empty() { (note(Tone::Warn, words::no_receivers(l))) }
            @for receiver in &receivers { (card(&visit, receiver)) }
        }
        section.card {
            h2 { (words::add_a_receiver(l)) }
            @if visit.may(AccountRole::Admin) {
                (forms::all(l))
            } @else {
                p { (words::needs_admin(l)) }
            }
        }
        section #deliveries .card data-region data-refresh[!receivers.is_empty()] {
            h2 { (words::last_messages(l)) }
            @if deliveries.is_empty() { p.soft { (words::none_yet(l)) } }
            ol.story {
                @for delivery in &deliveries {
                    @let (tone, outcome) = outcome(l, delivery);
                    @let text = html! { strong { (delivery.title) } br; (outcome) };
                    li { (moment(delivery.raised_ms)) (fact(tone, text)) }
                }
            }
        }
        section.card {
            h2 { "Prometheus" }
            p { (words::metrics(l)) }
            @for node in console.nodes() {
                p { code { (access::url_of(console, node)) "/metrics" } }
            }
        }
    };
    page::whole(&visit, Screen::Alarms, &title, content)
}

fn card(visit: &Visit, ShownReceiver { name, language, target }: &ShownReceiver) -> Markup {
    let (l, may_test) = (visit.language, visit.may(AccountRole::Control));
    html! {
        section.card {
            div.head { h2 { (name) } span { (target) } span.tag { (language.own_name()) } }
            form.stacked id={ "test-" (name) } method="post" action="/alarms/test" {
                div.acts {
                    button name="name" value=(name) disabled[!may_test] { (words::send_a_test(l)) }
                    @if may_test {
                        (command(l, &format!("havre alarm test {name}")))
                    } @else {
                        span.help { (page::words::may_only_look(l)) }
                    }
                }
            }
            @if visit.may(AccountRole::Admin) {
                details {
                    summary { (words::remove(l, name)) "…" }
                    form.acts id={ "remove-" (name) } method="post" action="/alarms/remove" {
                        span { (words::removal_means(l)) }
                        button.danger name="name" value=(name) { (words::remove(l, name)) }
                    }
                }
            }
        }
    }
}

pub fn outcome(l: Language, delivery: &AlarmDelivery) -> (Tone, String) {
    let AlarmDelivery { node, receiver, .. } = delivery;
    // Take the tone (the status colour) from the alarm's content, so that a delivered alarm about a
    // failure is not shown in green.
    let alarm_tone =
        delivery.about.as_ref().map_or(Tone::Ok, |about| Tone::of(about.level.protection));
    match (delivery.stage, delivery.failure.as_ref().map(|failure| failure.describe(l))) {
        (DeliveryStage::Sent, None) => (alarm_tone, words::sent(l, node, receiver)),
        (DeliveryStage::Sent, Some(why)) => {
            (Tone::Warn, words::sent_to_some(l, node, receiver, why))
        }
        (_, None) => (Tone::Off, words::sending(l, node, receiver)),
        (DeliveryStage::GivenUp, Some(why)) => (Tone::Bad, words::not_sent(l, node, receiver, why)),
        (DeliveryStage::Needless, Some(why)) => {
            (Tone::Warn, words::sent_by_another(l, node, receiver, why))
        }
        (_, Some(why)) => (Tone::Warn, words::tries_again(l, node, receiver, why)),
    }
}

pub(super) async fn test(
    visit: Visit,
    Form(ReceiverName { name }): Form<ReceiverName>,
) -> FormResult {
    let channel =
        channel::named(&visit.console, &name).map_err(|why| why.describe(visit.language))?;
    tested(&visit, name, channel).await
}

pub(super) async fn tested(visit: &Visit, name: String, channel: AlarmChannel) -> FormResult {
    let results = api::test_everywhere(&visit.console, &visit.caller(), name, channel).await;
    let results = results.map_err(|why| why.describe(visit.language))?;
    Ok(FormAnswer::Show(html! {
        @for result in results {
            @let tone = if result.failure.is_none() { Tone::Ok } else { Tone::Bad };
            (note(tone, result.describe(visit.language)))
        }
    }))
}

pub(super) async fn remove(visit: Visit, Form(receiver): Form<ReceiverName>) -> FormResult {
    let removed = channel::remove(&visit.console, &visit.caller(), &receiver.name).await;
    removed.map_err(|why| why.describe(visit.language))?;
    Ok(FormAnswer::GoTo("/alarms".to_owned()))
}
