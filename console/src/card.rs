//! The card that shows the servers of one application side by side. It shows which server runs the
//! application, which could take over, and whether their data is up to date. Beside each role,
//! SafeKit's state (PRIM, SECOND, …) appears in small print.

pub(crate) mod witness;
pub(crate) mod words;

use std::time::SystemTime;

use havre_core::{
    status::{DrainState, FarmStatus, ModuleStatus, Phase, State},
    verdict::{DataChoice, Protection, VerdictCause},
};
use havre_runtime::events::time::unix_ms;
use maud::{Html, html};

use crate::{
    cluster_status::{ClusterStatus, ModuleOverview, sentences},
    page::{
        self,
        parts::{Tone, fact, moment},
    },
    words::Language,
};

/// The number of buckets into which a farm divides its clients.
const BUCKETS: u32 = 256;

fn statuses<'a>(
    cluster_status: &'a ClusterStatus,
    module: &'a ModuleOverview,
) -> impl Iterator<Item = &'a ModuleStatus> {
    module.members.iter().filter_map(|node| cluster_status.status(node, &module.name))
}

/// Returns the state that a node reports to the console. Without such a report, returns the state
/// that its peers see in its heartbeats. Returns `None` if the node is not responding at all.
pub(crate) fn seen(
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
    node: &str,
) -> Option<(State, Phase)> {
    if matches!(&module.verdict.cause, VerdictCause::Overdue { node: late, .. } if late == node) {
        return None;
    }
    let reported = cluster_status.status(node, &module.name);
    let reported = reported.filter(|_| !is_superseded(cluster_status, module, node));
    let reported = reported.map(|status| (status.state, status.phase));
    let mut peers = statuses(cluster_status, module).flat_map(|status| &status.peers);
    reported.or_else(|| peers.find(|peer| peer.name == node && peer.alive)?.state)
}

/// Returns whether another node has taken over from `node` since `node` last responded. Without
/// this check, the console would show a dead node as primary until the request to that node times
/// out.
fn is_superseded(cluster_status: &ClusterStatus, module: &ModuleOverview, node: &str) -> bool {
    let report = |node: &str| {
        cluster_status.status(node, &module.name).zip(cluster_status.node(node)?.current())
    };
    let Some((_, last)) = report(node).filter(|(own, _)| own.state == State::Prim) else {
        return false;
    };
    module.members.iter().filter_map(|other| report(other)).any(|(other, answer)| {
        let is_lost = other.peers.iter().any(|peer| peer.name == node && !peer.alive);
        is_lost && answer.wall_ms(other.since) > last.taken_ms
    })
}

/// Returns whether the module replicates data.
pub(crate) fn replicates(cluster_status: &ClusterStatus, module: &ModuleOverview) -> bool {
    statuses(cluster_status, module).any(has_data)
        || module.installed.as_ref().is_some_and(|own| own.config.rfs.is_some())
}

pub(crate) fn is_stopped(
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
    node: &str,
) -> bool {
    matches!(seen(cluster_status, module, node), Some((State::Stop, _)))
}

pub(crate) fn is_mirror(cluster_status: &ClusterStatus, module: &ModuleOverview) -> bool {
    statuses(cluster_status, module).any(|status| status.farm.is_none() && status.peers.len() == 1)
}

pub(crate) fn addresses(l: Language, module: &ModuleOverview) -> Html {
    let all: Vec<String> = module.addresses().iter().map(ToString::to_string).collect();
    html! { @if !all.is_empty() { span.help { (words::users_use(l, all.join(", "))) } } }
}

pub(crate) fn graphs_link(l: Language, module: &ModuleOverview) -> Html {
    html! { a href={ "/modules/" (module.name) "/graphs" } { (page::words::graphs(l)) } }
}

/// Renders the [`roles`] of the servers, the replicated folders and the link to the graphs.
pub(crate) fn servers(
    l: Language,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
) -> Html {
    let rfs = module.installed.as_ref().and_then(|own| own.config.rfs.as_ref());
    html! {
        (roles(l, cluster_status, module))
        div.head {
            @if let Some(rfs) = rfs {
                span #folders {
                    (words::folders(l))
                    @for folder in &rfs.directories { " " code { (folder.dir.display()) } }
                }
            }
            (graphs_link(l, module))
        }
    }
}

pub(crate) fn roles(l: Language, cluster_status: &ClusterStatus, module: &ModuleOverview) -> Html {
    let server = |node: &String| server(l, cluster_status, module, node);
    html! {
        @match &module.members[..] {
            [left, right] if is_mirror(cluster_status, module) => div.pair {
                (server(left)) (wire(l, cluster_status, module)) (server(right))
            },
            all => div.columns { @for node in all { (server(node)) } },
        }
        (progress(l, cluster_status, module))
        @for advice in &module.verdict.advice { (fact(Tone::Warn, sentences::advice(l, advice))) }
    }
}

