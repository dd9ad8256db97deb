//! Serves `/metrics` for Prometheus. Each node reports its own state. It also reports the verdict
//! of each module (whether it is protected), as seen from that node. `console/monitoring` has alert
//! rules and a dashboard for these metrics.

mod families;
mod sheet;

use axum::{extract::State, http::header::CONTENT_TYPE, response::IntoResponse, routing::get};
use havre_core::{
    resource::ResourceState,
    status::{FarmStatus, MemberStanding, ModuleStatus, Phase, State as Role},
    verdict::{Protection, Responsible},
};
use x509_parser::pem::parse_x509_pem;

use self::{families::MetricFamily as M, sheet::MetricSheet};
use crate::{
    access, alarms,
    alarms::AlarmState,
    backup,
    cluster_status::{ClusterStatus, NodeAnswer},
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
    visit::AccountRole,
};

pub(crate) fn routes(table: &mut RouteTable) {
    let operation =
        ApiOperation::get("/metrics", "Verdicts and this node's state, for Prometheus.");
    let operation = operation.open_to(AccountRole::Monitor).answers_media("text/plain");
    table.api(operation, get(scrape));
}

async fn scrape(State(console): ConsoleState) -> impl IntoResponse {
    let (mut sheet, cluster_status) = (MetricSheet::default(), console.cluster_status());
    of_console(&mut sheet, &console);
    of_cluster(&mut sheet, &cluster_status);
    // If the daemon is hanging, report no state rather than a stale one.
    if let Some(own) = cluster_status.node(console.own_name()).and_then(|own| own.current()) {
        let node = &own.snapshot.node;
        sheet.put(M::Problems, &[], node.problems.len() as f64);
        if let Some(answers) = node.witness {
            sheet.put(M::Witness, &[], answers);
        }
        node.modules.iter().for_each(|module| of_module(&mut sheet, own, module));
    }
    ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], sheet.to_string())
}

fn of_console(sheet: &mut MetricSheet, console: &Console) {
    sheet.put(M::Build, &[console.own_name(), env!("CARGO_PKG_VERSION")], 1);
    if let Ok((_, pem)) = parse_x509_pem(console.membership.bundle().certificate.as_bytes())
        && let Ok(own) = pem.parse_x509()
    {
        sheet.put(M::CertificateEnd, &["cluster"], own.validity().not_after.timestamp() as f64);
    }
    if let Some(shown) = access::certificate::shown(console) {
        sheet.put(M::CertificateEnd, &["console"], shown.ends_ms as f64 / 1e3);
    }
    for (name, summary) in backup::summaries(console) {
        sheet.put(M::BackupFails, &[&name], summary.needs_attention());
        if let Some(point) = summary.newest {
            sheet.put(M::RestorePoint, &[&name], (point.time_ms / 1_000) as f64);
        }
    }
    for receiver in alarms::channels(console).keys() {
        let counts = console.state::<AlarmState>().counts(receiver);
        sheet.put(M::AlarmsSent, &[receiver], counts.sent as f64);
        sheet.put(M::AlarmFailures, &[receiver], counts.failed_attempts as f64);
        sheet.put(M::AlarmsGivenUp, &[receiver], counts.given_up as f64);
    }
}

fn of_cluster(sheet: &mut MetricSheet, cluster_status: &ClusterStatus) {
    for module in &cluster_status.modules {
        let (name, verdict) = (module.name.as_str(), &module.verdict);
        for protection in Protection::ALL {
            sheet.put(M::Verdict, &[name, protection.word()], protection == verdict.protection);
        }
        sheet.put(M::VerdictSince, &[name], module.since_ms as f64 / 1e3);
        let is_handled = matches!(verdict.responsible, Responsible::Nobody | Responsible::Havre);
        sheet.put(M::NeedsPerson, &[name], !is_handled);
        for node in &module.members {
            sheet.put(M::Serving, &[name, node], verdict.serving.contains(node));
        }
    }
    for node in &cluster_status.nodes {
        sheet.put(M::NodeAnswers, &[&node.name], node.current().is_some());
        let Some(answer) = &node.answer else { continue };
        sheet.put(M::AnswerAge, &[&node.name], answer.confirmed.elapsed().as_secs_f64());
        if let Some(offset_ms) = answer.clock_offset_ms {
            sheet.put(M::ClockOffset, &[&node.name], offset_ms as f64 / 1e3);
        }
    }
}

fn of_module(sheet: &mut MetricSheet, own: &NodeAnswer, module: &ModuleStatus) {
    let name = module.name.as_str();
    for role in [Role::Stop, Role::Wait, Role::Alone, Role::Prim, Role::Second, Role::Up] {
        sheet.put(M::State, &[name, &role.to_string()], role == module.state);
    }
    sheet.put(M::Ready, &[name], module.phase == Phase::Ready);
    sheet.put(M::StateSince, &[name], (own.wall_ms(module.since) / 1_000) as f64);
    sheet.put(M::Starts, &[name], module.starts as f64);
    for peer in &module.peers {
        sheet.put(M::PeerHeard, &[name, &peer.name], peer.alive);
        for (_, network, up) in &peer.links {
            sheet.put(M::LinkUp, &[name, &peer.name, network], *up);
        }
    }
    for resource in &module.checks.resources {
        if matches!(resource.state, ResourceState::Up | ResourceState::Down) {
            let is_up = resource.state == ResourceState::Up;
            sheet.put(M::ResourceUp, &[name, &resource.name.to_string()], is_up);
        }
    }
    let switches = &module.checks.switches;
    sheet.put(M::ChecksOn, &[name], switches.errd && switches.checker);
    sheet.put(M::Detections, &[name], module.checks.restart_limit.count);
    if let Some(farm) = &module.farm {
        return of_farm(sheet, name, farm);
    }
    let resync = module.resync.unwrap_or_default();
    sheet.put(M::UpToDate, &[name], module.up_to_date);
    sheet.put(M::ResyncSize, &[name], resync.bytes_total as f64);
    sheet.put(M::ResyncDone, &[name], resync.bytes_done as f64);
    sheet.put(M::QuarantinedFiles, &[name], module.quarantined_folders.len() as f64);
}

fn of_farm(sheet: &mut MetricSheet, name: &str, farm: &FarmStatus) {
    let sharing = farm.members.iter().filter(|member| member.standing == MemberStanding::Sharing);
    sheet.put(M::FarmMembers, &[name], sharing.count() as f64);
    sheet.put(M::FarmConnections, &[name], farm.connections);
    for group in &farm.groups {
        sheet.put(M::FarmShare, &[name, &group.name], f64::from(group.share) / 256.0);
    }
}
