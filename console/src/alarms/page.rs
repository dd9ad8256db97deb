//! The Alarms page, which shows the receivers and whether recent alarms reached them.

use axum::{
    Form,
    extract::Path,
    response::{IntoResponse, Response},
};
use maud::{Html, html};

use super::{
    api,
    api::{AlarmClusterName, AlarmsReply, ReceiverName, ShownReceiver},
    channel,
    channel::AlarmChannel,
    forms::fields,
    outbox::{AlarmDelivery, DeliveryStage},
    site, words,
};
use crate::{
    access,
    page::{
        self, Screen,
        answer::{FormAnswer, FormResult, not_found},
        parts::{Tone, command, fact, moment, note},
    },
    visit::{AccountRole, Visit},
    words::Language,
};

pub(super) const MIB_PATH: &str = "/alarms/HAVRE-MIB.txt";

pub(super) async fn show(visit: Visit) -> Html {
    let (l, console) = (visit.language, &visit.console);
    let AlarmsReply { cluster, receivers, deliveries } = api::overview(console, l).await;
    let is_silent = !channel::all(console).values().any(AlarmChannel::gets_alarms);
    let title = page::words::alarms(l);
    let content = html! {
        div { h1 { (title) } p.soft { (words::introduction(l)) } }
        div #receivers .stacked data-region {
            @if is_silent { (note(Tone::Warn, words::no_receivers(l))) }
            @for receiver in &receivers { (card(&visit, receiver)) }
        }
        section.card {
            h2 { (words::add_a_receiver(l)) }
            @if visit.may(AccountRole::Admin) {
                (fields::to_add(l))
            } @else {
                p { (words::needs_admin(l)) }
            }
        }
        (cluster_name(&visit, &cluster))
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
            h2 { "SNMP" }
            p { a #mib href=(MIB_PATH) download { (words::download_mib(l)) } }
            h2 { "Prometheus" }
            p { (words::metrics(l)) }
            @for node in console.nodes() {
                p { code { (access::url_of(console, node)) "/metrics" } }
            }
        }
    };
    page::whole(&visit, Screen::Alarms, &title, content)
}

fn cluster_name(visit: &Visit, cluster: &str) -> Html {
    let (l, console) = (visit.language, &visit.console);
    html! {
        section #cluster-name .card {
            h2 { (words::cluster_name(l)) }
            p { (words::cluster_name_help(l, cluster)) }
            @if visit.may(AccountRole::Admin) {
                form.stacked method="post" action="/alarms/name" {
                    input name="name" value=[site::chosen(console)] maxlength=(site::CHARS_MAX)
                        placeholder=(site::default_name(console))
                        aria-label=(words::cluster_name(l));
                    div.acts { button { (words::save(l)) } (command(l, "havre alarm name NAME")) }
                }
            }
        }
    }
}

pub(super) async fn rename(visit: Visit, Form(new): Form<AlarmClusterName>) -> FormResult {
    let chosen = site::choose(&visit.console, &visit.caller(), &new.name).await;
    chosen.map_err(|why| why.describe(visit.language))?;
    Ok(FormAnswer::GoTo("/alarms".to_owned()))
}

pub(super) async fn edit(visit: Visit, Path(name): Path<String>) -> Response {
    let (l, seen) = (visit.language, channel::version(&visit.console, &name));
    let Ok(channel) = channel::named(&visit.console, &name) else {
        return not_found(&visit, &name);
    };
    let title = words::edit_receiver(l, &name);
    let content = html! {
        section #edit .card {
            h1 { (title) }
            p { (channel.shown(l).unwrap_or_else(|why| why.describe(l))) }
            p.help { (words::secrets_kept(l)) }
            (fields::to_edit(l, &name, seen, &channel))
        }
    };
    page::whole(&visit, Screen::Alarms, &title, content).into_response()
}

fn card(visit: &Visit, receiver: &ShownReceiver) -> Html {
    let ShownReceiver { name, language, target, engine_ids } = receiver;
    let (l, may_test) = (visit.language, visit.may(AccountRole::Control));
    html! {
        section.card {
            div.head { h2 { (name) } span { (target) } span.tag { (language.own_name()) } }
            @for (node, id) in engine_ids {
                p.help { (words::engine_id(l, node)) " " code { (id) } }
            }
            form.stacked id={ "test-" (name) } method="post" action="/alarms/test" {
                div.acts {
                    button name="name" value=(name) disabled[!may_test] { (words::send_a_test(l)) }
                    @if visit.may(AccountRole::Admin) {
                        a.btn id={ "edit-" (name) } href={ "/alarms/edit/" (name) } {
                            (words::edit(l)) span.sr-only { " " (name) }
                        }
                    }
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