fn server(
    l: Language,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
    node: &String,
) -> Html {
    let (seen, reported) =
        (seen(cluster_status, module, node), cluster_status.status(node, &module.name));
    let status = seen.and(reported);
    let serves = module.verdict.serving.contains(node);
    let answers = reported.is_none()
        && cluster_status.node(node).is_some_and(|node| node.current().is_some());
    let role = match seen {
        None if answers => words::not_configured(l),
        None => words::silent(l),
        Some((State::Stop, _)) => words::stopped(l),
        Some((State::Second, _)) if module.verdict.protection == Protection::Protected => {
            words::ready(l)
        }
        Some((State::Second, Phase::Ready)) => words::follows(l),
        Some((State::Second, _)) => words::not_ready(l),
        Some((_, Phase::Transient)) => words::changes(l),
        Some((State::Wait, _)) => words::waits(l),
        Some(_) if serves => words::runs(l),
        Some(_) => words::should_run(l),
    };
    html! {
        div.srv.run[serves] {
            h3 { (node) }
            div.role { (role) @if let Some((state, _)) = seen { " " span.tag { (state) } } }
            @match (status, seen) {
                (Some(status), _) => (facts(l, cluster_status, module, node, status)),
                (None, Some(_)) => (fact(Tone::Off, words::only_heard(l))),
                (None, None) if answers => {}
                (None, None) => {
                    @if let Some(last) = last_response(cluster_status, node) {
                        (fact(Tone::Off, html! { (words::last_response(l)) " " (moment(last)) }))
                    }
                    (fact(Tone::Off, words::power_or_network(l)))
                }
            }
        }
    }
}

/// Returns when a silent node last responded, in milliseconds since 1970.
fn last_response(cluster_status: &ClusterStatus, node: &str) -> Option<u64> {
    let node = cluster_status.node(node).filter(|node| node.silence.is_some())?;
    SystemTime::now().checked_sub(node.answer.as_ref()?.confirmed.elapsed()).map(unix_ms)
}

fn has_data(status: &ModuleStatus) -> bool {
    let replicated = status.safeguards.as_ref().map(|known| known.replicated);
    replicated.unwrap_or(status.lineage.current.is_some())
}

fn facts(
    l: Language,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
    node: &str,
    status: &ModuleStatus,
) -> Html {
    // After a split brain, each node believes that its own copy is up to date.
    let has_diverged = module.verdict.choice == Some(DataChoice::Diverged);
    // A node that receives no heartbeats cannot know whether its peer has continued without it.
    let is_sure = status.application || status.peers.iter().all(|peer| peer.alive);
    html! {
        @if let Some(farm) = status.farm.as_ref().filter(|_| status.state == State::Up) {
            (share(l, farm))
        }
        @match (has_data(status), status.up_to_date, is_sure) {
            (false, ..) => {}
            _ if has_diverged => (fact(Tone::Warn, words::parted(l))),
            (_, true, true) => (fact(Tone::Ok, words::up_to_date(l))),
            (_, true, false) => (fact(Tone::Off, words::may_be_old(l))),
            (_, false, _) => (fact(Tone::Warn, words::not_up_to_date(l))),
        }
        @if let Some(reason) = &status.wait {
            (fact(Tone::Warn, sentences::wait(l, cluster_status, node, reason).0))
        }
        @if let Some(problem) = &status.problem {
            (fact(Tone::Bad, html! { span lang="en" { (problem) } }))
        }
    }
}

fn share(l: Language, farm: &FarmStatus) -> Html {
    html! {
        @for group in &farm.groups {
            label.small {
                (words::share(l, (u32::from(group.share) * 100 + BUCKETS / 2) / BUCKETS))
                @if farm.groups.len() > 1 { " (" (group.name) ")" }
                progress value=(group.share) max=(BUCKETS) {}
            }
        }
        @if farm.drain != DrainState::No { (fact(Tone::Warn, words::drained(l, farm.connections))) }
    }
}

/// Renders the link between the two servers of a mirror: replicating, resyncing, idle or cut.
fn wire(l: Language, cluster_status: &ClusterStatus, module: &ModuleOverview) -> Html {
    const CUT: &str = "M4 15h46m40 0h46M60 4l20 22m0-22L60 26";
    const IDLE: &str = "M4 15h132";
    let any = |test: fn(&ModuleStatus) -> bool| statuses(cluster_status, module).any(test);
    let arrow = match module.verdict.serving.first() == module.members.first() {
        true => "M4 15h124m-14-11 14 11-14 11",
        false => "M136 15H12m14-11L12 15l14 11",
    };
    let is_overdue = matches!(module.verdict.cause, VerdictCause::Overdue { .. });
    let (shape, text) = if is_overdue || any(|status| status.peers.iter().any(|peer| !peer.alive)) {
        (CUT, words::no_contact(l))
    } else if any(|status| status.resync.is_some()) {
        (arrow, words::catches_up(l))
    } else if any(has_data)
        && any(|s| matches!((s.state, s.phase), (State::Prim, _) | (State::Second, Phase::Ready)))
    {
        (arrow, words::replicating(l))
    } else {
        (IDLE, words::heartbeat_ok(l))
    };
    html! { div.wire { svg viewBox="0 0 140 30" aria-hidden="true" { path d=(shape) {} } (text) } }
}

/// Renders the progress of a resync. Only the primary knows the progress.
fn progress(l: Language, cluster_status: &ClusterStatus, module: &ModuleOverview) -> Html {
    let known = statuses(cluster_status, module).filter_map(|status| status.resync);
    let known = known.max_by_key(|copy| copy.bytes_total).filter(|copy| copy.bytes_total > 0);
    let Some(copy) = known else { return Html::default() };
    // Show a percentage, not bytes. The total is the sum of the bytes to compare and the bytes to
    // copy, so users could see a figure that exceeds the size of their data.
    let percent = (copy.bytes_done.saturating_mul(100) / copy.bytes_total).min(100);
    html! {
        label.help {
            progress value=(copy.bytes_done) max=(copy.bytes_total) {}
            (words::compared(l, percent, l.bytes(copy.bytes_copied)))
            @if let Some(speed) = copy.bytes_copied.checked_div(copy.elapsed.as_secs()) {
                " · " (l.bytes(speed)) "/s"
            }
        }
    }
}
