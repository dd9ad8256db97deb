//! Parses the attributes of `<service>`. They set how the module starts, which node is primary, and
//! how often failures are repaired.

use crate::{
    config::{
        cluster::ClusterConfig,
        error::DiagnosticReport,
        module::{BootPolicy, DefaultPrimary, ServiceConfig, ServiceMode, StartFailure},
        read::ElementReader,
        suggest,
    },
    ids::NodeId,
};

pub(super) fn build(
    view: ElementReader<'_>,
    mode: ServiceMode,
    members: Option<&[NodeId]>,
    cluster: &ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> ServiceConfig {
    let boot = match view.word("boot") {
        Some("on") => BootPolicy::On,
        Some("off") => BootPolicy::Off,
        Some("auto") => BootPolicy::Auto,
        _ => BootPolicy::Ignore,
    };
    check_reboot(view, boot, report);
    let default_primary = match mode {
        ServiceMode::Mirror => default_primary(view, members, cluster, report),
        ServiceMode::Farm | ServiceMode::Light => DefaultPrimary::Alone,
    };
    ServiceConfig {
        mode,
        boot,
        boot_delay: view.time_or_default("boot_delay"),
        failover: view.is_on("failover"),
        default_primary,
        maxloop: view.count_or_default("maxloop"),
        loop_interval: view.time_or_default("loop_interval"),
        automatic_reboot: view.is_on("automatic_reboot"),
        maxloop_retry: view.time("maxloop_retry"),
        on_start_failure: on_start_failure(view, mode, report),
    }
}

/// Warns if the module would not start again after an automatic reboot.
fn check_reboot(view: ElementReader<'_>, boot: BootPolicy, report: &mut DiagnosticReport<'_>) {
    let at = view.at_attribute("automatic_reboot");
    let remedy = "write boot=\"auto\" to start the module if it was running before the reboot";
    match boot {
        _ if !view.is_on("automatic_reboot") => {}
        BootPolicy::Off => {
            let message = "automatic_reboot=\"on\" with boot=\"off\": the module stays stopped \
                           after the reboot";
            report.warning(at, message, remedy);
        }
        BootPolicy::Ignore => {
            let message = "automatic_reboot=\"on\": the module stays stopped after the reboot, \
                unless you have enabled its start at boot with `havre boot`";
            report.notice(at, message, remedy);
        }
        BootPolicy::On | BootPolicy::Auto => {}
    }
}

fn on_start_failure(
    view: ElementReader<'_>,
    mode: ServiceMode,
    report: &mut DiagnosticReport<'_>,
) -> StartFailure {
    match view.word("onstartfailure") {
        Some("stop") => StartFailure::Stop,
        Some("failover") => {
            if mode != ServiceMode::Mirror {
                let message = "onstartfailure=\"failover\" requires a mirror";
                let remedy = "write \"stop\" or \"ignore\"";
                report.error(view.at_attribute("onstartfailure"), message, remedy);
            }
            StartFailure::Failover
        }
        _ => StartFailure::Ignore,
    }
}

fn default_primary(
    view: ElementReader<'_>,
    members: Option<&[NodeId]>,
    cluster: &ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> DefaultPrimary {
    let name = match view.word("defaultprim") {
        None | Some("alone") => return DefaultPrimary::Alone,
        Some("lastprim") => return DefaultPrimary::Last,
        Some(name) => name,
    };
    if let Some(node) = cluster.node_named(name) {
        if members.is_some_and(|members| !members.contains(&node)) {
            let message = format!("defaultprim=\"{name}\" is not a node of this module");
            report.error(
                view.at_attribute("defaultprim"),
                message,
                "name a node that is on the module's networks",
            );
        }
        return DefaultPrimary::Node(node);
    }
    let known = ["alone", "lastprim"].into_iter().chain(cluster.nodes.iter().map(String::as_str));
    let message = format!("defaultprim=\"{name}\" is not a node of the cluster");
    report.error(view.at_attribute("defaultprim"), message, suggest::remedy(name, known));
    DefaultPrimary::Alone
}
