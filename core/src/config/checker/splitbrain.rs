//! The `<splitbrain>` checker lists the tie-breaker hosts for `quorum="ping"`. When the nodes lose
//! each other's heartbeats, only a node that can ping one of these hosts may run the application.
//! The checker only reports whether a host replies. The code in `quorum.rs` decides which node may
//! run.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{CheckerDefinition, CheckerRule, CheckerSpec, ProbeContext};
use crate::{
    config::{
        error::DiagnosticReport,
        module::CheckAction,
        read::ElementReader,
        schema::{AttributeSpec as A, ElementSpec as E, ValueKind},
        value,
    },
    probe::Probe,
};

/// The maximum number of hosts in one element. The limit exists because every probe pings every
/// host.
const HOSTS_MAX: usize = 16;

static SPEC: CheckerSpec = CheckerSpec {
    element: E::new(
        "splitbrain",
        "Lists the tie-breaker hosts for `quorum=\"ping\"`. When all heartbeats are lost, only a \
         node that can ping one of these hosts may run the application.",
    )
    .attributes(&[
        A::default(
            "ident",
            ValueKind::Name,
            "witness",
            "Name of the checker. Its resource is `splitbrain.IDENT`.",
        ),
        A::required(
            "exec",
            ValueKind::Choice(&["ping"]),
            "How the hosts are tested. Only `ping` is supported.",
        ),
        A::required(
            "arg",
            ValueKind::Filled,
            "IP addresses of the hosts, separated by spaces. Host names are not allowed.",
        ),
        A::default(
            "when",
            ValueKind::Choice(&["pre"]),
            "pre",
            "When the checker runs. `pre` means as long as the module is not stopped.",
        ),
    ]),
    by: "splitbraincheck",
    action: CheckAction::Wait,
    rule: CheckerRule::Nothing,
    watches: false,
    of_application: false,
    scenario: None,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitbrainChecker {
    pub hosts: Vec<IpAddr>,
}

impl CheckerDefinition for SplitbrainChecker {
    const SPEC: &'static CheckerSpec = &SPEC;

    fn read(view: ElementReader<'_>, _: &mut DiagnosticReport<'_>) -> Option<Self> {
        // Pass no report, because invalid addresses were already reported when `quorum=` was read.
        Some(Self { hosts: splitbrain_hosts(view, None) })
    }

    fn probe(&self, _: &ProbeContext<'_>) -> Probe {
        Probe::Ping { hosts: self.hosts.iter().map(ToString::to_string).collect() }
    }
}

/// Returns the hosts of a `<splitbrain>` element. Invalid addresses are skipped, and are added to
/// `report` if there is one.
pub(in crate::config) fn splitbrain_hosts(
    checker: ElementReader<'_>,
    mut report: Option<&mut DiagnosticReport<'_>>,
) -> Vec<IpAddr> {
    let words = checker.word("arg").unwrap_or_default();
    let mut targets = Vec::new();
    for word in words.split_whitespace() {
        if targets.len() == HOSTS_MAX {
            if let Some(report) = &mut report {
                let message = format!("<splitbrain arg> names more than {HOSTS_MAX} addresses");
                report.error(checker.at_attribute("arg"), message, "remove some of the addresses");
            }
            break;
        }
        match value::address(word) {
            Some(address) => targets.push(address),
            None => {
                let message = format!("<splitbrain arg>: {word} is not a numeric address");
                let remedy = "write IPv4 or IPv6 addresses separated by spaces";
                if let Some(report) = &mut report {
                    report.error(checker.at_attribute("arg"), message, remedy);
                }
            }
        }
    }
    targets
}
