//! The `<ping>` checker verifies that a host replies to an ICMP echo request.

use serde::{Deserialize, Serialize};

use super::{
    ACTIONS, CheckerDefinition, CheckerKind, CheckerRule, CheckerSpec, IDENT, INTERVAL,
    LaboratoryTarget, ProbeContext, SHARED, SIMULATED_HOST, ScenarioSpec, TIMEOUT, WHEN,
};
use crate::{
    config::{
        error::DiagnosticReport,
        module::{CheckAction, CheckerClass},
        read::ElementReader,
        schema::{AttributeSpec as A, ElementOccurrence, ElementSpec as E, ValueKind},
        value,
    },
    probe::Probe,
};

static SPEC: CheckerSpec = CheckerSpec {
    element: E::new("ping", "Checks that a host replies to ping.")
        .occurs(ElementOccurrence::Many)
        .attributes(&[
            IDENT,
            A::default(
                "when",
                WHEN,
                "pre",
                "When the checker runs: `pre` as long as the module is not stopped, `prim` on the \
                 primary, `second` on the secondary, or `both` on every node that has a role.",
            ),
            A::default(
                "action",
                ACTIONS,
                "wait",
                "Action when the check fails. `wait` is allowed only with `when=\"pre\"`.",
            ),
            SHARED,
        ])
        .children(&[&TO]),
    by: "pingcheck",
    action: CheckAction::Wait,
    rule: CheckerRule::Each('p'),
    watches: false,
    of_application: false,
    scenario: Some(ScenarioSpec {
        kind: "ping",
        when: CheckerClass::Pre,
        example: |_| CheckerKind::Ping(PingChecker { addr: SIMULATED_HOST.to_owned() }),
        target: LaboratoryTarget::Host,
    }),
};

static TO: E =
    E::new("to", "Specifies the host to ping.").occurs(ElementOccurrence::Once).attributes(&[
        A::required("addr", ValueKind::Host, "IP address or host name to ping."),
        INTERVAL,
        TIMEOUT,
    ]);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PingChecker {
    /// The IP address or host name.
    pub addr: String,
}

impl CheckerDefinition for PingChecker {
    const SPEC: &'static CheckerSpec = &SPEC;

    fn read(view: ElementReader<'_>, _: &mut DiagnosticReport<'_>) -> Option<Self> {
        Some(Self { addr: value::host(view.child("to")?.word("addr")?) })
    }

    fn probe(&self, _: &ProbeContext<'_>) -> Probe {
        Probe::Ping { hosts: vec![self.addr.clone()] }
    }
}
