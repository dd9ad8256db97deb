//! The `<tcp>` checker verifies that a TCP port accepts connections.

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
    element: E::new("tcp", "Checks that a TCP port accepts connections.")
        .occurs(ElementOccurrence::Many)
        .attributes(&[
            IDENT,
            A::required(
                "when",
                WHEN,
                "When the checker runs: `pre` as long as the module is not stopped, `prim` on the \
                 primary, `second` on the secondary, or `both` on every node that has a role.",
            ),
            A::optional(
                "action",
                ACTIONS,
                "`restart`, or `wait` if `when=\"pre\"`",
                "Action when the check fails. With `when=\"pre\"`, only `wait` and `noaction` are \
                 allowed.",
            ),
            SHARED,
        ])
        .children(&[&TO]),
    by: "tcpcheck",
    action: CheckAction::Restart,
    rule: CheckerRule::Each('t'),
    watches: false,
    of_application: true,
    scenario: Some(ScenarioSpec {
        kind: "tcp",
        when: CheckerClass::Prim,
        example: |_| CheckerKind::Tcp(TcpChecker { addr: SIMULATED_HOST.to_owned(), port: 80 }),
        target: LaboratoryTarget::Port,
    }),
};

static TO: E = E::new("to", "Specifies the address and port to connect to.")
    .occurs(ElementOccurrence::Once)
    .attributes(&[
        A::required("addr", ValueKind::Host, "IP address or host name to connect to."),
        A::required("port", ValueKind::Port, "TCP port to connect to."),
        INTERVAL,
        TIMEOUT,
    ]);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TcpChecker {
    /// The IP address or host name.
    pub addr: String,
    pub port: u16,
}

impl CheckerDefinition for TcpChecker {
    const SPEC: &'static CheckerSpec = &SPEC;

    fn read(view: ElementReader<'_>, _: &mut DiagnosticReport<'_>) -> Option<Self> {
        let to = view.child("to")?;
        Some(Self { addr: value::host(to.word("addr")?), port: to.port("port")? })
    }

    fn probe(&self, _: &ProbeContext<'_>) -> Probe {
        Probe::Tcp { addr: self.addr.clone(), port: self.port }
    }
}
