//! Every metric with its labels and its help text. Names that end in `_total` are counters.

pub(super) struct MetricDescription {
    pub(super) name: &'static str,
    pub(super) labels: &'static [&'static str],
    pub(super) help: &'static str,
}

macro_rules! families {
    ($($family:ident = $name:ident($($label:ident),*) $help:literal;)*) => {
        /// A metric family. The compiler warns about a family that is never given a value.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum MetricFamily { $($family,)* }

        const DESCRIPTIONS: &[MetricDescription] = &[$(MetricDescription {
            name: stringify!($name),
            labels: &[$(stringify!($label)),*],
            help: $help,
        },)*];
    };
}

families! {
    Verdict = havre_verdict(module, protection) "1 for the current verdict, 0 for the others.";
    VerdictSince = havre_verdict_since_timestamp_seconds(module)
        "When the protection last changed.";
    NeedsPerson = havre_verdict_needs_person(module) "Whether an operator must act.";
    Serving = havre_serving(module, node) "Whether that node runs the application.";
    NodeAnswers = havre_node_answers(node) "Whether that node responds to this node.";
    AnswerAge = havre_node_answer_age_seconds(node) "Age of that node's last reply.";
    ClockOffset = havre_node_clock_offset_seconds(node) "How far that node's clock is ahead.";
    State = havre_module_state(module, state) "1 for the state on this node, 0 for the others.";
    Ready = havre_module_ready(module) "Whether that state is Ready.";
    StateSince = havre_module_state_since_timestamp_seconds(module) "When that state began.";
    Starts = havre_application_starts_total(module) "Starts of the application on this node.";
    PeerHeard = havre_peer_heard(module, peer) "Whether heartbeats arrive on any network.";
    LinkUp = havre_link_up(module, peer, network) "Whether heartbeats arrive on that network.";
    Witness = havre_witness_answers() "Whether the witness responds; absent if there is none.";
    Problems = havre_network_problems() "Problems with peers' keys, versions or addresses.";
    UpToDate = havre_copy_up_to_date(module) "Whether this copy has every acknowledged change.";
    ResyncSize = havre_resync_size_bytes(module)
        "Estimated size of the resync in progress, on the primary.";
    ResyncDone = havre_resync_done_bytes(module) "Bytes of the resync compared or copied so far.";
    QuarantinedFiles = havre_kept_aside_directories(module) // Stored name.
        "Unacknowledged quarantine folders.";
    ResourceUp = havre_resource_up(module, resource)
        "Whether a resource, such as that of a checker, is up; absent while unknown.";
    ChecksOn = havre_checks_enabled(module) "0 while checkers or errd are switched off.";
    Detections = havre_loop_detections(module) "Detections counted towards the restart limit.";
    FarmShare = havre_farm_share_ratio(module, group) "This node's share of the clients.";
    FarmMembers = havre_farm_sharing_members(module) "Members that share the load.";
    FarmConnections = havre_farm_connections(module) "Connections on this node at the last count.";
    RestorePoint = havre_restore_point_timestamp_seconds(module)
        "The time of the newest restore point; absent if there is none.";
    BackupFails = havre_restore_points_failing(module)
        "Whether the last attempt has failed, or three scheduled points were missed.";
    CertificateEnd = havre_certificate_end_timestamp_seconds(certificate)
        "When this node's cluster certificate or console certificate expires.";
    AlarmsSent = havre_alarms_sent_total(receiver) "Alarms that this node has sent.";
    AlarmFailures = havre_alarm_failures_total(receiver) "Failed attempts to send an alarm.";
    AlarmsGivenUp = havre_alarms_given_up_total(receiver) "Alarms that this node has abandoned.";
    Build = havre_build_info(node, version) "Always 1.";
}

impl MetricFamily {
    pub(super) fn described(self) -> &'static MetricDescription {
        &DESCRIPTIONS[self as usize]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn named_in(text: &str) -> BTreeSet<&str> {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        words.filter(|word| word.starts_with("havre_")).collect()
    }

    #[test]
    fn dashboard_and_rules_name_only_metrics_that_exist_and_the_manual_names_all() {
        let all: BTreeSet<&str> = DESCRIPTIONS.iter().map(|metric| metric.name).collect();
        let dashboard = include_str!("../../monitoring/grafana-dashboard.json");
        serde_json::from_str::<serde_json::Value>(dashboard).expect("JSON");
        for named in [dashboard, include_str!("../../monitoring/alerts.yml")].map(named_in) {
            assert!(named.len() > 5 && named.is_subset(&all), "{:?}", &named - &all);
        }
        assert_eq!(named_in(include_str!("../../../docs/user/alarms.md")), all);
    }
}
